//! `ignored_units`.

use super::{GOOD, complaint, paths};
use crate::parse;

#[test]
fn a_pattern_matches_whole_unit_names() {
    for (pattern, unit, is_ignored) in [
        ("*", "data.mount", true),
        ("certbot", "certbot.service", true),
        ("certbot", "certbot-renew.service", false),
        ("backup-*", "backup-db.service", true),
        ("backup@*.service", "backup@db.service", true),
        ("*.service", "data.mount", false),
        ("*-db-*.service", "backup-db-1.service", true),
        ("*-db-*.service", "backup-db.service", false),
        ("a*a.service", "a.service", false),
        (r"mnt-my\x2ddata.mount", r"mnt-my\x2ddata.mount", true),
        ("cups.socket", "cups.socket", true),
        ("-.mount", "-.mount", true),
    ] {
        let settings = parse(&format!("ignored_units = ['{pattern}']\n{GOOD}"), "node.toml", &paths()).unwrap();
        assert_eq!(settings.node_watch.ignores_unit(unit), is_ignored, "{pattern}: {unit}");
    }
}

#[test]
fn a_pattern_that_can_match_no_watched_unit_is_refused() {
    for pattern in ["", "/data", "certbot.timer", "backup-[12]", "a b"] {
        let found = complaint(&format!("ignored_units = ['{pattern}']\n{GOOD}"));
        assert!(found.starts_with(&format!("node.toml:1:17: invalid pattern \"{pattern}\"")), "{found}");
    }
}
