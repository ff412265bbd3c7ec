//! The released gRPC clients and servers, and conversions of their calls. Production never uses them.

use prost::Message;
use std::pin::Pin;
use tokio_stream::{Stream, StreamExt as _};
use tonic::{Request, Response, Status};
use zeta_bft_core::compat::wire::recode;

/// Generated from `proto/compat`.
#[allow(clippy::all)]
pub mod v1 {
    pub use zeta_bft_core::compat::wire::v1::*;

    include!(concat!(env!("OUT_DIR"), "/compat/zeta.bft.v1.rs"));
}

pub fn recode_request<To: Message + Default>(request: Request<impl Message>) -> Request<To> {
    request.map(|message| recode(&message))
}

pub fn recode_response<To: Message + Default>(response: Response<impl Message>) -> Response<To> {
    response.map(|message| recode(&message))
}

pub fn recode_stream<From: Message + 'static, To: Message + Default + 'static>(
    messages: impl Stream<Item = Result<From, Status>> + Send + 'static,
) -> Pin<Box<dyn Stream<Item = Result<To, Status>> + Send>> {
    Box::pin(messages.map(|message| Ok(recode(&message?))))
}
