//! The systemd backend. It watches units over D-Bus, and asks the executor to act on them.

mod stops;

pub use zeta_bft_host::systemd::wrapper;

use super::{ActReport, Backend, BackendError, BackendEvent, ServiceSample};
use std::sync::Arc;
use stops::{SavedStops, StopDirectories};
use tokio::sync::mpsc;
use zeta_bft_core::protocol::evidence::{ExitZero, UnitContext, UnitState};
use zeta_bft_core::protocol::policy::{Policy, SubjectKind};
use zeta_bft_core::protocol::types::{Digest, InvocationId, SubjectName};
use zeta_bft_core::protocol::warden::{ActionPermit, PeerUnit};
use zeta_bft_host::clock;
use zeta_bft_host::paths::Paths;
use zeta_bft_host::systemd::proxy::{SERVICE, UNIT};
use zeta_bft_host::systemd::request::{self, ActionRequest};
use zeta_bft_host::systemd::{SystemdClient, UnitToWatch, bus, failed_call_error};

/// The backend for units that systemd runs.
#[derive(Clone, Debug)]
pub struct SystemdBackend {
    pub policy: Arc<Policy>,
    pub paths: Paths,
    pub client: SystemdClient,
    stop_directories: Option<StopDirectories>,
    runbook_units: Vec<(SubjectName, String)>,
}

impl SystemdBackend {
    /// Creates a backend for the policy's subjects. Reads fail until [`Backend::watch`] has connected it.
    pub fn new(policy: Arc<Policy>, paths: Paths) -> Self {
        Self { policy, paths, client: SystemdClient::default(), stop_directories: None, runbook_units: Vec::new() }
    }

    /// Sets the units that run each subject's runbooks. While one of them runs, its subject shows a pending job.
    #[must_use]
    pub fn with_runbook_units(self, runbook_units: Vec<(SubjectName, String)>) -> Self {
        Self { runbook_units, ..self }
    }

    /// Saves how each unit was stopped, so that a restarted warden still knows it. Only D-Bus signals show this. Use it
    /// only in the warden, because no other process can write the files.
    #[must_use]
    pub fn with_saved_stops(self) -> Self {
        Self { stop_directories: Some(StopDirectories::new(&self.paths)), ..self }
    }
}

/// Builds the request that asks the executor to perform a permitted action. The digest is that of the warden's policy.
pub(crate) fn action_request_for(permit: &ActionPermit, policy_digest: Digest) -> ActionRequest {
    ActionRequest {
        policy: policy_digest,
        subject: permit.subject().clone(),
        step: permit.step(),
        run: permit.incarnation(),
        class: permit.class(),
        ordered_at: clock::now(),
    }
}

impl Backend for SystemdBackend {
    fn watch(&self) -> mpsc::Receiver<BackendEvent> {
        let saved = self.stop_directories.as_ref().map(SavedStops::read);
        let wanted = self.policy.subjects.iter().map(|(name, subject)| {
            let is_persona = matches!(subject.kind, SubjectKind::Wrapper(_));
            let mut wanted = UnitToWatch::new(name, &subject.unit, is_persona, subject.ladder.iter());
            let runbook_units = self.runbook_units.iter().filter(|(subject, _)| subject == name);
            wanted.repair_step_units.extend(runbook_units.map(|(_, unit)| unit.clone()));
            wanted.stopped_invocation = saved.as_ref().and_then(|saved| saved.stopped_invocation(name));
            wanted.ending = saved.as_ref().and_then(|saved| saved.saved_ending(name));

            let is_configured = subject.rules.has_exit_zero_rule || subject.exit_zero == ExitZero::Fault;
            wanted.exit_zero = is_configured.then_some(subject.exit_zero);
            wanted
        });

        let events = self.client.watch(wanted.collect());
        match saved {
            Some(saved) => saved.forward_and_save(events, self.client.clone()),
            None => events,
        }
    }

    fn context(&self, subject: &SubjectName) -> UnitContext {
        self.client.details(subject).context
    }

    async fn read(&self, subject: &SubjectName) -> Result<UnitState, BackendError> {
        self.client.connection()?.read_state(subject).await
    }

    async fn unit_of(&self, pid: u32) -> Result<Option<PeerUnit>, BackendError> {
        let live = self.client.connection()?;
        let manager = bus::manager_proxy(&live.connection).await.map_err(failed_call_error)?;
        let path = match manager.get_unit_by_pid(pid).await {
            Ok(path) => path,
            Err(zbus::Error::MethodError(name, ..)) if name.as_str() == "org.freedesktop.systemd1.NoUnitForPID" => {
                return Ok(None);
            }
            Err(error) => return Err(failed_call_error(error)),
        };
        let Some(subject) = live.units.get(path.as_str()) else { return Ok(None) };

        let failed = |error: zbus::fdo::Error| failed_call_error(error.into());
        let unit = bus::properties_proxy(&live.connection, path.to_string()).await.map_err(failed_call_error)?;
        let property = |interface: &'static str, name: &'static str| {
            let unit = &unit;
            async move { unit.get(interface.try_into()?, name).await }
        };
        let (pid, run) = tokio::join!(property(SERVICE, "MainPID"), property(UNIT, "InvocationID"));

        let malformed =
            |what: &str| BackendError::Nonsense(format!("systemd returned a malformed {what} for {subject}"));
        let main_pid = u32::try_from(pid.map_err(failed)?).map_err(|_| malformed("MainPID"))?;
        let run = Vec::<u8>::try_from(run.map_err(failed)?).map_err(|_| malformed("InvocationID"))?;
        let invocation = InvocationId::from_slice(&run).ok_or_else(|| malformed("InvocationID"))?;
        Ok(Some(PeerUnit { subject: subject.clone(), main_pid, invocation }))
    }

    async fn sample_executor(&self) -> Option<ServiceSample> {
        self.client.connection().ok()?.sample_service("zeta-bft-hand.service").await.ok()
    }

    async fn act(&self, permit: ActionPermit) -> Result<ActReport, BackendError> {
        request::ask_executor(&self.paths.hand_socket(), &action_request_for(&permit, self.policy.digest)).await
    }
}
