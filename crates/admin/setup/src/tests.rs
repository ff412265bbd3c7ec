//! Tests of set-up, and of the daemons' parts that need a node which it has set up.

mod tls;
mod warden_roster;

use super::*;
use std::os::unix::fs::PermissionsExt as _;
use zeta_bft_config::{default_node_toml, default_up_toml};
use zeta_bft_core::protocol::types::{ClusterId, NodeId};

fn place() -> (tempfile::TempDir, Paths) {
    let dir = tempfile::tempdir().unwrap();
    let paths = Paths::below(dir.path());
    (dir, paths)
}

#[test]
fn setup_creates_the_keys_the_roster_and_an_empty_journal() {
    let (_dir, paths) = place();
    let made = initialise(&paths, &default_up_toml(false)).unwrap();
    assert_eq!(made.roster.epoch(), 1);
    assert_eq!(made.written.len(), 8, "node.toml, five keys, journal, roster: {:?}", made.written);
    assert_eq!(Journal::open(&paths.journal()).unwrap().records.len(), 0);
    let again = roster::load(&paths.roster(), &Proto).unwrap();
    assert_eq!(again.digest(), made.roster.digest());
    roster::check_matches_settings(&again, &made.settings).unwrap();
    for key in [paths.operator_key(), paths.warden_key()] {
        assert_eq!(std::fs::metadata(key).unwrap().permissions().mode() & 0o777, 0o600);
    }
}

#[test]
fn a_persona_that_already_has_a_key_is_not_taken_for_a_new_one() {
    let (_dir, paths) = place();
    let settings = initialise(&paths, &default_up_toml(false)).unwrap().settings;
    let markers: Vec<_> = settings.personas.keys().map(|persona| tracked_persona_marker(&paths, persona)).collect();

    // This is what an earlier release has left, if its operator starts over.
    for file in markers.iter().chain([&paths.roster()]) {
        std::fs::remove_file(file).unwrap();
    }
    initialise(&paths, "not read").unwrap();
    assert!(!markers.iter().any(|marker| marker.exists()));
}

#[test]
fn a_second_setup_does_not_recreate_a_lost_journal() {
    let (_dir, paths) = place();
    initialise(&paths, &default_up_toml(false)).unwrap();
    std::fs::remove_file(paths.journal()).unwrap();
    assert!(matches!(initialise(&paths, &default_up_toml(false)), Err(SetupError::Finished { .. })));
    assert!(!paths.journal().exists());
}

#[test]
fn an_interrupted_setup_resumes_with_the_same_keys() {
    let (_dir, paths) = place();
    let first = initialise(&paths, &default_up_toml(false)).unwrap();
    std::fs::remove_file(paths.roster()).unwrap();
    std::fs::remove_file(paths.warden_key()).unwrap();
    let second = initialise(&paths, "not read").unwrap();
    assert_eq!(second.written, [paths.warden_key(), paths.roster()]);
    assert_eq!(first.roster.statement().operator, second.roster.statement().operator);
    assert_ne!(first.roster.statement().warden, second.roster.statement().warden);
}

#[test]
fn setup_refuses_a_damaged_journal_instead_of_treating_it_as_empty() {
    let (_dir, paths) = place();
    initialise(&paths, &default_up_toml(false)).unwrap();
    std::fs::remove_file(paths.roster()).unwrap();
    std::fs::write(paths.journal(), "nonsense").unwrap();
    let error = initialise(&paths, &default_up_toml(false)).unwrap_err();
    assert!(matches!(error, SetupError::DamagedJournal { .. }), "{error}");
    assert!(!paths.roster().exists());
}

#[test]
fn an_existing_node_toml_is_kept_and_used() {
    let (_dir, paths) = place();
    std::fs::create_dir_all(paths.config()).unwrap();
    let cluster = ClusterId::new("home").unwrap();
    let node = NodeId::new("mine").unwrap();
    std::fs::write(paths.node_toml(), default_node_toml(&cluster, &node)).unwrap();
    let made = initialise(&paths, &default_up_toml(false)).unwrap();
    assert_eq!(made.roster.node(), &node);
    assert_eq!(std::fs::read_to_string(paths.node_toml()).unwrap(), default_node_toml(&cluster, &node));
}

#[test]
fn setup_with_an_invalid_configuration_writes_no_files() {
    let (_dir, paths) = place();
    assert!(matches!(initialise(&paths, "moed = 1"), Err(SetupError::Config(_))));
    assert!(!paths.config().exists() && !paths.keys().exists());
}

#[test]
fn a_tampered_or_mismatched_roster_is_refused() {
    let (_dir, paths) = place();
    let made = initialise(&paths, &default_up_toml(false)).unwrap();
    let mut envelope = roster::read_envelope(&paths.roster()).unwrap();
    let mut payload = envelope.payload.to_vec();
    *payload.last_mut().unwrap() ^= 1;
    envelope.payload = payload.into();
    assert!(matches!(roster::verify_envelope(&envelope, &Proto), Err(RosterFileError::BadSignature(_))));

    let fewer = default_up_toml(false).replace("personas.vera", "personas.vara");
    let settings = config::parse(&fewer, "node.toml", &paths).unwrap();
    let error = roster::check_matches_settings(&made.roster, &settings).unwrap_err();
    assert_eq!(
        error.to_string(),
        "persona vara is in node.toml but not in the roster: sign a new roster (`zeta-bft apply`), or remove it from the configuration"
    );
    let other = default_up_toml(false).replace("\"openai\"", "\"mistral\"");
    let settings = config::parse(&other, "node.toml", &paths).unwrap();
    let error = roster::check_matches_settings(&made.roster, &settings).unwrap_err();
    assert_eq!(
        error.to_string(),
        "persona vera has vendor openai in the roster but mistral in node.toml: correct the vendor, or sign a new roster (`zeta-bft apply`)"
    );
}

#[test]
fn the_error_for_a_renamed_node_quotes_the_setting_that_restores_the_old_name() {
    let (_dir, paths) = place();
    let made = initialise(&paths, &default_up_toml(false)).unwrap();
    let renamed = default_up_toml(false).replace("node = \"local\"", "node = \"renamed\"");
    let fits =
        |text: &str| roster::check_matches_settings(&made.roster, &config::parse(text, "node.toml", &paths).unwrap());
    let advice = fits(&renamed).unwrap_err().to_string();
    assert!(advice.contains("(on NixOS: zeta.bft.node = \"local\";)"), "{advice}");
    let line = advice.split_once("restore ").unwrap().1.split_once(" (").unwrap().0;
    fits(&renamed.replace("node = \"renamed\"", line)).unwrap();
}

#[test]
fn no_roster_is_signed_if_two_personas_share_a_key() {
    let (_dir, paths) = place();
    std::fs::create_dir_all(paths.keys()).unwrap();
    let key = keys::generate();
    for name in ["otto.pem", "vera.pem"] {
        keys::save(&paths.keys().join(name), &key).unwrap();
    }
    let error = initialise(&paths, &default_up_toml(false)).unwrap_err();
    assert_eq!(error.to_string(), "invalid roster: otto and vera share a key; each needs its own");
    assert!(!paths.roster().exists());
}
