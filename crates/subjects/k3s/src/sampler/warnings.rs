//! Turns a sample, and what the sampler's monitors have seen, into the warnings on the agent's board.

use super::{K3sSampler, start_write};
use crate::advice::changes::record::StabilityRecord;
use crate::advice::clock as clock_advice;
use crate::advice::dns::{self as dns_advice, DnsRoute};
use crate::advice::nodes::ListedNode;
use crate::advice::pods::SandboxHealth;
use crate::advice::{address_conflict, conditions, credential, eviction, renamed, spare_address};
use crate::probes::node::find_condition;
use crate::probes::sample::Sample;
use crate::probes::{FactSource, service};
use crate::settings::NodeRole;
use crate::settings::discovery::lint::ConfigMistake;
use zeta_bft_causes::Cause;
use zeta_bft_published::warnings::WarningBoard;

impl K3sSampler {
    /// Updates every kind of warning on the board from `sample`, and writes the board in the background if that is due.
    pub(super) fn publish_warnings(&mut self, board: &WarningBoard, sample: &Sample) {
        let is_starting = sample.age.is_none_or(|age| age < self.config.grace);
        let unknown = conditions::inconclusive_names(sample.conditions.as_deref().unwrap_or_default(), is_starting);
        board.set_unchecked_keys(Cause::NodeCondition, unknown);
        board.set(
            Cause::NodeCondition,
            sample
                .conditions
                .as_deref()
                .and_then(|all| conditions::warnings(all, is_starting, sample.levels.as_deref())),
        );

        let condition = sample.conditions.as_deref().and_then(|all| find_condition(all, conditions::DISK_PRESSURE));
        self.has_disk_pressure = condition.and_then(|condition| condition.status).unwrap_or(self.has_disk_pressure);
        let has_disk_pressure = self.has_credential.then_some(self.has_disk_pressure);
        board.set(
            Cause::EvictionNear,
            sample.levels.as_deref().and_then(|all| eviction::warnings(all, has_disk_pressure)),
        );

        board.set(Cause::Credential, self.credential.credential_warnings(self.observer.api_target().node.as_deref()));
        board.set_check_result(Cause::K3sPeer, self.peers.latest_warnings.clone());

        let is_log_read = !self.observer.unreadable_sources.contains_key(&FactSource::Log);
        let tunnels = self.tunnels.check(sample);
        board.set_check_result(Cause::K3sTunnel, if is_log_read { tunnels } else { None });

        self.publish_node_warnings(board, sample);
        self.publish_failing_checks(board, sample);
        self.publish_config_warnings(board, sample);
        self.publish_dns_warnings(board, sample);
        if is_log_read && let Some((_, log)) = &sample.log {
            self.sandboxes.send_replace(SandboxHealth::from_log(log, sample.age));
        }

        start_write(board, sample.at);
    }

    /// Updates the warnings about the cluster's DNS from the latest queries.
    fn publish_dns_warnings(&mut self, board: &WarningBoard, sample: &Sample) {
        let facts = &self.observer.network;
        let backend = facts.flannel.as_ref().and_then(|flannel| flannel.backend.as_deref());
        let has_peers = self.pod_network.has_peers() || !self.config.others.is_empty();
        let path = if has_peers { DnsRoute::BetweenNodes { backend } } else { DnsRoute::Local };
        board.set_check_result(Cause::ClusterDns, Some(self.dns.warnings(sample, facts, path, &mut self.experience)));
    }

    /// On a server, warns about the Nodes that are not Ready. This host's own Nodes and the failing servers in `others`
    /// have other warnings.
    fn publish_node_warnings(&mut self, board: &WarningBoard, sample: &Sample) {
        let ignored = &self.config.ignored_nodes;
        if self.config.role != NodeRole::Server || !self.has_credential || ignored.iter().any(|name| name == "*") {
            return;
        }

        self.nodes.poll(sample, self.observer.api_target());
        let is_covered = |node: &ListedNode| {
            let mut servers = self.config.others.iter().filter(|server| node.has_address(server.ip()));
            self.experience.nodes.contains(node.name())
                || servers.any(|server| self.peers.will_page_for(*server, &self.experience.peers))
        };
        board.set_check_result(Cause::NodeNotReady, self.nodes.warnings(sample.age, ignored, is_covered));
    }

    /// Warns about the agent's own checks that cannot run, such as an unreadable log or a blocked probe.
    fn publish_failing_checks(&mut self, board: &WarningBoard, sample: &Sample) {
        let (mut warnings, mut undecided) = self.unreadable.warnings(sample.at, &self.observer.unreadable_sources);
        let lost_addresses = self.stability_record.as_ref().map(StabilityRecord::lost_addresses).unwrap_or_default();
        warnings.extend(self.service_monitor.blind_spot_warning(sample.at, self.config.data(), &lost_addresses));
        if self.has_credential && self.service_monitor.is_undecided(sample.at) {
            undecided.push(service::WARNING_KEY.to_owned());
        }
        if sample.age.is_some_and(|age| age >= self.config.grace) && !self.experience.is_dns_down {
            let has_cilium = self.service_rounds.borrow().as_ref().is_some_and(|round| round.has_cilium);
            warnings.extend(
                self.dns.reading.as_ref().and_then(|reading| dns_advice::never_answered_notice(reading, has_cilium)),
            );
        }
        warnings.extend(self.nodes.unwatched_notice());
        warnings.extend(self.credential.absence_warning(sample, self.observer.api_target().node.as_deref()));
        match self.credential.probe_warnings(sample) {
            Some(failing) => warnings.extend(failing),
            None => undecided.push(credential::PROBES_KEY.to_owned()),
        }

        board.set_unchecked_keys(Cause::CheckFails, undecided);
        board.set(Cause::CheckFails, Some(warnings));
    }

    /// Warns about mistakes in k3s's configuration, a renamed node, the clock and the host's addresses.
    fn publish_config_warnings(&mut self, board: &WarningBoard, sample: &Sample) {
        let registered_name = if sample.conditions.is_some() { self.observer.api_target().node } else { None };
        let names = &mut self.experience.nodes;
        let renamed = registered_name
            .and_then(|name| self.renames.warnings(sample.at, names, &name, &self.observer.former_nodes));
        let clock_warnings = clock_advice::warnings(sample, self.decider.rule_table());

        let mut undecided = Vec::new();
        if renamed.is_none() && names.len() > 1 {
            undecided.extend(names.iter().map(|name| renamed::warning_key(name)));
        }
        if clock_warnings.is_none() {
            undecided.push(clock_advice::WARNING_KEY.to_owned());
        }
        board.set_unchecked_keys(Cause::K3sConfig, undecided);

        let addresses = self.pod_network.lost_spare_addresses.iter().map(spare_address::lost_address_notice);
        let node = self.observer.network.node.as_ref();
        let conflict =
            sample.address_conflict.as_ref().and_then(|found| address_conflict::conflict_warning(found, node));
        let host_warnings = renamed.into_iter().chain(clock_warnings).flatten().chain(addresses).chain(conflict);

        // A start counts as accepting the files, so the warning must not end unless k3s works.
        let is_failing = sample.livez.fails() || sample.kubelet.fails();
        let mistakes = if is_failing { None } else { self.observer.config_mistakes.as_ref() };
        let warnings = mistakes.map(|all| all.iter().map(ConfigMistake::warning).chain(host_warnings).collect());
        board.set(Cause::K3sConfig, warnings);
    }
}
