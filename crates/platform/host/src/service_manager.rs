//! Readiness, status and watchdog notifications to systemd (`sd_notify(3)`).

use crate::text;
use sd_notify::NotifyState;
use std::ffi::OsString;
use std::os::linux::net::SocketAddrExt as _;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{LazyLock, Mutex, PoisonError};

/// Whether this process has reported readiness.
static READY: AtomicBool = AtomicBool::new(false);

static SOCKET: LazyLock<Option<OsString>> = LazyLock::new(|| std::env::var_os("NOTIFY_SOCKET"));
static STATUS: Mutex<StatusLine> = Mutex::new(StatusLine { text: String::new(), sent: true });

/// The `Status:` line of `systemctl status`.
#[derive(Debug)]
struct StatusLine {
    text: String,
    sent: bool,
}

impl StatusLine {
    /// Sets the status line to `text`, if given, and sends the line unless systemd already has it.
    fn update(&mut self, socket: &OsString, text: Option<String>) {
        if let Some(text) = text
            && text != self.text
        {
            *self = Self { text, sent: false };
        }
        if !self.sent {
            self.sent = self.send(socket).is_ok();
        }
    }

    /// Sends the status line. Unlike `sd_notify`, this does not wait while systemd is busy.
    fn send(&self, socket: &OsString) -> std::io::Result<usize> {
        let address = match socket.as_bytes().strip_prefix(b"@") {
            Some(name) => SocketAddr::from_abstract_name(name)?,
            None => SocketAddr::from_pathname(socket)?,
        };
        let line: String = text::strip_controls(&self.text).replace(['\n', '\r'], " ").chars().take(300).collect();
        let sender = UnixDatagram::unbound()?;
        sender.set_nonblocking(true)?;
        sender.send_to_addr(format!("STATUS={line}\n").as_bytes(), &address)
    }
}

/// Under systemd, sets the status line to what `text` returns, if anything, and sends it unless systemd has it already.
fn update_status(text: impl FnOnce() -> Option<String>) {
    if let Some(socket) = &*SOCKET {
        STATUS.lock().unwrap_or_else(PoisonError::into_inner).update(socket, text());
    }
}

/// Sets the `Status:` line that `systemctl status` shows. `text` is called only under systemd. Keep counters and times
/// out of the text, because systemd sends every agent a D-Bus signal for each change.
pub fn set_status(text: impl FnOnce() -> String) {
    update_status(|| Some(text()));
}

/// Removes the `Status:` line, which systemd would keep showing after the process has exited.
pub fn clear_status() {
    set_status(String::new);
}

/// Notifies systemd. A failure is only logged.
pub fn notify(state: &[NotifyState<'_>]) {
    if state.iter().any(|notification| matches!(notification, NotifyState::Ready)) {
        READY.store(true, Ordering::Relaxed);
    }
    if let Err(error) = sd_notify::notify(state) {
        tracing::warn!(%error, "cannot notify systemd");
    }
    // Also resend the status line if an earlier attempt failed.
    update_status(|| None);
}

/// Whether systemd is still waiting for this process to report readiness.
pub fn is_awaiting_readiness() -> bool {
    std::env::var_os("NOTIFY_SOCKET").is_some() && !READY.load(Ordering::Relaxed)
}

/// Sends systemd's watchdog a keep-alive twice per watchdog interval, if a watchdog is set. Never returns.
pub async fn feed_watchdog() -> ! {
    let Some(interval) = sd_notify::watchdog_enabled() else { std::future::pending().await };
    let mut timer = tokio::time::interval(interval / 2);
    loop {
        timer.tick().await;
        notify(&[NotifyState::Watchdog]);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_status_text_is_sent_to_systemd_as_one_line_and_not_repeated() {
        let dir = tempfile::tempdir().unwrap();
        let socket = dir.path().join("notify").into_os_string();
        let mut status = StatusLine { text: String::new(), sent: true };
        status.update(&socket, Some("a\nREADY=1".into()));
        let systemd = UnixDatagram::bind(&socket).unwrap();
        systemd.set_nonblocking(true).unwrap();
        for text in [None, Some("a\nREADY=1"), Some("b"), Some("b"), None] {
            status.update(&socket, text.map(str::to_owned));
        }
        let receive = || {
            let mut message = [0; 64];
            systemd.recv(&mut message).ok().map(|length| String::from_utf8_lossy(&message[..length]).into_owned())
        };
        assert_eq!(std::iter::from_fn(receive).collect::<Vec<_>>(), ["STATUS=a READY=1\n", "STATUS=b\n"]);
    }
}
