//! Runs Alertmanager and ntfy from Debian's packages, on loopback.

use crate::debian::unpack;
use crate::local::{Process, wait_until};
use crate::ports::free_ports;
use serde_json::json;
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::Command;

const ALERTMANAGER: &str = "/usr/bin/prometheus-alertmanager";
/// A script that runs the unpacked Alertmanager. It bind-mounts the package's `usr/share` over /usr/share, because
/// Debian's build looks for its templates there.
const RUN_UNPACKED: &str =
    r#"mount --bind "$0/usr/share" /usr/share && exec "$0/usr/bin/prometheus-alertmanager" "$@""#;

/// Unpacks ntfy from Debian 13. Debian 12 has no ntfy package, but can run Debian 13's binary.
pub fn ntfy() -> PathBuf {
    unpack("ntfy", Some("trixie")).join("usr/bin/ntfy")
}

fn alertmanager() -> Command {
    if Path::new(ALERTMANAGER).exists() {
        return Command::new(ALERTMANAGER);
    }
    let has_namespaces = Command::new("unshare").args(["-rm", "true"]).output().is_ok_and(|done| done.status.success());
    assert!(has_namespaces, "this test needs {ALERTMANAGER}, or Debian with user namespaces");

    let mut command = Command::new("unshare");
    command.args(["-rm", "sh", "-c", RUN_UNPACKED]).arg(unpack("prometheus-alertmanager", None));
    command
}

/// Makes a route and its children notify the receiver `r` at once.
fn redirect(route: &mut serde_json::Value) {
    route["receiver"] = json!("r");
    route["group_wait"] = json!("0s");
    route["group_interval"] = json!("1s");
    route.get_mut("routes").and_then(serde_json::Value::as_array_mut).into_iter().flatten().for_each(redirect);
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
        let config = json!({"global": {"resolve_timeout": "1s"}, "route": {"group_by": ["..."]}});
        Self::alertmanager_with(config, receiver)
    }

    /// The same with the routes and inhibit rules of `config`. `receiver` replaces all of its receivers.
    pub fn alertmanager_with(mut config: serde_json::Value, receiver: &str) -> Self {
        config["receivers"] = json!([{"name": "r", "webhook_configs": [{"url": receiver}]}]);
        redirect(&mut config["route"]);

        let mut command = alertmanager();
        command.args(["--config.file=config.yml", "--storage.path=data", "--cluster.listen-address="]);
        Self::start(&mut command, &config, "--web.listen-address")
    }
}
