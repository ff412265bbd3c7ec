//! Tests the configurations that `zeta-bft up` and `init` write, and the example with its commented-out keys.

use super::{NODE_USERS, paths, users, with};
use crate::{Settings, default_node_toml, default_up_toml, parse, parse_files};
use std::time::Duration;
use zeta_bft_core::protocol::policy::{Mode, Policy, Timing};
use zeta_bft_core::protocol::types::{ClusterId, NodeId, PersonaId, SubjectName};
use zeta_bft_harness::brief::{QUIET_INTERVAL, REPORT_PROMPT, REPORT_TICK_LIMIT};
use zeta_bft_harness::settings::ReportingSettings;
use zeta_bft_host::paths::Paths;

const EXAMPLE: &str = include_str!("../../../../../deploy/node.toml");

#[test]
fn the_configurations_written_by_up_and_init_are_valid() {
    for vendor_clis in [false, true] {
        let settings = parse(&default_up_toml(vendor_clis), "node.toml", &paths()).unwrap();
        assert_eq!(settings.policy.mode, Mode::Act);
        assert_eq!((settings.f, settings.q, settings.personas.len(), settings.policy.subjects.len()), (1, 2, 3, 6));
        let otto = &settings.personas[&PersonaId::new("otto").unwrap()];
        let program = if vendor_clis { "claude" } else { "/bin/sh" };
        assert_eq!(otto.command[0], program);
        assert_eq!(otto.tick_interval, Duration::from_secs(if vendor_clis { 60 } else { 5 }));
        assert!(!settings.isolation);
    }
    let cluster = ClusterId::new("home").unwrap();
    let node = NodeId::new("n1").unwrap();
    let text = default_node_toml(&cluster, &node);
    let settings = parse_files(&[("node.toml", &text)], &Paths::system(), &users(NODE_USERS)).unwrap();
    assert_eq!((settings.policy.mode, settings.isolation), (Mode::Observe, true));
    assert_eq!(settings.policy.timing, Timing { tick_limit: Duration::from_mins(10), ..Timing::default() });
    assert_eq!((&settings.cluster, &settings.node), (&cluster, &node));
    let ports: Vec<_> =
        settings.personas.values().map(|p| (p.agent_metrics.port(), p.wrapper_metrics.port())).collect();
    assert_eq!(ports, [(9465, 9475), (9466, 9476), (9467, 9477)]);

    let quiet_interval = zeta_bft_settings::duration::parse(QUIET_INTERVAL).ok();
    assert_eq!(quiet_interval, Some(std::time::Duration::from_hours(1)));
    for persona in settings.personas.values() {
        assert!(persona.command.last().unwrap().ends_with(REPORT_PROMPT), "`member add` writes the same prompt");
        assert_eq!(persona.work.reporting, ReportingSettings { brief: true, quiet_interval });
        assert_eq!(persona.tick_limit, REPORT_TICK_LIMIT);
    }
}

#[test]
fn init_writes_the_settings_of_the_example_file() {
    let settings = |text: &str| {
        let settings = parse(text, "node.toml", &paths()).unwrap();
        format!("{settings:?}")
    };
    let written = default_node_toml(&ClusterId::new("zeta").unwrap(), &NodeId::new("node").unwrap());
    assert_eq!(settings(&written), settings(EXAMPLE));
}

#[test]
fn every_key_shown_in_the_example_file_exists() {
    let is_option = |line: &str| {
        let line = line.trim_start_matches("# ");
        line.starts_with('[') || line.split_once(" = ").is_some_and(|(name, _)| !name.contains(' '))
    };
    let shown: String = EXAMPLE
        .lines()
        .map(|line| match line.strip_prefix("# ") {
            Some(option) if is_option(line) => format!("{option}\n"),
            _ => format!("{line}\n"),
        })
        .collect();

    let settings = parse_files(&[("node.toml", &shown)], &Paths::system(), &users(NODE_USERS))
        .unwrap_or_else(|error| panic!("{error}"));
    let defaults = Timing { tick_limit: REPORT_TICK_LIMIT, ..Timing::default() };
    assert_eq!(settings.policy.timing, defaults, "the values shown are the defaults, but for init's tick_limit");

    let subject = |name: &str| settings.policy.subject(&SubjectName::new(name).unwrap()).unwrap().clone();
    assert_eq!(subject("otto").budget, Policy::PERSONA_BUDGET);
    assert_eq!(subject("otto").ladder.len(), 4);
    assert_eq!(subject("tunnel").unit, "tunnel.service");

    let k3s = SubjectName::new("k3s").unwrap();
    let plain = parse(&with("[subjects.k3s]\nkind = \"k3s\"\n"), "node.toml", &paths()).unwrap();
    assert_eq!(subject("k3s").ladder, plain.policy.subjects[&k3s].ladder);
    let timing = |settings: &Settings| (settings.k3s[&k3s].grace, settings.k3s[&k3s].failed_looks);
    assert_eq!(timing(&settings), timing(&plain));
    assert!(settings.page.command.is_some() && !settings.policy.drill);
}
