//! Tests the `history` and `verify` commands across a journal compaction by a real warden.

use crate::node::Node;
use zeta_bft_core::protocol::record::{OperatorOrder, Record};
use zeta_bft_core::protocol::statement::Codec as _;
use zeta_bft_core::wire::Proto;
use zeta_bft_journal::Journal;

/// Appends `release` records dated 1970, enough to make the next warden compact the journal.
fn grow_journal(node: &Node) {
    let mut journal = Journal::open(&node.paths.journal()).unwrap().journal;
    let order = OperatorOrder::Release { subject: None };
    let record =
        Proto.encode(&Record::Operator { uid: 0, order, reason: "x".repeat(4000), wall: 1, forgiveness: None });
    while journal.size() <= 16 << 20 {
        journal.append(journal.head().seq + 1, journal.head().hash, &record).unwrap();
    }
    journal.sync().unwrap();
}

#[tokio::test]
async fn history_survives_compaction_and_warns_when_the_archive_is_gone() {
    let node = Node::new();
    let run = |command: &str| {
        let (ok, output) = node.run(&command.split(' ').collect::<Vec<_>>());
        assert!(ok, "{command}: {output}");
        output
    };
    let mut warden = node.start();
    node.booted().await;
    for command in ["hold lior --reason upgrade", "release lior --reason done", "hold otto --reason later"] {
        run(command);
    }
    let before = run("history --operator --json");
    assert_eq!(before.lines().count(), 3, "{before}");
    assert!(warden.drained().await.success());
    let (ok, error) = node.run(&["history"]);
    assert!(!ok && error.contains("--offline"), "{error}");
    assert_eq!(run("history --operator --json --offline"), before);

    grow_journal(&node);
    let _warden = node.start();
    node.booted().await;
    assert_eq!(run("history --operator --json --since 1h"), before);
    assert_eq!(run("history --json"), "");
    let lior = run("history --operator --since 1h --subject lior");
    assert!(lior.lines().count() == 2 && lior.contains("hold on lior") && lior.ends_with(": done\n"), "{lior}");
    assert_eq!(run("history lior --operator --since 1h"), lior);
    assert!(!node.run(&["history", "--subject", "typo"]).0);

    let state = node.paths.journal().with_file_name("");
    let export = state.join("export");
    std::fs::write(&export, before).unwrap();
    let (ok, report) = node.run(&["verify", state.to_str().unwrap(), export.to_str().unwrap()]);
    assert!(ok && report.matches("matches the journal: ok").count() == 3, "{report}");

    std::fs::remove_dir_all(state.join("archive")).unwrap();
    assert!(run("history").contains("warning: history is incomplete: journal records 1 to"));
}
