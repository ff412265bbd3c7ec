//! Model-checks runbooks with one lying agent. Starting from each phase of a running runbook, it tries the events in
//! `MOVES` in every order.

use stateright::{Checker, Model, Property};
use std::hash::{Hash, Hasher};
use testkit::protocol::runbook_node::Move::*;
use testkit::protocol::runbook_node::{Effect, Move, Node, Setup};
use zeta_bft_core::protocol::runbook::ChosenBy;

#[rustfmt::skip]
const MOVES: [Move; 19] = [
    Second, Run(7), Sync, SyncOne, Execute, Refuse, KillWarden, PowerCut, Break, Heal, Restart, Stop, Hold, Release, Lie,
    Silence, Lose, OrderRun(0), OrderUndo(0),
];

#[derive(Clone)]
struct State {
    node: Node,
    moves_left: u32,
}

impl Hash for State {
    fn hash<H: Hasher>(&self, into: &mut H) {
        (self.node.fingerprint(), self.moves_left).hash(into);
    }
}

impl PartialEq for State {
    fn eq(&self, other: &Self) -> bool {
        (self.node.fingerprint(), self.moves_left) == (other.node.fingerprint(), other.moves_left)
    }
}

impl std::fmt::Debug for State {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{:?} {:?}", self.node.truth, self.node.history)
    }
}

struct Transactions;

impl Model for Transactions {
    type State = State;
    type Action = Move;

    fn init_states(&self) -> Vec<State> {
        let moves_left = 3 + std::env::var("ZETA_BFT_MODEL_DEPTH").map_or(0, |more| more.parse().unwrap());
        let starts: [(ChosenBy, Effect, &[Move]); 6] = [
            (ChosenBy::Models, Effect::Fixes, &[Break]),
            // Start before the step's INTENT record is synced to disk.
            (ChosenBy::Check, Effect::Fixes, &[Break, Second, Second]),
            // Start with the step permitted but not yet executed.
            (ChosenBy::Check, Effect::Nothing, &[Break, Second, Second, Sync]),
            // Start after the step has run, while its result is being verified.
            (ChosenBy::Check, Effect::Harms, &[Break, Run(3)]),
            // Start after the step has failed, before the undo's INTENT record is synced to disk.
            (ChosenBy::Check, Effect::Fails, &[Break, Second, Second, Sync, Execute]),
            // Start with an undo that is permitted but not yet executed, and that will fail.
            (ChosenBy::Check, Effect::Sticks, &[Break, Run(5), Second, Second, Second, Sync]),
        ];

        let start = |(chosen_by, effect, moves)| {
            let mut node = quiet_node(Setup::new(chosen_by, &[effect, Effect::Inapplicable]));
            node.play(&[Lie]).play(moves);
            State { node, moves_left }
        };

        // Start with a second runbook permitted, on top of one that did not help alone.
        let mut node = quiet_node(Setup::new(ChosenBy::Check, &[Effect::Half, Effect::Half]));
        node.play(&[Lie, Break, Run(6), Second, Second, Second, Sync]);
        assert!(node.history.facts.contains("chained"));
        starts.map(start).into_iter().chain([State { node, moves_left }]).collect()
    }

    fn actions(&self, state: &State, moves: &mut Vec<Move>) {
        moves.extend(MOVES.iter().filter(|_| state.moves_left > 0));
    }

    fn next_state(&self, state: &State, next: Move) -> Option<State> {
        let mut node = state.node.clone();
        node.play(&[next]);
        (node.fingerprint() != state.node.fingerprint()).then_some(State { node, moves_left: state.moves_left - 1 })
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always("safety", |_, state: &State| state.node.history.violation.is_none()),
            Property::always("known state", |_, state: &State| state.node.is_in_known_state()),
            Property::sometimes("kept", |_, state: &State| state.node.history.facts.contains("kept")),
            Property::sometimes("undone", |_, state: &State| state.node.history.facts.contains("undone")),
            Property::sometimes("held", |_, state: &State| state.node.history.facts.contains("held")),
            Property::sometimes("aborted", |_, state: &State| state.node.history.facts.contains("aborted")),
            Property::sometimes("interrupted", |_, state: &State| state.node.history.facts.contains("interrupted")),
        ]
    }
}

#[test]
fn no_order_of_moves_breaks_a_runbook_transaction() {
    let checker = Transactions.checker().spawn_dfs().join();
    println!("runbooks: {} states", checker.unique_state_count());
    checker.assert_properties();
}

/// A node without the alerter, on which no repair depends.
fn quiet_node(setup: Setup) -> Node {
    Node::new(Setup { has_pager: false, ..setup.quick() })
}
