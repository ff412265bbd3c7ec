//! Steps and queries for scripted scenarios.

use super::{Move, Node};
use zeta_bft_core::protocol::evidence::UnitState;
use zeta_bft_core::protocol::roster::fixture::subject;
use zeta_bft_core::protocol::warden::gate::{FleetGateStatus, FleetReport, SlotGrant};
use zeta_bft_core::protocol::warden::{ReplyTo, WardenAnswer, WardenInput};

impl Node {
    /// Plays `moves`, and checks what the executor ran meanwhile.
    #[track_caller]
    pub fn expect(&mut self, moves: &[Move], executed: &[&str]) -> &mut Self {
        self.history.executed.clear();
        self.play(moves);
        assert_eq!(self.history.violation, None);
        assert_eq!(self.history.executed, executed, "{:#?}", self.warden.0.runbook_overview());
        self
    }

    /// The last page with this cause, and the facts that its text would be written from.
    #[track_caller]
    pub fn page(&self, cause: &str) -> String {
        let sent = self.pages.iter().rfind(|sent| sent.cause.as_str() == cause);
        let sent = sent.unwrap_or_else(|| panic!("{:#?}", self.pages));
        // Only the form that the pager gets has the subject's own text.
        format!("{sent:?} {}", serde_json::json!(sent.subject))
    }

    pub fn gate(&mut self, grant: Option<SlotGrant>) -> FleetGateStatus {
        let report = FleetReport { grant, ..FleetReport::default() };
        self.step(WardenInput::FleetReported { report, reply: ReplyTo(0) });
        let Some(WardenAnswer::Gate(Some(status))) = self.reply.take() else { panic!("the gate did not answer") };
        status
    }

    pub fn open_runbooks(&self) -> usize {
        self.warden.0.runbook_overview().transactions.len()
    }

    pub fn tunnel(&self) -> UnitState {
        self.units[&subject("tunnel")]
    }
}
