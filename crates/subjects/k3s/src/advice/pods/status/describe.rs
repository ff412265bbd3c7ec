//! Describes a failing pod for the evidence document, from the same fields that decide whether it fails.

use super::{ClockTimes, ContainerStatus, PodObject, PodSummary, sanitised_name, sanitised_reason};
use zeta_bft_host::dates::rfc3339_s;

pub struct PodDescription {
    /// `NAMESPACE/KIND/NAME`.
    pub workload: String,
    /// How the pod fails, without its name or counters. `None` if it is only not ready.
    pub symptom: Option<String>,
    pub lines: Vec<String>,
}

impl PodObject {
    /// Describes the pod's fault and its troubled containers. Returns `None` if the pod is ready and not failing.
    pub(in crate::advice::pods) fn describe(&self, times: ClockTimes) -> Option<PodDescription> {
        let pod = PodSummary::new(self, None, times);
        let failing = pod.fault_at(times.now);
        let is_unready = self.containers_with_init_flag().any(|(container, is_init)| !is_init && !container.ready);
        if failing.is_none() && !is_unready {
            return None;
        }

        let workload = pod.workload.to_string();
        let detail = failing.map_or_else(|| "not ready".to_owned(), |failing| failing.detail.to_string());
        let phase = sanitised_reason(&self.status.phase);
        let mut lines = vec![format!("pod {} of {workload}, {phase}: {detail}", sanitised_name(&self.metadata.name))];
        lines.extend(failing.and_then(|failing| failing.message.as_ref()).map(|message| format!("  {message}")));

        let troubled =
            self.containers_with_init_flag().filter(|(container, _)| !container.ready || container.restart_count > 0);
        lines.extend(troubled.map(|(container, _)| describe_container(container)));

        let symptom = failing.map(|failing| {
            let container = self
                .containers_with_init_flag()
                .find(|(container, _)| Some(&container.name) == failing.container.as_ref());
            let exit = container.and_then(|(container, _)| container.last_exit());
            let exit = exit.map(|exit| format!(", status {} ({})", exit.exit_code, sanitised_reason(&exit.reason)));
            format!("{}{}", failing.fault, exit.unwrap_or_default())
        });
        Some(PodDescription { workload, symptom, lines })
    }
}

fn describe_container(container: &ContainerStatus) -> String {
    let mut facts = vec![format!("{} restarts", container.restart_count)];
    facts.extend(
        container.state.waiting.as_ref().map(|waiting| format!("waiting ({})", sanitised_reason(&waiting.reason))),
    );
    facts.extend(container.last_exit().map(|exit| {
        let seconds = exit.finished_at.0.saturating_sub(exit.started_at.0);
        let after = if exit.started_at.0 == 0 { String::new() } else { format!(" after {seconds} s") };
        let at = rfc3339_s(exit.finished_at.0);
        format!("last exit status {} ({}) at {at}{after}", exit.exit_code, sanitised_reason(&exit.reason))
    }));
    format!("  container {}: {}", sanitised_name(&container.name), facts.join(", "))
}
