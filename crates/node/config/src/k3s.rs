//! Passes the k3s-only keys of `[subjects.NAME]` to the k3s crate, and builds the collector's settings.

use crate::{ConfigError, Inputs, Settings};
use std::collections::BTreeMap;
use std::path::PathBuf;
use zeta_bft_core::protocol::types::SubjectName;
use zeta_bft_k3s::collector::WatchedSubject;
use zeta_bft_k3s::settings::keys::K3sKeys;
use zeta_bft_k3s::settings::pods::PodSettings;
use zeta_bft_policy::never;
use zeta_bft_published::own_text;
use zeta_bft_settings::merged::{Located, MergedTable};

/// Selects the k3s-only keys of `[subjects.NAME]` from every file.
pub(super) fn subject_keys<'a>(inputs: &'a Inputs, name: &str) -> MergedTable<K3sKeys<'a>> {
    macro_rules! select {
        ($($key:ident),*) => { inputs.subtable(|file| file.subjects.get(name).map(|table| K3sKeys { $($key: &table.$key),* })) };
    }
    select! {
        role, data_dir, api, ca, credential, node_name, kubelet, kube_proxy, mounts, others, grace, failed_looks, window,
        pod_namespaces, pod_logs, ignored_workloads, ignored_nodes, sandbox_warning, faults, ignored_faults
    }
}

/// Reads, for each of the k3s `subjects`, the keys that say what is reported about its pods.
pub(super) fn pod_settings<'a>(
    inputs: &Inputs,
    subjects: impl Iterator<Item = &'a SubjectName>,
) -> Result<BTreeMap<SubjectName, PodSettings>, ConfigError> {
    subjects
        .map(|name| {
            Ok((name.clone(), zeta_bft_k3s::settings::keys::parse_pod_settings(&subject_keys(inputs, name.as_str()))?))
        })
        .collect()
}

/// The validated `data_dir` of the subject `name`, or `None` if it is the default.
pub(super) fn data_dir(inputs: &Inputs, name: &str) -> Result<Option<PathBuf>, ConfigError> {
    let Some(Located { value, location: place }) = inputs.last_value(|file| file.subjects.get(name)?.data_dir.as_ref())
    else {
        return Ok(None);
    };
    never::check_normalised(value).map_err(|error| place.error(error.to_string()))?;
    Ok((value != zeta_bft_k3s::settings::K3sSettings::DATA).then(|| value.into()))
}

/// The collector's settings for every configured k3s.
pub fn collector_settings(settings: &Settings) -> Vec<WatchedSubject> {
    let watched = settings.k3s.iter().filter_map(|(subject, k3s)| {
        let unit = settings.policy.subjects.get(subject)?.unit.clone();
        let place = settings.paths.lookout(subject);
        Some(WatchedSubject {
            subject: subject.clone(),
            unit,
            settings: k3s.observer(),
            place,
            readers: own_text::agent_uids(&settings.policy).chain(own_text::pager_uids(&settings.paths)).collect(),
        })
    });
    watched.collect()
}
