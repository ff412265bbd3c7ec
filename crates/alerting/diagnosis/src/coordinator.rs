//! The warden's task that feeds the ledger, publishes it, and passes the answers to the pager.
//!
//! It has no timer while no inquiry is under way.

pub use crate::inquiry::InquiryProgress;
pub use crate::ledger::InquiryRefusal;

use crate::inquiry::Inquiry;
use crate::ledger::{InquiryLedger, LedgerContext};
use crate::selection;
use crate::settings::DiagnosisSettings;
use crate::store;
use crate::summary::DiagnosisSummary;
use std::collections::BTreeSet;
use std::io;
use std::time::Duration;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::task::spawn_blocking;
use tracing::{error, info};
use zeta_bft_core::protocol::types::SubjectName;
use zeta_bft_host::clock;
use zeta_bft_host::paths::Paths;
use zeta_bft_host::rate::LogThrottle;
use zeta_bft_paging::notice::Topic;
use zeta_bft_status::overview::NodeOverview;

const POLL_INTERVAL: Duration = Duration::from_secs(2);

pub enum CoordinatorInput {
    /// A page, or a repeat of one, has been queued.
    PageRaised(Topic),
    /// All pages but these are resolved.
    PagesOpen(BTreeSet<Topic>),
    /// A report from the process `pid`, which must be the agent of a persona that was asked.
    Report { pid: u32, id: u64, progress: InquiryProgress },
    /// The operator's own question. The reply is its id.
    Start { subject: String, reply: oneshot::Sender<Result<u64, InquiryRefusal>> },
}

pub struct DiagnosisCoordinator {
    pub paths: Paths,
    pub settings: DiagnosisSettings,
    /// The diagnosis of each open page, for the pager.
    pub answers: watch::Sender<Vec<(Topic, Option<String>)>>,
    pub inputs: mpsc::UnboundedReceiver<CoordinatorInput>,
}

impl DiagnosisCoordinator {
    /// Applies each input to the ledger of inquiries, and polls while one is unfinished. After each change, it
    /// publishes and saves the ledger, and passes the answers to the pager.
    ///
    /// It runs until `overview`, which reads the node's state, returns `None`.
    pub async fn run<F: Future<Output = Option<NodeOverview>>>(mut self, overview: impl Fn() -> F) {
        let paths = self.paths.clone();
        let mut ledger = spawn_blocking(move || store::load(&paths)).await.unwrap_or_default();
        let (saved, to_save) = watch::channel(ledger.clone());
        tokio::spawn(save_on_change(self.paths.clone(), to_save));

        let mut is_published = false;
        let mut log_throttle = LogThrottle::default();
        loop {
            let is_busy = !is_published || !ledger.inquiries().iter().all(Inquiry::is_finished);
            let input = tokio::select! {
                Some(input) = self.inputs.recv() => Some(input),
                () = tokio::time::sleep(POLL_INTERVAL), if is_busy => None,
                else => return,
            };

            let Some(node) = overview().await else { return };
            apply_input(
                &mut ledger,
                input,
                LedgerContext { settings: &self.settings, node: &node, now_ms: clock::unix_ms() },
            );
            if is_published && *saved.borrow() == ledger {
                continue;
            }

            log_stage_changes(&saved.send_replace(ledger.clone()), &ledger);
            let result = self.publish(ledger.clone()).await;
            is_published = result.is_ok();
            if let Err(error) = result
                && log_throttle.say(clock::now()).is_some()
            {
                error!(%error, "cannot publish the diagnoses, so no model is asked");
            }
            self.update_pages(&ledger);
        }
    }

    async fn publish(&self, ledger: InquiryLedger) -> io::Result<()> {
        let paths = self.paths.clone();
        let time_limit = self.settings.time_limit;
        spawn_blocking(move || store::publish(&paths, &ledger, time_limit)).await?
    }

    /// Hands the pager the diagnosis for each open page. The pager ignores one that it already has.
    ///
    /// If a new fault has no answers, the previous fault's diagnosis is removed from the page.
    fn update_pages(&self, ledger: &InquiryLedger) {
        let explains_open_page = |inquiry: &&Inquiry| inquiry.fingerprint.is_some() && !inquiry.pages.is_empty();
        let mut answers = Vec::new();
        for inquiry in ledger.inquiries().iter().filter(explains_open_page) {
            let text = DiagnosisSummary::new(inquiry).page_text();
            answers.extend(inquiry.pages.iter().map(|page| (page.clone(), text.clone())));
        }
        self.answers.send_replace(answers);
    }
}

/// Applies `input`, if there is one, to the ledger, and then advances all inquiries.
fn apply_input(ledger: &mut InquiryLedger, input: Option<CoordinatorInput>, context: LedgerContext<'_>) {
    match input {
        Some(CoordinatorInput::PageRaised(page)) => ledger.on_page_raised(page, context),
        Some(CoordinatorInput::PagesOpen(open)) => ledger.retain_open_pages(|page| open.contains(page), context.now_ms),
        Some(CoordinatorInput::Report { pid, id, progress }) => {
            // The sender's pid shows which persona's agent reports.
            let agent_pid = |persona| selection::find_subject(context.node, SubjectName::agent(persona).as_str())?.pid;
            if let Some(persona) = context.settings.personas.iter().find(|persona| agent_pid(*persona) == Some(pid)) {
                ledger.on_agent_report(id, persona.as_str(), progress, context);
            }
        }
        Some(CoordinatorInput::Start { subject, reply }) => {
            let _ = reply.send(ledger.start_operator_inquiry(subject, context));
        }
        None => {}
    }
    ledger.advance(context);
}

/// Logs each inquiry that is new or has changed its stage.
///
/// The answers themselves are not logged, because the log can be evidence for a later question.
fn log_stage_changes(before: &InquiryLedger, after: &InquiryLedger) {
    let has_new_stage =
        |inquiry: &&Inquiry| before.inquiries().iter().all(|old| old.id != inquiry.id || old.stage != inquiry.stage);
    for summary in after.inquiries().iter().filter(has_new_stage).map(DiagnosisSummary::new) {
        let DiagnosisSummary { id, subject, workload, note, opinions, .. } = summary;
        let valid = opinions.iter().filter(|opinion| opinion.reply.is_valid()).count();
        let note = note.unwrap_or_else(|| format!("Finished. Valid answers: {valid} of {}.", opinions.len()));
        info!(id, subject, workload, "diagnosis: {note}");
    }
}

/// Writes the ledger to disk whenever it changes. This is a task of its own, so that a slow disk delays nothing else.
async fn save_on_change(paths: Paths, mut ledgers: watch::Receiver<InquiryLedger>) {
    let mut log_throttle = LogThrottle::default();
    while ledgers.changed().await.is_ok() {
        let paths = paths.clone();
        let ledger = ledgers.borrow_and_update().clone();
        if let Ok(Err(error)) = spawn_blocking(move || store::save(&paths, ledger)).await
            && log_throttle.say(clock::now()).is_some()
        {
            error!(%error, "cannot save the diagnoses; a reboot would lose them and reset their daily limit");
        }
    }
}
