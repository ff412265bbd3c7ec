//! Checks that an agent's TCP port is held by that agent and not by another process.

use super::accounts::{Accounts, DaemonRole, DaemonUsers};
use super::finding::ReportSection;
use std::io;
use std::net::SocketAddr;
use std::path::Path;
use tokio::net::unix::UCred;
use zeta_bft_host::ownership::FileReadError;
use zeta_bft_k3s::read_listener_uids;

/// An agent's TCP port, and the users that listen on it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AgentPort {
    /// The configured listen address.
    pub address: SocketAddr,
    /// The uids that own a socket listening on `address`, in the agent's network namespace.
    pub holders: Result<Vec<u32>, FileReadError>,
    /// The uid of the process that listens on the agent's Unix socket, if any.
    pub served_by: Option<u32>,
}

impl AgentPort {
    /// Finds the users that listen on `address` in the agent's network namespace. `agent` identifies the process behind
    /// the agent's Unix socket. If it is `None`, our own namespace is searched.
    pub(crate) fn find_listeners(address: SocketAddr, agent: Option<UCred>) -> Self {
        let pid = match agent.and_then(|agent| agent.pid()) {
            Some(pid) => pid.to_string(),
            None => "self".to_owned(),
        };
        let holders =
            read_listener_uids(&Path::new("/proc").join(pid).join("net"), address).map_err(|error| {
                match error.kind() {
                    io::ErrorKind::FileTooLarge => FileReadError::Other("too many listening sockets to search".into()),
                    _ => error.into(),
                }
            });
        Self { address, holders, served_by: agent.map(|agent| agent.uid()) }
    }

    /// Checks that the agent, and no other user, listens on the port.
    pub fn check(
        &self,
        agent: &DaemonRole,
        (daemon_users, accounts): (&DaemonUsers, &Accounts),
        section: &mut ReportSection,
    ) {
        let address = self.address;
        let who = agent.to_string();
        let consequence = "other agents cannot reach this agent over TCP";
        let agent_uid = daemon_users.account(agent, accounts).map(|account| account.uid).or(self.served_by);

        match (&self.holders, agent_uid) {
            (Err(why), _) => {
                section.skipped("tcp-port-unread", &who, format!("cannot identify the listener on {address}: {why}"))
            }
            // Add no finding if the agent is stopped, because the socket check already reports that.
            (Ok(holders), _) if holders.is_empty() && self.served_by.is_none() => {}
            (Ok(holders), _) if holders.is_empty() => {
                let text = format!("not listening on {address}: {consequence}");
                let fix = format!("check the log of {who} for the cause; it retries automatically");
                section.error("tcp-not-listening", &who, text, fix);
            }
            (Ok(_), None) => {
                section.skipped(
                    "tcp-port-unread",
                    &who,
                    format!("listener on {address} not checked: the agent is not running"),
                );
            }
            (Ok(holders), Some(agent_uid)) => {
                if let Some(other) = holders.iter().find(|uid| **uid != agent_uid) {
                    let text = format!("a process of {} is using {address}: {consequence}", accounts.name_of(*other));
                    let fix = format!(
                        "find the process with `ss -ltnp 'sport = :{}'` and stop it; the agent retries automatically",
                        address.port()
                    );
                    section.error("tcp-port-taken", &who, text, fix);
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::finding::{CheckGroup, FindingLevel};
    use crate::runtime::peer_credentials;
    use zeta_bft_core::protocol::types::PersonaId;

    #[test]
    fn a_tcp_port_with_no_listener_or_another_users_listener_is_an_error() {
        let otto = DaemonRole::Agent(PersonaId::new("otto").unwrap());
        let cast = DaemonUsers { names: [(otto.clone(), "zeta-bft-otto".to_owned())].into() };
        let accounts = Accounts::parse("root:x:0:0\nzeta-bft-otto:x:901:901\n", "");
        let with = |holders: Result<Vec<u32>, FileReadError>, served_by| {
            let mut section = ReportSection::new(CheckGroup::Runtime);
            let port = AgentPort { address: SocketAddr::from(([10, 0, 0, 1], 9484)), holders, served_by };
            port.check(&otto, (&cast, &accounts), &mut section);
            section.findings.into_iter().map(|finding| (finding.id, finding.level)).collect::<Vec<_>>()
        };
        assert_eq!(with(Ok(vec![901]), Some(901)), []);
        assert_eq!(with(Ok(vec![]), Some(901)), [("tcp-not-listening", FindingLevel::Error)]);
        assert_eq!(with(Ok(vec![1001]), Some(901)), [("tcp-port-taken", FindingLevel::Error)]);
        assert_eq!(with(Ok(vec![901, 1001]), Some(901)), [("tcp-port-taken", FindingLevel::Error)]);
        assert_eq!(
            with(Ok(vec![1001]), Some(1001)),
            [("tcp-port-taken", FindingLevel::Error)],
            "even if that user also serves the Unix socket"
        );
        assert_eq!(with(Ok(vec![]), None), [], "the socket check reports this");
        assert_eq!(
            with(Ok(vec![1001]), None),
            [("tcp-port-taken", FindingLevel::Error)],
            "also while the agent is stopped"
        );
        assert_eq!(with(Err(FileReadError::Denied), Some(901)), [("tcp-port-unread", FindingLevel::Skipped)]);
    }

    #[tokio::test]
    async fn listeners_are_looked_up_in_the_agents_network_namespace() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("s");
        let me = rustix::process::getuid().as_raw();
        let _agent = std::os::unix::net::UnixListener::bind(&path).unwrap();
        let tcp = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let address = tcp.local_addr().unwrap();
        let info = async || AgentPort::find_listeners(address, Some(peer_credentials(&path).await.unwrap()));
        assert_eq!(info().await, AgentPort { address, holders: Ok(vec![me]), served_by: Some(me) });
        drop(tcp);
        assert_eq!(info().await, AgentPort { address, holders: Ok(vec![]), served_by: Some(me) });
    }
}
