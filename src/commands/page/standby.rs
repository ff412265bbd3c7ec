//! Keeps the check of the warden running on a healthy node, where it also sends the warden's heartbeats. Such a node then
//! starts no unit.
//!
//! * It exits as soon as there is more to do. The timer then starts a new run, which has the current secrets.
//! * The warden delivers a heartbeat that gets no answer in a unit of its own, as it does every page.

use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::time::Duration;
use tokio::io::BufReader;
use tokio::net::UnixStream;
use zeta_bft_backend::heartbeat;
use zeta_bft_causes::Cause;
use zeta_bft_host::paths::Paths;
use zeta_bft_host::{clock, socket};
use zeta_bft_paging::destination::Destination;
use zeta_bft_paging::notice::Notice;
use zeta_bft_paging::pager::outside::ANSWER_LIMIT;
use zeta_bft_paging::settings::DestinationAddress;
use zeta_bft_report::{client, error_watch};

/// Identifies the version of the file from which systemd copied the heartbeat's secret URL.
#[derive(PartialEq, Eq)]
pub(super) struct SecretVersion {
    inode: u64,
    changed_at: (i64, i64),
    /// The file's line in the mount table. The line has the file's path, which changes if its directory is moved away.
    mount: Option<String>,
}

impl SecretVersion {
    /// Reads the file's current version. Returns `None` if it was missing when the unit started, or has been replaced.
    pub(super) fn read(paths: &Paths) -> Option<Self> {
        const ORIGINAL: &str = "page-originals/heartbeat-url";
        let file = fs::metadata(paths.run().join(ORIGINAL)).ok()?;
        if file.nlink() == 0 {
            return None;
        }

        let mounts = fs::read("/proc/self/mountinfo").unwrap_or_default();
        let mount = String::from_utf8_lossy(&mounts).lines().find(|line| line.contains(ORIGINAL)).map(str::to_owned);

        Some(Self { inode: file.ino(), changed_at: (file.ctime(), file.ctime_nsec()), mount })
    }
}

/// Checks the warden once per `interval` and sends its heartbeats. Returns when the unit must be started again, or can
/// no longer stay on standby. `secret_at_start` is the version of the heartbeat's secret URL with which it started.
pub(super) async fn run(
    paths: &Paths,
    interval: Duration,
    secret_at_start: Option<SecretVersion>,
    needs_new_run: impl Fn() -> bool,
) {
    let checks = async {
        while !needs_new_run() && can_stay_on_standby(paths).await {
            tokio::time::sleep(interval).await;
        }
    };

    tokio::select! {
        () = checks => {}
        _ = send_heartbeats(paths, secret_at_start) => {}
    }
}

/// Whether the warden answers, and no unit's error lines need to be read.
async fn can_stay_on_standby(paths: &Paths) -> bool {
    match tokio::time::timeout(ANSWER_LIMIT, client::fetch_quorum(paths)).await {
        Ok(Some(view)) => !error_watch::has_subject_to_read(&view),
        Ok(None) | Err(_) => false,
    }
}

/// Sends a heartbeat whenever the warden asks for one. Returns when the warden exits, or when a heartbeat has failed or
/// needs a newer secret.
async fn send_heartbeats(paths: &Paths, secret_at_start: Option<SecretVersion>) -> Option<()> {
    let mut warden = BufReader::new(UnixStream::connect(heartbeat::socket_path(paths)).await.ok()?);
    loop {
        socket::read_line::<(), _>(&mut warden).await.ok()??;

        let settings = zeta_bft_config::load(paths).ok()?;
        let is_secret =
            matches!(settings.page.addresses.get(&Destination::Heartbeat), Some(DestinationAddress::Secret { .. }));
        if is_secret && (secret_at_start.is_none() || secret_at_start != SecretVersion::read(paths)) {
            return None;
        }

        let notice = Notice::one_off(Destination::Heartbeat, Cause::Heartbeat, "", clock::unix_ms());
        let result = super::deliver(&settings, notice).await.map_err(|failure| failure.to_line());
        socket::write_line(&mut warden, &result).await.ok()?;
        if result.is_err() {
            return None;
        }
    }
}
