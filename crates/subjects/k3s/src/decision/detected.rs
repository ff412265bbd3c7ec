//! Evaluates the `detected` condition of built-in rules. These faults need dedicated code, because no single probe or
//! log line shows them.

use super::conditions::quote_log_line;
use super::history::{CRASH_LOOP_THRESHOLD, STABLE_UPTIME, SampleHistory};
use crate::collector::report::containerd::ContainerdFault;
use crate::collector::report::{NODE_PASSWORD, TOMBSTONE};
use crate::probes::sample::host_fault::HostFault;
use crate::probes::sample::split::ClusterSplit;
use crate::probes::sample::{Probe, Sample, describe_probe};
use crate::settings::rules::words::{DetectedCondition, EndpointWord};
use std::time::Duration;
use zeta_bft_core::protocol::evidence::LastExit;

/// SIGILL, SIGBUS and SIGSEGV on amd64 and arm64.
const FAULT_SIGNALS: [i32; 3] = [4, 7, 11];

/// How long datastore compaction must have been failing to count as stuck. kine, k3s's SQL datastore layer, compacts
/// every five minutes, so this covers at least two retries.
const COMPACTION_OVERDUE: Duration = Duration::from_secs(15 * 60);

impl DetectedCondition {
    /// Whether the condition counts only after the grace period, and only if several consecutive samples show it.
    pub(crate) const fn needs_confirmation(self) -> bool {
        matches!(
            self,
            Self::ConfigMismatch
                | Self::ApiNeverAnswered
                | Self::ApiQueryFailed
                | Self::ContainerdNotStarted
                | Self::ContainerdSilent
                | Self::ContainerdNotAnswering
                | Self::PauseImageMissing
                | Self::Starved
                | Self::CutOff
                | Self::NewCluster
                | Self::ClusterUnconfirmed
                | Self::LinkLost
                | Self::LinkRestorable
                | Self::HostFault
                | Self::ServicesUnreachable
                | Self::ServicesUnreachableWithoutKubeProxy
        )
    }

    /// Whether the condition of `rule_name` may still pass by itself, so that it does not page yet.
    pub(crate) fn may_still_pass(self, rule_name: &str, sample: &Sample) -> bool {
        match self {
            Self::ServicesUnreachable | Self::ServicesUnreachableWithoutKubeProxy => {
                sample.lasting_service_outage().is_none()
            }
            _ => sample.host_fault(rule_name).is_some_and(HostFault::is_too_recent),
        }
    }

    /// The log line that is the evidence for this condition, if any.
    pub(crate) fn log_line(self, sample: &Sample) -> Option<&str> {
        if self == Self::PauseImageMissing {
            return sample.run_log()?.pause_pull_error();
        }
        if self == Self::Tombstone {
            let mut lines = sample.run_log()?.errors.iter().map(|error| error.line.as_str());
            return lines.find(|line| line.contains("removed from the cluster"));
        }

        if matches!(self, Self::ContainerdDamaged | Self::ContainerdExited | Self::ContainerdNotStarted) {
            return sample.containerd_failure().map(|failure| &*failure.line);
        }
        None
    }

    /// If this condition of `rule_name` holds for `sample`, returns a description of the evidence. `has_crashed` is
    /// true if the sampled invocation of k3s has crashed.
    pub(crate) fn evidence_if_holds(
        self,
        rule_name: &str,
        sample: &Sample,
        history: &SampleHistory,
        has_crashed: bool,
        last_exit: LastExit,
        grace: Duration,
    ) -> Option<String> {
        let failing_runtime = sample.runtime.as_ref().filter(|runtime| runtime.state.passes() == Some(false));
        let has_answered_in_this_run =
            |port: &EndpointWord| history.answered().get(port).is_some_and(|run| Some(*run) == sample.run);
        let lost_link = sample.lost_link.as_ref().filter(|link| link.lasted >= grace);
        let outage = sample.service_outage.as_ref();

        match self {
            Self::CrashLoop => {
                let (crashes, span) = history.recent_crashes(sample, has_crashed);
                let minutes = span.as_secs().div_ceil(60).max(1);
                let is_crash_loop = crashes >= CRASH_LOOP_THRESHOLD && sample.age.is_none_or(|age| age < STABLE_UPTIME);
                is_crash_loop.then(|| format!("crashed {crashes} times in {minutes} min"))
            }
            Self::ConfigMismatch => (!sample.mismatches.is_empty()).then(|| sample.mismatches.join("; ")),
            Self::ApiNeverAnswered => {
                if sample.livez != Probe::Refused
                    || [EndpointWord::Ping, EndpointWord::Livez, EndpointWord::Readyz]
                        .iter()
                        .any(has_answered_in_this_run)
                {
                    return None;
                }
                Some("the API port has refused every connection in this run".to_owned())
            }
            Self::ApiQueryFailed => {
                sample.failed_api_query().map(|probe| format!("the API query {}", describe_probe(probe)))
            }
            Self::CompactionStuck => {
                let failed = sample.run_log()?.compaction.as_ref().filter(|failed| failed.age >= COMPACTION_OVERDUE)?;
                Some(format!("no compaction for {} min; {}", failed.age.as_secs() / 60, quote_log_line(&failed.line)))
            }
            Self::ContainerdDamaged if sample.containerd_failure()?.fault == ContainerdFault::Other => None,
            Self::ContainerdDamaged | Self::ContainerdExited | Self::ContainerdNotStarted => {
                sample.containerd_failure().map(|_| "containerd is not ready".to_owned())
            }
            Self::ContainerdSilent => {
                let runtime = failing_runtime?;
                let is_silent = runtime.was_ready && sample.node_ready != Some(true) && runtime.failing_for >= grace;
                is_silent.then(|| format!("{}, for {} s now", runtime.state, runtime.failing_for.as_secs()))
            }
            Self::ContainerdNotAnswering => {
                let runtime = failing_runtime?;
                let should_answer = runtime.was_ready || sample.node_ready == Some(false);
                should_answer.then(|| runtime.state.to_string())
            }
            Self::PauseImageMissing => {
                sample.missing_pause_image().map(|image| format!("containerd does not have {image}"))
            }
            Self::Starved => sample.starved.map(|kept| format!("a probe timed out, and k3s {}", kept.text())),
            Self::CutOff => {
                let cut_off = sample.cut_off.filter(|cut_off| cut_off.lasted >= grace)?;
                Some(match cut_off.server {
                    Some(server) => {
                        format!("the API query fails through the load balancer, but {server} answers directly")
                    }
                    None => "the API server answers, and has the node's Ready condition as Unknown".to_owned(),
                })
            }
            Self::NewCluster => sample.split.filter(ClusterSplit::is_in_younger_cluster).map(|split| split.to_string()),
            Self::ClusterUnconfirmed => {
                sample.split.filter(|split| !split.is_in_younger_cluster()).map(|split| split.to_string())
            }
            Self::LinkLost => lost_link.map(ToString::to_string),
            Self::LinkRestorable => {
                let link = lost_link?;
                let is_restorable = link.obstacle.is_none() && sample.failed_api_query().is_none();
                is_restorable.then(|| link.to_string())
            }
            Self::ServicesUnreachable => {
                outage.filter(|outage| outage.is_kube_proxy_responsible(sample)).map(ToString::to_string)
            }
            Self::ServicesUnreachableWithoutKubeProxy => {
                outage.filter(|outage| !outage.is_kube_proxy_responsible(sample)).map(ToString::to_string)
            }
            Self::HostFault => host_evidence(rule_name, sample),
            Self::NamedAddressesPresent => {
                (!sample.lacks_named_address).then(|| "no address in node-ip is missing".to_owned())
            }
            Self::PodSupportIntact => {
                let has_stopped = |port: &EndpointWord| {
                    port.result_in(sample).fails()
                        && (*port.result_in(sample) != Probe::Refused || has_answered_in_this_run(port))
                };
                let is_broken = failing_runtime.is_some_and(|runtime| runtime.was_ready)
                    || sample.lost_link.is_some()
                    || sample.cut_off.is_some()
                    || !sample.host_faults.is_empty()
                    || sample.lasting_service_outage().is_some_and(|outage| outage.is_kube_proxy_responsible(sample))
                    || [EndpointWord::Kubelet, EndpointWord::KubeProxy].iter().any(has_stopped);
                (!is_broken).then(|| "no part of k3s has stopped".to_owned())
            }
            Self::ClockMayBeBehind => match sample.certificates_start {
                Some(start) if sample.unix < start => {
                    Some(format!("a certificate is valid only in {} h", (start - sample.unix).div_ceil(3600)))
                }
                Some(_) => None,
                None => Some("k3s's certificates cannot be read".to_owned()),
            },
            Self::ExecFailed => exec_failure_evidence(sample, last_exit),
            Self::Tombstone => sample.has_tombstone.then(|| format!("{TOMBSTONE} is present")),
            Self::EmptyPassword => sample.empty_password.then(|| format!("{NODE_PASSWORD} is empty")),
        }
    }
}

/// The evidence of the host fault that belongs to `rule_name`, followed by that of the host's other lasting faults.
fn host_evidence(rule_name: &str, sample: &Sample) -> Option<String> {
    let rule_fault = sample.host_fault(rule_name)?;
    let others: Vec<_> =
        sample.host_faults.iter().filter(|fault| fault.rule != rule_name && !fault.is_too_recent()).collect();

    // A fault that cannot page yet must not hide one that can.
    if rule_fault.is_too_recent() && !others.is_empty() {
        return None;
    }

    let evidence: Vec<_> = [rule_fault].into_iter().chain(others).map(|fault| fault.evidence.as_str()).collect();
    Some(evidence.join("; "))
}

/// Describes an exit that shows that k3s's program never began. Go turns these signals into a panic once it runs, so
/// they end only a binary that is truncated, or built for another CPU.
fn exec_failure_evidence(sample: &Sample, exit: LastExit) -> Option<String> {
    let has_started = sample.run_log().is_some_and(|log| log.version.is_some());

    match exit {
        // 203 is systemd's EXIT_EXEC: it could not execute the program.
        LastExit::Code(203) => Some("systemd reports status 203/EXEC".to_owned()),
        LastExit::Signal(number) if FAULT_SIGNALS.contains(&number) && !has_started => {
            Some(format!("signal {number} ended it before it logged its start"))
        }
        _ => None,
    }
}
