//! Looks up the `kubernetes` Service, and probes it. This has a task of its own, because a round can outlast a sample.

use super::{Addresses, Doubt, Round};
use crate::probes::endpoint::{Endpoint, Get};
use crate::probes::sample::{Probe, shown};
use crate::probes::tls::{Identity, Pins};
use crate::probes::{Target, flannel, request};
use crate::settings::discovery::Setup;
use crate::settings::{Credential, K3sSettings};
use futures_util::future::join_all;
use serde_json::Value;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;

/// These are lists, because kube-proxy's certificate may not `get` them.
pub(crate) const SERVICE: &str = "/api/v1/namespaces/default/services?fieldSelector=metadata.name%3Dkubernetes";
const ENDPOINTS: &str =
    "/apis/discovery.k8s.io/v1/namespaces/default/endpointslices?fieldSelector=metadata.name%3Dkubernetes";
const MAX_BODY: usize = 64 * 1024;
const LIMIT: Duration = Duration::from_secs(3);
const INTERVAL: Duration = Duration::from_secs(15);
/// The interval until the first answer, and from an undoubted failure until the next answer.
const SHORT_INTERVAL: Duration = Duration::from_secs(3);

/// Publishes a round at each interval. While all is well, a round is one connection to the cluster address.
pub(crate) async fn run(target: watch::Receiver<Option<Target>>, rounds: watch::Sender<Option<Round>>) {
    let mut known = None;
    let mut is_failing = false;
    loop {
        let latest = target.borrow().clone().filter(|target| target.is_ready || known.is_some());
        let mut is_urgent = true;

        if let Some(Target { address, identity: Ok(identity), .. }) = latest {
            let was_sure = rounds.borrow().as_ref().is_some_and(|round| round.doubt.is_none());
            let round = round(address, &identity, &mut known, was_sure).await;
            let fails = round.answer.as_ref().is_some_and(|(_, answer)| !answer.answers());
            is_failing = fails && (is_failing || round.doubt.is_none());
            is_urgent = is_failing;
            rounds.send_replace(Some(round));
        }
        tokio::time::sleep(if is_urgent { SHORT_INTERVAL } else { INTERVAL }).await;
    }
}

async fn round(api: SocketAddr, identity: &Arc<Identity>, known: &mut Option<SocketAddr>, was_sure: bool) -> Round {
    let has_cilium = !flannel::is_missing("cilium_host");
    let ask_service = async |address: Option<SocketAddr>| Some((address?, ask(address?, identity).await));

    let mut answer = ask_service(*known).await;
    if was_sure && answer.as_ref().is_some_and(|(_, answer)| answer.answers()) {
        return Round { answer, doubt: None, has_cilium };
    }

    let addresses = match look_up(api, identity).await {
        Ok(addresses) => addresses,
        Err(failure) => return Round { answer, doubt: Some(Doubt::Lookup(failure)), has_cilium },
    };
    if known.replace(addresses.cluster) != *known {
        answer = ask_service(*known).await;
    }

    let answers = join_all(addresses.endpoints.iter().map(|endpoint| ask(*endpoint, identity))).await;
    let silent = answers.iter().position(|answer| !answer.answers()).map(|index| addresses.endpoints[index]);
    Round { answer, doubt: silent.map(|endpoint| Doubt::Silent(endpoint, addresses)), has_cilium }
}

/// Each probe needs a new connection, because the kernel keeps translating an open one after its rule is gone.
async fn ask(address: SocketAddr, identity: &Arc<Identity>) -> Probe {
    request::https(&Endpoint::new(address, None, LIMIT), &Ok(Arc::clone(identity)), "/version", LIMIT).await
}

async fn look_up(api: SocketAddr, identity: &Arc<Identity>) -> Result<Addresses, Probe> {
    let api = Endpoint::new(api, None, LIMIT);
    let list = async |path| {
        let response = api.get(Some(identity), Get { path, keep: MAX_BODY, limit: LIMIT }).await?;
        if response.code != 200 {
            return Err(Probe::Status { code: response.code, said: String::new() });
        }
        Ok(serde_json::from_slice::<Value>(&response.body).unwrap_or_default())
    };

    let services = list(SERVICE).await?;
    let slices = list(ENDPOINTS).await?;
    parse(&services, &slices).ok_or_else(|| Probe::Unable("it lists no address or no endpoint".into()))
}

pub(super) fn parse(services: &Value, slices: &Value) -> Option<Addresses> {
    let address = |ip: &Value, ports: &Value| {
        Some(SocketAddr::new(ip.as_str()?.parse().ok()?, ports[0]["port"].as_u64()?.try_into().ok()?))
    };
    let service = &services["items"][0]["spec"];
    let slice = &slices["items"][0];

    let endpoints =
        slice["endpoints"].as_array()?.iter().map(|endpoint| address(&endpoint["addresses"][0], &slice["ports"]));
    let endpoints = endpoints.collect::<Option<Vec<_>>>().filter(|all| !all.is_empty())?;
    Some(Addresses { cluster: address(&service["clusterIP"], &service["ports"])?, endpoints })
}

/// Looks the Service up with kube-proxy's certificate. Root can read that on any node, also before the agents have rights.
pub async fn addresses_for_root(setup: &Setup) -> Result<Addresses, String> {
    let file = |name: &str| setup.data_dir.join("agent").join(name);
    let credential =
        Credential::Certificate { certificate: file("client-kube-proxy.crt"), key: file("client-kube-proxy.key") };
    let identity =
        Pins::new(&K3sSettings { credential, ..K3sSettings::with_data(setup.role(), &setup.data_dir) }).refresh()?;

    look_up(setup.api, &identity).await.map_err(|failure| format!("the query {}", shown(&failure)))
}
