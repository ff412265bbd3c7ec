//! Tests which configuration files are read, how they are merged, and which are refused.

use super::GOOD;
use crate::{check_owned_by_root, load};
use std::time::Duration;
use zeta_bft_core::protocol::policy::Mode;
use zeta_bft_core::protocol::types::PersonaId;
use zeta_bft_host::paths::Paths;

#[test]
fn the_later_file_wins_and_tables_merge_key_by_key() {
    let dir = tempfile::tempdir().unwrap();
    let paths = Paths::below(dir.path());
    std::fs::create_dir_all(paths.conf_d()).unwrap();
    std::fs::write(paths.node_toml(), GOOD).unwrap();
    std::fs::write(paths.conf_d().join("20-b.toml"), "mode = \"observe\"\n").unwrap();
    std::fs::write(paths.conf_d().join("10-a.toml"), "mode = \"act\"\n[personas.otto]\ntick_limit = \"5m\"\n").unwrap();
    std::fs::write(paths.conf_d().join("30-c.txt"), "nonsense").unwrap();
    let settings = load(&paths).unwrap();
    assert_eq!(settings.policy.mode, Mode::Observe);
    let otto = &settings.personas[&PersonaId::new("otto").unwrap()];
    assert_eq!(
        (otto.tick_limit, otto.command.as_slice()),
        (Duration::from_secs(300), ["claude".to_owned()].as_slice())
    );
    assert_eq!(settings.policy.timing.tick_limit, Duration::from_secs(30 * 60), "the longest of all personas");

    let file = paths.conf_d().join("40-d.toml");
    std::fs::write(&file, "f = 4\n").unwrap();
    let place = format!("{}:1:5: f = 4 needs at least 9 distinct vendors, but there are 3", file.display());
    assert!(load(&paths).unwrap_err().to_string().starts_with(&place));
}

#[test]
fn a_file_that_other_users_can_write_is_refused() {
    use std::os::unix::fs::PermissionsExt as _;
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::set_permissions(file.path(), std::fs::Permissions::from_mode(0o666)).unwrap();
    let error = check_owned_by_root(file.path()).unwrap_err().to_string();
    assert!(error.contains("refusing to use "), "{error}");
}

/// The error message, without the directory path, for a node.toml that contains `bytes`.
fn error_of(bytes: &[u8]) -> String {
    let dir = tempfile::tempdir().unwrap();
    let paths = Paths::below(dir.path());
    std::fs::create_dir_all(paths.config()).unwrap();
    std::fs::write(paths.node_toml(), bytes).unwrap();
    load(&paths).unwrap_err().to_string().replace(&format!("{}/", paths.config().display()), "")
}

#[test]
fn an_encoding_error_names_the_encoding_or_character() {
    let utf16 = |text: &str| text.encode_utf16().flat_map(u16::to_le_bytes).collect::<Vec<_>>();
    for text in [GOOD.to_owned(), format!("\u{feff}{GOOD}")] {
        let error = error_of(&utf16(&text));
        assert!(error.starts_with("node.toml:") && error.contains("save the file as UTF-8"), "{error}");
    }
    assert!(error_of(b"f = 1\n# caf\xe9\n").starts_with("node.toml:2:6: this is not UTF-8 text"));
    assert!(error_of("mode = “act”".as_bytes()).contains("U+201C, a typographic quote"));
    assert!(error_of("mode\u{a0}= 'act'".as_bytes()).contains("U+00A0, a no-break space"));
}

#[test]
fn a_byte_order_mark_and_crlf_do_not_shift_the_position_of_a_config_error() {
    assert_eq!(error_of(b"\xef\xbb\xbfmoed = 1\r\n"), error_of(b"moed = 1\n"));
}

#[test]
fn an_error_on_a_long_line_shows_only_the_text_around_the_caret() {
    let long = "é".repeat(50_000);
    let error = error_of(format!("page = {{ command = ['{long}'], limt = '1s', x = '{long}' }}").as_bytes());
    let [message, excerpt, caret] = error.lines().collect::<Vec<_>>()[..] else { panic!("{error}") };
    assert_eq!(message, "node.toml:1:50026: unknown field `limt`");
    assert!(excerpt.starts_with("  1 | …é") && excerpt.ends_with("é…") && excerpt.chars().count() < 200, "{excerpt}");
    let under: String = excerpt.chars().zip(caret.chars()).filter(|(_, c)| *c == '^').map(|(c, _)| c).collect();
    assert_eq!(under, "limt");

    let spaces = " ".repeat(50_000);
    for text in [format!("mode = '{long}'"), format!("f = '{long}'"), format!("'{long}' = 1"), format!("f ={spaces}")] {
        assert!(error_of(text.as_bytes()).chars().count() < 1000);
    }
}

#[test]
fn a_control_character_in_a_value_does_not_reach_the_terminal() {
    assert!(!error_of(br#"mode = "\u001b[2J""#).contains('\u{1b}'));
}

#[test]
fn too_many_files_in_conf_d_are_refused() {
    let dir = tempfile::tempdir().unwrap();
    let paths = Paths::below(dir.path());
    std::fs::create_dir_all(paths.conf_d()).unwrap();
    std::fs::write(paths.node_toml(), GOOD).unwrap();
    (0..256).for_each(|n| std::fs::write(paths.conf_d().join(format!("{n}.toml")), "").unwrap());
    load(&paths).unwrap();
    std::fs::write(paths.conf_d().join("last.toml"), "").unwrap();
    assert!(format!("{:?}", load(&paths).unwrap_err()).contains("more than 256"));
}
