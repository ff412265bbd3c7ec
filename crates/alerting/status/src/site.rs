//! Facts about this node that status messages need but the warden does not report, such as user names.

use crate::health::{Health, HealthAssessment};
use crate::step_names::StepNames;
use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::os::unix::net::UnixDatagram;
use std::path::Path;
use std::time::Duration;
use zeta_bft_core::protocol::evidence::Reason;
use zeta_bft_core::protocol::policy::{KindName, Policy, SubjectKind, SubjectPolicy};
use zeta_bft_core::protocol::runbook::status::RunbookOverview;
use zeta_bft_core::wire::v1::SubjectView;
use zeta_bft_host::paths::{Paths, ServiceManager, stopped_persona_marker};
use zeta_bft_settings::platform::current_platform;

/// Whether the node's configuration keeps this persona stopped, as on a worker. That is the node's normal state.
pub fn is_declared_stopped(subject: &SubjectView) -> bool {
    let HealthAssessment { health, reason, .. } = subject.assessment();
    let is_stopped_persona = health == Health::Stopped && subject.kind == KindName::Persona;
    is_stopped_persona && reason.is_some_and(|reason| is_declared_stop(&subject.name, reason))
}

/// Whether the configuration explains why a persona's unit is not running. NixOS masks the unit of a `stopped` persona,
/// and a unit cannot be masked there in any other way. `init --no-personas` leaves the unit disabled, with a marker.
pub fn is_declared_stop(persona: &str, reason: Reason) -> bool {
    match reason {
        Reason::Masked => current_platform().is_nixos(),
        Reason::Disabled => stopped_persona_marker(&Paths::system(), persona).exists(),
        _ => false,
    }
}

/// How this node is set up: its service manager, its runbooks, and each subject's unit, user and ladder.
#[derive(Clone, Debug, Default)]
pub struct LocalSetup {
    /// Whether systemd runs the node. False under `zeta-bft up`.
    pub on_systemd: bool,
    pub runbooks: RunbookOverview,
    pub steps: StepNames,
    /// `page_after` in `[fleet]`. Only the warden knows it.
    pub(crate) fleet_wait: Duration,
    subjects: BTreeMap<String, UnitAndUser>,
}

#[derive(Clone, Debug)]
struct UnitAndUser {
    unit: String,
    user: Option<String>,
}

impl LocalSetup {
    /// Collects the facts about this node, such as each subject's unit and user. `policy` is `None` if the
    /// configuration cannot be loaded. May block, because it looks up user names.
    pub fn read(paths: &Paths, policy: Option<&Policy>) -> Self {
        let runbooks = zeta_bft_published::runbooks::read(paths).unwrap_or_default();
        Self { runbooks, ..Self::from_policy(policy, ServiceManager::for_paths(paths) == ServiceManager::Systemd) }
    }

    #[must_use]
    pub fn with_fleet_wait(self, fleet_wait: Duration) -> Self {
        Self { fleet_wait, ..self }
    }

    pub(crate) fn from_policy(policy: Option<&Policy>, on_systemd: bool) -> Self {
        let describe = |subject: &SubjectPolicy| {
            let has_own_user = on_systemd && matches!(subject.kind, SubjectKind::Wrapper(_));
            let uid = if has_own_user { subject.uid } else { None };
            UnitAndUser {
                unit: subject.unit.clone(),
                user: uid.and_then(uzers::get_user_by_uid).map(|user| user.name().to_string_lossy().into_owned()),
            }
        };
        let subjects = policy.into_iter().flat_map(|policy| &policy.subjects);
        let subjects = subjects.map(|(name, subject)| (name.to_string(), describe(subject))).collect();
        let steps = policy.map(StepNames::new).unwrap_or_default();
        Self { on_systemd, steps, subjects, ..Self::default() }
    }

    /// The subject's systemd unit. `None` under `zeta-bft up`, or if the subject is not configured.
    pub fn unit(&self, subject: &str) -> Option<&str> {
        if !self.on_systemd {
            return None;
        }
        self.subjects.get(subject).map(|subject| subject.unit.as_str())
    }

    /// The user that a persona runs as on systemd.
    pub fn user(&self, subject: &str) -> Option<&str> {
        self.subjects.get(subject)?.user.as_deref()
    }

    /// Whether the configuration is known and lacks this member of the roster.
    pub(crate) fn lacks_persona(&self, persona: &str) -> bool {
        !self.subjects.is_empty() && !self.is_persona(persona)
    }

    pub(crate) fn is_persona(&self, name: &str) -> bool {
        self.subjects.contains_key(&format!("{name}/agent"))
    }
}

/// The command that unmasks a masked unit. It reads only /run, so a hung disk cannot block it.
pub(crate) fn unmask_command(unit: &str) -> String {
    let is_runtime = Path::new("/run/systemd/system").join(unit).is_symlink();
    format!("systemctl unmask {}{unit}", if is_runtime { "--runtime " } else { "" })
}

/// The operator's next step if the executor's units are masked or its socket is closed. `None` otherwise.
///
/// While systemd listens on the socket, a request starts the executor, unless the executor's unit is masked.
pub(crate) fn executor_down_advice(paths: &Paths) -> Option<String> {
    const UNITS: [&str; 2] = ["zeta-bft-hand.service", "zeta-bft-hand.socket"];
    const START: &str = "systemctl start zeta-bft-hand.socket";
    if ServiceManager::for_paths(paths) == ServiceManager::Up {
        return None;
    }
    if let Some(unmask) = unmask_step(&UNITS) {
        return Some(format!("To allow repairs again, {unmask}, then run `{START}`."));
    }

    if !is_socket_closed(&paths.hand_socket()) {
        return None;
    }

    // A socket whose file was deleted is still active, and systemd refuses to start one whose service runs.
    let restart = format!("systemctl stop {} && {START}", UNITS.join(" "));
    Some(format!("To allow repairs again, run `{restart}`."))
}

/// The step that unmasks those of `units` that are masked. `None` if none is.
pub(crate) fn unmask_step(units: &[&str]) -> Option<String> {
    [("/etc/systemd/system", ""), ("/run/systemd/system", "--runtime ")].into_iter().find_map(|(directory, flag)| {
        let is_masked =
            |unit: &&str| Path::new(directory).join(unit).canonicalize().is_ok_and(|to| to == Path::new("/dev/null"));
        let masked: Vec<_> = units.iter().copied().filter(is_masked).collect();

        let command = format!("systemctl unmask {flag}{}", masked.join(" "));
        masked.first().map(|first| current_platform().unmask_unit_advice(first, None, &command))
    })
}

/// Whether nothing listens on a stream socket. Its file proves nothing, because a masked unit can leave it behind.
///
/// A datagram socket never connects to a stream socket, so this starts no service. Only the error differs.
fn is_socket_closed(socket: &Path) -> bool {
    let attempt = UnixDatagram::unbound().and_then(|probe| probe.connect(socket));
    attempt.is_err_and(|error| matches!(error.kind(), ErrorKind::NotFound | ErrorKind::ConnectionRefused))
}
