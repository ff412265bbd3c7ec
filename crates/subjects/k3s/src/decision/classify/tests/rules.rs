//! Tests every rule against the sample and fatal-line fixtures, and validates the rule table.

use super::super::*;
use super::bench::*;
use crate::collector::certificates::Certificate;
use crate::decision::conditions::failed_checks;
use crate::settings::NodeRole;
use crate::settings::rules::BUILT_IN_RULES;
use serde::Deserialize;
use std::collections::{BTreeMap, BTreeSet};
use zeta_bft_core::protocol::cpu::SilenceExcuse;

const SAMPLES: &str = include_str!("../../../../../../../tests/fixtures/k3s/samples.toml");
const LINES: &str = include_str!("../../../../../../../tests/fixtures/k3s/fatal-lines.toml");

#[derive(Deserialize)]
struct Samples {
    #[serde(rename = "look")]
    sample: Vec<Recorded>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Recorded {
    design: String,
    #[serde(default)]
    role: String,
    unit: Option<String>,
    age: Option<u64>,
    #[serde(default)]
    ports: BTreeMap<String, String>,
    node_ready: Option<bool>,
    #[serde(default)]
    certificates: Vec<Ends>,
    #[serde(default)]
    empty_files: Vec<std::path::PathBuf>,
    free: Option<u64>,
    free_inodes: Option<u64>,
    #[serde(default)]
    read_only: bool,
    clock: Option<String>,
    fatal: Option<String>,
    others: Option<(u32, u32)>,
    #[serde(default)]
    starved: bool,
    row: String,
    class: Option<String>,
    act: Option<String>,
    reason: Option<String>,
    #[serde(default)]
    page: bool,
    #[serde(default)]
    frozen: bool,
}

#[derive(Deserialize)]
struct Ends {
    place: String,
    #[serde(default)]
    ca: bool,
    days: i64,
}

fn probe(text: &str) -> Probe {
    match text {
        "off" => Probe::Off,
        "refused" => Probe::Refused,
        "timed-out" => Probe::TimedOut,
        "stranger" => Probe::Stranger,
        "unable" => Probe::Unable("no CA file".into()),
        status => {
            let (code, said) = status.split_once(' ').unwrap();
            Probe::Status { code: code.parse().unwrap(), said: said.into() }
        }
    }
}

impl Recorded {
    fn word(&self) -> UnitWord {
        self.unit.as_deref().map_or(UnitWord::Active, |word| UnitWord::from_word(word).expect(word))
    }

    fn sample(&self) -> Sample {
        let mut sample = well();
        for (port, text) in &self.ports {
            let place = match port.as_str() {
                "ping" => &mut sample.ping,
                "livez" => &mut sample.livez,
                "readyz" => &mut sample.readyz,
                "kubelet" => &mut sample.kubelet,
                "kube_proxy" => &mut sample.kube_proxy,
                other => panic!("no port {other}"),
            };
            *place = probe(text);
        }

        let runs = matches!(self.word(), UnitWord::Active | UnitWord::Activating);
        sample.age = runs.then(|| Duration::from_secs(self.age.unwrap_or(3600)));
        sample.node_ready = self.node_ready.or(sample.node_ready);
        if !self.certificates.is_empty() {
            let ends = |end: &Ends| UNIX.saturating_add_signed(end.days * 24 * 3600);
            let read = |end: &Ends| Certificate { place: end.place.clone(), is_ca: end.ca, not_after: ends(end) };
            sample.certificates = self.certificates.iter().map(read).collect();
        }

        sample.empty_files.clone_from(&self.empty_files);
        sample.mounts[0].free_bytes = self.free.unwrap_or(sample.mounts[0].free_bytes);
        sample.mounts[0].free_inodes = self.free_inodes.unwrap_or(sample.mounts[0].free_inodes);
        sample.mounts[0].read_only = self.read_only;

        sample.clock_synchronised = match self.clock.as_deref() {
            Some("unknown") => None,
            Some(word) => Some(word == "synchronised"),
            None => sample.clock_synchronised,
        };
        sample.fatal = self.fatal.as_ref().and_then(|line| words(1, line));
        sample.others = self.others.unwrap_or_default();
        sample.starved = self.starved.then_some(SilenceExcuse::Starved);
        sample
    }
}

#[test]
fn every_sample_fixture_produces_the_expected_finding() {
    let Samples { sample: recorded } = toml::from_str(SAMPLES).unwrap();
    for recorded in recorded {
        let role = if recorded.role == "agent" { NodeRole::Agent } else { NodeRole::Server };
        let mut driver = Driver::new(judge_of(role));
        let finding = driver.samples(4, &recorded.sample(), &unit(recorded.word()));
        let class = finding.class.map(|class| class.as_str().to_owned());
        let about = format!("{}: {finding}", recorded.design);
        assert_eq!((&finding.row, &class), (&recorded.row, &recorded.class), "{about}");
        assert_eq!(finding.act.as_str(), recorded.act.as_deref().unwrap_or("none"), "{about}");
        assert_eq!((finding.page, finding.frozen), (recorded.page, recorded.frozen), "{about}");
        if let Some(reason) = &recorded.reason {
            assert_eq!(finding.reason.as_str(), reason, "{about}");
        }
        assert_eq!(finding.withheld, None, "{about}");
        let votable = matches!(finding.class, Some(FaultClass::Crash | FaultClass::Broken));
        assert_eq!(finding.is_votable(), votable, "{about}");
        assert_eq!(finding.verdict == Verdict::Up, finding.class.is_none(), "{about}");
    }
}

#[derive(Deserialize)]
struct Lines {
    line: Vec<Line>,
}

#[derive(Deserialize)]
struct Line {
    row: String,
    reason: Option<String>,
    origin: String,
    from: String,
    text: String,
}

#[test]
fn every_fatal_line_fixture_matches_its_rule() {
    let Lines { line: lines } = toml::from_str(LINES).unwrap();
    for Line { row: rule, reason, origin, from, text } in lines {
        assert!(["recorded", "constructed", "unconfirmed"].contains(&&*origin), "{text}");
        let mut driver = Driver::new(judge());
        let ended = |number: u8, fatal: &str| {
            let sample = Sample { age: None, run: Some(run(number)), fatal: words(number, fatal), ..silent() };
            (sample, UnitState { incarnation: run(number), ..unit(UnitWord::AutoRestart) })
        };
        let mut last = None;
        for number in 1..=2 {
            let (sample, state) = ended(number, &text);
            last = Some(driver.sample(&sample, &state));
        }
        let last = last.unwrap();
        assert_eq!(last.row, rule, "{from}: {text}\n{last}");
        assert!(reason.is_none_or(|reason| last.reason.as_str() == reason), "{last}: {}", last.reason);
        assert!(last.page && !last.is_votable(), "{last}");
        let sample = Sample { run: Some(run(3)), fatal: words(2, text), ..well() };
        let well = driver.sample(&sample, &UnitState { incarnation: run(3), ..unit(UnitWord::Active) });
        assert_eq!(well.row, "well", "an old fatal line does not affect a healthy run");
    }
}

/// The rules that match only after k3s has exited twice, because the cause may be transient.
const TWICE: &[&str] = &[
    "etcd-join-refused",
    "database-refuses",
    "database-unreachable",
    "netfilter-unusable",
    "flannel-port-taken",
    "ip-family-mismatch",
    "key-unreadable",
    "clock-behind",
    "containerd-exits",
    "containerd-killed",
    "flannel-exits",
    "api-start-timeout",
    "etcd-quota-used-up",
    "leader-election-lost",
    "kubelet-cannot-start",
    "no-network",
    "node-address-outdated",
    "port-taken",
    "servers-unreachable",
    "certificate-refused",
    "same-fatal-again",
];
/// The rules for a damaged datastore, which is copied before any repair.
const COPIED: [&str; 2] = ["sqlite-damaged", "etcd-damaged"];

#[test]
fn a_known_fatal_line_vetoes_every_restart_rule() {
    let Lines { line: lines } = toml::from_str(LINES).unwrap();
    let restarting = "[[faults]]\nname = \"ours\"\nwhen = { unit = [\"failed\", \"auto-restart\"] }\nclass = \"CRASH\"\nact = \"restart\"\nsays = \"Ours.\"";
    let bold = std::sync::Arc::new(judge_with(restarting));
    for Line { row: rule, text, .. } in lines {
        let sample = Sample { age: None, fatal: words(1, &text), ..silent() };
        let [ours, theirs] =
            [judge(), bold.clone()].map(|judge| Driver::new(judge).sample(&sample, &unit(UnitWord::AutoRestart)));
        if TWICE.contains(&rule.as_str()) {
            assert_eq!((ours.row.as_str(), ours.page), ("systemd-restarts-it", false), "{text}\n{ours}");
            assert_eq!(theirs.row, "ours", "{text}");
            continue;
        }
        let act = if COPIED.contains(&rule.as_str()) { RuleAction::CopyAside } else { RuleAction::None };
        for found in [ours, theirs] {
            assert_eq!((&found.row, found.act, found.page), (&rule, act, true), "{text}\n{found}");
            assert_eq!((found.class, found.withheld.as_ref()), (Some(FaultClass::Environment), None), "{text}");
        }
    }
}

/// Classifies `sample` with an extra operator rule that restarts whenever `/ping` fails. Returns the winning rule's
/// name.
fn yielded(sample: &Sample, word: UnitWord) -> String {
    let rules = "[[faults]]\nname = \"ours\"\nwhen = { ping = [\"fails\", \"stranger\"] }\nclass = \"BROKEN\"\nact = \"restart\"\nsays = \"x\"";
    Driver::new(judge_with(rules)).samples(4, sample, &unit(word)).row
}

#[test]
fn a_veto_wins_over_an_operators_rule() {
    let starts = UnitWord::Activating;
    let runs = UnitWord::Active;
    assert_eq!(yielded(&silent(), runs), "ours");

    let mut full = silent();
    full.mounts[0].free_inodes = 999;
    assert_eq!(yielded(&full, runs), "inodes-used-up");
    full.mounts[0].free_inodes = 1000;
    assert_eq!(yielded(&full, runs), "ours");
    full.mounts[0].free_bytes = (64 << 20) - 1;
    assert_eq!(yielded(&full, runs), "disk-full");
    full.mounts[0].free_bytes = 64 << 20;
    assert_eq!(yielded(&full, runs), "ours");

    let stranger = Sample { ping: Probe::Stranger, ..silent() };
    assert_eq!(yielded(&stranger, runs), "stranger");
    let ended = vec![Certificate { place: "port 6443".into(), is_ca: false, not_after: UNIX }];
    let expired = Sample { certificates: ended.clone(), ..stranger };
    assert_eq!(yielded(&expired, runs), "certificate-ended-unseen");
    assert_eq!(yielded(&Sample { clock_synchronised: None, ..expired }, runs), "stranger", "the clock is unknown");
    assert_eq!(yielded(&Sample { certificates: ended, ..silent() }, runs), "ours", "a restart renews it");

    for (word, overloaded) in [(starts, "host-overloaded-at-start"), (runs, "host-overloaded")] {
        assert_eq!(yielded(&Sample { clock_synchronised: Some(false), ..silent() }, word), "clock-unsynchronised");
        assert_eq!(yielded(&Sample { starved: Some(SilenceExcuse::Blocked), ..silent() }, word), overloaded);
        assert_eq!(yielded(&Sample { others: (2, 1), ..silent() }, word), "others-fail-too");
        assert_eq!(yielded(&Sample { others: (100, 49), ..silent() }, word), "ours", "most other servers are healthy");
    }
}

#[test]
fn an_operators_stop_does_not_page_but_a_failed_preflight_does() {
    for word in [UnitWord::Stopped, UnitWord::Disabled, UnitWord::Masked, UnitWord::Missing, UnitWord::Frozen] {
        let finding = Driver::new(judge()).sample(&well(), &unit(word));
        assert_eq!((finding.row.as_str(), finding.page), ("left-alone", false), "{word}");
    }
    let refused = Driver::new(judge()).sample(&well(), &unit(UnitWord::Dependency));
    assert_eq!((refused.row.as_str(), refused.page), ("preflight-refused", true));
}

#[test]
fn a_start_is_restarted_after_15_minutes_only_if_the_datastore_is_healthy() {
    let rule = |sample: Sample| Driver::new(judge()).samples(4, &sample, &unit(UnitWord::Activating)).row;
    let aged = |seconds, others| Sample { age: Some(Duration::from_secs(seconds)), others, ..silent() };
    assert_eq!((rule(aged(899, (2, 0))), rule(aged(900, (2, 0)))), ("starting".into(), "starts-for-ever".into()));
    // A k3s that is slow to start is not restarted unless its datastore is known to be healthy. After a power cut, for
    // example, the first of three servers must wait for the second.
    assert_eq!(rule(aged(100_000, (0, 0))), "starts-long");
    assert_eq!(rule(aged(900, (2, 1))), "others-fail-too");
    let says = |code, said: &str, others| {
        let readyz = Probe::Status { code, said: said.into() };
        rule(Sample { readyz, ..aged(900, others) })
    };
    assert_eq!(says(500, "[-]poststarthook/x failed: reason withheld", (0, 0)), "starts-for-ever");
    assert_eq!(says(200, "ok", (0, 0)), "starts-for-ever");
    let both = "[-]etcd failed: reason withheld\n[-]poststarthook/x failed: reason withheld";
    assert_eq!(says(500, both, (2, 0)), "starts-long", "its own etcd check outweighs other servers");
    assert_eq!(says(500, "[-]etcd failed: reason withheld", (2, 0)), "datastore-refuses");
    for (code, said) in [(503, "not ready"), (401, "Unauthorized")] {
        assert_eq!(says(code, said, (0, 0)), "starts-long", "{said}");
    }
    let livez = Probe::Status { code: 500, said: "[-]poststarthook/x failed: reason withheld".into() };
    assert_eq!(rule(Sample { livez, ..aged(900, (0, 0)) }), "starts-long", "livez is asked without its datastore");
}

#[test]
fn every_built_in_rule_is_valid_and_covered_by_a_test() {
    let rules = crate::settings::rules::parse::parse_rules_file(BUILT_IN_RULES, "faults.toml")
        .unwrap_or_else(|error| panic!("{error}"));
    assert!(rules.len() > 30);

    let Samples { sample: samples } = toml::from_str(SAMPLES).unwrap();
    let Lines { line: lines } = toml::from_str(LINES).unwrap();
    let reached: BTreeSet<_> =
        samples.iter().map(|sample| &sample.row).chain(lines.iter().map(|line| &line.row)).collect();

    // The rules in `elsewhere` have no fixture, because each has a dedicated test.
    let logs = include_str!("../../../../../../../tests/fixtures/k3s/logs.toml");
    let elsewhere = [
        "ends-again-and-again",
        "ending",
        "kubelet-gone",
        "ping-fails",
        "probe-config-mismatch",
        "etcd-member-removed",
        "supervisor-slow",
        "empty-node-password",
        "crash-loop",
        "crashed-recently",
        "api-unreachable",
        "compaction-stuck",
        "new-cluster",
        "cluster-unconfirmed",
        "binary-cannot-run",
        "datastore-fails-too",
        "containerd-database-damaged",
        "containerd-start-fails",
        "containerd-cri-missing",
        "containerd-silent",
        "containerd-not-answering",
        "flannel-link-blocked",
        "flannel-routes-lost",
        "ip-forwarding-off",
        "ipv6-forwarding-off",
        "bridge-netfilter-off",
        "pod-bridge-lost",
        "node-address-changed",
        "node-address-lost",
        "worker-address-outdated",
        "pause-image-missing",
        "services-unreachable",
        "services-unreachable-without-kube-proxy",
    ];

    for (rule, _) in &rules {
        let in_logs = logs.contains(&format!("rule = \"{}\"", rule.name));
        assert!(
            reached.contains(&rule.name) || in_logs || elsewhere.contains(&rule.name.as_str()),
            "nothing reaches {}",
            rule.name
        );
        assert!(
            rule.act == RuleAction::None || !rule.page || rule.class == Some(FaultClass::Environment),
            "{}",
            rule.name
        );
    }
}

#[test]
fn rules_without_a_fixture_are_reachable() {
    let ending = Driver::new(judge()).sample(&well(), &unit(UnitWord::Stopping));
    assert_eq!((ending.row.as_str(), ending.reason, ending.page), ("ending", Reason::Stopping, false));
    let ping = found(&Sample { ping: Probe::Refused, ..well() });
    assert_eq!((ping.row.as_str(), ping.is_votable()), ("ping-fails", false));
    let mut driver = Driver::new(judge());
    let mut end = |number: u8, word| {
        let sample = Sample { age: None, run: Some(run(number)), ..silent() };
        driver.sample(&sample, &UnitState { incarnation: run(number), ..unit(word) })
    };
    let words: Vec<_> = (1..=5).map(|number| end(number, UnitWord::Failed).row).collect();
    assert_eq!(words, ["ended", "ended", "ended", "ended", "ends-again-and-again"]);
    let sixth = end(6, UnitWord::AutoRestart);
    assert_eq!((sixth.row.as_str(), sixth.page, sixth.is_votable()), ("ends-again-and-again", true, false));
}

#[test]
fn failed_checks_are_read_only_from_a_5xx_body() {
    let body = "[+]ping ok\n[-]etcd failed: reason withheld\n[-]poststarthook/x failed\n[-]\n[-]etcd failed\nreadyz check failed\n";
    let failed =
        |code| failed_checks(&Sample { readyz: Probe::Status { code, said: body.into() }, ..well() }).join(" ");
    assert_eq!([500, 200, 401].map(failed), ["etcd poststarthook/x", "", ""]);
}

#[test]
fn a_failing_datastore_vetoes_a_restart_when_other_checks_fail_too() {
    let said = "[-]etcd failed: reason withheld\n[-]poststarthook/x failed: reason withheld\nreadyz check failed\n";
    let finding = found(&Sample { readyz: Probe::Status { code: 500, said: said.into() }, ..well() });
    assert_eq!((finding.row.as_str(), finding.act), ("datastore-fails-too", RuleAction::None), "{finding}");
}

fn refusal(code: u16, said: &str) -> Probe {
    Probe::Status { code, said: said.into() }
}

#[test]
fn a_livez_failure_that_names_no_check_pages() {
    let disabled = r#"{"kind":"Status","status":"Failure","message":"apiserver disabled","reason":"ServiceUnavailable","code":503}"#;
    let rule = "api-not-alive-unexplained";
    for refused in [refusal(503, disabled), refusal(500, "internal error"), refusal(502, "")] {
        for readyz in [refused.clone(), Probe::TimedOut, ok()] {
            let finding = found(&Sample { livez: refused.clone(), readyz, ..well() });
            let class = Some(FaultClass::Unknown);
            assert_eq!((finding.row.as_str(), finding.class, finding.page), (rule, class, true), "{finding}");
            assert_eq!((finding.act, finding.withheld.as_ref()), (RuleAction::None, None), "{finding}");
        }
    }
    assert!(!judge().table().row(rule).unwrap().ignorable, "without it the member would be restarted");
    let named = refusal(500, "[-]poststarthook/x failed: reason withheld\nlivez check failed");
    assert_eq!(found(&Sample { livez: named, ..well() }).row, "api-not-alive");
}

#[test]
fn an_unreachable_kms_causes_no_restart() {
    let bold = "[[faults]]\nname = \"ours\"\nwhen = { livez = \"fails\" }\nclass = \"BROKEN\"\nact = \"restart\"\nsays = \"x\"";
    let bold = std::sync::Arc::new(judge_with(bold));
    let failing = |names: &[&str]| {
        let lines: String = names.iter().map(|name| format!("[-]{name} failed: reason withheld\n")).collect();
        refusal(500, &format!("[+]ping ok\n{lines}livez check failed\n"))
    };

    for name in ["kms-provider-0", "kms-provider-11", "kms-providers"] {
        // The `kms-away` rule must still match if the datastore check, or checks that read encrypted objects, fail
        // along with the KMS check.
        for more in [vec![name], vec![name, "informer-sync", "poststarthook/x"], vec!["etcd", name]] {
            let sample = Sample { livez: failing(&[name]), readyz: failing(&more), others: (2, 0), ..well() };
            for (judge, word) in
                [(judge(), UnitWord::Active), (bold.clone(), UnitWord::Active), (judge(), UnitWord::Activating)]
            {
                let finding = Driver::new(judge).samples(4, &sample, &unit(word));
                let class = Some(FaultClass::Environment);
                assert_eq!((finding.row.as_str(), finding.class, finding.page), ("kms-away", class, true), "{finding}");
                assert_eq!((finding.act, finding.withheld.as_ref()), (RuleAction::None, None), "{finding}");
            }

            let ended = Driver::new(judge()).sample(&Sample { age: None, ..sample }, &unit(UnitWord::Failed));
            assert_eq!(ended.row, "ended", "systemd's report wins");
        }
    }

    assert_eq!(found(&Sample { livez: failing(&["kms"]), ..well() }).row, "api-not-alive");
}

#[test]
fn a_long_start_whose_probes_all_pass_is_not_restarted() {
    let off = || Sample { ping: Probe::Off, livez: Probe::Off, readyz: Probe::Off, ..well() };
    for (role, sample) in [(NodeRole::Server, well()), (NodeRole::Agent, off())] {
        let starts = |sample| Driver::new(judge_of(role)).samples(4, &sample, &unit(UnitWord::Activating));
        let sample = Sample { others: (2, 0), ..sample };
        let finding = starts(sample.clone());
        assert_eq!((finding.row.as_str(), finding.page), ("starts-long", true), "{finding}");
        assert!(!finding.is_votable(), "{finding}");
        let fails = starts(Sample { kubelet: Probe::Refused, ..sample });
        assert_eq!((fails.row.as_str(), fails.act), ("starts-for-ever", RuleAction::Restart), "{fails}");
    }
}
