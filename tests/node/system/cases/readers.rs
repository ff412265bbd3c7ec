//! Tests that `status`, `quorum`, the status page and gRPC give the same verdicts, and that only root reads a unit's log.

use prost::Message;
use serde_json::Value;
use testkit::system::lab::{Unavailable, await_true};
use testkit::system::node::{Config, Node, PATIENCE};
use testkit::system::stage::Stage;
use zeta_bft_core::wire::v1::{QuorumRequest, QuorumView, SubjectRequest, SubjectView};

super::tests! {
    every_reader_gives_the_same_verdict,
}

const ROOTS_LINE: &str = "fatal: only root may read this";
const BRIEF: &str = "/var/lib/zeta/otto/brief";
const POSTS: &str = r#"[posts]
[personas.otto]
command = ["/bin/sh", "-c", 'cp "$ZETA_BFT_BRIEF" /var/lib/zeta/otto/brief; date']
"#;

const WORKER: &str = r#"[Service]
ExecStart=/bin/sh -c 'until [ -e /run/crash ]; do sleep 0.2; done; echo "fatal: only root may read this"; sleep 0.2; exit 1'
"#;
const SHOP: &str = "[Service]\nExecStart=/usr/bin/perl /opt/shop.pl\n";
const SHOP_SERVER: &str = r#"use IO::Socket::INET;
$| = 1;
my $server = IO::Socket::INET->new(LocalAddr => "127.0.0.1:8080", Listen => 16, ReuseAddr => 1);
while (my $client = $server->accept) {
    while (<$client>) { last if /^\r?$/ }
    my $code = -e "/run/unavailable" ? 503 : 200;
    print "fatal: only root may read this\n" if $code == 503;
    print $client "HTTP/1.0 $code Status\r\n\r\n";
}
"#;
const PROBE: &str = r#"probe = { http = "http://127.0.0.1:8080/", interval = "1s", grace = "0s", slow_start = "0s" }"#;

/// What one reader says of the node, and of one subject.
#[derive(Clone, Debug, PartialEq)]
struct Verdict {
    status: String,
    health: String,
}

impl Verdict {
    fn new(status: Option<&str>, health: Option<&str>) -> Self {
        Self { status: status.unwrap_or_default().to_owned(), health: health.unwrap_or_default().to_owned() }
    }
}

fn json(node: &Node, words: &[&str]) -> Value {
    serde_json::from_str(&node.exec(words).out).unwrap_or_default()
}

fn status(node: &Node) -> Value {
    json(node, &["zeta-bft", "status", "--json"])
}

fn status_page(node: &Node) -> Value {
    json(node, &["curl", "-s", "http://127.0.0.1:9465/status.json"])
}

/// Calls a method of the warden's `InspectService`.
fn grpc<T: Message + Default>(node: &Node, method: &str, request: &impl Message) -> T {
    const FRAME_HEADER: usize = 5;

    let body = request.encode_to_vec();
    let length = u32::try_from(body.len()).unwrap().to_be_bytes();
    std::fs::write(node.file("/run/request"), [&[0], &length[..], &body].concat()).unwrap();

    let options =
        "-s --http2-prior-knowledge --unix-socket /run/zeta-bft/warden/inspect.sock -H content-type:application/grpc";
    let url = format!("http://warden/zeta.bft.v1.InspectService/{method}");
    node.sh(&format!("curl {options} --data-binary @/run/request -o /run/response {url}")).expect_ok();
    T::decode(&std::fs::read(node.file("/run/response")).unwrap()[FRAME_HEADER..]).unwrap()
}

fn grpc_view(node: &Node) -> QuorumView {
    grpc(node, "Quorum", &QuorumRequest { with_problems: true, ..QuorumRequest::default() })
}

fn find<'a>(list: &'a Value, key: &str, name: &str) -> &'a Value {
    list.as_array().and_then(|all| all.iter().find(|entry| entry[key] == name)).unwrap_or(&Value::Null)
}

fn verdicts(node: &Node, name: &str) -> [Verdict; 4] {
    let of_view =
        |view: &Value| Verdict::new(view["status"].as_str(), find(&view["subjects"], "name", name)["health"].as_str());

    // `status` lists a subject's health only if that is a problem.
    let status = status(node);
    let kind = find(&status["problems"], "subject", name)["kind"].as_str();
    let health = kind.filter(|kind| ["failing", "blocked", "stopped", "unknown"].contains(kind)).or(Some("ok"));

    let subject: SubjectView = grpc(node, "Subject", &SubjectRequest { subject: name.to_owned() });
    [
        Verdict::new(status["status"].as_str(), health),
        of_view(&node.quorum().view),
        of_view(&status_page(node)),
        Verdict::new(Some(&grpc_view(node).status), subject.health.as_deref()),
    ]
}

#[track_caller]
fn await_verdict(node: &Node, name: &str, status: &str, health: &str) {
    let expected = Verdict::new(Some(status), Some(health));
    let all_agree = || verdicts(node, name).iter().all(|verdict| *verdict == expected);
    assert!(await_true(PATIENCE * 2, all_agree), "expected {expected:?}, got {:#?}", verdicts(node, name));
}

/// Waits until the first problem of `status` is the headline of the status page and of gRPC, and begins with `start`.
#[track_caller]
fn await_headline(node: &Node, start: &str) {
    let headlines = || {
        let of_grpc = grpc_view(node).problem_list.and_then(|list| list.headline).unwrap_or_default().title;
        [status(node)["problems"][0]["text"].take(), status_page(node)["headline"]["title"].take(), of_grpc.into()]
    };
    let all_agree = || headlines().iter().all(|headline| headline.as_str().is_some_and(|it| it.starts_with(start)));
    assert!(await_true(PATIENCE, all_agree), "expected {start}, got {:#?}", headlines());
}

#[track_caller]
fn await_roots_line_only_in_status(node: &Node, name: &str) {
    let has_line = || find(&status(node)["problems"], "subject", name)["error"].to_string().contains(ROOTS_LINE);
    let in_explanation = || node.exec(&["zeta-bft", "explain", name]).out.contains(ROOTS_LINE);
    node.await_until("root sees the line", || has_line() || in_explanation());

    let brief = || node.exec(&["cat", BRIEF]).out;
    node.await_until("the brief has the fault", || brief().contains(&format!("### {name}: failing")));
    for text in [status_page(node).to_string(), format!("{:?}", grpc_view(node)), brief()] {
        assert!(text.contains(&format!("{name}: failing")) && !text.contains(ROOTS_LINE), "{text}");
    }
}

fn await_paged_outages(node: &Node, count: usize) {
    let pages = || node.exec(&["journalctl", "-u", "zeta-bft-warden", "-g", "worker is down"]).out;
    node.await_until("the crash pages", || pages().matches("worker is down").count() >= count);
}

fn every_reader_gives_the_same_verdict(stage: &'static Stage) -> Result<(), Unavailable> {
    let machine = stage.with_committee()?;
    machine.prepare("/etc/zeta-bft/conf.d/60-brief.toml", POSTS)?;
    machine.prepare("/opt/shop.pl", SHOP_SERVER)?;
    let node = Node::set_up(machine, &Config::observing().service("worker", WORKER, "").service("shop", SHOP, PROBE))?;
    node.exec_within(PATIENCE * 3, &["zeta-bft", "apply"]).expect_ok();
    await_verdict(&node, "shop", "healthy", "ok");

    node.ask(&["touch", "/run/unavailable"]);
    await_verdict(&node, "shop", "degraded", "failing");
    await_headline(&node, "shop: failing");
    await_roots_line_only_in_status(&node, "shop");
    node.ask(&["rm", "/run/unavailable"]);
    await_verdict(&node, "shop", "healthy", "ok");

    node.ask(&["touch", "/run/crash"]);
    await_verdict(&node, "worker", "degraded", "failing");
    await_roots_line_only_in_status(&node, "worker");
    await_paged_outages(&node, 1);
    let tried = |document: Value| find(&document["problems"], "subject", "worker")["tried"].clone();
    node.await_until("both say what was tried", || [status(&node), status_page(&node)].map(tried) == ["nothing"; 2]);
    node.sh("rm /run/crash && systemctl start worker").expect_ok();
    await_verdict(&node, "worker", "healthy", "ok");

    // The page about a fault that has returned stays open for a minute.
    node.ask(&["touch", "/run/crash"]);
    await_paged_outages(&node, 2);
    node.sh("rm /run/crash && systemctl start worker").expect_ok();
    await_headline(&node, "worker works now, but its page is not yet resolved");
    await_verdict(&node, "worker", "degraded", "ok");
    assert_eq!(node.quorum().view["only_warnings"], true);
    assert!(node.ask(&["sh", "-c", "zeta-bft quorum worker --json || true"]).contains(r#""status":"degraded""#));
    await_verdict(&node, "worker", "healthy", "ok");

    node.ask(&["systemctl", "stop", "shop"]);
    await_verdict(&node, "shop", "degraded", "stopped");
    Ok(())
}
