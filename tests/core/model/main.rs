//! A bounded model checker that tries every order of events (*moves*), from a healthy node and from scripted starting
//! points.
//!
//! The states contain the real state machines: every move calls
//! [`Warden::step`](zeta_bft_core::protocol::warden::Warden::step) or
//! [`Agent::step`](zeta_bft_core::protocol::agent::Agent::step). Statements are encoded, signed with a cheap
//! stand-in for Ed25519, and verified, and a restarted warden uses the real `recover`. The environment has three or
//! five vendors, of which one or two are faulty ([`moves::Lie`]); units that crash, hang, fail their ticks or are
//! restarted externally; a network that loses, repeats and reorders; a disk that loses unsynced records; an operator;
//! and time.
//!
//! [`history`] checks the safety rules S1 to S10 in docs/protocol.md. A *scope* is the parameters of one exploration.
//! Each scope in [`holds`] also lists situations that must be reachable. [`negative`] disables one rule at a time and
//! expects exactly that violation, and prints the shortest path to it.
//!
//! States are compared only by the data that affects future behaviour (`hash_future`), so signatures, hash chains and
//! display data are ignored. Times and counters are absolute, and every exploration starts at the same second. So
//! independent moves lead to the same state in either order.
//!
//! Limits:
//! * An exploration is complete only up to its depth and its counts of faults, lies and crashes ([`scope::MovesLeft`]).
//!   `ZETA_BFT_MODEL_DEPTH=1` adds one move to every scope.
//! * Time passes in whole seconds, and all deadlines are multiples of one second.
//! * Of an agent's messages in flight, only the newest heartbeat and the last few votes are kept. An agent's inbox
//!   keeps only the newest episode per subject.
//! * Agents do not talk to each other, except for [`moves::Lie::Apart`]. The simulator covers detection of equivocation
//!   between peers (L3) and liveness (L1 to L4).
//! * The node never reboots, and no process waits for a CPU.

mod agents;
mod broken;
mod explore;
mod history;
mod holds;
mod lies;
mod moves;
mod negative;
mod node;
mod play;
mod runbooks;
mod scope;
mod steps;
