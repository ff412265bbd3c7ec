//! `doctor` and `check-config` on real committees.

use super::snapshots::{assert_snapshot, run};
use serde_json::Value;
use std::path::Path;
use testkit::committee::{Config, Node, PATIENCE, TestDir, tick};

/// The errors and warnings of `doctor`, as `LEVEL ID SUBJECT: TEXT`. Those about the host's clock, disk and scheduler
/// statistics are left out.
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

/// The output of `doctor`, without the findings and totals that depend on the host.
fn doctor_without_host(dir: &Path) -> String {
    let host = r"(?m)^\w+ +(clock|disk|kernel): .*\n( +fix: .*\n)?|^(\d+ errors?, |no problems found|\[exit ).*\n";
    regex::Regex::new(host).unwrap().replace_all(&run(dir, &["doctor"]), "").into_owned()
}

#[test]
fn doctor_and_check_config_snapshots() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    let etc = dir.join("etc");
    assert_snapshot("check-config-missing", &run(dir, &["check-config"]));

    std::fs::create_dir_all(etc.join("conf.d")).unwrap();
    let config = Config::default().persona("lior", "harness = 'gemini'\nprogram = '/no/such/gemini'\n".into());
    std::fs::write(etc.join("node.toml"), config.text()).unwrap();
    assert!(run(dir, &["init"]).ends_with("[exit 0]\n"));
    assert_snapshot("check-config-valid", &run(dir, &["check-config"]));
    assert_snapshot("doctor-stopped", &doctor_without_host(dir));

    std::fs::write(etc.join("conf.d/typo.toml"), "[personas.otto]\ntick_limt = '5m'\n").unwrap();
    assert_snapshot("check-config-typo", &run(dir, &["check-config"]));
    assert_snapshot("doctor-typo", &doctor_without_host(dir));
}

#[test]
fn doctor_finds_no_error_on_a_healthy_committee_and_one_for_each_broken_persona() {
    let directory = TestDir::new();
    let broken = directory.file("broken");
    let script = format!("test ! -e {broken} && exec date; echo 'Error: Cannot find module' >&2; exit 7");
    let node = directory.up(&Config::default().all_personas(&tick(&script, "200ms")).observing(), &[]);
    node.wait_healthy();
    let found = problems(&node);
    assert!(matches!(&found[..], [only] if only.starts_with("warning operator-key")), "{found:#?}");
    let mut text = String::new();
    node.wait_until(PATIENCE, "every subject's health is known", || {
        text = doctor_without_host(node.path());
        !text.contains("health unknown")
    });
    assert_snapshot("doctor-healthy", &text);

    std::fs::write(&broken, "").unwrap();
    node.wait_until(PATIENCE, "doctor reports all three with their error line", || {
        let found = problems(&node);
        let has = |start: &str, part: &str| found.iter().any(|line| line.starts_with(start) && line.contains(part));
        let failing = |name: &&str| has(&format!("error subject-failing {name}:"), "Cannot find module");
        ["otto", "lior", "vera"].iter().all(failing) && has("error no-persona-works", "")
    });
}
