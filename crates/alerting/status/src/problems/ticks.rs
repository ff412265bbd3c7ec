//! Describes a persona whose ticks [often fail](zeta_bft_published::recent_ticks).

use super::{Problem, Severity, SurveyedNode};
use zeta_bft_causes::Cause;
use zeta_bft_core::protocol::types::PersonaId;
use zeta_bft_host::paths::ServiceManager;
use zeta_bft_published::recent_ticks::FailingTicks;
use zeta_bft_untrusted as untrusted;

/// The problem of a persona whose recent ticks have often failed.
///
/// `unit` names the unit or units whose log has the ticks' output, as an argument for `journalctl -u`.
pub fn failing_ticks_problem(node: &SurveyedNode, persona: &PersonaId, ticks: &FailingTicks, unit: &str) -> Problem {
    let log = match ServiceManager::for_paths(&node.paths) {
        ServiceManager::Systemd => format!("`journalctl -u {unit}`"),
        ServiceManager::Up => format!("`zeta-bft ticks {persona}`"),
    };
    let text = format!("{persona}: {} of its last {} ticks failed", ticks.failed, ticks.total);

    let problem = if ticks.is_warning {
        let next_step = format!("See in {log} why the CLI stopped the model, and change its task or prompt.");
        Problem { key: Some("stopped".to_owned()), ..Problem::new(Cause::Stalled, Severity::Warning, text, next_step) }
    } else {
        let next_step = format!("Fix what the failed ticks report in {log}. Only failures in a row start a repair.");
        Problem::new(Cause::TicksFail, Severity::Error, text, next_step)
    };
    Problem { error: ticks.error.as_deref().map(untrusted::safe_line), ..problem.with_subject(persona.as_str()) }
}
