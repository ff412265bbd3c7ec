use super::*;
use crate::decision::classify::Finding;
use crate::diagnose::{AssumedState, diagnose, input};
use crate::settings::NodeRole;
use crate::settings::config::K3sConfig;
use crate::settings::rules::RuleAction;

const DNS: &str = "FATA[0001] new step: dial tcp: lookup db: no such host";
const SLOW: &str = "INFO[0001] Slow SQL (started: 2026-01-02) (total time: 9s): INSERT INTO kine : [[104 117 110]]";

fn found(state: AssumedState, log: &str) -> Finding {
    let config = K3sConfig { failed_looks: 1, ..K3sConfig::new(NodeRole::Server) };
    diagnose(&config, state, &input::read_saved_log(log.as_bytes()).unwrap().runs)
}

#[test]
fn every_cause_is_named_for_its_example() {
    let examples =
        include_str!("../../../../../../tests/fixtures/k3s/causes.txt").lines().filter(|line| !line.starts_with('#'));
    assert_eq!(examples.clone().count(), known_causes().len());
    for (example, entry) in examples.zip(known_causes()) {
        let finding = match entry.only_for.last().map(String::as_str) {
            None => found(AssumedState::CrashLoop, &format!("FATA[0001] {example}")),
            Some("node-not-ready") => found(AssumedState::Unready, &format!("ERRO[0001] {example}")),
            Some(_) => found(AssumedState::Starting, &format!("ERRO[0001] {example}")),
        };
        assert!(finding.says.ends_with(&entry.says) && entry.says.len() <= 200, "{example}\n{finding}");
    }
}

#[test]
fn every_pattern_compiles_and_every_named_rule_exists() {
    let file: toml::Table = include_str!("../causes.toml").parse().unwrap();
    for text in
        file["cause"].as_array().unwrap().iter().flat_map(|entry| [entry.get("fatal"), entry.get("log")]).flatten()
    {
        assert!(!LogRegex::compile(text.as_str().unwrap()).unwrap().is_match(""));
    }
    for name in known_causes().iter().flat_map(|entry| &entry.only_for).map(String::as_str).chain(SYMPTOM_RULES) {
        assert!(RuleTable::built_in().row(name).is_some(), "{name}");
    }
}

#[test]
fn a_first_exit_is_explained_and_still_restarted() {
    let finding = found(AssumedState::Failed, "FATA[0001] listen tcp :6443: bind: address already in use");
    assert!(finding.act == RuleAction::Restart && finding.says.contains("ss -ltnp"), "{finding}");
}

#[test]
fn a_known_fatal_error_is_also_recognised_in_a_retry_loop_but_not_in_an_unrelated_line() {
    let names_it =
        |start| found(AssumedState::Starting, &format!("INFO[0001] {start}: yaml: line 3: x")).says.contains("YAML");
    assert!(names_it("Waiting to retrieve agent configuration; server is not ready"));
    assert!(!names_it("Failed to process a manifest"));
}

#[test]
fn a_slow_query_explains_only_a_related_exit_and_its_arguments_are_not_kept() {
    let lost = found(AssumedState::CrashLoop, &format!("{SLOW}\nFATA[0002] leaderelection lost"));
    assert!(lost.says.contains("slow queries") && !lost.detail.contains("104"), "{lost}");
    assert!(found(AssumedState::CrashLoop, &format!("{SLOW}\n{DNS}")).says.contains("does not resolve"));
}

#[test]
fn a_log_is_understood_behind_the_prefixes_of_other_tools() {
    let prefixed = ["> ", "server_1  | ", "k3s[7]: ", "node-1 k3s[7]: ", "2026-01-02T03:04:05.678Z  "]
        .map(|start| format!("{start}{DNS}"));
    let others = [format!(r#"{{"log":"{DNS}\n","stream":"stderr"}}"#), r#"level=fatal msg="no such host""#.to_owned()];
    for log in prefixed.iter().chain(&others) {
        assert!(input::read_saved_log(log.as_bytes()).unwrap().runs[0].fatal.is_some(), "{log}");
    }
}

#[test]
fn a_wrapped_line_is_joined_but_a_truncated_one_does_not_swallow_the_next() {
    for log in [
        "Aug 22 22:55:09  Error: failed to create listener:\n    bind: address already in use",
        "E0428 11:27:41.067939 1 kubelet.go:1]\n\"Failed to listen\"\nerr=\"bind: address already in use\"",
        "level=fatal msg=\"listen tcp: bind: address\nalready in use\"",
        "level=info msg=\"cut off by the pager>\npanic: bind: address already in use",
    ] {
        assert_eq!(found(AssumedState::CrashLoop, log).row, "port-taken", "{log}");
    }
}

#[test]
fn a_rejected_flag_is_found_above_the_usage_text() {
    let log = "Incorrect Usage: flag provided but not defined: -disable\nNAME:\n   k3s agent - Run node agent";
    assert_eq!(found(AssumedState::CrashLoop, log).row, "configuration-refused");
}

/// The line is constructed from k3s's `pkg/agent/netpol/netpol.go`.
#[test]
fn a_node_that_stays_unready_is_not_simply_blamed_on_a_cloud_controller() {
    let exit = "FATA[0900] network policy controller failed to wait for node.cloudprovider.kubernetes.io/uninitialized \
        taint to be removed from Node a: context deadline exceeded";
    let says = |earlier| found(AssumedState::CrashLoop, &format!("{earlier}\n{exit}")).says;

    assert!(says("").contains("did not become Ready"));
    assert!(says("ERRO[0899] iptables: missing kernel module?").contains("netfilter"));
}

fn all_advice() -> Vec<String> {
    let table = RuleTable::built_in();
    table.rows().iter().map(|rule| &rule.says).chain(known_causes().iter().map(|entry| &entry.says)).cloned().collect()
}

#[test]
fn advice_that_can_lose_data_first_gives_its_condition_and_says_what_to_copy() {
    let pattern = |text| regex::RegexBuilder::new(text).case_insensitive(true).build().unwrap();
    let loses_data = pattern(r"\bdelete\b|crictl rm|(server|,) --cluster-reset|restore a (snapshot|backup)");
    let condition = pattern(r"\bif\b");
    let copy = pattern(r"\b(copy|save|back up)\b");

    for says in all_advice() {
        assert!(!says.contains("join again") && !says.contains("--prune"), "{says}");
        // A network link holds no data.
        let says = says.replace("ip link delete", "");
        let Some(step) = loses_data.find(&says) else { continue };
        let before = &says[..step.start()];
        assert!(condition.is_match(before) && copy.is_match(before), "{says}");
    }
}

#[test]
fn no_advice_is_shortened_or_masked_in_a_page() {
    let table = RuleTable::built_in();
    let explained = table.rows().iter().filter(|rule| is_symptom_rule(&table, rule));
    let longest = explained.map(|rule| first_sentence(&rule.says)).max_by_key(|symptom| symptom.len()).unwrap();

    for says in all_advice() {
        let text = format!("{longest}. {says}");
        assert_eq!(zeta_bft_untrusted::safe_line(&text), text);
    }
}

#[test]
fn a_rule_that_explains_another_gives_no_advice_on_restarting() {
    let table = RuleTable::built_in();
    assert!(table.row("sqlite-damaged").unwrap().says.ends_with(". A restart will not help."));

    for rule in table.rows().iter().filter(|rule| table.is_specific_rule(rule)) {
        assert!(!table.cause_text(rule).contains(" A restart "), "{}: use `restart_advice`", rule.name);
    }
}

#[test]
fn only_a_server_is_told_to_turn_its_network_policy_controller_off() {
    let log = "FATA[0001] error getting node subnet: failed to find interface with specified node ip";
    let runs = input::read_saved_log(log.as_bytes()).unwrap().runs;

    for role in [NodeRole::Server, NodeRole::Agent] {
        for state in [AssumedState::CrashLoop, AssumedState::Failed] {
            let says = diagnose(&K3sConfig::new(role), state, &runs).says;
            assert_eq!(says.contains("disable-network-policy"), role == NodeRole::Server, "{says}");
            assert!(!says.contains("worker"), "{says}");
        }
    }
}
