//! Checks the running daemons: runtime directories, sockets, sessions and metrics ports.

use super::accounts::{Accounts, DaemonRole, DaemonUsers};
use super::finding::{CheckGroup, FindingLevel, IF_ONLY_OURS, ReportSection};
use super::metrics;
use super::port::AgentPort;
use super::start::StartAdvice;
use procfs_core::process::MountInfo;
use std::io::Read as _;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio::net::UnixStream;
use tokio::net::unix::UCred;
use zeta_bft_config::Settings;
use zeta_bft_core::protocol::types::SubjectName;
use zeta_bft_host::ownership::{FileReadError, FileSystemView};
use zeta_bft_host::paths::{Paths, ServiceManager};
use zeta_bft_host::{files, permissions};
use zeta_bft_net::v1::QuorumView;
use zeta_bft_status::health::is_absent_voter;
use zeta_bft_status::problems::slowness;
use zeta_bft_status::problems::warden::WardenFault;

/// How long a local daemon may take to answer.
pub(super) const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);
/// Size limit for the file with a daemon's metrics address, in bytes.
const MAX_ADDRESS_BYTES: u64 = 128;

/// A daemon's unit and runtime paths, and the results of probing its socket and ports.
#[derive(Clone, Debug)]
pub struct ProbedDaemon {
    pub role: DaemonRole,
    pub unit: String,
    /// The daemon's runtime directory.
    pub directory: PathBuf,
    pub socket: PathBuf,
    pub connected: Result<(), FileReadError>,
    /// The daemon's metrics address and the result of checking it. A running daemon is scraped; for a stopped one, the
    /// port must be free.
    pub scrape: (SocketAddr, Result<(), metrics::ScrapeError>),
    /// An agent's TCP port, if one is configured.
    pub port: Option<AgentPort>,
}

/// Connects to the socket of the warden and of each agent and wrapper, and checks its metrics port and any TCP port.
pub(crate) async fn probe_daemons(settings: &Settings) -> Vec<ProbedDaemon> {
    let paths = &settings.paths;
    let unit = |name| settings.policy.subject(&name).map(|subject| subject.unit.clone()).unwrap_or_default();
    let mut metrics_addresses = vec![(DaemonRole::Warden, settings.warden_metrics)];
    for (id, persona) in &settings.personas {
        metrics_addresses.push((DaemonRole::Agent(id.clone()), persona.agent_metrics));
        metrics_addresses.push((DaemonRole::Wrapper(id.clone()), persona.wrapper_metrics));
    }

    let mut daemons = Vec::new();
    for (role, configured) in metrics_addresses {
        let (unit, directory, socket) = match &role {
            DaemonRole::Agent(id) => (unit(SubjectName::agent(id)), format!("agent-{id}"), paths.agent_socket(id)),
            DaemonRole::Wrapper(id) => (unit(SubjectName::wrapper(id)), format!("wrap-{id}"), paths.wrapper_socket(id)),
            _ => ("zeta-bft-warden.service".to_owned(), "warden".to_owned(), paths.warden_socket()),
        };

        let peer = peer_credentials(&socket).await;
        let announced = read_metrics_address(&paths.metrics_address(&directory), configured).filter(|_| peer.is_ok());
        let address = announced.unwrap_or(configured);

        let tcp_address = match &role {
            DaemonRole::Agent(persona) => settings.tcp.get(persona).map(|tcp| tcp.listen),
            _ => None,
        };
        let port = tcp_address.map(|address| AgentPort::find_listeners(address, peer.as_ref().ok().copied()));

        let connected = peer.map(drop);
        let scrape = match &connected {
            Ok(()) => metrics::scrape(&role, address, announced.is_some()).await,
            Err(FileReadError::Absent) => metrics::check_port_free(&role, address, paths),
            Err(_) => Ok(()),
        };

        let directory = paths.run().join(directory);
        daemons.push(ProbedDaemon { role, unit, directory, socket, connected, scrape: (address, scrape), port });
    }
    daemons
}

/// The metrics address that a daemon has published. Only the configured address or a loopback address is accepted: a
/// persona can write this file, and must not make root connect to another host.
fn read_metrics_address(file: &Path, configured: SocketAddr) -> Option<SocketAddr> {
    let mut written = String::new();
    files::open_no_follow(file).ok()?.take(MAX_ADDRESS_BYTES).read_to_string(&mut written).ok()?;

    let address: SocketAddr = written.trim().parse().ok()?;
    let is_safe = address == configured || address.ip().is_loopback();
    is_safe.then_some(address)
}

/// Connects to a socket. Fails with [`FileReadError::Absent`] if nothing listens, and with [`FileReadError::Denied`]
/// without permission.
pub async fn connect(socket: &Path) -> Result<(), FileReadError> {
    peer_credentials(socket).await.map(drop)
}

/// The credentials of the process that listens on `socket` (`SO_PEERCRED`).
pub(super) async fn peer_credentials(socket: &Path) -> Result<UCred, FileReadError> {
    match tokio::time::timeout(RESPONSE_TIMEOUT, UnixStream::connect(socket)).await {
        Ok(Ok(stream)) => Ok(stream.peer_cred()?),
        Ok(Err(error)) if error.kind() == std::io::ErrorKind::ConnectionRefused => Err(FileReadError::Absent),
        Ok(Err(error)) => Err(error.into()),
        Err(_) => Err(FileReadError::Other(format!("connection timed out after {} s", RESPONSE_TIMEOUT.as_secs()))),
    }
}

/// Reports on the probed `daemons`: their runtime directories, sockets and ports, and each agent's session with the
/// warden. `view` is the warden's view of the committee, or why it could not be read.
pub fn check(
    file_system: &FileSystemView,
    paths: &Paths,
    daemons: &[ProbedDaemon],
    view: &Result<QuorumView, String>,
    (daemon_users, accounts): (&DaemonUsers, &Accounts),
    start_advice: &StartAdvice,
) -> ReportSection {
    let mut section = ReportSection::new(CheckGroup::Runtime);
    if ServiceManager::for_paths(paths) == ServiceManager::Systemd {
        check_directories(file_system, paths, daemons, (daemon_users, accounts), &mut section);
        check_separate_mounts(file_system, daemons, &mut section);
    }
    daemons
        .iter()
        .for_each(|daemon| metrics::report_scrape_failure(&daemon.role, &daemon.unit, &daemon.scrape, &mut section));

    if daemons.iter().all(|daemon| daemon.connected == Err(FileReadError::Absent)) {
        let text = "no daemon is running, so nothing is watched or repaired";
        match paths.dir() {
            Some(dir) => {
                let fix = format!("zeta-bft --dir {} up", dir.display());
                section.warning("not-running", "committee", text, fix);
            }
            None => section.error("not-running", "committee", text, start_advice.for_stopped_committee()),
        }
        return section;
    }

    for daemon in daemons {
        report_silent_socket(daemon, paths, start_advice, &mut section);
        if let Some(port) = &daemon.port {
            port.check(&daemon.role, (daemon_users, accounts), &mut section);
        }
    }
    match view {
        Ok(view) => check_agent_sessions(view, paths, &mut section),
        // The socket check has already reported an unreachable warden.
        Err(_) if !daemons.iter().any(|daemon| daemon.role == DaemonRole::Warden && daemon.connected.is_ok()) => {}
        Err(why) if slowness::is_slow_node_reported(paths.run()) => {
            section.error("warden-silent", "warden", format!("{why}; this node is too slow"), slowness::NEXT_STEP);
        }
        Err(why) => section.error(
            "warden-silent",
            "warden",
            format!("accepts connections but does not respond: {why}"),
            "check `journalctl -u zeta-bft-warden`, then run `systemctl restart zeta-bft-warden`",
        ),
    }

    section.summed_up(format!(
        "{} daemons respond, all agents are connected to the warden, all metrics ports respond",
        daemons.len()
    ))
}

/// A note with the status page's address. It is a section of its own, so that the daemons keep their summary.
pub(super) fn status_page_note(settings: &Settings) -> Option<ReportSection> {
    let url = zeta_bft_config::status_page::url(settings)?;
    let mut section = ReportSection::new(CheckGroup::Runtime);
    section.note("status-page", "status page", url, None);
    Some(section)
}

/// Checks that each runtime directory has the right owner, and that no other user can write to it.
fn check_directories(
    file_system: &FileSystemView,
    paths: &Paths,
    daemons: &[ProbedDaemon],
    (daemon_users, accounts): (&DaemonUsers, &Accounts),
    section: &mut ReportSection,
) {
    let daemon_directories = daemons.iter().map(|daemon| {
        let fix = format!("run `systemctl try-restart {}` to recreate the directory", daemon.unit);
        (daemon.directory.clone(), daemon_users.account(&daemon.role, accounts), fix)
    });
    let parent_fix = permissions::change_advice(paths.run(), IF_ONLY_OURS, &["chown root", "chmod go-w"]);
    let parent_directory = (paths.run().to_owned(), accounts.user_of(0), parent_fix);

    for (path, owner, fix) in [parent_directory].into_iter().chain(daemon_directories) {
        let path_text = path.display().to_string();
        // Ignore a missing runtime directory, which is normal for a stopped daemon.
        let Some(info) = section.present_or_record_skip("run-folder", &path_text, file_system.look(&path)) else {
            continue;
        };

        if let Some(owner) = owner.filter(|owner| owner.uid != info.uid) {
            let actual_owner = accounts.name_of(info.uid);
            let expected_owner = &owner.name;
            let text = format!(
                "owned by {actual_owner} instead of {expected_owner}; the owner can replace the daemon's socket"
            );
            section.error("run-owner", &path_text, text, fix.clone());
        }

        if info.mode & 0o022 != 0 {
            let text = format!("mode {:04o} lets other users replace the daemon's socket", info.mode);
            section.error("run-mode", &path_text, text, fix);
        }
    }
}

/// Checks that each agent and wrapper has its own tmpfs, so that it cannot fill the node's `/run`.
fn check_separate_mounts(file_system: &FileSystemView, daemons: &[ProbedDaemon], section: &mut ReportSection) {
    let place = "/proc/self/mountinfo";
    let Some(mounts) = section.ok_or_record_skip("run-shared", place, file_system.read(place)) else { return };
    let mounts: Vec<_> = mounts.lines().filter_map(|line| MountInfo::from_line(line).ok()).collect();
    let is_mount_point = |daemon: &ProbedDaemon| mounts.iter().any(|mount| mount.mount_point == daemon.directory);
    for daemon in daemons.iter().filter(|daemon| daemon.role != DaemonRole::Warden && !is_mount_point(daemon)) {
        // Skip a stopped daemon, which has no runtime directory.
        if file_system.look(&daemon.directory).is_err() {
            continue;
        }
        let unit = &daemon.unit;
        let name = daemon.directory.file_name().unwrap_or_default().to_string_lossy();
        section.warning(
            "run-shared",
            &daemon.directory.display().to_string(),
            "not a separate file system: its user could fill /run and prevent all units from starting",
            format!("systemctl stop {unit} zeta-bft-room@{name}.service && systemctl start {unit}"),
        );
    }
}

/// Adds a finding if `doctor` could not connect to the daemon's socket.
fn report_silent_socket(daemon: &ProbedDaemon, paths: &Paths, start_advice: &StartAdvice, section: &mut ReportSection) {
    let who = daemon.role.to_string();
    let socket = daemon.socket.display();
    let why = match &daemon.connected {
        Ok(()) => return,
        Err(FileReadError::Denied) => {
            return section.skipped("socket-silent", &who, format!("{socket}: {}", FileReadError::Denied));
        }
        Err(FileReadError::Absent) => "not listening".to_owned(),
        Err(error) => error.to_string(),
    };
    let (level, effect) = match daemon.role {
        DaemonRole::Warden => (FindingLevel::Error, "no repairs are possible"),
        DaemonRole::Agent(_) => (FindingLevel::Error, "this agent cannot vote"),
        _ => (FindingLevel::Warning, "the persona is not running (ignore this if you stopped it)"),
    };

    let command = start_advice.command_for_silent_daemon(&daemon.unit);
    let fix = match WardenFault::detect(paths) {
        Some(fault) if daemon.role == DaemonRole::Warden => fault.next_step(paths),
        _ => format!("check `systemctl status {0}` and `journalctl -u {0}`, then run `{command}`", daemon.unit),
    };
    section.push(
        level,
        "socket-silent",
        &who,
        format!("{socket}: {why}; {effect}"),
        Some(fix_for_service_manager(paths, fix)),
    );
}

/// Returns `fix` under systemd, and a generic hint under `up`, which has no units.
fn fix_for_service_manager(paths: &Paths, fix: String) -> String {
    if ServiceManager::for_paths(paths) == ServiceManager::Systemd {
        fix
    } else {
        "check the output of `zeta-bft up`".to_owned()
    }
}

/// Reports each agent that cannot vote: it is disconnected, silent or quarantined, or it uses another policy.
fn check_agent_sessions(view: &QuorumView, paths: &Paths, section: &mut ReportSection) {
    for persona in &view.personas {
        let name = &persona.persona;
        let who = format!("{}'s agent", persona.persona);
        // Skip an absent voter. It has no unit to inspect, and the check of the roster already reports it.
        if is_absent_voter(view, name) {
            continue;
        }

        if persona.session.is_none() {
            let text = "not connected to the warden, so it cannot vote";
            let fix = fix_for_service_manager(paths, format!("check `journalctl -u zeta-bft-agent@{name}`"));
            section.error("agent-no-session", &who, text, fix);
        } else if !persona.live {
            let text = "sends no heartbeats to the warden, so it cannot vote";
            let fix = fix_for_service_manager(paths, format!("systemctl restart zeta-bft-agent@{name}"));
            section.error("agent-not-heard", &who, text, fix);
        }
        if persona.quarantined {
            let text = "quarantined for signing two conflicting statements, so it cannot vote";
            let fix = format!("investigate with `zeta-bft explain {name}/agent`, then run `zeta-bft readmit {name}`");
            section.error("agent-quarantined", &who, text, fix);
        }
        if persona.policy_matches == Some(false) {
            let text = "uses a different roster or policy than the warden, so it does not vote";
            let fix = "load the current configuration with `zeta-bft apply`";
            section.warning("agent-other-policy", &who, text, fix);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::finding::FindingLevel;
    use zeta_bft_core::protocol::types::PersonaId;
    use zeta_bft_host::ownership::fixture::Tree;
    use zeta_bft_net::v1::PersonaView;

    fn daemon(role: DaemonRole, name: &str) -> ProbedDaemon {
        ProbedDaemon {
            role,
            unit: format!("{name}.service"),
            directory: format!("/run/zeta-bft/{name}").into(),
            socket: format!("/run/zeta-bft/{name}/x.sock").into(),
            connected: Ok(()),
            scrape: (SocketAddr::from(([127, 0, 0, 1], 9464)), Ok(())),
            port: None,
        }
    }

    fn daemons() -> Vec<ProbedDaemon> {
        let otto = PersonaId::new("otto").unwrap();
        vec![
            daemon(DaemonRole::Warden, "warden"),
            daemon(DaemonRole::Agent(otto.clone()), "agent-otto"),
            daemon(DaemonRole::Wrapper(otto), "wrap-otto"),
        ]
    }

    fn view() -> QuorumView {
        let otto = PersonaView {
            persona: "otto".into(),
            live: true,
            session: Some("1.1".into()),
            policy_matches: Some(true),
            ..PersonaView::default()
        };
        QuorumView { personas: vec![otto], ..QuorumView::default() }
    }

    fn tree() -> Tree {
        Tree::new()
            .directory("/run/zeta-bft/warden")
            .directory("/run/zeta-bft/agent-otto")
            .file("/proc/self/mountinfo", "30 24 0:26 / /run/zeta-bft/agent-otto rw,nosuid - tmpfs zeta-bft rw\n")
            .owner("/run/zeta-bft/warden", 900, 900)
            .owner("/run/zeta-bft/agent-otto", 901, 901)
    }

    fn found(
        tree: &Tree,
        daemons: &[ProbedDaemon],
        view: &Result<QuorumView, String>,
    ) -> Vec<(&'static str, FindingLevel)> {
        let otto = PersonaId::new("otto").unwrap();
        let names = [(DaemonRole::Warden, "zeta-bft-warden"), (DaemonRole::Agent(otto), "zeta-bft-otto")];
        let cast = DaemonUsers { names: names.map(|(role, name)| (role, name.to_owned())).into() };
        let accounts = Accounts::parse("root:x:0:0\nzeta-bft-warden:x:900:900\nzeta-bft-otto:x:901:901\n", "");
        let section = check(&tree.node(), &Paths::system(), daemons, view, (&cast, &accounts), &StartAdvice::default());
        section.findings.iter().map(|finding| (finding.id, finding.level)).collect()
    }

    #[test]
    fn a_responsive_committee_has_no_findings() {
        assert_eq!(found(&tree(), &daemons(), &Ok(view())), []);
    }

    #[test]
    fn slowness_is_blamed_for_a_silent_warden_but_not_for_a_stopped_one() {
        let dir = tempfile::tempdir().unwrap();
        let paths = Paths::below(dir.path());
        slowness::simulate_slow_node(&paths, Some(Duration::from_secs(1))).unwrap();
        let blames_slowness = |connected| {
            let mut daemons = daemons();
            daemons[0].connected = connected;
            let cast = DaemonUsers { names: [].into() };
            let accounts = Accounts::parse("", "");
            let section = check(
                &tree().node(),
                &paths,
                &daemons,
                &Err("no answer".into()),
                (&cast, &accounts),
                &StartAdvice::default(),
            );
            format!("{:?}", section.findings).contains("too slow")
        };
        assert!(blames_slowness(Ok(())));
        assert!(!blames_slowness(Err(FileReadError::Absent)));
    }

    #[test]
    fn a_published_metrics_address_must_be_loopback_or_the_configured_one() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("metrics");
        let configured = SocketAddr::from(([192, 0, 2, 1], 9464));
        let said = |text: &str| {
            std::fs::write(&file, text).unwrap();
            read_metrics_address(&file, configured).unwrap_or(configured)
        };
        assert_eq!(said("127.0.0.1:7\n"), SocketAddr::from(([127, 0, 0, 1], 7)));
        assert_eq!(said("[::1]:7\n").port(), 7);
        for elsewhere in ["192.0.2.1:9464\n", "192.0.2.2:9464\n", "10.0.0.1:80", "x", ""] {
            assert_eq!(said(elsewhere), configured, "{elsewhere}");
        }
        assert_eq!(said(&"1".repeat(1_000_000)), configured);
    }

    #[test]
    fn a_link_or_fifo_in_place_of_the_address_file_does_not_block() {
        let dir = tempfile::tempdir().unwrap();
        let configured = SocketAddr::from(([127, 0, 0, 1], 9464));
        let link = dir.path().join("link");
        let pipe = dir.path().join("pipe");
        std::os::unix::fs::symlink("/dev/zero", &link).unwrap();
        let mode = rustix::fs::Mode::from_raw_mode(0o600);
        rustix::fs::mknodat(rustix::fs::CWD, &pipe, rustix::fs::FileType::Fifo, mode, 0).unwrap();
        assert_eq!([read_metrics_address(&link, configured), read_metrics_address(&pipe, configured)], [None; 2]);
    }

    #[test]
    fn a_runtime_directory_with_the_wrong_owner_or_mode_is_an_error() {
        let place = "/run/zeta-bft/agent-otto";
        assert_eq!(
            found(&tree().owner(place, 902, 902), &daemons(), &Ok(view())),
            [("run-owner", FindingLevel::Error)]
        );
        assert_eq!(found(&tree().mode(place, 0o775), &daemons(), &Ok(view())), [("run-mode", FindingLevel::Error)]);
        assert_eq!(
            found(&tree().mode("/run/zeta-bft", 0o777), &daemons(), &Ok(view())),
            [("run-mode", FindingLevel::Error)]
        );
    }

    #[test]
    fn a_runtime_directory_without_its_own_mount_is_a_warning() {
        let shared = |tree: Tree| found(&tree, &daemons(), &Ok(view()));
        let other = "30 24 0:26 / /run/zeta-bft/agent-ottos rw,nosuid - tmpfs zeta-bft rw\n";
        assert_eq!(shared(tree().file("/proc/self/mountinfo", other)), [("run-shared", FindingLevel::Warning)]);
        assert_eq!(shared(tree().gone("/proc/self/mountinfo")), [("run-shared", FindingLevel::Skipped)]);
    }

    #[test]
    fn a_stopped_committee_is_reported_once() {
        let mut all = daemons();
        all.iter_mut().for_each(|daemon| daemon.connected = Err(FileReadError::Absent));
        assert_eq!(found(&tree(), &all, &Err("nothing serves it".into())), [("not-running", FindingLevel::Error)]);
    }

    #[test]
    fn the_severity_of_an_unreachable_daemon_depends_on_its_role() {
        let silent = |at: usize, why: FileReadError| {
            let mut all = daemons();
            all[at].connected = Err(why);
            found(&tree(), &all, &Ok(view()))
        };
        assert_eq!(silent(0, FileReadError::Absent), [("socket-silent", FindingLevel::Error)]);
        assert_eq!(silent(1, FileReadError::Absent), [("socket-silent", FindingLevel::Error)]);
        assert_eq!(silent(2, FileReadError::Absent), [("socket-silent", FindingLevel::Warning)]);
        assert_eq!(silent(0, FileReadError::Denied), [("socket-silent", FindingLevel::Skipped)]);
    }

    #[test]
    fn a_warden_that_accepts_connections_but_does_not_respond_is_an_error() {
        assert_eq!(
            found(&tree(), &daemons(), &Err("no answer within 2 s".into())),
            [("warden-silent", FindingLevel::Error)]
        );
    }

    #[test]
    fn a_scrape_port_that_does_not_answer_is_a_warning() {
        let mut all = daemons();
        all[1].scrape.1 = Err(metrics::ScrapeError::Failed("connection refused".into()));
        assert_eq!(found(&tree(), &all, &Ok(view())), [("scrape-silent", FindingLevel::Warning)]);
    }

    #[test]
    fn an_agent_that_cannot_vote_is_reported_with_the_reason() {
        let with = |change: fn(&mut PersonaView)| {
            let mut view = view();
            change(&mut view.personas[0]);
            found(&tree(), &daemons(), &Ok(view))
        };
        assert_eq!(with(|otto| otto.session = None), [("agent-no-session", FindingLevel::Error)]);
        assert_eq!(with(|otto| otto.live = false), [("agent-not-heard", FindingLevel::Error)]);
        assert_eq!(with(|otto| otto.quarantined = true), [("agent-quarantined", FindingLevel::Error)]);
        assert_eq!(with(|otto| otto.policy_matches = Some(false)), [("agent-other-policy", FindingLevel::Warning)]);
    }

    #[tokio::test]
    async fn a_socket_without_a_listener_is_reported_as_absent() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("s");
        assert_eq!(connect(&path).await, Err(FileReadError::Absent));
        let listener = std::os::unix::net::UnixListener::bind(&path).unwrap();
        assert_eq!(connect(&path).await, Ok(()));
        drop(listener);
        assert_eq!(connect(&path).await, Err(FileReadError::Absent));
    }
}
