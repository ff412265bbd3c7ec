//! Creates, boots and stops machines for a scenario.
//!
//! The scenario prints one request on a line: `create`, `boot`, `off` or `kill`, and a machine's name. The answer is the
//! name of that machine's network namespace. While a machine runs, the script `on-NAME` runs commands in it.

use std::collections::BTreeMap;
use std::fs::{self, Permissions};
use std::io::{BufRead as _, BufReader, Write as _};
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::process::{Command, ExitStatus};
use testkit::system::lab::{Lab, Layer, Machine, Release, Unavailable};

const PACKAGES: [&str; 20] = [
    "adduser",
    "busybox-static",
    "conntrack",
    "curl",
    "dbus",
    "iproute2",
    "ipset",
    "iptables",
    "jq",
    "kmod",
    "libnss-systemd",
    "libpam-systemd",
    "nftables",
    "openssl",
    "polkitd",
    "procps",
    "runc",
    "systemd",
    "systemd-sysv",
    "ufw",
];

/// Runs the scenario, and answers its requests until it exits. The scripts `on-NAME` go into `directory`.
pub fn serve(lab: &Lab, mut scenario: Command, directory: &Path) -> Result<ExitStatus, Unavailable> {
    let debian = lab.debian(Release::Debian12, &PACKAGES)?;
    let mut machines = BTreeMap::new();

    let mut child = scenario.spawn()?;
    let mut answers = child.stdin.take().expect("stdin is piped");
    let requests = BufReader::new(child.stdout.take().expect("stdout is piped"));

    for request in requests.lines() {
        let request = request?;
        // The scenario's last line is `done`. Its background jobs could keep the pipe open.
        let Some((verb, name)) = request.split_once(' ') else { break };
        if verb == "create" {
            machines.insert(name.to_owned(), create(lab, name, &debian)?);
        }

        let machine = machines.get(name).ok_or_else(|| Unavailable(format!("no machine is named {name}")))?;
        let script = directory.join(format!("on-{name}"));
        match verb {
            "create" => {}
            "boot" => boot(machine, &script)?,
            "off" => machine.off()?,
            "kill" => machine.kill(),
            _ => return Err(Unavailable(format!("unknown request: {request}"))),
        }
        writeln!(answers, "{}", machine.network_namespace())?;
    }
    Ok(child.wait()?)
}

fn create<'lab>(lab: &'lab Lab, name: &str, debian: &Layer) -> Result<Machine<'lab>, Unavailable> {
    let mut machine = lab.machine(name, &[debian])?;
    machine.allow_containers();
    machine.add_volume("/var/lib/rancher")?;
    machine.add_volume("/var/lib/kubelet")?;
    Ok(machine)
}

/// Does not wait for k3s, which may need machines that are still off.
fn boot(machine: &Machine<'_>, script: &Path) -> Result<(), Unavailable> {
    machine.boot_until(&["systemctl", "is-active", "dbus.service"], &["active"])?;

    fs::write(script, machine.exec_script())?;
    Ok(fs::set_permissions(script, Permissions::from_mode(0o700))?)
}
