//! The warden's task that feeds the ledger, publishes it, and passes the answers to the pager.
//!
//! It has no timer while no inquiry is under way.

pub use crate::inquiry::Progress;
pub use crate::ledger::Refusal;

use crate::inquiry::Inquiry;
use crate::ledger::{Context, Ledger};
use crate::selection;
use crate::settings::DiagnosisSettings;
use crate::store;
use crate::summary::Summary;
use std::io;
use std::time::Duration;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::task::spawn_blocking;
use tracing::{error, info};
use zeta_bft_core::protocol::types::SubjectName;
use zeta_bft_host::clock;
use zeta_bft_host::paths::Paths;
use zeta_bft_host::rate::Sparing;
use zeta_bft_paging::pager::{PageChange, Pager};
use zeta_bft_status::overview::Overview;

const POLL: Duration = Duration::from_secs(2);

pub enum Input {
    Page(PageChange),
    /// A report from the process `pid`, which must be the agent of a persona that was asked.
    Report {
        pid: u32,
        id: u64,
        progress: Progress,
    },
    /// The operator's own question. The reply is its id.
    Start {
        subject: String,
        reply: oneshot::Sender<Result<u64, Refusal>>,
    },
}

pub struct Coordinator {
    pub paths: Paths,
    pub settings: DiagnosisSettings,
    pub pager: Pager,
    pub inputs: mpsc::UnboundedReceiver<Input>,
}

impl Coordinator {
    /// Runs until `overview`, which reads the node's state, returns `None`.
    pub async fn run<F: Future<Output = Option<Overview>>>(mut self, overview: impl Fn() -> F) {
        let paths = self.paths.clone();
        let mut ledger = spawn_blocking(move || store::load(&paths)).await.unwrap_or_default();
        let (saved, to_save) = watch::channel(ledger.clone());
        tokio::spawn(keep_saved(self.paths.clone(), to_save));

        let mut is_published = false;
        let mut errors = Sparing::default();
        loop {
            let is_busy = !is_published || !ledger.inquiries().iter().all(Inquiry::is_finished);
            let input = tokio::select! {
                Some(input) = self.inputs.recv() => Some(input),
                () = tokio::time::sleep(POLL), if is_busy => None,
                else => return,
            };

            let Some(node) = overview().await else { return };
            step(&mut ledger, input, Context { settings: &self.settings, node: &node, now_ms: clock::unix_ms() });
            if is_published && *saved.borrow() == ledger {
                continue;
            }

            log_stages(&saved.send_replace(ledger.clone()), &ledger);
            let result = self.publish(ledger.clone()).await;
            is_published = result.is_ok();
            if let Some(error) = result.err().filter(|_| errors.say(clock::now()).is_some()) {
                error!(%error, "cannot publish the diagnoses, so no model is asked");
            }
            self.update_pages(&ledger);
        }
    }

    async fn publish(&self, ledger: Ledger) -> io::Result<()> {
        let paths = self.paths.clone();
        let time_limit = self.settings.time_limit;
        spawn_blocking(move || store::publish(&paths, &ledger, time_limit)).await?
    }

    /// The pager ignores a diagnosis that it already has. A new fault without answers removes the previous one's.
    fn update_pages(&self, ledger: &Ledger) {
        for inquiry in ledger.inquiries().iter().filter(|it| it.fingerprint.is_some() && !it.pages.is_empty()) {
            self.pager.set_diagnosis(inquiry.pages.clone(), Summary::new(inquiry).page_text());
        }
    }
}

fn step(ledger: &mut Ledger, input: Option<Input>, context: Context<'_>) {
    match input {
        Some(Input::Page(PageChange::Raised(page))) => ledger.paged(page, context),
        Some(Input::Page(PageChange::StillOpen(open))) => ledger.keep_pages(|page| open.contains(page), context.now_ms),
        Some(Input::Report { pid, id, progress }) => {
            let pid_of = |persona| selection::subject(context.node, SubjectName::agent(persona).as_str())?.pid;
            if let Some(persona) = context.settings.personas.iter().find(|persona| pid_of(*persona) == Some(pid)) {
                ledger.report(id, persona.as_str(), progress, context);
            }
        }
        Some(Input::Start { subject, reply }) => {
            let _ = reply.send(ledger.start(subject, context));
        }
        None => {}
    }
    ledger.advance(context);
}

/// The answers themselves are not logged, because the log can be evidence for a later question.
fn log_stages(before: &Ledger, after: &Ledger) {
    let is_new = |it: &&Inquiry| before.inquiries().iter().all(|old| old.id != it.id || old.stage != it.stage);
    for summary in after.inquiries().iter().filter(is_new).map(Summary::new) {
        let Summary { id, subject, workload, note, opinions, .. } = summary;
        let valid = opinions.iter().filter(|opinion| opinion.reply.is_valid()).count();
        let note = note.unwrap_or_else(|| format!("Finished. Valid answers: {valid} of {}.", opinions.len()));
        info!(id, subject, workload, "diagnosis: {note}");
    }
}

/// Copies the ledger to the disk, for which nothing else waits.
async fn keep_saved(paths: Paths, mut ledgers: watch::Receiver<Ledger>) {
    let mut errors = Sparing::default();
    while ledgers.changed().await.is_ok() {
        let paths = paths.clone();
        let ledger = ledgers.borrow_and_update().clone();
        if let Ok(Err(error)) = spawn_blocking(move || store::save(&paths, ledger)).await
            && errors.say(clock::now()).is_some()
        {
            error!(%error, "cannot save the diagnoses; a reboot would lose them and reset their daily limit");
        }
    }
}
