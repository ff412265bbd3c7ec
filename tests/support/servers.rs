//! Runs Alertmanager and ntfy from Debian's packages, on loopback. The packages are unpacked instead of installed, so
//! that no service is set up.

use crate::node::{Process, wait_until};
use crate::ports::free_ports;
use crate::prerequisites::Unavailable;
use serde_json::json;
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::Command;

/// A script that downloads the Debian package `$2` and unpacks it into the directory `$1`. If `$3` names a Debian
/// suite, the package comes from there, using temporary apt lists instead of the host's.
const UNPACK: &str = r#"
set -eu
part=$(mktemp -d "$1.XXXXXX"); trap 'rm -rf "$part"' EXIT; cd "$part"
mkdir -p root lists/partial cache
if [ -n "$3" ]; then
    echo "deb [signed-by=/usr/share/keyrings/debian-archive-keyring.gpg] ${ZETA_BFT_MIRROR:-http://deb.debian.org/debian} $3 main" >sources.list
    own() {
        apt-get -q -o Dir::Etc::SourceList="$part/sources.list" -o Dir::Etc::SourceParts=- -o Dir::State::Lists="$part/lists" \
            -o Dir::Cache="$part/cache" -o Acquire::Languages=none "$@"
    }
    own update; own download "$2"
else
    apt-get -q download "$2" || { apt-get -q -o DPkg::Lock::Timeout=300 update; apt-get -q download "$2"; }
fi
dpkg-deb -x ./*.deb root
mv -T root "$1" || [ -d "$1" ]
"#;
const ALERTMANAGER: &str = "/usr/bin/prometheus-alertmanager";
/// A script that runs the unpacked Alertmanager. It bind-mounts the package's `usr/share` over /usr/share, because
/// Debian's build looks for its templates there.
const RUN_UNPACKED: &str =
    r#"mount --bind "$0/usr/share" /usr/share && exec "$0/usr/bin/prometheus-alertmanager" "$@""#;

fn unpack(package: &str, suite: &str) -> Result<PathBuf, Unavailable> {
    if !Path::new("/etc/debian_version").exists() {
        return Err(Unavailable::Unsupported(format!("needs {package}, or Debian")));
    }
    let unpacked = Path::new(env!("CARGO_TARGET_TMPDIR")).join(package);
    if !unpacked.exists() {
        let mut script = Command::new("timeout");
        let done = script.args(["600", "sh", "-c", UNPACK, "sh"]).arg(&unpacked).args([package, suite]).output()?;
        if !done.status.success() {
            return Err(Unavailable::FetchFailed(format!(
                "cannot fetch {package}: {}",
                String::from_utf8_lossy(&done.stderr)
            )));
        }
    }
    Ok(unpacked)
}

/// Unpacks ntfy from Debian 13. Debian 12 has no ntfy package, but can run Debian 13's binary.
pub fn ntfy() -> Result<PathBuf, Unavailable> {
    Ok(unpack("ntfy", "trixie")?.join("usr/bin/ntfy"))
}

pub fn alertmanager() -> Result<Command, Unavailable> {
    if Path::new(ALERTMANAGER).exists() {
        return Ok(Command::new(ALERTMANAGER));
    }
    if !Command::new("unshare").args(["-rm", "true"]).output().is_ok_and(|done| done.status.success()) {
        return Err(Unavailable::Unsupported(format!("needs {ALERTMANAGER}, or Debian with user namespaces")));
    }
    let mut command = Command::new("unshare");
    command.args(["-rm", "sh", "-c", RUN_UNPACKED]).arg(unpack("prometheus-alertmanager", "")?);
    Ok(command)
}

pub struct Server {
    pub address: String,
    _process: Process,
    pub directory: tempfile::TempDir,
}

impl Server {
    /// Runs `command` in a new directory that contains `config.yml`. `listen` is the name of the server's flag for its
    /// listen address, and is passed with a free loopback address.
    pub fn start(command: &mut Command, config: &serde_json::Value, listen: &str) -> Self {
        let directory = tempfile::tempdir().unwrap();
        std::fs::write(directory.path().join("config.yml"), config.to_string()).unwrap();
        let address = format!("127.0.0.1:{}", free_ports());
        let process =
            Process::spawn(command.current_dir(&directory).args([listen, &address]), &directory.path().join("log"));
        wait_until("the server listens", || TcpStream::connect(&address).is_ok());
        Self { address, _process: process, directory }
    }

    /// An Alertmanager without clustering that notifies `receiver` at once.
    pub fn alertmanager(receiver: &str) -> Self {
        let config = json!({
            "global": {"resolve_timeout": "1s"},
            "route": {"receiver": "r", "group_by": ["..."], "group_wait": "0s", "group_interval": "1s"},
            "receivers": [{"name": "r", "webhook_configs": [{"url": receiver}]}],
        });
        let mut command = alertmanager().unwrap();
        command.args(["--config.file=config.yml", "--storage.path=data", "--cluster.listen-address="]);
        Self::start(&mut command, &config, "--web.listen-address")
    }
}
