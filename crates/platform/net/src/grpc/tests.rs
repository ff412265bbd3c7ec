use super::client::{UnixConnectError, connect};
use super::error::ServeError;
use super::server::{KEEP_ALIVE, calling_process, refused_processes, serve};
use super::sizes::{MAX_EVIDENCE, SMALL_MESSAGE, SizeLimit};
use super::{MAX_MESSAGE, PeerProcess};
use crate::runbook_v1::question_service_client::QuestionServiceClient;
use crate::runbook_v1::question_service_server::{QuestionService, QuestionServiceServer};
use crate::runbook_v1::{AskRequest, AskResponse, DiagnoseRequest, DiagnoseResponse};
use crate::v1;
use crate::v1::wrapper_service_server::{SERVICE_NAME, WrapperService, WrapperServiceServer};
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::time::Duration;
use tonic::service::Routes;
use tonic::{Request, Response, Status, Streaming};

/// Answers `Ticks` with the caller's pid, and never answers `Ping`.
struct Echo;

#[tonic::async_trait]
impl WrapperService for Echo {
    type PingStream = tokio_stream::Pending<Result<v1::PingResponse, Status>>;

    async fn ping(&self, _: Request<Streaming<v1::PingRequest>>) -> Result<Response<Self::PingStream>, Status> {
        std::future::pending().await
    }

    async fn ticks(&self, request: Request<v1::TicksRequest>) -> Result<Response<v1::TicksResponse>, Status> {
        Ok(Response::new(v1::TicksResponse { begun: calling_process(&request)?.pid.into(), ..Default::default() }))
    }
}

fn echo() -> Routes {
    Routes::new(WrapperServiceServer::new(Echo).max_decoding_message_size(MAX_MESSAGE))
}

fn me() -> PeerProcess {
    PeerProcess { uid: rustix::process::getuid().as_raw(), pid: std::process::id() }
}

async fn asked(path: &Path) -> u64 {
    let connection = connect(path).await.unwrap();
    let mut client = v1::wrapper_service_client::WrapperServiceClient::new(connection.channel);
    client.ticks(v1::TicksRequest::default()).await.unwrap().into_inner().begun
}

#[tokio::test]
async fn both_ends_get_each_others_peer_credentials() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("deep/er/wrap.sock");
    let server = serve(&path, 0o660, [], &[SERVICE_NAME], echo(), KEEP_ALIVE).unwrap();
    assert_eq!(std::fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o660);
    assert_eq!(connect(&path).await.unwrap().peer, me());
    assert_eq!(asked(&path).await, u64::from(me().pid));
    server.stop().await;
    assert!(!path.exists(), "a stopped server leaves no socket");
    assert!(matches!(connect(&path).await, Err(UnixConnectError::Absent { .. })));
}

#[tokio::test]
async fn a_process_that_cannot_open_a_challenge_stream_counts_as_refused() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("warden.sock");
    let server = serve(&path, 0o600, [me().uid], &[SERVICE_NAME], echo(), KEEP_ALIVE).unwrap();
    let is_refused = || refused_processes(&server).was_refused_recently(me().pid, zeta_bft_host::clock::now());
    asked(&path).await;
    assert!(!is_refused());
    let mut client = v1::warden_service_client::WardenServiceClient::new(connect(&path).await.unwrap().channel);
    client.challenge(tokio_stream::empty()).await.unwrap_err();
    assert!(is_refused());
}

#[tokio::test]
async fn a_socket_in_use_is_never_taken_over_and_a_stale_one_is_replaced() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("wrap.sock");
    let server = serve(&path, 0o600, [], &[SERVICE_NAME], echo(), KEEP_ALIVE).unwrap();
    let error = serve(&path, 0o600, [], &[SERVICE_NAME], echo(), KEEP_ALIVE).unwrap_err();
    assert!(matches!(error, ServeError::InUse { pid: Some(pid), .. } if pid == me().pid), "{error}");
    assert_eq!(asked(&path).await, u64::from(me().pid), "the first still serves");
    server.stop().await;

    drop(std::os::unix::net::UnixListener::bind(&path).unwrap());
    assert!(path.exists(), "left behind as by a dead process");
    let server = serve(&path, 0o600, [], &[SERVICE_NAME], echo(), KEEP_ALIVE).unwrap();
    assert_eq!(asked(&path).await, u64::from(me().pid));
    server.stop().await;

    std::fs::write(&path, "a file of somebody's").unwrap();
    assert!(matches!(serve(&path, 0o600, [], &[SERVICE_NAME], echo(), KEEP_ALIVE), Err(ServeError::NotASocket { .. })));
}

#[tokio::test]
async fn an_overlong_socket_path_gets_its_own_error() {
    let path = Path::new("/tmp").join("x".repeat(200));
    let error = serve(&path, 0o600, [], &[], echo(), KEEP_ALIVE).unwrap_err();
    assert!(matches!(error, ServeError::PathTooLong { len: 205, .. }), "{error}");
    assert!(matches!(connect(&path).await, Err(UnixConnectError::PathTooLong { len: 205, .. })));
}

#[tokio::test]
async fn a_connection_does_not_reconnect_to_a_new_server() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("wrap.sock");
    let server = serve(&path, 0o600, [], &[SERVICE_NAME], echo(), KEEP_ALIVE).unwrap();
    let connection = connect(&path).await.unwrap();
    let mut client = v1::wrapper_service_client::WrapperServiceClient::new(connection.channel);
    client.ticks(v1::TicksRequest::default()).await.unwrap();
    server.stop().await;
    let server = serve(&path, 0o600, [], &[SERVICE_NAME], echo(), KEEP_ALIVE).unwrap();
    assert!(client.ticks(v1::TicksRequest::default()).await.is_err(), "it must not silently reconnect");
    assert!(client.ticks(v1::TicksRequest::default()).await.is_err());
    server.stop().await;
}

#[tokio::test]
async fn every_socket_serves_health_and_reflection() {
    use tonic_health::pb::{HealthCheckRequest, health_check_response::ServingStatus, health_client::HealthClient};
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("wrap.sock");
    let server = serve(&path, 0o600, [], &[SERVICE_NAME], echo(), KEEP_ALIVE).unwrap();
    let channel = connect(&path).await.unwrap().channel;

    for service in ["", SERVICE_NAME] {
        let request = HealthCheckRequest { service: service.into() };
        let status = HealthClient::new(channel.clone()).check(request).await.unwrap().into_inner().status();
        assert_eq!(status, ServingStatus::Serving, "{service:?}");
    }

    use tonic_reflection::pb::v1::{
        ServerReflectionRequest, server_reflection_client::ServerReflectionClient,
        server_reflection_request::MessageRequest, server_reflection_response::MessageResponse,
    };
    let request = ServerReflectionRequest {
        host: String::new(),
        message_request: Some(MessageRequest::ListServices(String::new())),
    };
    let mut answers = ServerReflectionClient::new(channel)
        .server_reflection_info(tokio_stream::once(request))
        .await
        .unwrap()
        .into_inner();

    let answer = answers.message().await.unwrap().unwrap().message_response;
    let Some(MessageResponse::ListServicesResponse(list)) = answer else { panic!("{answer:?}") };
    let mut names: Vec<_> = list.service.into_iter().map(|service| service.name).collect();
    names.sort();
    names.retain(|name| !name.starts_with("grpc.reflection"));
    assert_eq!(names, ["grpc.health.v1.Health", SERVICE_NAME]);

    server.stop().await;
}

#[tokio::test]
async fn a_message_beyond_the_limit_is_refused() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("wrap.sock");
    let server = serve(&path, 0o600, [], &[SERVICE_NAME], echo(), KEEP_ALIVE).unwrap();
    let channel = connect(&path).await.unwrap().channel;
    let mut client = tonic::client::Grpc::new(channel);
    client.ready().await.unwrap();
    let message = v1::Hello { persona: "x".repeat(SMALL_MESSAGE + 1) };
    let path_and_query = "/zeta.bft.v1.WrapperService/Ticks".parse().unwrap();
    let codec = tonic_prost::ProstCodec::<v1::Hello, v1::TicksResponse>::default();
    let status = client.unary(Request::new(message), path_and_query, codec).await.unwrap_err();
    assert_eq!(status.code(), tonic::Code::OutOfRange, "{status}");
    server.stop().await;
}

fn largest_evidence() -> String {
    "🔥\"\\é".repeat(MAX_EVIDENCE / 8)
}

/// Accepts only a question whose evidence has arrived whole.
#[tonic::async_trait]
impl QuestionService for Echo {
    async fn ask(&self, request: Request<AskRequest>) -> Result<Response<AskResponse>, Status> {
        let is_whole = request.get_ref().evidence() == largest_evidence();
        is_whole.then(|| Response::new(AskResponse::default())).ok_or_else(|| Status::data_loss("other evidence"))
    }

    async fn diagnose(&self, request: Request<DiagnoseRequest>) -> Result<Response<DiagnoseResponse>, Status> {
        let is_whole = request.get_ref().evidence == largest_evidence();
        is_whole.then(|| Response::new(DiagnoseResponse::default())).ok_or_else(|| Status::data_loss("other evidence"))
    }
}

#[tokio::test]
async fn both_questions_carry_the_largest_evidence() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("wrap.sock");
    let server = serve(&path, 0o600, [], &[], Routes::new(QuestionServiceServer::new(Echo)), KEEP_ALIVE).unwrap();
    let mut client = QuestionServiceClient::new(connect(&path).await.unwrap().channel);
    let evidence = largest_evidence();
    assert_eq!(evidence.len(), MAX_EVIDENCE);

    client.ask(AskRequest { question: "0".repeat(64), evidence: Some(evidence.clone()) }).await.unwrap();
    client.diagnose(DiagnoseRequest { request: u64::MAX, evidence: evidence.clone() }).await.unwrap();

    let status = client.diagnose(DiagnoseRequest { request: 1, evidence: evidence.repeat(2) }).await.unwrap_err();
    assert_eq!(status.code(), tonic::Code::OutOfRange, "{status}");
    server.stop().await;
}

#[test]
fn a_user_outside_the_committee_cannot_have_a_large_message_buffered() {
    let diagnose = "/zeta.bft.runbook.v1.QuestionService/Diagnose";
    assert_eq!(SizeLimit::for_path(diagnose, true), SizeLimit::Buffered(SMALL_MESSAGE + MAX_EVIDENCE));
    assert_eq!(SizeLimit::for_path(diagnose, false), SizeLimit::Buffered(SMALL_MESSAGE));
    assert_eq!(SizeLimit::for_path("/grpc.health.v1.Health/Check", true), SizeLimit::Buffered(SMALL_MESSAGE));
}

#[tokio::test]
async fn a_call_without_a_response_times_out() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("wrap.sock");
    let server = serve(&path, 0o600, [], &[SERVICE_NAME], echo(), KEEP_ALIVE).unwrap();
    let channel = connect(&path).await.unwrap().channel;
    let mut client = v1::wrapper_service_client::WrapperServiceClient::new(channel);
    let answer = client.ping(Request::new(tokio_stream::pending()));
    let answer = tokio::time::timeout(Duration::from_secs(60), answer).await.expect("it is cut off");
    assert_eq!(answer.unwrap_err().message(), "request timed out");
    server.stop().await;
}
