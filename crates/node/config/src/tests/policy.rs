//! Tests the policy built from a configuration: subjects, ladders, budgets, timeouts and the digest.

use super::{GOOD, complaint, paths, with};
use crate::parse;
use std::time::Duration;
use zeta_bft_core::protocol::policy::{Action, Consent, Policy, Timing};
use zeta_bft_core::protocol::types::{SubjectName, VendorId};
use zeta_bft_policy::never;

#[test]
fn a_duration_that_would_overflow_is_refused() {
    for option in ["heartbeat", "ping", "approval", "cool_down_max", "hang.patience"] {
        let found = complaint(&with(&format!("[policy]\n{option} = \"{}s\"\n", u64::MAX)));
        assert!(found.starts_with("node.toml:") && found.contains("at most \"100y\""), "{option}: {found}");
    }
    parse(&with("[policy]\nladder_reset = \"100y\"\n"), "node.toml", &paths()).unwrap();
}

#[test]
fn a_personas_wrapper_and_agent_are_both_subjects_and_k3s_has_its_own_defaults() {
    let settings = parse(&with("[subjects.k3s]\nkind = \"k3s\"\n"), "node.toml", &paths()).unwrap();
    let subject = |name: &str| &settings.policy.subjects[&SubjectName::new(name).unwrap()];
    assert_eq!(
        (subject("otto").unit.as_str(), subject("otto/agent").unit.as_str()),
        ("zeta-otto.service", "zeta-bft-agent@otto.service")
    );
    assert_eq!(subject("otto/agent").vendor, Some(VendorId::new("anthropic").unwrap()));
    assert_eq!((subject("k3s").budget, subject("k3s").vendor.clone()), (Policy::K3S_BUDGET, None));
}

#[test]
fn the_k3s_ladder_starts_by_moving_empty_key_files_aside_and_ends_with_a_page() {
    let ladder = |lines: &str| {
        let settings =
            parse(&with(&format!("[subjects.k3s]\nkind = \"k3s\"\n{lines}\n")), "node.toml", &paths()).unwrap();
        let name = SubjectName::new("k3s").unwrap();
        let ladder = settings.policy.subjects[&name].ladder.clone();
        for rung in &ladder {
            never::check_step(rung, settings.allowed_directories(&name)).unwrap();
            assert_eq!(rung.consent, Consent::Quorum);
        }
        ladder.into_iter().map(|rung| rung.action).collect::<Vec<_>>()
    };
    let keys = |data: &str| Action::MoveAside { path: format!("{data}/agent") };
    let datastore = |data: &str| Action::CopyAside { path: format!("{data}/server/db") };
    let usual = "/var/lib/rancher/k3s";
    let moved = "/mnt/ssd/k3s";
    assert_eq!(ladder(""), [keys(usual), datastore(usual), Action::Restart, Action::Page]);
    assert_eq!(ladder("role = \"agent\""), [keys(usual), Action::Restart, Action::Page], "it has no datastore");
    let elsewhere = ladder("data_dir = \"/mnt/ssd/k3s\"");
    assert_eq!(elsewhere, [keys(moved), datastore(moved), Action::Restart, Action::Page]);
}

#[test]
fn the_digest_covers_subjects_ladders_and_budgets_but_no_per_daemon_setting() {
    let digest = |text: &str| parse(text, "node.toml", &paths()).unwrap().policy.digest;
    let base = digest(GOOD);
    for same in [
        GOOD.replace("\"act\"", "\"observe\""),
        with("[metrics]\nwarden = \"127.0.0.1:0\"\n"),
        with("[policy.drill]\nenabled = true\n"),
        GOOD.replace("[\"claude\"]", "[\"claude\", \"--print\"]"),
    ] {
        assert_eq!(digest(&same), base, "{same}");
    }
    for other in [
        with("[policy]\nnode_per_day = 29\n"),
        with("[subjects.tunnel]\nkind = \"unit\"\nunit = \"tunnel.service\"\n"),
        with("[subjects.\"otto/agent\".budget]\nper_day = 11\n"),
        with("[subjects.\"otto/agent\"]\nladder = [{ action = \"page\" }]\n"),
        with("[subjects.\"otto/agent\"]\nunit = \"other.service\"\n"),
    ] {
        assert_ne!(digest(&other), base, "{other}");
    }
}

#[test]
fn drill_mode_lifts_only_the_selected_repair_limits() {
    let parsed = |more: &str| parse(&with(more), "node.toml", &paths()).unwrap().policy;
    let all = parsed("[policy.drill]\nenabled = true\n");
    assert!(all.drill);
    assert_eq!([all.timing.crash.settle, all.timing.hang.settle], [Duration::from_secs(2); 2]);
    assert_eq!([all.timing.cool_down, all.timing.cool_down_max], [Duration::ZERO; 2]);
    assert!(all.subjects.values().all(|subject| subject.budget.per_day == Policy::DRILL_BUDGET.per_day));
    let some = parsed("[policy.drill]\nenabled = true\nlift_budgets = false\n");
    assert_eq!((some.node_per_day, some.timing.cool_down), (None, Duration::ZERO));
    assert!(!parsed("[policy.drill]\nlift_budgets = true\n").drill);
}

#[test]
fn unwritten_timeouts_yield_to_written_ones_as_far_as_needed() {
    let ms = Duration::from_millis;
    type Change<'a> = &'a dyn Fn(&mut Timing);
    let cases: [(&str, Change); 8] = [
        ("", &|_| {}),
        ("heartbeat = '250ms'", &|t| t.heartbeat = ms(250)),
        ("hang.patience = '600ms'", &|t| [t.hang.patience, t.ping] = [600, 300].map(ms)),
        ("ping = '2s'", &|t| [t.ping, t.hang.patience] = [2000, 4000].map(ms)),
        ("crash.vote_ttl = '2s'", &|t| [t.crash.vote_ttl, t.heartbeat] = [2000, 500].map(ms)),
        ("hang.settle = '500ms'", &|t| [t.hang.settle, t.heartbeat] = [500, 250].map(ms)),
        ("hang.challenge = '3s'", &|t| [t.hang.challenge, t.hang.vote_ttl] = [3000, 6002].map(ms)),
        ("heartbeat = '3s'", &|t| {
            t.heartbeat = ms(3000);
            for class in [&mut t.crash, &mut t.hang, &mut t.broken] {
                [class.vote_ttl, class.settle] = [12_000, 6000].map(ms);
            }
        }),
    ];
    for (written, change) in cases {
        let mut wanted = Timing::default();
        change(&mut wanted);
        let settings = parse(&with(&format!("[policy]\n{written}\n")), "node.toml", &paths()).unwrap();
        assert_eq!(settings.policy.timing, wanted, "{written}");
    }
}

#[test]
fn every_selection_of_the_timings_of_0_9_0_is_valid() {
    let lines = [
        "heartbeat = '250ms'",
        "ping = '250ms'",
        "hang.patience = '600ms'",
        "crash.vote_ttl = '1s'",
        "hang.vote_ttl = '2s'",
        "broken.vote_ttl = '2s'",
        "crash.settle = '500ms'",
        "act_timeout = '1s'\nbroken_k3s = { vote_ttl = '2s', challenge = '500ms' }",
    ];
    for selection in 0..1 << lines.len() {
        let selected = lines.iter().enumerate().filter(|(index, _)| selection >> index & 1 == 1);
        let policy = selected.fold("[policy]\n".to_owned(), |text, (_, line)| text + line + "\n");
        assert!(parse(&with(&policy), "node.toml", &paths()).is_ok(), "{policy}");
    }
}
