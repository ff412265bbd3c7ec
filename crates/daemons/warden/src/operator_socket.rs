//! `OperatorService`: hold, release, approve and readmit, authorised by peer credentials.
//!
//! Only root is accepted, and with `--dir` also the user that runs the committee. The socket's mode (0600) also keeps
//! other users out, as a second line of defence.

use super::agents_socket::refusal_status;
use super::mailbox::Mailbox;
use std::sync::Arc;
use tonic::service::Routes;
use tonic::{Request, Response, Status};
use zeta_bft_core::protocol::policy::Policy;
use zeta_bft_core::protocol::record::OperatorOrder;
use zeta_bft_core::protocol::types::{EpisodeId, PersonaId, SubjectName};
use zeta_bft_core::protocol::warden::{WardenAnswer, WardenInput};
use zeta_bft_host::clock;
use zeta_bft_net::grpc::server::{calling_process, ordering_user};
use zeta_bft_net::grpc::{MAX_MESSAGE, PeerProcess};
use zeta_bft_net::v1;
use zeta_bft_net::v1::operator_service_server::{OperatorService, OperatorServiceServer, SERVICE_NAME};

/// Maximum length of the reason that an operator gives for a command, in bytes.
const MAX_REASON_BYTES: usize = 512;

/// The users that may give operator commands.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum AllowedOperators {
    /// Only root.
    Root,
    /// Root, and also the user that runs the committee when it was started with `--dir`.
    RootAnd { uid: u32 },
}

impl AllowedOperators {
    /// Fails unless the peer may give operator commands.
    pub(super) fn check(self, peer: PeerProcess) -> Result<(), Status> {
        match (peer.uid, self) {
            (0, _) => Ok(()),
            (uid, Self::RootAnd { uid: extra_uid }) if uid == extra_uid => Ok(()),
            (uid, Self::Root) => {
                Err(Status::permission_denied(format!("permission denied for uid {uid}: this command requires root")))
            }
            (uid, Self::RootAnd { uid: extra_uid }) => Err(Status::permission_denied(format!(
                "permission denied for uid {uid}: this command requires root or uid {extra_uid}"
            ))),
        }
    }
}

/// The gRPC service for the operator's orders: hold, release, approve and readmit.
pub(crate) struct OperatorSocket {
    operators: AllowedOperators,
    policy: Arc<Policy>,
    mailbox: Mailbox,
}

impl OperatorSocket {
    pub const NAME: &'static str = SERVICE_NAME;

    pub(crate) fn new(operators: AllowedOperators, policy: Arc<Policy>, mailbox: Mailbox) -> Self {
        Self { operators, policy, mailbox }
    }

    pub fn routes(self) -> Routes {
        Routes::new(OperatorServiceServer::new(self).max_decoding_message_size(MAX_MESSAGE))
    }

    fn find_subject(&self, name: Option<&str>) -> Result<Option<SubjectName>, Status> {
        let Some(name) = name else { return Ok(None) };
        let subject = self.policy.named(name).map_err(|error| Status::not_found(error.to_string()))?;
        Ok(Some(subject))
    }

    /// Checks the caller, passes its order to the core and returns the core's answer. `read_order` extracts the order
    /// and its reason from the request.
    async fn submit_order<T>(
        &self,
        sudo_uid: Option<u32>,
        request: Request<T>,
        read_order: impl FnOnce(&T) -> Result<(OperatorOrder, &str), Status>,
    ) -> Result<Response<v1::OperatorResponse>, Status> {
        self.operators.check(calling_process(&request)?)?;
        let uid = ordering_user(&request, sudo_uid)?;

        let (order, reason) = read_order(request.get_ref())?;
        let reason = checked_reason(reason)?;
        tracing::info!(uid, ?order, reason, "operator command received");
        match self.mailbox.request(|reply| WardenInput::Ordered { uid, order, reason, reply }).await? {
            WardenAnswer::Done(text) => Ok(Response::new(v1::OperatorResponse { text })),
            WardenAnswer::Refused { reason: "unknown_subject", text } => Err(Status::not_found(text)),
            other => Err(refusal_status(other)),
        }
    }
}

/// The journal position at which the core accepted a request. Any other answer becomes a gRPC error.
pub(super) fn accepted_seq(answer: WardenAnswer) -> Result<u64, Status> {
    match answer {
        WardenAnswer::Accepted { seq } => Ok(seq),
        WardenAnswer::Refused { text, .. } => Err(Status::failed_precondition(text)),
        other => Err(refusal_status(other)),
    }
}

/// Validates the reason that an operator gave for a command, and masks any secrets in it.
pub(super) fn checked_reason(reason: &str) -> Result<String, Status> {
    let reason = reason.trim();
    if reason.is_empty() || reason.len() > MAX_REASON_BYTES || reason.chars().any(char::is_control) {
        return Err(Status::invalid_argument(format!(
            "--reason must be one non-empty line of at most {MAX_REASON_BYTES} bytes"
        )));
    }

    // Mask the reason, because pages and briefs show it. Cut it afterwards, because a mask can be longer than its
    // secret.
    Ok(zeta_bft_untrusted::truncate_at_word(&zeta_bft_untrusted::mask::mask(reason), MAX_REASON_BYTES).to_owned())
}

#[tonic::async_trait]
impl OperatorService for OperatorSocket {
    async fn hold(&self, request: Request<v1::HoldRequest>) -> Result<Response<v1::OperatorResponse>, Status> {
        self.submit_order(request.get_ref().sudo_uid, request, |hold| {
            let subject = self.find_subject(hold.subject.as_deref())?;
            let until = hold.for_seconds.map(|seconds| clock::since_unix_epoch().as_secs().saturating_add(seconds));
            Ok((OperatorOrder::Hold { subject, until }, &hold.reason))
        })
        .await
    }

    async fn release(&self, request: Request<v1::ReleaseRequest>) -> Result<Response<v1::OperatorResponse>, Status> {
        self.submit_order(request.get_ref().sudo_uid, request, |release| {
            // Accept any well-formed name, even one that is not configured, because a hold outlives its subject's
            // removal from the configuration. The core checks the name.
            let name = release.subject.as_deref();
            let subject = match name.map(SubjectName::new) {
                None => None,
                Some(Ok(subject)) => Some(subject),
                Some(Err(_)) => self.find_subject(name)?,
            };
            Ok((OperatorOrder::Release { subject }, &release.reason))
        })
        .await
    }

    async fn approve(&self, request: Request<v1::ApproveRequest>) -> Result<Response<v1::OperatorResponse>, Status> {
        self.submit_order(request.get_ref().sudo_uid, request, |approve| {
            let episode: EpisodeId =
                approve.episode.parse().map_err(|error| Status::invalid_argument(format!("{error}")))?;
            Ok((OperatorOrder::Approve { episode }, &approve.reason))
        })
        .await
    }

    async fn readmit(&self, request: Request<v1::ReadmitRequest>) -> Result<Response<v1::OperatorResponse>, Status> {
        self.submit_order(request.get_ref().sudo_uid, request, |readmit| {
            let persona =
                PersonaId::new(&readmit.persona).map_err(|error| Status::invalid_argument(error.to_string()))?;
            Ok((OperatorOrder::Readmit { persona }, &readmit.reason))
        })
        .await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_root_is_accepted_and_with_dir_also_the_wardens_user() {
        let by = |uid| PeerProcess { uid, pid: 1 };
        assert!(AllowedOperators::Root.check(by(0)).is_ok());
        assert_eq!(AllowedOperators::Root.check(by(1000)).unwrap_err().code(), tonic::Code::PermissionDenied);
        let own = AllowedOperators::RootAnd { uid: 1000 };
        assert!(own.check(by(0)).is_ok() && own.check(by(1000)).is_ok());
        assert_eq!(own.check(by(1001)).unwrap_err().code(), tonic::Code::PermissionDenied);
    }

    #[test]
    fn a_reason_must_be_one_non_empty_line() {
        assert_eq!(checked_reason(" upgrade ").unwrap(), "upgrade");
        for bad in ["", "  ", "a\nb", "\u{1b}[31m", &"x".repeat(MAX_REASON_BYTES + 1)] {
            assert!(checked_reason(bad).is_err(), "{bad:?}");
        }
    }
}
