//! The `stateright` model: the available moves, the safety properties, and the situations that must be reachable.

use crate::history::RULES;
use crate::moves::{ActionResult, Binding, Lie, Move, Order, RunHealth};
use crate::node::Node;
use crate::scope::{MovesLeft, Scope};
use stateright::{Checker, HasDiscoveries, Model, Path, Property};
use std::io::Write as _;
use std::sync::Arc;

pub struct Exploration(pub Arc<Scope>);

macro_rules! always {
    ($($rule:literal),+) => {
        [$(Property::<Exploration>::always($rule, |_, node: &Node| {
            node.history.violation.as_ref().is_none_or(|(broken, _)| *broken != $rule)
        })),+]
    };
}

/// Lists the situations that the search must reach at least once, as `stateright` properties. Each argument names a
/// warden state, a reason, a published fact or a refusal.
macro_rules! paths {
    ($($fact:literal),+ $(,)?) => {
        vec![$(stateright::Property::sometimes($fact, |_, node: &$crate::node::Node| node.facts.contains($fact))),+]
    };
}
pub(crate) use paths;

impl Model for Exploration {
    type State = Node;
    type Action = Move;

    fn init_states(&self) -> Vec<Node> {
        let scope = &self.0;
        let rest = Node::at_rest(scope);
        assert_eq!(rest.history.violation, None, "{}: at rest", scope.name);
        let began = scope.starts.iter().map(|moves| {
            let mut node = rest.clone();
            node.left = MovesLeft::PLENTY;
            let mut node = node.script(scope, moves);
            node.left = scope.left;
            node.made = 0;
            node.seal();
            node
        });
        let from_rest = scope.from_rest.then(|| rest.clone());
        from_rest.into_iter().chain(began).collect()
    }

    fn actions(&self, node: &Node, moves: &mut Vec<Move>) {
        let scope = &self.0;
        if node.history.violation.is_some() || node.made >= scope.moves {
            return;
        }

        let left = &node.left;
        for subject in scope.subjects() {
            if left.harms > 0 {
                let suffers = scope.classes.iter().filter(|class| node.can_fail(scope, subject, **class));
                moves.extend(suffers.map(|class| Move::Harm(subject.clone(), *class)));
            }
            if left.mends > 0 {
                let unit = &node.units[subject];
                if unit.state.is_running() && (unit.silent || unit.broken) {
                    moves.push(Move::Mend(subject.clone()));
                }
                if unit.silent || unit.broken || !unit.state.is_running() {
                    moves.push(Move::Rerun(subject.clone(), RunHealth::Well));
                    moves.push(Move::Rerun(subject.clone(), RunHealth::SameFault));
                }
            }

            if node.units[subject].warden_stale {
                moves.push(Move::WardenSees(subject.clone()));
            }
            for agent in node.agents.values().filter(|agent| agent.stale.contains(subject)) {
                moves.push(Move::GuardSees(agent.persona.clone(), subject.clone()));
            }
            if node.rereads.iter().any(|(_, of)| of == subject) {
                moves.extend([Move::Reread(subject.clone()), Move::Unseen(subject.clone())]);
            }
            if let Some(pending) = node.pending_actions.iter().find(|pending| pending.subject == *subject) {
                moves.push(Move::Act(subject.clone(), ActionResult::Untouched));
                if pending.run == node.units[subject].state.incarnation {
                    let deeds = [ActionResult::Done, ActionResult::InVain, ActionResult::Unanswered];
                    moves.extend(deeds.map(|outcome| Move::Act(subject.clone(), outcome)));
                }
            }
        }

        for agent in node.agents.values() {
            if !agent.inbox.is_empty() {
                moves.push(Move::GuardHears(agent.persona.clone()));
            }
            if !agent.connected {
                moves.push(Move::Connect(agent.persona.clone()));
            }
        }

        moves.extend(node.looks.iter().map(|(who, of, _)| Move::GuardLooks(who.clone(), of.clone())));
        moves.extend((0..node.flight.len()).map(Move::Deliver));
        if left.replays > 0 {
            moves.extend((0..node.seen.len()).map(Move::Replay));
        }
        if left.lies > 0 {
            self.lies(moves);
        }

        if !node.disk.loose.is_empty() {
            moves.push(Move::Sync);
        }
        if node.challenge.is_some() {
            moves.push(Move::Answer);
        }

        if left.orders > 0 {
            for subject in scope.subjects() {
                let orders = [Order::Hold, Order::Release, Order::Approve, Order::Stop];
                moves.extend(orders.map(|order| Move::Order(order(subject.clone()))));
            }
            moves.extend(scope.liars.iter().map(|liar| Move::Order(Order::Readmit(liar.clone()))));
        }

        if left.crashes > 0 {
            moves.extend((0..=node.disk.loose.len()).map(Move::WardenDies));
            if node.disk.loose.is_empty() && node.agents.values().any(|agent| agent.receipt.is_some()) {
                moves.push(Move::RollBack);
            }
            moves.extend(node.agents.keys().cloned().map(Move::GuardDies));
        }

        if left.ticks > 0 {
            moves.push(Move::Tick);
        }
        if left.calms > 0 {
            moves.push(Move::Calm);
        }
    }

    fn next_state(&self, node: &Node, step: Move) -> Option<Node> {
        let next = node.play(&self.0, &step)?;
        Some(if next.made >= self.0.moves { next.last(node) } else { next })
    }

    fn properties(&self) -> Vec<Property<Self>> {
        let rules = always!["S1", "S2", "S3", "S4", "S5", "S6", "S7", "S8", "S9", "S10"];
        let paths = self.0.reaches.iter().map(|path| Property::sometimes(path.name, path.condition));
        rules.into_iter().chain(paths).collect()
    }
}

impl Exploration {
    fn lies(&self, moves: &mut Vec<Move>) {
        let scope = &self.0;
        for liar in &scope.liars {
            moves.push(Move::Lie(liar.clone(), Lie::Deny));
            for (subject, class) in scope.subjects().flat_map(|s| scope.classes.iter().map(move |class| (s, *class))) {
                let subject = || subject.clone();
                let lies = [
                    Lie::Approve(subject(), class),
                    Lie::Withdraw(subject(), class),
                    Lie::Accuse(subject(), class),
                    Lie::Twice(subject(), class),
                ];
                let peers = scope.roster.members().map(|member| &member.persona).filter(|peer| !scope.is_liar(peer));
                let apart = peers.map(|peer| Lie::Apart(peer.clone(), subject(), class));
                moves.extend(lies.into_iter().chain(apart).map(|lie| Move::Lie(liar.clone(), lie)));
                if scope.forges {
                    let forged = Binding::ALL.map(|binding| Lie::Forge(subject(), class, binding));
                    moves.extend(forged.map(|lie| Move::Lie(liar.clone(), lie)));
                }
            }
        }
    }
}

pub struct Found {
    /// Violated rules, each with its counterexample and a description.
    pub broken: Vec<(&'static str, Vec<Move>, String)>,
    /// The situations that the search was expected to reach, but did not.
    pub missed: Vec<&'static str>,
}

/// Searches the states that `scope` allows, and prints the result. If the scope has a deliberate defect, the search
/// stops at the first violation.
pub fn explore(scope: &Arc<Scope>) -> Found {
    let began = zeta_bft_host::clock::now();
    let is_sound = scope.broken.is_none() && !scope.is_misled;
    let until = if is_sound { HasDiscoveries::AllFailures } else { HasDiscoveries::AnyFailures };
    // Use one thread. With two, a state could first be reached by a longer path, and the depth limit would then cut its
    // exploration short.
    let checker = Exploration(scope.clone()).checker().finish_when(until).spawn_bfs().join();
    let discoveries = checker.discoveries();

    let took = zeta_bft_host::clock::now().saturating_since(began);
    let states = checker.unique_state_count();
    let depth = checker.max_depth().saturating_sub(1);
    let seen = format!("model: {}: {states} states, {depth} moves deep, in {:.1} s", scope.name, took.as_secs_f64());
    if is_sound {
        // Bypass output capture, so that a passing run shows how much was explored.
        writeln!(std::io::stderr(), "{seen}").expect("the test output is writable");
    } else {
        println!("{seen}");
    }

    let told = |path: &Path<Node, Move>| {
        path.last_state().history.violation.as_ref().map(|(_, what)| what.clone()).unwrap_or_default()
    };
    let broken: Vec<_> = RULES
        .iter()
        .filter_map(|rule| Some((*rule, discoveries.get(rule)?)))
        .map(|(rule, path)| (rule, path.clone().into_actions(), told(path)))
        .collect();
    for (rule, moves, what) in &broken {
        println!("  {rule} is broken: {what}. After {:?}, by:", scope.starts);
        moves.iter().for_each(|step| println!("    {step:?}"));
    }

    let paths = scope.reaches.iter().map(|path| path.name);
    let missed = paths.filter(|path| !discoveries.contains_key(path)).collect();
    Found { broken, missed }
}
