//! Records the documents in `tests/fixtures/evidence`. It runs only if `ZETA_BFT_RECORD` is set.
//!
//! Each fault gets a new node, so that no document shows an earlier fault. The scripts in `evidence_recorder/` cause
//! the faults. They are read at run time, so editing them needs no build.

use std::fs;
use std::path::Path;
use testkit::system::kube;
use testkit::system::lab::{Unavailable, run};
use testkit::system::node::{Config, Node, PATIENCE};
use testkit::system::stage::Stage;
use testkit::system::vendors::{self, mock};

super::tests! {
    record_evidence,
}

/// Selects the cases: `all`, or a comma-separated list of prefixes of their names.
const SELECTION: &str = "ZETA_BFT_RECORD";
/// The directories that are copied to `/root` on the node.
const SOURCES: [&str; 3] = ["deploy/k3s", "tests/kit/src/system/kube", "tests/node/system/cases/evidence_recorder"];

pub fn is_requested() -> bool {
    std::env::var_os(SELECTION).is_some()
}

fn record_evidence(stage: &'static Stage) -> Result<(), Unavailable> {
    let directory = testkit::repository().join("tests/fixtures/evidence");
    let cases = selected_cases(&directory)?;
    assert!(!cases.is_empty(), "{SELECTION} selects no NAME.toml in {}", directory.display());

    let mut failed = Vec::new();
    for case in cases {
        match record(stage, &case) {
            Ok(document) => {
                println!("{case}: {} bytes", document.len());
                fs::write(directory.join(format!("{case}.txt")), document)?;
            }
            Err(Unavailable(why)) => {
                println!("{case}: {why}");
                failed.push(case);
            }
        }
    }

    assert!(failed.is_empty(), "not recorded: {}", failed.join(","));
    Ok(())
}

/// The labels define the cases, so a case's expected cause is written before its document exists.
fn selected_cases(directory: &Path) -> Result<Vec<String>, Unavailable> {
    let selection = std::env::var(SELECTION).unwrap_or_default();
    let is_selected = |case: &&str| selection == "all" || selection.split(',').any(|prefix| case.starts_with(prefix));

    let mut cases = Vec::new();
    for entry in fs::read_dir(directory)? {
        let file = entry?.file_name();
        cases.extend(file.to_string_lossy().strip_suffix(".toml").filter(is_selected).map(str::to_owned));
    }

    cases.sort();
    Ok(cases)
}

fn record(stage: &'static Stage, case: &str) -> Result<String, Unavailable> {
    let node = boot(stage)?;
    let done = node.exec_within(PATIENCE * 4, &["bash", "/root/evidence_recorder/record.sh", case]);
    if !done.ok() {
        return Err(Unavailable(done.to_string()));
    }

    let host_names = [&*testkit::repository().to_string_lossy(), &stage.lab.place(), "zeta-bft-lab"];
    if let Some(name) = host_names.iter().find(|name| done.out.contains(**name)) {
        return Err(Unavailable(format!("the document contains the host's {name}:\n{}", done.out)));
    }
    Ok(done.out)
}

/// Boots a node that has all programs and scripts. Its committee is not started.
fn boot(stage: &'static Stage) -> Result<Node, Unavailable> {
    let machine = stage.with_committee_under(&[&vendors::layer(&stage.lab)?, &kube::layer(&stage.lab)?])?;
    mock::install(&machine)?;
    machine.prepare("/etc/hostname", "node1\n")?;
    machine.prepare("/etc/zeta-bft/conf.d/50-test.toml", &Config::observing().text())?;
    machine.prepare("/root/k3s.toml", &kube::subject_with_budgets(""))?;
    machine.boot()?;

    let node = Node::on(machine);
    mock::configure_cli(&node, "otto", "claude");
    mock::configure_cli(&node, "vera", "codex");
    for source in SOURCES {
        run(PATIENCE, &["cp", "-r", &testkit::in_repository(source), &node.file("/root").to_string_lossy()])
            .expect_ok();
    }
    Ok(node)
}
