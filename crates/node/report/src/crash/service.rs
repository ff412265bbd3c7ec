//! The crash reader, through which the page unit learns how a run ended: one JSON line in, and one out.
//!
//! The page unit talks to the internet and runs the operator's command, so it may not read the journal. systemd starts
//! the reader as root for each connection to `zeta-bft-crash.socket`, which only the page unit's user may open.

use super::workloads::{self, Paged};
use super::{Crash, Run};
use serde::Deserialize;
use std::collections::BTreeMap;
use std::path::PathBuf;
use tokio::io::BufReader;
use tokio::net::UnixStream;
use zeta_bft_config::Settings;
use zeta_bft_host::paths::Paths;
use zeta_bft_host::socket::{LineError, read_line, send_to, write_line};

#[derive(Deserialize)]
#[serde(untagged)]
enum Request {
    Unit(Run),
    Workloads(Paged),
}

fn socket(paths: &Paths) -> PathBuf {
    paths.run().join("crash.sock")
}

/// Answers one request.
pub async fn answer(settings: &Settings, stream: UnixStream) -> Result<(), LineError> {
    let mut stream = BufReader::new(stream);
    match read_line::<Request, _>(&mut stream).await? {
        Some(Request::Unit(run)) => write_line(&mut stream, &super::read(settings, &run).await).await,
        Some(Request::Workloads(paged)) => write_line(&mut stream, &workloads::of_page(settings, &paged)).await,
        None => Ok(()),
    }
}

/// `None` if the reader does not answer, or finds no such run.
pub(crate) async fn ask(paths: &Paths, run: &Run) -> Option<Crash> {
    let mut stream = send_to(&socket(paths), run).await.ok()?;
    read_line::<Option<Crash>, _>(&mut stream).await.ok()??
}

/// The last error of each workload. `None` if the reader does not answer.
pub(crate) async fn ask_about_workloads(paths: &Paths, paged: &Paged) -> Option<BTreeMap<String, String>> {
    let mut stream = send_to(&socket(paths), paged).await.ok()?;
    read_line(&mut stream).await.ok()?
}
