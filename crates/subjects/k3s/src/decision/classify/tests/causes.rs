//! Tests that k3s fault rules for a specific cause take priority over rules for a general symptom. Uses the log
//! fixtures of every rule.

use super::super::*;
use super::bench::*;
use super::logs::{ended, fixture, logged, of_run};
use crate::diagnose::{AssumedState, diagnose, input};
use crate::log::ErrorTally;
use crate::settings::NodeRole;
use crate::settings::rules::parse;

/// Loads the log fixtures of the rules that `is_of_kind` selects. Returns each fixture's text, and whether that text is
/// a single fatal line.
fn fixtures(is_of_kind: fn(&RuleTable, &Rule) -> bool) -> Vec<(String, bool)> {
    let table = RuleTable::built_in();
    let mut found = Vec::new();
    for (text, list, rule, lines) in [
        (include_str!("../../../../../../../tests/fixtures/k3s/logs.toml"), "log", "rule", "lines"),
        (include_str!("../../../../../../../tests/fixtures/k3s/fatal-lines.toml"), "line", "row", "text"),
    ] {
        let file: toml::Table = text.parse().unwrap();
        for entry in file[list].as_array().unwrap() {
            if is_of_kind(&table, table.row(entry[rule].as_str().unwrap()).unwrap()) {
                let several = || entry[lines].clone().try_into::<Vec<String>>().unwrap().join("\n");
                found.push((entry[lines].as_str().map_or_else(several, str::to_owned) + "\n", list == "line"));
            }
        }
    }
    found
}

fn rule(role: NodeRole, state: AssumedState, log: &str) -> String {
    let config = K3sConfig { failed_looks: 1, ..K3sConfig::new(role) };
    diagnose(&config, state, &input::read_saved_log(log.as_bytes()).unwrap().runs).row
}

#[test]
fn a_rule_for_a_specific_cause_wins_over_general_symptom_rules_in_every_k3s_state() {
    let table = RuleTable::built_in();
    let (exits, symptoms): (Vec<_>, Vec<_>) =
        fixtures(RuleTable::is_general_rule).into_iter().partition(|(_, exit)| *exit);
    // Repeat the symptom lines three times, so that they rank as the most significant errors.
    let symptoms = symptoms.into_iter().map(|(lines, _)| lines).collect::<String>().repeat(3);

    let mut compared = 0;
    for (cause, is_exit) in fixtures(RuleTable::is_specific_rule) {
        for (role, state) in [
            (NodeRole::Server, AssumedState::Starting),
            (NodeRole::Server, AssumedState::Unready),
            (NodeRole::Server, AssumedState::CrashLoop),
            (NodeRole::Agent, AssumedState::Starting),
            (NodeRole::Agent, AssumedState::Unready),
        ] {
            let alone = rule(role, state, &cause);
            let alone = table.row(&alone).unwrap();
            assert!(!table.is_general_rule(alone), "{} takes this in {state:?}:\n{cause}", alone.name);
            if !table.is_specific_rule(alone) {
                continue;
            }

            compared += 1;
            assert_eq!(rule(role, state, &format!("{symptoms}{cause}")), alone.name, "{state:?}:\n{cause}");
            let is_logged = alone
                .when
                .fatal
                .as_ref()
                .and_then(|pattern| pattern.log.as_ref())
                .is_some_and(|log| log.is_match(&cause));
            for (exit, _) in exits.iter().filter(|_| state == AssumedState::CrashLoop && is_logged && !is_exit) {
                assert_eq!(rule(role, state, &format!("{cause}{exit}")), alone.name, "{cause}{exit}");
            }
        }
    }

    assert!(compared > 200, "{compared}");
}

#[test]
fn a_rule_file_that_lists_a_specific_rule_after_a_general_one_is_rejected() {
    let rule = |name, more| {
        format!("[[faults]]\nname = \"{name}\"\nwhen = {{ log = 'x' }}\nclass = \"UNKNOWN\"\n{more}\nsays = \"x\"\n")
    };
    let general = rule("symptom", "general = true");
    let specific = rule("cause", "");
    assert!(parse::parse_rules_file(&format!("{specific}{general}"), "rules").is_ok());
    let error = parse::parse_rules_file(&format!("{general}{specific}"), "rules").unwrap_err();
    assert!(error.to_string().contains("above the general rule `symptom`"), "{error}");
}

#[test]
fn the_fatal_line_that_k3s_exits_with_wins_over_earlier_errors() {
    let crashed = |earlier, exit| {
        rule(NodeRole::Server, AssumedState::CrashLoop, &format!("{}\n{exit}\n", fixture(earlier).join("\n")))
    };
    assert_eq!(crashed("server-times-out", "panic: unknown"), "same-fatal-again");
    assert_eq!(crashed("not-etcd-member", "FATA[0001] listen tcp :6443: bind: address already in use"), "port-taken");
}

#[test]
fn a_failing_api_server_causes_a_page_instead_of_a_restart_if_the_log_has_a_datastore_error() {
    let fails = Probe::Status { code: 500, said: "[-]informer-sync failed: reason withheld".into() };
    let young = Sample { age: Some(Duration::from_secs(150)), ..well() };
    for sample in [Sample { readyz: fails.clone(), ..young.clone() }, Sample { livez: fails, ..young }] {
        assert_eq!(found(&sample).act, RuleAction::Restart);
        for name in [
            "etcd-does-not-start",
            "etcd-does-not-answer",
            "sqlite-locked",
            "kine-compaction-stuck",
            "wrong-encryption-key",
        ] {
            let finding = found(&logged(&sample, 1, &fixture(name), 1));
            assert_eq!((finding.act, finding.page), (RuleAction::None, true), "{name}: {finding}");
        }
    }
    assert_eq!(found(&logged(&silent(), 1, &fixture("sqlite-locked"), 1)).act, RuleAction::Restart, "it hangs");
}

#[test]
fn a_stuck_datastore_compaction_pages_although_every_probe_passes() {
    let minutes = |count: u64| Duration::from_secs(60 * count);
    let after = |later: &str, now| {
        let mut tally = ErrorTally::default();
        fixture("kine-compaction-stuck").iter().for_each(|line| tally.add_line(line, minutes(0), None));
        tally.add_line(later, minutes(5), None);
        found(&Sample { log: Some((run(1).invocation, tally.summary(minutes(now)))), ..well() })
    };
    // These two lines are from https://github.com/k3s-io/k3s/issues/11269.
    let began = "INFO[0600] COMPACT compactRev=2 targetCompactRev=1002 currentRev=38398";
    let done = "INFO[0600] COMPACT deleted 336 rows from 1000 revisions in 137.39489ms - compacted to 1002/38398";
    let stuck = after(began, 6000);
    assert_eq!((&*stuck.row, stuck.class, stuck.page, stuck.act), ("compaction-stuck", None, true, RuleAction::None));
    assert!(stuck.detail.contains("Compact failed"), "{stuck}");
    assert_eq!([after(began, 14).row, after(done, 6000).row], ["well", "well"]);
}

#[test]
fn ignoring_a_rule_also_ignores_the_rules_that_refine_it() {
    let table = RuleTable::new(Vec::new(), &["node-not-ready".to_owned()]);
    assert!(table.row("cni-not-ready").is_none() && table.row("tunnel-broken").is_some());
}

#[test]
fn a_binary_that_does_not_run_pages_at_the_second_attempt() {
    use zeta_bft_core::protocol::evidence::LastExit::{Code, Signal};

    for (case, last_exit, is_named) in
        [("not executable", Code(203), true), ("truncated", Signal(11), true), ("out of memory", Signal(9), false)]
    {
        let mut driver = Driver::new(judge());
        let mut attempt =
            |number| driver.sample(&ended(number), &UnitState { last_exit, ..of_run(number, UnitWord::AutoRestart) });

        assert!(!attempt(1).page, "{case}");
        let second = attempt(2);
        assert_eq!((second.row == "binary-cannot-run", second.page), (is_named, is_named), "{case}");
    }
}
