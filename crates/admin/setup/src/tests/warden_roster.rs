//! Tests that the warden accepts only the rosters that `roster sign` makes, and only in order.

use crate::initialise;
use crate::succession::sign_next;
use std::sync::Arc;
use zeta_bft_config::{self as config, default_up_toml};
use zeta_bft_core::protocol::roster::Roster;
use zeta_bft_core::protocol::statement::JournalHead;
use zeta_bft_core::protocol::types::PersonaId;
use zeta_bft_core::wire::Proto;
use zeta_bft_host::paths::Paths;
use zeta_bft_journal as journal;
use zeta_bft_journal::Journal;
use zeta_bft_net::keys;
use zeta_bft_net::roster;
use zeta_bft_warden::succession::{SuccessionError, record_roster};

struct Node {
    _dir: tempfile::TempDir,
    paths: Paths,
}

impl Node {
    fn new() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let paths = Paths::below(dir.path());
        initialise(&paths, &default_up_toml(false)).unwrap();
        Self { _dir: dir, paths }
    }

    fn roster(&self) -> Arc<Roster> {
        roster::load(&self.paths.roster(), &Proto).unwrap()
    }

    fn rekey(&self) -> Arc<Roster> {
        let vera = self.paths.persona_key(&PersonaId::new("vera").unwrap());
        std::fs::remove_file(&vera).unwrap();
        keys::save(&vera, &keys::generate()).unwrap();
        let operator = keys::load(&self.paths.operator_key()).unwrap();
        sign_next(&config::load(&self.paths).unwrap(), &operator, false).unwrap().after
    }

    fn take(&self, known: Option<&Roster>, given: &Roster) -> Result<JournalHead, SuccessionError> {
        let mut journal = Journal::open(&self.paths.journal()).unwrap().journal;
        record_roster(&mut journal, known, false, given, &self.paths)
    }

    fn known(&self) -> Option<Roster> {
        journal::last_roster(&Journal::open(&self.paths.journal()).unwrap().records, &Proto)
    }
}

#[test]
fn each_roster_is_journaled_once_and_in_order() {
    let node = Node::new();
    let first = node.roster();
    assert_eq!(node.take(None, &first).unwrap().seq, 1);
    let known = node.known().unwrap();
    assert_eq!(known.digest(), first.digest());
    assert_eq!(node.take(Some(&known), &first).unwrap().seq, 1);
    let second = node.rekey();
    assert_eq!(node.take(Some(&known), &second).unwrap().seq, 2);
    assert_eq!(node.known().unwrap().digest(), second.digest());
}

#[test]
fn the_warden_accepts_a_later_roster_only_if_every_roster_in_between_is_on_disk() {
    let node = Node::new();
    let first = node.roster();
    node.take(None, &first).unwrap();
    let second = node.rekey();
    let third = node.rekey();
    let kept = std::fs::read(node.paths.roster_of(2)).unwrap();
    std::fs::remove_file(node.paths.roster_of(2)).unwrap();
    assert!(matches!(node.take(Some(&first), &third), Err(SuccessionError::File(_))));
    std::fs::copy(node.paths.roster_of(1), node.paths.roster_of(2)).unwrap();
    assert!(matches!(node.take(Some(&first), &third), Err(SuccessionError::Unlinked { known: 1, given: 3 })));
    std::fs::write(node.paths.roster_of(2), kept).unwrap();
    node.take(Some(&first), &third).unwrap();
    let error = node.take(Some(&third), &second).unwrap_err();
    assert!(matches!(error, SuccessionError::RolledBack { known: 3, given: 2 }), "{error}");
}

#[test]
fn a_different_roster_with_the_same_epoch_is_refused() {
    let node = Node::new();
    let other = Node::new();
    let known = other.roster();
    assert!(matches!(node.take(Some(&known), &node.roster()), Err(SuccessionError::RolledBack { .. })));
    let second = node.rekey();
    assert!(matches!(node.take(Some(&known), &second), Err(SuccessionError::Unlinked { known: 1, given: 2 })));
}

#[test]
fn a_new_warden_key_is_refused_while_a_repair_is_unfinished() {
    let node = Node::new();
    let first = node.roster();
    node.take(None, &first).unwrap();
    std::fs::remove_file(node.paths.warden_key()).unwrap();
    keys::save(&node.paths.warden_key(), &keys::generate()).unwrap();
    let second = node.rekey();
    let mut journal = Journal::open(&node.paths.journal()).unwrap().journal;
    let error = record_roster(&mut journal, Some(&first), true, &second, &node.paths).unwrap_err();
    assert!(matches!(error, SuccessionError::Unfinished { given: 2 }), "{error}");
    record_roster(&mut journal, Some(&first), false, &second, &node.paths).unwrap();
}
