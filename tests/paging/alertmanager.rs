//! Debian's Alertmanager, without clustering. If it is not installed, its package is unpacked, so no service is set up.

use crate::fit::Unfit;
use crate::node::{Process, http_get, stays_true, wait_until};
use crate::webhook::Webhook;
use crate::{LOGIN, QUOTA, start, write};
use serde_json::{Value, json};
use std::path::Path;
use std::process::Command;

const PROGRAM: &str = "/usr/bin/prometheus-alertmanager";
const UNPACK: &str = r#"
set -eu
rm -rf "$1.part"; mkdir -p "$1.part"; cd "$1.part"
fetch() { apt-get -q download prometheus-alertmanager; }
fetch || { apt-get -q -o DPkg::Lock::Timeout=300 update; fetch; }
dpkg-deb -x ./*.deb .
mv "$1.part" "$1"
"#;
/// Debian's build reads its templates from /usr/share.
const RUN_UNPACKED: &str =
    r#"mount --bind "$0/usr/share" /usr/share && exec "$0/usr/bin/prometheus-alertmanager" "$@""#;

pub fn command() -> Result<Command, Unfit> {
    if Path::new(PROGRAM).exists() {
        return Ok(Command::new(PROGRAM));
    }
    let has_namespaces = Command::new("unshare").args(["-rm", "true"]).output().is_ok_and(|done| done.status.success());
    if !has_namespaces || !Path::new("/etc/debian_version").exists() {
        return Err(Unfit::NotHere(format!("needs {PROGRAM}, or Debian with user namespaces")));
    }
    let unpacked = Path::new(env!("CARGO_TARGET_TMPDIR")).join("alertmanager");
    if !unpacked.exists() {
        let done = Command::new("timeout").args(["600", "sh", "-c", UNPACK, "sh"]).arg(&unpacked).output()?;
        if !done.status.success() {
            return Err(Unfit::NotFetched(format!(
                "cannot fetch Alertmanager: {}",
                String::from_utf8_lossy(&done.stderr)
            )));
        }
    }
    let mut command = Command::new("unshare");
    command.args(["-rm", "sh", "-c", RUN_UNPACKED]).arg(unpacked);
    Ok(command)
}

pub fn gets_each_reason_keeps_it_firing_and_sees_it_resolved(mut command: Command) {
    let (directory, receiver) = (tempfile::tempdir().unwrap(), Webhook::new(None));
    let config = json!({
        "global": {"resolve_timeout": "1s"},
        "route": {"receiver": "r", "group_by": ["..."], "group_wait": "0s", "group_interval": "1s"},
        "receivers": [{"name": "r", "webhook_configs": [{"url": format!("http://127.0.0.1:{}/", receiver.port)}]}],
    });
    std::fs::write(directory.path().join("config.yml"), config.to_string()).unwrap();
    let address = std::net::TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap().to_string();
    command.current_dir(&directory).args([
        "--config.file=config.yml",
        "--storage.path=data",
        "--cluster.listen-address=",
    ]);
    let _alertmanager = Process::spawn(command.args(["--web.listen-address", &address]), &directory.path().join("log"));
    wait_until("Alertmanager listens", || std::net::TcpStream::connect(&address).is_ok());
    let firing = || {
        let response = http_get(&address, "/api/v2/alerts?filter=subject%3Dotto");
        serde_json::from_str::<Vec<Value>>(response.lines().last().unwrap()).unwrap()
    };
    let notified = || {
        let word = |value: &Value| value.as_str().unwrap_or("test").to_owned();
        let line = |body: &Value| format!("{} {}", word(&body["commonLabels"]["reason"]), word(&body["status"]));
        receiver.accepted().iter().map(line).collect::<Vec<_>>()
    };

    let node = start(&format!("alertmanager = 'http://{address}/'\n"));
    assert_eq!(node.ask(&["test-page"]), "alertmanager: delivered\ncommand: delivered\n");
    wait_until("the test is notified", || notified() == ["test firing"]);
    write(&node, "error", QUOTA);
    wait_until("the quota is notified", || notified() == ["test firing", "quota firing"]);
    let alert = firing().remove(0);
    let labels = json!({"alertname": "ZetaBftPage", "severity": "critical", "cluster": "zeta", "node": "a", "cause": "environment",
                        "subject": "otto", "reason": "quota"});
    assert_eq!(alert["labels"], labels);
    assert!(alert["annotations"]["description"].as_str().unwrap().contains(QUOTA), "{alert}");
    stays_true(3, "it outlives resolve_timeout", || firing().len() == 1);

    write(&node, "error", LOGIN);
    wait_until("the login is notified within the quota's hour", || notified().contains(&"auth firing".to_owned()));
    write(&node, "error", "");
    wait_until("both are resolved", || notified().iter().filter(|line| line.ends_with("resolved")).count() == 2);
    assert_eq!((firing().len(), notified().len()), (0, 5));
    let pages = node.read("pages");
    assert!(pages.lines().count() == 3 && pages.contains("(auth)") && !pages.contains("resolved"), "{pages}");

    write(&node, "error", QUOTA);
    wait_until("a recurrence is notified within the hour", || {
        notified().get(5).is_some_and(|line| line == "quota firing")
    });
}
