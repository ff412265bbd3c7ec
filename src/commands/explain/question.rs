//! `zeta-bft explain SUBJECT --ask`

use super::diagnoses::render_block;
use crate::commands::ask::{ORDER_TIMEOUT, Silence, block_on, call_warden_as_operator, json_line, print};
use std::process::ExitCode;
use std::time::Duration;
use tonic::Code;
use zeta_bft_cli::error::Failure;
use zeta_bft_cli::terminal::Terminal;
use zeta_bft_core::protocol::own_text::TextReader;
use zeta_bft_diagnosis::store;
use zeta_bft_diagnosis::summary::{DiagnosisState, DiagnosisSummary};
use zeta_bft_host::clock;
use zeta_bft_host::paths::Paths;
use zeta_bft_net::diagnosis_v1::StartRequest;
use zeta_bft_net::diagnosis_v1::diagnosis_service_client::DiagnosisServiceClient;
use zeta_bft_settings::manual;
use zeta_bft_settings::platform::current_platform;

const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// How long to wait beyond the models' time limit, for the evidence and for earlier questions.
const EXTRA_WAIT: Duration = Duration::from_mins(5);

/// Has the warden ask the models for a diagnosis of `subject`, waits for their answers, and prints them.
pub(super) fn run(paths: &Paths, subject: &str, json: bool) -> Result<ExitCode, Failure> {
    let settings = zeta_bft_config::load(paths).map_err(|error| Failure::new(error).code(3))?;
    let Some(diagnosis) = settings.diagnosis else {
        let hint = format!(
            "{}; see {}",
            current_platform().add_table_advice("diagnosis", paths.node_toml()),
            manual::page_path("diagnosis.md")
        );
        return Err(Failure::new("diagnosis is off by default, because it sends logs to the vendors").hint(hint));
    };

    let request = StartRequest { subject: subject.to_owned() };
    let started =
        call_warden_as_operator(paths, async |channel| DiagnosisServiceClient::new(channel).start(request).await);
    let id = block_on(async { started.await.map_err(to_failure) })?.id;

    // Allow twice the time limit, because a persona that fails just before its limit is replaced by another one.
    let summary = wait_for_answers(paths, id, diagnosis.time_limit * 2 + EXTRA_WAIT, !json).ok_or_else(|| {
        let hint = format!("check `zeta-bft status`; late answers appear in `zeta-bft explain {subject}`");
        Failure::new("the warden has not published the answers").hint(hint).code(3)
    })?;

    if json {
        print(&json_line(&serde_json::json!({ "diagnoses": [summary.to_json()] }))?)?;
    } else {
        print(&render_block(&summary.title(), &summary.lines(), Terminal::stdout()))?;
    }
    Ok(if summary.has_answer() { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

/// Explains why the warden did not start the diagnosis.
fn to_failure(silence: Silence) -> Failure {
    match &silence {
        Silence::Refused(status) if status.code() == Code::Unimplemented => {
            Failure::new("the running warden has not loaded [diagnosis]").hint("run `zeta-bft apply`")
        }
        Silence::Refused(status) if status.code() == Code::FailedPrecondition => {
            Failure::new(silence).hint("see `zeta-bft status` and `zeta-bft check-config`")
        }
        _ => silence.into_failure(),
    }
}

/// Waits until the question `id` is finished. Gives up after `limit`, or soon if the warden no longer lists it.
fn wait_for_answers(paths: &Paths, id: u64, limit: Duration, shows_progress: bool) -> Option<DiagnosisSummary> {
    let deadline = clock::now() + limit;
    let mut listed_at = clock::now();
    let mut shown_note = None;

    while clock::now() < deadline.min(listed_at + ORDER_TIMEOUT) {
        std::thread::sleep(POLL_INTERVAL);
        let Some(summary) = store::read(paths, &TextReader::Operator).into_iter().find(|summary| summary.id == id)
        else {
            continue;
        };
        if matches!(summary.state, DiagnosisState::Done | DiagnosisState::NotAsked) {
            return Some(summary);
        }

        listed_at = clock::now();
        if shows_progress && shown_note != summary.note {
            shown_note = summary.note;
            complain!("{}", shown_note.as_deref().unwrap_or_default());
        }
    }
    None
}
