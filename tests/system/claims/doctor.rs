//! `doctor` on a booted node.

use crate::lab::Unfit;
use crate::node::{Config, Node};
use crate::stage::Stage;
use serde_json::Value;

super::claims! {
    doctor_reports_a_missing_cli_a_port_clash_and_a_script_in_a_home,
}

/// The errors, as `ID SUBJECT: FIX`. Those about the host's kernel, clock and disk are left out.
fn errors(node: &Node) -> Vec<String> {
    let report: Value = serde_json::from_str(&node.exec(&["zeta-bft", "doctor", "--json"]).out).expect("a report");
    let findings = report["findings"].as_array().expect("findings").iter();
    let errors = findings.filter(|found| found["level"] == "error");
    let errors = errors.filter(|found| !["kernel", "clock", "disk"].iter().any(|group| found["group"] == *group));
    errors.map(|found| format!("{} {}: {}", found["id"], found["subject"], found["fix"]).replace('"', "")).collect()
}

fn doctor_reports_a_missing_cli_a_port_clash_and_a_script_in_a_home(stage: &'static Stage) -> Result<(), Unfit> {
    let node = Node::healthy_with(stage, &Config::observing())?;
    assert_eq!(errors(&node), [""; 0]);
    let has = |start: &str| errors(&node).iter().any(|error| error.starts_with(start));
    let configure = |text: &str| std::fs::write(node.file("/etc/zeta-bft/conf.d/60-doctor.toml"), text);

    // A CLI counts as installed once it is in the unit's PATH, whether or not the unit runs.
    configure("[personas.otto]\nharness = 'claude'\n")?;
    assert!(has("cli-missing otto"));
    node.ask(&["systemctl", "stop", "zeta-otto.service"]);
    assert!(has("cli-missing otto"));
    let cli = "/var/lib/zeta/otto/.local/bin/claude";
    node.sh(&format!("install -D -o zeta-otto /bin/true {cli}")).expect_ok();
    assert!(!has("cli-"));

    // A second exporter takes the port while otto is down, and answers 200.
    let exporter = "read -r _; printf 'HTTP/1.1 200 OK\\r\\n\\r\\nup 1\\n'; timeout 1 cat >/dev/null";
    let listen = ["systemd-socket-activate", "-l", "127.0.0.1:9555", "-a", "--inetd", "/bin/sh", "-c", exporter];
    node.ask(&[&["systemd-run", "--unit=exporter"][..], &listen].concat());
    node.await_until("the exporter", || node.sh("ss -ltn | grep -q :9555").ok());
    configure("[personas.otto]\nwrapper_metrics = '127.0.0.1:9555'\n")?;
    node.ask(&["systemctl", "start", "zeta-otto.service"]);
    assert!(has("scrape-port-taken otto's wrapper"), "{:#?}", errors(&node));

    configure(&format!("[[personas.otto.ladder]]\naction = 'run'\nargv = ['{cli}']\n"))?;
    let found: Vec<_> = errors(&node).into_iter().filter(|error| error.starts_with("rung-writable")).collect();
    assert!(found.len() == 1 && !found[0].contains("chown"), "{found:#?}");
    Ok(())
}
