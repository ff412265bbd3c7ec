//! Tests the fields that releases up to 0.3.0 exchange as headers, or as JSON in a note.
//!
//! The older peer is constructed: the frozen messages, with the headers and the JSON that those releases' sources write.

use prost::Message;
use std::fmt::Debug;
use tokio_stream::{Once, once};
use tonic::metadata::MetadataMap;
use tonic::service::Routes;
use tonic::{Extensions, Request, Response, Status, Streaming};
use zeta_bft::grpc::client::connect;
use zeta_bft::grpc::server::serve;
use zeta_bft::wire::v1 as old;
use zeta_bft_core::compat::wire::recode;
use zeta_bft_net::compat::{recode_request, recode_response};
use zeta_bft_net::grpc::older_peers::{self, ProblemListForm, ReadHeaders, ResponseStream, WriteHeaders};
use zeta_bft_net::v1;
use zeta_bft_status::attention::Attention;
use zeta_bft_status::overview::NodeOverview;
use zeta_bft_status::problems::{Problem, ProblemKind, Severity};

const WITH_LIST: [(&str, &str); 1] = [("zeta-bft-problems", "1")];
const LIST: &str = concat!(
    r#"[[{"kind":"Journal","severity":"Error","subject":"otto","text":"text","since_ms":7,"error":"error","#,
    r#""repair":"repair","attention":"IfItLasts","next_step":"next step","is_explained":true},"#,
    r#"{"kind":"Freeze","severity":"Notice","subject":null,"text":"bare","since_ms":null,"error":null,"#,
    r#""repair":null,"attention":null,"next_step":null,"is_explained":false}],"#,
    r#"{"episodes":[["1.1","Helped"],["1.2","DidNotHelp"],["1.3","Pending"]],"newest_runbook_receipt":9}]"#,
);

fn headers(pairs: &[(&str, &str)]) -> MetadataMap {
    MetadataMap::from_headers(
        pairs.iter().map(|(name, value)| (name.parse().unwrap(), value.parse().unwrap())).collect(),
    )
}

fn request<T>(message: T, pairs: &[(&str, &str)]) -> Request<T> {
    Request::from_parts(headers(pairs), Extensions::new(), message)
}

fn response<T>(message: T, pairs: &[(&str, &str)]) -> Response<T> {
    Response::from_parts(headers(pairs), message, Extensions::new())
}

/// Checks that `new` is what an older peer sends and receives as `old` with the headers `pairs`.
fn assert_equivalent<New, Old>(new: New, old: Old, pairs: &[(&str, &str)])
where
    New: Message + Default + Clone + Debug + PartialEq + ReadHeaders + WriteHeaders,
    Old: Message + Default + Debug + PartialEq,
{
    let as_request = older_peers::request_with_headers(new.clone()).metadata().clone();
    let as_response = older_peers::response_with_headers(new.clone()).metadata().clone();
    for sent in [as_request, as_response] {
        assert_eq!(sent.into_headers(), headers(pairs).into_headers(), "new to old");
    }
    assert_eq!(recode::<Old>(&new), old, "new to old");

    assert_eq!(older_peers::read_request(request(recode::<New>(&old), pairs)), new, "old to new");
    assert_eq!(older_peers::read_response(response(recode::<New>(&old), pairs)), new, "old to new");

    assert_eq!(older_peers::read_response(response(recode::<New>(&new), &[])), new, "the fields alone");
}

#[test]
fn a_ticks_error_line_and_failing_since_cross_versions() {
    let old = old::TicksResponse { begun: 3, ..Default::default() };
    let good: v1::TicksResponse = recode(&old);
    assert_equivalent(good.clone(), old.clone(), &[]);

    let failed = v1::TicksResponse { error_line: Some("café".into()), failing_since_ms: Some(17), ..good };
    assert_equivalent(failed, old, &[("zeta-bft-error-line-bin", "Y2Fmw6k"), ("zeta-bft-failing-since", "17")]);
}

#[test]
fn a_posts_need_for_a_result_crosses_versions() {
    let old = old::RunRequest { brief: "brief".into(), ..Default::default() };
    let routine: v1::RunRequest = recode(&old);
    assert_equivalent(routine.clone(), old.clone(), &[]);
    assert_equivalent(v1::RunRequest { needs_result: true, ..routine }, old, &[("zeta-bft-needs-result", "1")]);
}

#[test]
fn a_skipped_tick_and_a_slow_down_cross_versions() {
    let old = old::CollectResponse { known: true, ..Default::default() };
    let usual: v1::CollectResponse = recode(&old);
    assert_equivalent(usual.clone(), old.clone(), &[]);
    assert_equivalent(
        v1::CollectResponse { skipped: true, ..usual.clone() },
        old.clone(),
        &[("zeta-bft-skipped", "1")],
    );
    assert_equivalent(v1::CollectResponse { slow_down: Some(64), ..usual }, old, &[("zeta-bft-slow-down", "64")]);
}

#[test]
fn the_fleets_newest_silence_crosses_versions() {
    let old = old::FleetReport { blocker: Some("blocker".into()), ..Default::default() };
    let calm: v1::FleetReport = recode(&old);
    assert_equivalent(calm.clone(), old.clone(), &[]);
    assert_equivalent(v1::FleetReport { newest_silence_ns: Some(5), ..calm }, old, &[("zeta-bft-newest-silence", "5")]);
}

#[test]
fn a_header_is_ignored_if_it_is_invalid_or_the_field_is_set() {
    for (slow_down, header) in [(None, "-2"), (None, "fast"), (Some(2), "8")] {
        let message = v1::CollectResponse { slow_down, ..Default::default() };
        let received = older_peers::read_response(response(message, &[("zeta-bft-slow-down", header)]));
        assert_eq!(received.slow_down, slow_down, "{header}");
    }
}

fn view_with(list: &str) -> old::QuorumView {
    old::QuorumView { status: "degraded".into(), notes: vec!["a note".into(), list.into()], ..Default::default() }
}

fn overview_of(list: &str) -> NodeOverview {
    NodeOverview::from_grpc_response(recode_response(response(view_with(list), &WITH_LIST)))
}

#[test]
fn an_older_client_gets_the_problem_list_byte_for_byte() {
    let form = ProblemListForm::requested_by(&recode_request(request(old::QuorumRequest::default(), &WITH_LIST)));
    let (sent, view, _) = form.to_response(overview_of(LIST).encode()).into_parts();
    assert_eq!(sent.into_headers(), headers(&WITH_LIST).into_headers());
    assert_eq!(view.encode_to_vec(), view_with(LIST).encode_to_vec());
}

#[test]
fn a_list_may_lack_later_keys_and_an_invalid_one_falls_back_to_the_notes() {
    let short = r#"[[{"kind":"Hold","severity":"Warning","text":"held"}],{"episodes":[]}]"#;
    for (list, expected) in [(short, (ProblemKind::Hold, "held")), ("[", (ProblemKind::Other, "a note"))] {
        let overview = overview_of(list);
        let found: Vec<_> = overview.problems.iter().map(|problem| (problem.kind, problem.text.as_str())).collect();
        assert_eq!(found, [expected]);
    }
}

type Reply<T> = Result<Response<T>, Status>;

struct OlderWarden;

#[tonic::async_trait]
impl old::inspect_service_server::InspectService for OlderWarden {
    type WatchStream = Once<Result<old::QuorumView, Status>>;
    type HistoryStream = Streaming<old::HistoryEntry>;

    async fn quorum(&self, request: Request<old::QuorumRequest>) -> Reply<old::QuorumView> {
        assert!(request.metadata().contains_key("zeta-bft-problems"));
        Ok(response(view_with(LIST), &WITH_LIST))
    }

    async fn watch(&self, request: Request<old::QuorumRequest>) -> Reply<Self::WatchStream> {
        Ok(self.quorum(request).await?.map(|view| once(Ok(view))))
    }

    async fn subject(&self, _: Request<old::SubjectRequest>) -> Reply<old::SubjectView> {
        Err(Status::unimplemented(""))
    }

    async fn explain(&self, _: Request<old::ExplainRequest>) -> Reply<old::Explanation> {
        Err(Status::unimplemented(""))
    }

    async fn history(&self, _: Request<old::HistoryRequest>) -> Reply<Self::HistoryStream> {
        Err(Status::unimplemented(""))
    }
}

#[tokio::test]
async fn an_older_wardens_problem_list_is_read_from_a_query_and_from_a_watch() {
    let dir = tempfile::tempdir().unwrap();
    let socket = dir.path().join("inspect.sock");
    let routes = Routes::new(old::inspect_service_server::InspectServiceServer::new(OlderWarden));
    let _server = serve(&socket, 0o600, [], &[], routes).unwrap();

    let mut client = v1::inspect_service_client::InspectServiceClient::new(connect(&socket).await.unwrap().channel);
    let request = || NodeOverview::grpc_request(v1::QuorumRequest::default());
    let queried = NodeOverview::from_grpc_response(client.quorum(request()).await.unwrap());
    let watched = ResponseStream::new(client.watch(request()).await.unwrap()).message().await.unwrap().unwrap();

    let full = Problem {
        error: Some("error".into()),
        repair: Some("repair".into()),
        attention: Some(Attention::IfItLasts),
        is_explained_by_warden: true,
        ..Problem::new(ProblemKind::Journal, Severity::Error, "text", "next step")
            .with_subject("otto")
            .with_start(Some(7))
    };
    let expected =
        [full, Problem { next_step: None, ..Problem::new(ProblemKind::Freeze, Severity::Notice, "bare", "") }];
    for NodeOverview { view, problems, results, .. } in [queried, NodeOverview::decode(watched)] {
        assert_eq!(view.notes, ["a note"]);
        assert_eq!(problems, expected);
        assert_eq!(results.newest_runbook_receipt, 9);

        let ok = "ok".into();
        let outcomes = ["1.1", "1.2", "1.3"].map(|episode| results.outcome_text(episode, &ok));
        assert_eq!(outcomes, ["ran and helped", "ran but did not help", "ran, result pending"]);
    }
}
