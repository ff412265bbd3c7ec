//! Tests which edits change a wrapper's settings, and so restart it.

use super::{GOOD, NODE_USERS, users};
use crate::wrapper::WrapperSettings;
use crate::{Settings, parse_files};
use zeta_bft_host::paths::Paths;

const ROLLBACK: &str = "personas.otto.ladder = [{ action = 'rollback' }]\n";
const ALL: &[&str] = &["lior", "otto", "vera"];

fn settings(base: &str, edit: &str) -> Settings {
    let names = [NODE_USERS, &["zeta-riven", "zeta-bft-riven", "shop", zeta_bft_posts::layout::USER]].concat();
    let without_rollback = GOOD.replace("command = [\"", "command = [\"run-");
    let files = [("node.toml", without_rollback.as_str()), ("base.toml", base), ("edit.toml", edit)];
    parse_files(&files, &Paths::system(), &users(&names)).unwrap_or_else(|error| panic!("{error}"))
}

fn restarted(base: &str, edit: &str) -> Vec<String> {
    let before = settings(base, "");
    let after = settings(base, edit);
    let digest = |node, persona| WrapperSettings::for_persona(node, persona).unwrap().digest();

    let changed = before.personas.keys().filter(|persona| digest(&before, persona) != digest(&after, persona));
    changed.map(ToString::to_string).collect()
}

#[test]
fn the_edits_of_mode_and_guard_restart_no_wrapper() {
    let edits = [
        "mode = 'observe'",
        "[subjects.shop]\nkind = 'unit'\nunit = 'shop.service'\nprobe.http = 'http://127.0.0.1:8080/'",
        "[subjects.shop]\nkind = 'unit'\nunit = 'shop.service'\nuser = 'shop'",
        "[subjects.k3s]\nkind = 'k3s'",
    ];

    for base in ["", ROLLBACK, "[posts]"] {
        for edit in edits {
            assert_eq!(restarted(base, edit), [""; 0], "{base} {edit}");
        }
    }
}

#[test]
fn an_edit_restarts_the_wrappers_that_use_it() {
    let runbook = "[runbooks.own]\nsubject = 'otto'\ndescription = 'Fix it.'\ncheck = ['/bin/a']\nrun = ['/bin/b']";
    let cases: &[(&str, &str, &[&str])] = &[
        ("", "policy.broken_ticks = 10", ALL),
        ("", "policy.ping = '100ms'", ALL),
        ("", runbook, &["otto"]),
        ("", ROLLBACK, &["otto"]),
        ("", "personas.lior.user = 'shop'", ALL),
        ("", "[personas.riven]\nvendor = 'xai-grok'\ncommand = ['grok']", ALL),
        ("", "personas.lior.working_dir = '/srv'", &["lior"]),
        (ROLLBACK, "personas.lior.working_dir = '/srv'", &["lior", "otto"]),
        (ROLLBACK, "personas.lior.tick_interval = '1h'", &["lior"]),
        ("[posts]", "personas.lior.tick_interval = '1h'", ALL),
        ("", "personas.otto.budget.capacity = 4", &[]),
        ("", "personas.otto.agent_metrics = '127.0.0.1:1234'", &[]),
        ("", "page.command = ['/bin/true']", &[]),
    ];

    for (base, edit, expected) in cases {
        assert_eq!(restarted(base, edit), *expected, "{base} {edit}");
    }
}

#[test]
fn using_the_built_in_patterns_does_not_change_the_digest() {
    let node = settings("", "");
    let wrapper = WrapperSettings::for_persona(&node, node.personas.keys().next().unwrap()).unwrap();
    let before = wrapper.digest();

    assert!(!wrapper.persona.patterns.is_empty());
    assert!(wrapper.persona.patterns.iter().all(|pattern| !pattern.regex.is_match("hello")));
    assert_eq!(wrapper.digest(), before);
}
