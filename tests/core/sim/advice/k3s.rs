//! Follows the advice about k3s's trial restart, which the agents time themselves.

use super::page::{self, Advice};
use std::collections::BTreeMap;
use std::time::Duration;
use testkit::protocol::runbook_node::{Move, Node, Setup};
use zeta_bft_core::fixture::said;
use zeta_bft_core::protocol::evidence::{Attestation, FaultClass, Reason, Verdict};
use zeta_bft_core::protocol::forecast::{RestartForecast, TrialRestart};
use zeta_bft_core::protocol::policy::{Action, Consent, Policy, RungPolicy, SubjectKind};
use zeta_bft_core::protocol::roster::fixture::subject;
use zeta_bft_core::protocol::runbook::ChosenBy;
use zeta_bft_core::protocol::types::{Digest, SubjectName};

const LOST_CNI: &str = "lost CNI configuration";

struct Run {
    node: Node,
    name: SubjectName,
}

impl Run {
    fn new() -> Self {
        let mut setup = Setup::new(ChosenBy::Check, &[]);
        let name = subject("tunnel");
        let k3s = setup.policy.subjects.get_mut(&name).expect("the node has this subject");
        let actions = [Action::CopyAside { path: "/db".into() }, Action::Restart, Action::Page];

        k3s.kind = SubjectKind::K3s;
        k3s.ladder = actions.map(|action| RungPolicy { action, consent: Consent::Quorum }).into();
        k3s.budget = Policy::K3S_BUDGET;
        Self { node: Node::new(setup), name }
    }

    /// Returns whether a step ran. The agents ask for a trial restart for any `fault`.
    fn pass_a_second(&mut self, fault: Option<&str>) -> bool {
        self.node.now = self.node.now + Duration::from_secs(1);
        let verdicts: Vec<_> = self.node.units.keys().map(|name| self.verdict(name, fault)).collect();

        for agent in 0..3 {
            self.node.send_heartbeat(agent, verdicts.clone());
            if fault.is_some() {
                self.node.vote(agent, self.verdict(&self.name, fault));
            }
        }
        self.node.play(&[Move::Sync, Move::Execute, Move::Sync]);
        self.node.history.steps.pop().is_some()
    }

    fn verdict(&self, name: &SubjectName, fault: Option<&str>) -> Attestation {
        let said = match fault.filter(|_| *name == self.name) {
            Some(fault) => Attestation {
                reason: Reason::CannotSee,
                observation: Digest::sha256(fault.as_bytes()),
                ..said(name.as_str(), Verdict::Down, Some(FaultClass::Broken))
            },
            None => Attestation { reason: Reason::TickOk, ..said(name.as_str(), Verdict::Up, None) },
        };
        Attestation { incarnation: self.node.units[name].incarnation, observed_at: self.node.now, ..said }
    }

    fn is_restarted(&mut self, fault: Option<&str>, seconds: u64) -> bool {
        (0..seconds).any(|_| self.pass_a_second(fault))
    }

    fn page(&self) -> String {
        let Node { warden, roster, setup, now, .. } = &self.node;
        let restart = Some(TrialRestart::At { at_ns: now.as_nanos(), is_known_fix: true });
        let forecasts = BTreeMap::from([(self.name.clone(), RestartForecast { restart, failing_since_ns: None })]);

        let node = page::Node { roster, policy: &setup.policy, unix_ms: 0 };
        node.page(&warden.0.view(*now), warden.0.facts_with_forecasts(&forecasts), &self.name).expect("k3s is down")
    }
}

#[test]
fn a_k3s_without_budget_gets_one_instruction_which_works() {
    for third_fault in [LOST_CNI, "flushed iptables"] {
        let mut run = Run::new();
        for (fault, works_for) in [("hung kubelet", 400), (LOST_CNI, 30)] {
            assert!(run.is_restarted(Some(fault), 400), "{fault}");
            assert!(!run.is_restarted(None, works_for));
        }
        assert!(!run.is_restarted(Some(third_fault), 20));

        let text = run.page();
        let advice = Advice::read(&text).unwrap();
        assert!(advice.order.is_some() && advice.repair_in.is_none(), "{text}");
        assert!(!text.contains("To restart it yourself"), "{text}");

        run.node.play(&[Move::Release]);
        assert!(run.is_restarted(Some(third_fault), 400), "A3: {text}");
    }
}
