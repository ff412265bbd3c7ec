//! Keeps the items of `zeta_bft::commands` that take released messages and clients working.

use crate::commands::ask::{self, Remote, Silence};
use crate::commands::error::Failure;
use crate::commands::{history, quorum};
use std::path::Path;
use std::process::ExitCode;
use tonic::transport::Channel;
use tonic::{Response, Status};
use zeta_bft_core::compat::wire::recode;
use zeta_bft_host::paths::Paths;
use zeta_bft_net::compat::{recode_response, v1};
use zeta_bft_net::grpc::MAX_MESSAGE;
use zeta_bft_net::grpc::sizes::MAX_VIEW;
use zeta_bft_net::grpc::tls::KeyHolder;

/// A client of the read-only `InspectService`.
pub type Inspect = v1::inspect_service_client::InspectServiceClient<Channel>;
pub type Operator = v1::operator_service_client::OperatorServiceClient<Channel>;

pub async fn inspect<T, F>(socket: &Path, question: impl FnOnce(Inspect) -> F) -> Result<T, Silence>
where
    F: Future<Output = Result<Response<T>, Status>>,
{
    ask::query(socket, |channel| question(Inspect::new(channel).max_decoding_message_size(MAX_VIEW))).await
}

impl Remote {
    /// Queries the agent. Also returns its identity, from its certificate.
    pub async fn inspect<T, F>(&self, question: impl FnOnce(Inspect) -> F) -> Result<(T, KeyHolder), Silence>
    where
        F: Future<Output = Result<Response<T>, Status>>,
    {
        self.query(|channel| question(Inspect::new(channel).max_decoding_message_size(MAX_VIEW))).await
    }
}

/// Sends an operator command to the warden and prints its answer.
pub fn order<F>(paths: &Paths, order: impl FnOnce(Operator) -> F) -> Result<ExitCode, Failure>
where
    F: Future<Output = Result<Response<v1::OperatorResponse>, Status>>,
{
    ask::send_order_and_print(paths, async |channel| {
        order(Operator::new(channel).max_decoding_message_size(MAX_MESSAGE)).await.map(recode_response)
    })
}

pub fn receipt_line(entry: &v1::HistoryEntry) -> String {
    history::repair_line(&recode(entry))
}

/// Formats the subject's votes and last repair.
pub fn subject_lines(subject: &v1::SubjectView) -> Vec<String> {
    quorum::detail_lines(&recode(subject))
}
