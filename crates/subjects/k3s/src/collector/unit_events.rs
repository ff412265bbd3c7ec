//! Wakes the collector when a unit starts or exits, so that it need not poll while k3s runs.

use rustix::fs::inotify::{self, CreateFlags, WatchFlags};
use std::io;
use std::os::fd::OwnedFd;
use std::path::Path;
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;

/// An inotify watch on the directory in which systemd keeps a link for each running unit.
pub(super) struct UnitEvents(AsyncFd<OwnedFd>);

impl UnitEvents {
    /// Starts watching `directory`. Fails if it is missing, or if the host has run out of inotify instances or watches.
    #[expect(deprecated, reason = "the replacement is unsafe, and an OwnedFd cannot be closed behind tokio")]
    pub(super) fn watch(directory: &Path) -> io::Result<Self> {
        let events = inotify::init(CreateFlags::CLOEXEC | CreateFlags::NONBLOCK)?;
        inotify::add_watch(&events, directory, WatchFlags::CREATE | WatchFlags::MOVED_TO | WatchFlags::DELETE)?;
        AsyncFd::with_interest(events, Interest::READABLE).map(Self)
    }

    /// Completes once the directory has changed since the last call, or on an error.
    pub(super) async fn changed(&self) {
        let read = |events: &OwnedFd| Ok(rustix::io::read(events, &mut [0_u8; 4096])?);
        let _ = self.0.async_io(Interest::READABLE, read).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;
    use tokio::time::timeout;

    #[tokio::test]
    async fn a_start_and_an_exit_each_wake_the_collector_once() {
        let dir = tempfile::tempdir().unwrap();
        let events = UnitEvents::watch(dir.path()).unwrap();
        let link = dir.path().join("invocation:k3s.service");
        for starts in [true, false] {
            if starts { std::os::unix::fs::symlink("01", &link) } else { std::fs::remove_file(&link) }.unwrap();
            timeout(Duration::from_secs(30), events.changed()).await.unwrap();
            timeout(Duration::from_millis(20), events.changed()).await.unwrap_err();
        }
    }
}
