//! The sources that only k3s has. The API server is asked with the agents' credential, never with the administrator's.

use super::configuration::Configuration;
use super::datastore;
use crate::document::Lines;
use crate::limit;
use crate::log::{Log, input};
use futures_util::future::join_all;
use std::path::PathBuf;
use zeta_bft_k3s::inspect::Api;
use zeta_bft_k3s::settings::config::K3sConfig;

const CONTAINERD_LOG: &str = "agent/containerd/containerd.log";

pub(crate) struct Pods {
    pub(crate) lines: Lines,
    /// How the workload in question fails.
    pub(crate) symptom: Option<String>,
}

pub(crate) struct Cluster {
    pub(crate) node: Lines,
    pub(crate) pods: Pods,
    pub(crate) datastore: Lines,
    pub(crate) containerd: Result<Log, String>,
}

impl Cluster {
    pub(crate) async fn read(
        config: &K3sConfig,
        unit: &str,
        configuration: &Configuration,
        namespaces: &[String],
        workload: Option<&str>,
    ) -> Self {
        let from_api = async {
            match api(config.clone(), unit.to_owned()).await {
                Ok(api) => {
                    let (node, pods) = tokio::join!(node(&api), pods(&api, namespaces, workload));
                    (Ok(node), pods)
                }
                Err(why) => (Err(why.clone()), Pods { lines: Err(why), symptom: None }),
            }
        };
        let log = config.data().join(CONTAINERD_LOG);

        let ((node, pods), datastore, containerd) = tokio::join!(
            from_api,
            datastore::read(config.data(), configuration.value("etcd-snapshot-dir").map(PathBuf::from)),
            limit::blocking(CONTAINERD_LOG, move || Ok(Log::new(&input::parse(&input::tail(&log)?), None))),
        );
        Self { node, pods, datastore, containerd }
    }
}

async fn api(config: K3sConfig, unit: String) -> Result<Api, String> {
    limit::blocking("the agents' credential", move || Api::new(&config, &unit)).await
}

async fn node(api: &Api) -> Vec<String> {
    let (readiness, node) = tokio::join!(limit::within(api.readiness()), limit::within(api.node()));
    let mut lines = readiness.unwrap_or_else(|why| vec![format!("/readyz cannot be read: {why}")]);
    lines.extend(node.unwrap_or_else(|why| vec![format!("the Node cannot be read: {why}")]));
    lines
}

async fn pods(api: &Api, namespaces: &[String], workload: Option<&str>) -> Pods {
    if namespaces.is_empty() {
        return Pods { lines: Ok(vec!["not watched (`pod_namespaces` is not set)".to_owned()]), symptom: None };
    }

    let lists = join_all(namespaces.iter().map(|namespace| limit::within(api.failing_pods(namespace)))).await;
    let mut pods = Vec::new();
    let mut errors = Vec::new();
    for (namespace, list) in namespaces.iter().zip(lists) {
        match list {
            Ok(found) => pods.extend(found),
            Err(why) => errors.push(format!("namespace {namespace} cannot be read: {why}")),
        }
    }

    pods.sort_by_key(|pod| (Some(pod.workload.as_str()) != workload, pod.symptom.is_none()));
    let of_workload = pods.first().filter(|pod| Some(pod.workload.as_str()) == workload);
    let symptom = of_workload.and_then(|pod| pod.symptom.clone());
    Pods { lines: Ok(pods.into_iter().flat_map(|pod| pod.lines).chain(errors).collect()), symptom }
}
