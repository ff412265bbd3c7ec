//! The crash reader, through which the pager learns how a run ended: one JSON line in, and one out.
//!
//! The pager talks to the internet and runs the operator's command, so it may not read the journal. systemd starts
//! the reader as root for each connection to `zeta-bft-crash.socket`, which only the pager's user may open.

use super::RunQuery;
use super::workloads::{self, WorkloadQuery};
use crate::environment_file::describe_dropped_line;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::path::PathBuf;
use tokio::io::BufReader;
use tokio::net::UnixStream;
use zeta_bft_config::Settings;
use zeta_bft_core::protocol::types::PersonaId;
use zeta_bft_host::paths::Paths;
use zeta_bft_host::socket::{LineError, connect_and_send, read_line, write_line};
use zeta_bft_status::response::details::RunDetails;

#[derive(Deserialize)]
#[serde(untagged)]
enum CrashRequest {
    Unit(RunQuery),
    Workloads(WorkloadQuery),
    Environment(EnvironmentQuery),
}

#[derive(Serialize, Deserialize)]
struct EnvironmentQuery {
    environment_of: String,
}

fn socket_path(paths: &Paths) -> PathBuf {
    paths.run().join("crash.sock")
}

/// Answers one request.
pub async fn answer_request(settings: &Settings, stream: UnixStream) -> Result<(), LineError> {
    let mut stream = BufReader::new(stream);
    match read_line::<CrashRequest, _>(&mut stream).await? {
        Some(CrashRequest::Unit(run)) => write_line(&mut stream, &super::read_details(settings, &run).await).await,
        Some(CrashRequest::Workloads(query)) => {
            write_line(&mut stream, &workloads::last_errors_for_page(settings, &query)).await
        }
        Some(CrashRequest::Environment(query)) => {
            let persona = settings.personas.keys().find(|persona| persona.as_str() == query.environment_of);
            write_line(&mut stream, &persona.and_then(|persona| describe_dropped_line(&settings.paths, persona))).await
        }
        None => Ok(()),
    }
}

/// Asks the crash reader how `run` ended. `None` if the reader does not answer, or finds no such run.
pub(crate) async fn ask_about_run(paths: &Paths, run: &RunQuery) -> Option<RunDetails> {
    let mut stream = connect_and_send(&socket_path(paths), run).await.ok()?;
    read_line::<Option<RunDetails>, _>(&mut stream).await.ok()??
}

/// The line of the persona's environment file that systemd drops, if there is one and the reader answers.
pub(crate) async fn ask_about_environment(paths: &Paths, persona: &PersonaId) -> Option<String> {
    let query = EnvironmentQuery { environment_of: persona.to_string() };
    let mut stream = connect_and_send(&socket_path(paths), &query).await.ok()?;
    read_line::<Option<String>, _>(&mut stream).await.ok()??
}

/// The last error of each workload. `None` if the reader does not answer.
pub(crate) async fn ask_about_workloads(paths: &Paths, query: &WorkloadQuery) -> Option<BTreeMap<String, String>> {
    let mut stream = connect_and_send(&socket_path(paths), query).await.ok()?;
    read_line(&mut stream).await.ok()?
}
