//! Tests roster changes with real warden processes.

use crate::node::Node;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use zeta_bft_core::protocol::types::PersonaId;
use zeta_bft_net::{keys, v1};

fn new_key(path: &Path) {
    std::fs::remove_file(path).unwrap();
    keys::save(path, &keys::generate()).unwrap();
}

#[tokio::test]
async fn a_roster_with_new_keys_is_adopted_and_the_journals_state_is_kept() {
    let node = Node::new();
    let mut warden = node.start();
    node.booted().await;
    let hold = v1::HoldRequest {
        subject: Some("lior".into()),
        for_seconds: None,
        reason: "upgrade".into(),
        ..v1::HoldRequest::default()
    };
    node.operator().await.hold(hold).await.unwrap();
    assert!(warden.drained().await.success());

    let first = std::fs::read(node.paths.roster()).unwrap();
    new_key(&node.paths.warden_key());
    new_key(&node.paths.persona_key(&PersonaId::new("vera").unwrap()));
    let (code, said) = node.refused();
    assert!(code == Some(1) && said.contains("add this key with `zeta-bft apply`"), "{said}");
    let (ok, said) = node.run(&["roster", "sign"]);
    assert!(ok && said.contains("vera has a new key\nthe warden has a new key\nkept roster 1 as "), "{said}");
    assert_eq!(std::fs::read(node.paths.roster_of(1)).unwrap(), first);
    let readers = std::fs::metadata(node.paths.roster()).unwrap().permissions().mode() & 0o044;
    assert_eq!(readers, 0o044, "every daemon reads it, whoever signed it");

    let mut warden = node.start();
    node.booted().await;
    let view = node.quorum().await;
    assert_eq!((view.roster_epoch, view.holds.len(), view.warden_instance.as_str()), (2, 1, "2"));
    assert!(warden.drained().await.success());
    let (ok, said) = node.run(&["verify", node.paths.journal().to_str().unwrap()]);
    assert!(ok && said.contains("roster 1") && said.contains("roster 2"), "{said}");

    // Put the old roster back. The warden must refuse it, because its keys may have leaked.
    std::fs::write(node.paths.roster(), first).unwrap();
    let (code, said) = node.refused();
    assert!(code == Some(1), "{said}");
}

#[tokio::test]
async fn the_warden_refuses_an_older_roster_and_names_both_roster_versions() {
    let node = Node::new();
    let vera = node.paths.persona_key(&PersonaId::new("vera").unwrap());
    let first = std::fs::read(node.paths.roster()).unwrap();
    new_key(&vera);
    assert!(node.run(&["roster", "sign"]).0);
    let mut warden = node.start();
    node.booted().await;
    assert!(warden.drained().await.success());
    std::fs::write(node.paths.roster(), first).unwrap();
    let (code, said) = node.refused();
    assert_eq!(code, Some(1));
    assert!(said.contains("the journal expects roster 2") && said.contains("rolled back"), "{said}");
}

#[test]
fn an_unchanged_roster_is_not_signed_again() {
    let node = Node::new();
    let (ok, said) = node.run(&["roster", "sign"]);
    assert!(!ok && said.contains("nothing was signed"), "{said}");
    assert!(!node.paths.roster_of(1).exists());
}
