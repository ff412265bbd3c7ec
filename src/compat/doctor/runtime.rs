//! Keeps the public API `zeta_bft::doctor::runtime` of earlier releases working.

pub use zeta_bft_doctor::runtime::connect;

use super::accounts::{Accounts, Cast, Role};
use super::finding::Section;
use super::port::Port;
use crate::config::Settings;
use crate::config::paths::Paths;
use crate::ownership::{Node, Unread};
use crate::wire::v1::QuorumView;
use std::net::SocketAddr;
use std::path::PathBuf;
use zeta_bft_core::compat::wire::recode;
use zeta_bft_doctor::metrics::ScrapeError;
use zeta_bft_doctor::runtime;
use zeta_bft_doctor::start::StartAdvice;

#[derive(Clone, Debug)]
pub struct Daemon {
    pub role: Role,
    pub unit: String,
    pub folder: PathBuf,
    pub socket: PathBuf,
    pub connected: Result<(), Unread>,
    pub scrape: (SocketAddr, Result<(), String>),
    pub port: Option<Port>,
}

impl Daemon {
    fn released(current: runtime::ProbedDaemon) -> Self {
        let runtime::ProbedDaemon { role, unit, directory: folder, socket, connected, scrape, port } = current;
        let scrape = (scrape.0, scrape.1.map_err(|error| error.to_string()));
        Self { role, unit, folder, socket, connected, scrape, port: port.map(Port::released) }
    }

    fn current(&self) -> runtime::ProbedDaemon {
        let Self { role, unit, folder, socket, connected, scrape, port } = self.clone();
        let typed =
            |why: String| if why == ScrapeError::PortTaken.to_string() { ScrapeError::PortTaken } else { why.into() };
        let scrape = (scrape.0, scrape.1.map_err(typed));
        runtime::ProbedDaemon {
            role,
            unit,
            directory: folder,
            socket,
            connected,
            scrape,
            port: port.as_ref().map(Port::current),
        }
    }
}

pub async fn ask(settings: &Settings) -> Vec<Daemon> {
    runtime::probe_daemons(&settings.current()).await.into_iter().map(Daemon::released).collect()
}

pub fn check(
    node: &Node,
    paths: &Paths,
    daemons: &[Daemon],
    view: &Result<QuorumView, String>,
    (cast, accounts): (&Cast, &Accounts),
) -> Section {
    let daemons: Vec<_> = daemons.iter().map(Daemon::current).collect();
    let view = view.clone().map(|view| recode(&view));
    runtime::check(node, paths, &daemons, &view, (&cast.current(), accounts), &StartAdvice::default())
}
