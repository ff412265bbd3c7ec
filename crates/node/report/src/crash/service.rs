//! The crash reader, through which the page unit learns how a run ended: one JSON [`Run`] in, one [`Crash`] out.
//!
//! The page unit talks to the internet and runs the operator's command, so it may not read the journal. systemd starts
//! the reader as root for each connection to `zeta-bft-crash.socket`, which only the page unit's user may open.

use super::{Crash, Run};
use std::path::PathBuf;
use tokio::io::BufReader;
use tokio::net::UnixStream;
use zeta_bft_config::Settings;
use zeta_bft_host::paths::Paths;
use zeta_bft_host::socket::{LineError, read_line, send_to, write_line};

fn socket(paths: &Paths) -> PathBuf {
    paths.run().join("crash.sock")
}

/// Answers one request.
pub async fn answer(settings: &Settings, stream: UnixStream) -> Result<(), LineError> {
    let mut stream = BufReader::new(stream);
    let Some(run) = read_line::<Run, _>(&mut stream).await? else { return Ok(()) };
    write_line(&mut stream, &super::read(settings, &run).await).await
}

/// `None` if the reader does not answer, or finds no such run.
pub(crate) async fn ask(paths: &Paths, run: &Run) -> Option<Crash> {
    let mut stream = send_to(&socket(paths), run).await.ok()?;
    read_line::<Option<Crash>, _>(&mut stream).await.ok()??
}
