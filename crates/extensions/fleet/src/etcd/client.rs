//! Sends etcd requests with a deadline, and fails over between members.

use super::api::kv_client::KvClient;
use super::api::{Compare, Delete, Put, Range, RequestOp, TxnRequest, TxnResponse, compare, request_op};
use super::connect::{EtcdCredential, EtcdError, connect, out_of_space_error, unavailable_error};
use crate::settings::EtcdEndpoint;
use std::time::Duration;
use tonic::transport::Channel;
use tonic::{Code, Request, Response, Status};
use zeta_bft_untrusted as untrusted;

/// The longest wait for a response from one etcd member, including the time to connect.
const REQUEST_LIMIT: Duration = Duration::from_secs(3);

#[derive(Debug)]
pub struct EtcdClient {
    endpoints: Vec<EtcdEndpoint>,
    credential: EtcdCredential,
    /// The index in `endpoints` of the member that gets the next request.
    current_index: usize,
    channel: Option<Channel>,
}

impl EtcdClient {
    /// Creates a client that tries a random etcd member first, to spread the nodes' load over all members. `endpoints`
    /// must not be empty.
    pub fn new(endpoints: Vec<EtcdEndpoint>, credential: EtcdCredential) -> Self {
        let current = getrandom::u32().unwrap_or(0) as usize % endpoints.len();
        Self { endpoints, credential, current_index: current, channel: None }
    }

    pub(super) fn endpoints(&self) -> &[EtcdEndpoint] {
        &self.endpoints
    }

    pub(super) fn per_member_clients(&self) -> Vec<Self> {
        self.endpoints.iter().map(|endpoint| Self::new(vec![endpoint.clone()], self.credential.clone())).collect()
    }

    /// Switches to the next healthy member, unless the current one is healthy.
    pub(super) fn prefer_healthy(&mut self, is_healthy_at_index: impl Fn(usize) -> bool) {
        let mut indices = (self.current_index..self.endpoints.len()).chain(0..self.current_index);
        if let Some(index) = indices.find(|index| is_healthy_at_index(*index))
            && index != self.current_index
        {
            self.channel = None;
            self.current_index = index;
        }
    }

    /// Sends a conditional write (compare-and-swap), without retrying. Returns whether its conditions held.
    pub(super) async fn compare_and_swap(
        &mut self,
        compare: Vec<Compare>,
        success: Vec<RequestOp>,
    ) -> Result<bool, EtcdError> {
        let txn = TxnRequest { compare, success };
        Ok(self.call_once(&txn, &send_txn).await?.succeeded)
    }

    /// Runs operations in one transaction, retrying on other members if needed. The operations must be safe to repeat.
    /// Reads are linearizable.
    pub(super) async fn run_transaction(&mut self, success: Vec<RequestOp>) -> Result<TxnResponse, EtcdError> {
        self.call_with_failover(TxnRequest { compare: Vec::new(), success }, send_txn).await
    }

    /// Sends `message` to each member in turn, until one answers.
    pub(super) async fn call_with_failover<M: Clone, T, F: Future<Output = Result<Response<T>, Status>>>(
        &mut self,
        message: M,
        send: impl Fn(Channel, Request<M>) -> F,
    ) -> Result<T, EtcdError> {
        let mut problems = Vec::new();
        // Allow one extra attempt if a connection is open. An idle connection may have died although the member is up.
        for _ in 0..self.endpoints.len() + usize::from(self.channel.is_some()) {
            match self.call_once(&message, &send).await {
                Err(EtcdError::Unavailable(more)) => problems.extend(more),
                answer => return answer,
            }
        }

        // Keep only the latest error of each member.
        problems.drain(..problems.len().saturating_sub(self.endpoints.len()));
        problems.sort_by_key(ToString::to_string);
        Err(EtcdError::Unavailable(problems))
    }

    /// Sends `message` to the current member. If that member is unavailable, the next one becomes the current member.
    async fn call_once<M: Clone, T, F: Future<Output = Result<Response<T>, Status>>>(
        &mut self,
        message: &M,
        send: &impl Fn(Channel, Request<M>) -> F,
    ) -> Result<T, EtcdError> {
        let endpoint = &self.endpoints[self.current_index];
        let attempt = async {
            let channel = match &self.channel {
                Some(channel) => channel.clone(),
                None => self.channel.insert(Box::pin(connect(endpoint, &self.credential)).await?).clone(),
            };
            let mut request = Request::new(message.clone());
            // With this header, a member that is cut off from the leader fails the request at once.
            request.metadata_mut().insert("hasleader", tonic::metadata::MetadataValue::from_static("true"));
            send(channel, request)
                .await
                .map(Response::into_inner)
                .map_err(|status| error_from_status(endpoint, &status))
        };

        let answer = tokio::time::timeout(REQUEST_LIMIT, attempt).await;
        let answer =
            answer.unwrap_or_else(|_| Err(unavailable_error(endpoint, format!("no answer within {REQUEST_LIMIT:?}"))));
        if let Err(EtcdError::Unavailable(_)) = answer {
            self.channel = None;
            self.current_index = (self.current_index + 1) % self.endpoints.len();
        }
        answer
    }
}

async fn send_txn(channel: Channel, request: Request<TxnRequest>) -> Result<Response<TxnResponse>, Status> {
    KvClient::new(channel).txn(request).await
}

/// Classifies a member's gRPC error. A rejected request is `Refused`. Everything else is `Unavailable`, so that the
/// next member is tried.
fn error_from_status(endpoint: &EtcdEndpoint, status: &Status) -> EtcdError {
    let message = untrusted::safe_line(status.message());
    match status.code() {
        Code::ResourceExhausted if message.contains("database space exceeded") => {
            out_of_space_error(endpoint, &message)
        }
        code @ (Code::PermissionDenied | Code::FailedPrecondition | Code::InvalidArgument) => {
            EtcdError::Refused { endpoint: endpoint.clone(), code, message }
        }
        _ => unavailable_error(endpoint, message),
    }
}

/// The exclusive end of the key range that starts with `prefix`, which must end with `/`.
pub(super) fn prefix_end(prefix: &str) -> Vec<u8> {
    // `0` is the character that follows `/` in ASCII.
    format!("{}0", prefix.trim_end_matches('/')).into_bytes()
}

/// The transaction operation that reads one key.
pub(super) fn get(key: &str) -> RequestOp {
    range(key.into(), Vec::new(), 0)
}

/// The transaction operation that reads the keys from `key` up to `range_end`. A `limit` of 0 means no limit.
pub(super) fn range(key: Vec<u8>, range_end: Vec<u8>, limit: i64) -> RequestOp {
    RequestOp { request: Some(request_op::Request::Range(Range { key, range_end, limit, keys_only: false })) }
}

/// The transaction operation that reads a key's revision without its value.
pub(super) fn read_revision_op(key: &str) -> RequestOp {
    let range = Range { key: key.into(), keys_only: true, ..Range::default() };
    RequestOp { request: Some(request_op::Request::Range(range)) }
}

pub(super) fn put(key: &str, value: Vec<u8>) -> RequestOp {
    RequestOp { request: Some(request_op::Request::Put(Put { key: key.into(), value })) }
}

pub(super) fn delete(key: &str) -> RequestOp {
    RequestOp { request: Some(request_op::Request::Delete(Delete { key: key.into() })) }
}

/// The condition that `key` is at `revision`. Revision 0 means that the key does not exist.
pub(super) fn if_revision_is(key: &str, revision: i64) -> Compare {
    let expected = Some(compare::Expected::ModRevision(revision));
    Compare { target: compare::Target::Mod.into(), key: key.into(), expected }
}

/// The condition that `key` holds `value`.
pub(super) fn if_value_is(key: &str, value: Vec<u8>) -> Compare {
    Compare { target: compare::Target::Value.into(), key: key.into(), expected: Some(compare::Expected::Value(value)) }
}
