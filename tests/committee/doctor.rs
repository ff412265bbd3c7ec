//! `doctor` on a running committee.

use super::node::{Config, Folder, Node, PATIENCE, tick};
use serde_json::Value;

/// Errors and warnings, as `LEVEL ID SUBJECT: TEXT`. The host's clock and disk are left out.
fn problems(node: &Node) -> Vec<String> {
    let report: Value = serde_json::from_slice(&node.run(&["doctor", "--json"]).stdout).unwrap();
    let lines = report["findings"].as_array().unwrap().iter().filter_map(|finding| {
        let [group, level, id, subject, text] =
            ["group", "level", "id", "subject", "text"].map(|key| finding[key].as_str().unwrap());
        let counts = matches!(level, "error" | "warning") && !matches!(group, "clock" | "disk") && id != "schedstat";
        counts.then(|| format!("{level} {id} {subject}: {text}"))
    });
    lines.collect()
}

#[test]
fn doctor_finds_no_error_on_a_healthy_committee_and_one_for_each_broken_persona() {
    let folder = Folder::new();
    let broken = folder.file("broken");
    let script = format!("test ! -e {broken} && exec date; echo 'Error: Cannot find module' >&2; exit 7");
    let node = folder.up(&Config::default().everybody(&tick(&script, "200ms")).observing(), &[]);
    node.wait_healthy();
    let found = problems(&node);
    assert!(matches!(&found[..], [only] if only.starts_with("warning operator-key")), "{found:#?}");

    std::fs::write(&broken, "").unwrap();
    node.wait_until(PATIENCE, "doctor reports all three with their error line", || {
        let found = problems(&node);
        let has = |start: &str, part: &str| found.iter().any(|line| line.starts_with(start) && line.contains(part));
        let failing = |name: &&str| has(&format!("error subject-failing {name}:"), "Cannot find module");
        ["otto", "lior", "vera"].iter().all(failing) && has("error no-persona-works", "")
    });
}
