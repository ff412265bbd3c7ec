//! Lists and then watches one namespace's pods, and lists its Events, on connections that the health probes do not use.

use super::ReadError;
use super::namespace::{Namespace, Pods};
use super::splitter::Splitter;
use super::status::describe::PodDescription;
use super::status::{Metadata, Object, Times};
use crate::probes::sample::ProbeError;
use crate::probes::tls::{Identity, Refusal};
use crate::probes::{Target, endpoint};
use crate::settings::config::ALL_NAMESPACES;
use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use std::net::SocketAddr;
use std::time::Duration;
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio::time::{sleep, timeout, timeout_at};
use zeta_bft_core::protocol::types::Timestamp;
use zeta_bft_host::backoff::Backoff;
use zeta_bft_host::clock;
use zeta_bft_net::http_client::{Connection, MAX_HEAD};

const RETRY_FIRST: Duration = Duration::from_secs(1);
const RETRY_MAX: Duration = Duration::from_secs(15);
/// The time limit for connecting and getting the response's headers.
const ANSWER_LIMIT: Duration = Duration::from_secs(20);
const LIST_LIMIT: Duration = Duration::from_secs(60);
/// The time limit for a list of Events, for which the warnings wait.
const EVENTS_LIMIT: Duration = Duration::from_secs(10);
/// The API server is asked to end each watch after this long. It checks the credential and its permissions again when
/// the watch is renewed.
const WATCH_TIME: Duration = Duration::from_secs(120);

/// Keeps the cached pods of `namespace` up to date by listing and watching them, and retries after errors. Never
/// returns.
pub(super) async fn follow(namespace: &Namespace, targets: &watch::Receiver<Option<Target>>) {
    let mut backoff = Backoff::new(RETRY_FIRST, RETRY_MAX);
    // Wait for the first health sample, which supplies the API server's address and the credential.
    let _ = targets.clone().wait_for(Option::is_some).await;
    loop {
        if let Err(error) = list_and_watch(namespace, targets, &mut backoff).await {
            namespace.set_unreadable(error, times().now);
        }
        sleep(backoff.next_delay()).await;
    }
}

/// Lists the pods, then watches them. Returns `Ok` when a new list is needed, because the watch's resource version has
/// expired or the node's name changed.
async fn list_and_watch(
    namespace: &Namespace,
    targets: &watch::Receiver<Option<Target>>,
    backoff: &mut Backoff,
) -> Result<(), ReadError> {
    let latest = || targets.borrow().clone().ok_or(ReadError::Unreachable);
    let listed = latest()?;
    let mut version = list(namespace, &listed).await?;
    loop {
        let target = latest()?;
        if target.node != listed.node || !watch(namespace, &target, &mut version).await? {
            return Ok(());
        }
        backoff.reset();
        sleep(RETRY_FIRST).await;
    }
}

/// Lists the namespace's pods from the API server, replacing the stored ones. Returns the list's `resourceVersion`.
async fn list(namespace: &Namespace, target: &Target) -> Result<String, ReadError> {
    #[derive(Deserialize)]
    struct List {
        kind: String,
        metadata: Metadata,
    }
    // With version 0, the API server answers from its cache and does not read the datastore.
    let response = get(target, namespace, "resourceVersion=0").await?.ok_or_else(invalid)?;
    let mut splitter = Splitter::of_list();
    let mut pods = Pods::default();
    let times = times();
    response.read(LIST_LIMIT, &mut splitter, |json| namespace.collect(&mut pods, &parse(json)?, times)).await?;
    let list: List = parse(splitter.rest())?;
    if list.kind != "PodList" {
        return Err(invalid());
    }
    namespace.replace(pods, times.now);
    Ok(list.metadata.resource_version)
}

/// Lists a namespace's pods on this node and its unscheduled pods once, and describes those that fail.
pub(crate) async fn describe_failing(target: &Target, name: &str) -> Result<Vec<PodDescription>, ReadError> {
    let mut pods = Vec::new();
    for namespace in [Namespace::new(name.to_owned()), Namespace::unscheduled(name.to_owned())] {
        let response = get(target, &namespace, "resourceVersion=0").await?.ok_or_else(invalid)?;
        let on_pod = |json: &[u8]| {
            pods.extend(parse::<Object>(json)?.describe(times()));
            Ok(())
        };
        response.read(LIST_LIMIT, &mut Splitter::of_list(), on_pod).await?;
    }
    Ok(pods)
}

/// Passes on each Event of `namespace` that matches the field selector, which must be percent-encoded.
pub(super) async fn list_events<T: DeserializeOwned>(
    target: &Target,
    namespace: &str,
    selector: &str,
    mut on_event: impl FnMut(T),
) -> Result<(), ReadError> {
    let path = format!("{}/events?fieldSelector={selector}", scope(namespace));
    let listing = async {
        let response = request(target, Ok(path)).await?.ok_or_else(invalid)?;
        response.read(LIST_LIMIT, &mut Splitter::of_list(), |json| parse(json).map(&mut on_event)).await
    };

    let late = ReadError::Response(format!("the response took over {} s", EVENTS_LIMIT.as_secs()));
    timeout(EVENTS_LIMIT, listing).await.unwrap_or(Err(late))
}

/// Whether the credential may list the Events of `namespace`. `None` if the API server does not say.
pub(crate) async fn may_list_events(target: &Target, namespace: &str) -> Option<bool> {
    let path = format!("{}/events?limit=1", scope(namespace));
    match timeout(EVENTS_LIMIT, request(target, Ok(path))).await.ok()? {
        Ok(_) => Some(true),
        Err(ReadError::Forbidden) => Some(false),
        Err(_) => None,
    }
}

/// Applies the events after `version` until the server ends the watch. Returns whether the watch can be resumed.
async fn watch(namespace: &Namespace, target: &Target, version: &mut String) -> Result<bool, ReadError> {
    if !(1..=64).contains(&version.len()) || !version.bytes().all(|byte| byte.is_ascii_alphanumeric()) {
        return Err(invalid());
    }
    let seconds = WATCH_TIME.as_secs();
    let query = format!("watch=true&allowWatchBookmarks=true&timeoutSeconds={seconds}&resourceVersion={version}");
    let Some(response) = get(target, namespace, &query).await? else { return Ok(false) };
    namespace.set_watched();
    let mut resumable = true;
    let on_event = |json: &[u8]| {
        match apply(namespace, json, times())? {
            Some(reached) => *version = reached,
            None => resumable = false,
        }
        Ok(())
    };
    response.read(WATCH_TIME + ANSWER_LIMIT, &mut Splitter::of_events(), on_event).await?;
    Ok(resumable)
}

/// Applies one watch event and returns its resource version, or `None` if the event says that the version has expired.
pub(super) fn apply(namespace: &Namespace, json: &[u8], times: Times) -> Result<Option<String>, ReadError> {
    #[derive(Deserialize)]
    struct Event<T> {
        r#type: String,
        object: T,
    }
    #[derive(Deserialize)]
    struct Failure {
        code: u16,
    }
    // An `ERROR` event holds a Status object, which does not parse as a pod.
    let Ok(Event { r#type, object }) = parse::<Event<Object>>(json) else {
        return match parse::<Event<Failure>>(json)?.object.code {
            410 => Ok(None),
            code => Err(refused(code)),
        };
    };
    match r#type.as_str() {
        "ADDED" | "MODIFIED" => namespace.update(&object, times)?,
        "DELETED" => namespace.remove(&object, times),
        "BOOKMARK" => {}
        _ => return Err(invalid()),
    }
    Ok(Some(object.metadata.resource_version))
}

struct Response {
    /// Held only to keep the connection open while `body` is read.
    _connection: Connection,
    body: Incoming,
}

impl Response {
    async fn read(
        mut self,
        limit: Duration,
        splitter: &mut Splitter,
        mut found: impl FnMut(&[u8]) -> Result<(), ReadError>,
    ) -> Result<(), ReadError> {
        let end = clock::deadline(limit);
        let late = |_| ReadError::Response(format!("the response took over {} s", limit.as_secs()));
        while let Some(frame) = timeout_at(end, self.body.frame()).await.map_err(late)? {
            let frame = frame.map_err(|_| ReadError::Response("the response was cut off".to_owned()))?;
            splitter.feed(&frame.into_data().unwrap_or_default(), &mut found)?;
            // Yield between frames, so that the single-threaded agent can answer challenges while a long list arrives.
            tokio::task::yield_now().await;
        }
        Ok(())
    }
}

/// Requests the pods in `namespace` that are on this node, or on no node if `is_unscheduled` is set. `None` means HTTP
/// 410: the resource version in `query` has expired.
async fn get(target: &Target, namespace: &Namespace, query: &str) -> Result<Option<Response>, ReadError> {
    let node = if namespace.is_unscheduled { Some("") } else { target.node.as_deref() };
    let scope = scope(&namespace.name);
    let path =
        node.map(|node| format!("{scope}/pods?fieldSelector=spec.nodeName%3D{node},status.phase!%3DSucceeded&{query}"));
    request(target, path.ok_or(ReadError::NoNodeName)).await
}

fn scope(namespace: &str) -> String {
    if namespace == ALL_NAMESPACES { "/api/v1".to_owned() } else { format!("/api/v1/namespaces/{namespace}") }
}

/// An error in `path` counts only after connecting, so that a k3s that is down is reported as unreachable even if its
/// node name is still unknown.
async fn request(target: &Target, path: Result<String, ReadError>) -> Result<Option<Response>, ReadError> {
    let identity = target.identity.clone().map_err(ReadError::Credential)?;
    let asking = async {
        let mut connection = connect(&identity, target.address).await?;
        let request = endpoint::request(target.address, Some(&identity), &path?);
        let request = request.map_err(|error| ReadError::Response(error.to_string()))?;
        let response = connection.send(request).await.map_err(|error| rejected(identity.rejection(&error)))?;
        match response.status().as_u16() {
            200 => Ok(Some(Response { _connection: connection, body: response.into_body() })),
            403 if !target.is_ready => Err(ReadError::NotReady),
            410 => Ok(None),
            code => Err(refused(code)),
        }
    };
    timeout(ANSWER_LIMIT, asking).await.unwrap_or(Err(ReadError::Unreachable))
}

async fn connect(identity: &Identity, address: SocketAddr) -> Result<Connection, ReadError> {
    let tcp = TcpStream::connect(address).await.map_err(|_| ReadError::Unreachable)?;
    let (tls, _) = identity.connect(tcp, address).await.map_err(|refusal| match refusal {
        Refusal::Rejected(reason) => rejected(Some(reason)),
        Refusal::Stranger(_) => ReadError::Unreachable,
    })?;
    Connection::open(tls, MAX_HEAD).await.map_err(|_| ReadError::Unreachable)
}

/// Classifies a connection failure as a rejected credential or an unreachable server. A reset counts as unreachable,
/// because a worker's load balancer resets connections while it has no server.
fn rejected(reason: Option<ProbeError>) -> ReadError {
    match reason {
        None | Some(ProbeError::ConnectionReset) => ReadError::Unreachable,
        Some(reason) => ReadError::Credential(reason.to_string()),
    }
}

fn refused(code: u16) -> ReadError {
    match code {
        401 => ReadError::Credential("the API server rejects the agents' credential (HTTP 401)".to_owned()),
        403 => ReadError::Forbidden,
        // Treat 503 as unreachable, because k3s returns it until its API server is ready.
        503 => ReadError::Unreachable,
        _ => ReadError::Response(format!("the API server returns HTTP {code}")),
    }
}

/// Parses JSON. The error omits the parser's message, which could quote secrets from a pod's specification.
fn parse<T: DeserializeOwned>(json: &[u8]) -> Result<T, ReadError> {
    serde_json::from_slice(json).map_err(|_| invalid())
}

fn invalid() -> ReadError {
    ReadError::Response("the API server's response is not a valid list of pods".to_owned())
}

fn times() -> Times {
    let now = clock::unix().as_secs();
    Times { now, boot: now.saturating_sub(clock::now().saturating_since(Timestamp::ZERO).as_secs()) }
}
