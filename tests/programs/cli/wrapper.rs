//! Tests `zeta-bft wrap` as a real process, by querying its socket.

mod output;
mod sessions;

use std::io::{Read as _, Write as _};
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::Duration;
use tokio::sync::mpsc;
use tokio_stream::StreamExt as _;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status, Streaming};
use zeta_bft_core::protocol::evidence::{FaultClass, Reason, TickState};
use zeta_bft_core::protocol::types::PersonaId;
use zeta_bft_host::paths::Paths;
use zeta_bft_net::grpc::client::{UnixConnection, connect};
use zeta_bft_net::grpc::server;
use zeta_bft_net::v1;
use zeta_bft_net::v1 as current;
use zeta_bft_net::v1::wrapper_service_client::WrapperServiceClient;

const PATIENCE: Duration = Duration::from_secs(20);

/// Waits until `condition` returns a value. On timeout, panics with `what`.
async fn until<T>(what: &str, mut condition: impl AsyncFnMut() -> Option<T>) -> T {
    let waiting = async {
        loop {
            if let Some(value) = condition().await {
                return value;
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    tokio::time::timeout(PATIENCE, waiting).await.unwrap_or_else(|_| panic!("{what} did not come"))
}

fn alive(pid: &str) -> bool {
    let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).unwrap_or_default();
    let state = stat.rsplit(')').next().and_then(|rest| rest.trim_start().chars().next());
    state.is_some_and(|state| state != 'Z' && state != 'X')
}

/// A node's directory, with otto configured.
struct Node {
    dir: tempfile::TempDir,
    /// The wrapper's `TZ`.
    zone: Option<&'static str>,
}

impl Node {
    fn new(options: &str) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let paths = Paths::below(dir.path());
        std::fs::create_dir_all(paths.config()).unwrap();
        let mut toml = String::from("cluster = \"test\"\nnode = \"test\"\nmode = \"act\"\nf = 1\nq = 2\n");
        for (persona, vendor) in [("otto", "anthropic"), ("lior", "google-gemini"), ("vera", "openai")] {
            toml += &format!("[personas.{persona}]\nvendor = \"{vendor}\"\ncommand = [\"/bin/true\"]\n");
            toml += "wrapper_metrics = \"127.0.0.1:0\"\nagent_metrics = \"127.0.0.1:0\"\n";
            toml += if persona == "otto" { options } else { "" };
            toml += "\n";
        }
        std::fs::write(paths.node_toml(), toml).unwrap();
        Self { dir, zone: None }
    }

    fn paths(&self) -> Paths {
        Paths::below(self.dir.path())
    }

    fn socket(&self) -> PathBuf {
        self.paths().wrapper_socket(&PersonaId::new("otto").unwrap())
    }

    /// A file for ticks to write to.
    fn file(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    /// Starts otto's wrapper with a script as its tick. `$D` is the node's directory.
    fn wrap(&self, script: &str) -> Wrapper {
        self.wrap_command(&["/bin/sh", "-c", script])
    }

    fn wrap_command(&self, tick: &[&str]) -> Wrapper {
        self.wrap_with(&[], tick)
    }

    fn wrap_with(&self, options: &[&str], tick: &[&str]) -> Wrapper {
        let child = Command::new(testkit::program())
            .arg("--dir")
            .arg(self.dir.path())
            .args(["wrap", "--persona", "otto"])
            .args(options)
            .arg("--")
            .args(tick)
            .env("D", self.dir.path())
            .env("HOME", self.dir.path())
            .env("CLAUDE_CONFIG_DIR", self.file("claude.d"))
            .env("CLAUDE_CODE_TMPDIR", self.dir.path())
            .envs(self.zone.map(|zone| ("TZ", zone)))
            .env("NOTIFY_SOCKET", self.dir.path().join("nobody-listens"))
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .process_group(0)
            .spawn()
            .unwrap();
        Wrapper { child, socket: self.socket() }
    }

    async fn lines(&self, name: &str, count: usize) -> Vec<String> {
        let path = self.file(name);
        until(name, async || {
            let text = std::fs::read_to_string(&path).unwrap_or_default();
            let lines: Vec<_> = text.split_inclusive('\n').filter(|line| line.ends_with('\n')).collect();
            (lines.len() >= count).then(|| lines.iter().map(|line| line.trim().to_owned()).collect())
        })
        .await
    }
}

struct Wrapper {
    child: Child,
    socket: PathBuf,
}

impl Wrapper {
    async fn connect(&self) -> UnixConnection {
        until("the wrapper's socket", async || connect(&self.socket).await.ok()).await
    }

    async fn ticks(&self) -> TickState {
        let mut client = WrapperServiceClient::new(self.connect().await.channel);
        client.ticks(v1::TicksRequest::default()).await.unwrap().into_inner().try_into().unwrap()
    }

    /// Waits for a tick state that satisfies `wanted`.
    async fn shows(&self, what: &str, wanted: impl Fn(&TickState) -> bool) -> TickState {
        until(what, async || Some(self.ticks().await).filter(&wanted)).await
    }

    /// Waits until at least `count` ticks have ended.
    async fn ended(&self, count: u64) -> TickState {
        self.shows("the end of a tick", |ticks| ticks.last.as_ref().is_some_and(|last| last.number >= count)).await
    }

    fn signal(&self, signal: rustix::process::Signal) {
        rustix::process::kill_process(rustix::process::Pid::from_child(&self.child), signal).unwrap();
    }

    async fn exit(&mut self) -> ExitStatus {
        until("the wrapper's end", async || self.child.try_wait().unwrap()).await
    }

    fn stderr(&mut self) -> String {
        let mut text = String::new();
        self.child.stderr.take().unwrap().read_to_string(&mut text).unwrap();
        text
    }
}

impl Drop for Wrapper {
    fn drop(&mut self) {
        if self.child.try_wait().is_ok_and(|status| status.is_none()) {
            self.signal(rustix::process::Signal::TERM);
            for _ in 0..500 {
                if self.child.try_wait().is_ok_and(|status| status.is_some()) {
                    return;
                }
                std::thread::sleep(Duration::from_millis(10));
            }
            let _ = self.child.kill();
            let _ = self.child.wait();
        }
    }
}

#[tokio::test]
async fn a_timed_out_tick_is_killed_with_all_its_children() {
    let node = Node::new("tick_limit = \"1s\"\ntick_interval = \"1h\"\n");
    let wrapper = node.wrap(
        "trap '' TERM; echo $$ >>$D/pids
         (echo $(exec sh -c 'echo $PPID') >>$D/pids; while :; do sleep 600; done) &
         setsid sh -c 'trap \"\" TERM; echo $$ >>$D/pids; while :; do sleep 600; done' &
         while :; do sleep 600; done",
    );
    let pids = node.lines("pids", 3).await;
    assert!(pids.iter().all(|pid| alive(pid)), "{pids:?}");
    let ticks = wrapper.ended(1).await;
    let last = ticks.last.unwrap();
    assert_eq!((last.fault, last.reason), (Some(FaultClass::Broken), Reason::TickTimeout));
    assert_eq!((last.exit_code, last.signal, ticks.broken_in_a_row), (None, None, 1));
    assert!(last.duration >= Duration::from_secs(1), "{:?}", last.duration);
    assert!(!pids.iter().any(|pid| alive(pid)), "{pids:?}");
}

#[tokio::test]
async fn a_daemon_started_by_a_tick_ends_with_the_tick() {
    let node = Node::new("tick_interval = \"1h\"\n");
    let wrapper = node.wrap(
        "(setsid sh -c 'echo $$ >>$D/pids; exec sleep 600' &)
         while ! [ -s $D/pids ]; do sleep 0.01; done; echo done",
    );
    let pids = node.lines("pids", 1).await;
    let ticks = wrapper.ended(1).await;
    assert_eq!(ticks.last.unwrap().reason, Reason::TickOk);
    assert!(!alive(&pids[0]));
}

#[tokio::test]
async fn on_sigterm_the_wrapper_stops_its_tick_removes_its_socket_and_exits_0() {
    let node = Node::new("");
    let mut wrapper = node.wrap("echo $$ >>$D/pids; exec sleep 600");
    let pids = node.lines("pids", 1).await;
    wrapper.connect().await;
    wrapper.signal(rustix::process::Signal::TERM);
    assert_eq!(wrapper.exit().await.code(), Some(0));
    assert!(!alive(&pids[0]));
    assert!(!node.socket().exists());
}

#[tokio::test]
async fn a_quota_error_is_an_environment_fault_with_a_resume_time() {
    let node = Node::new("tick_interval = \"10ms\"\nblocked_retry_max = \"1s\"\n");
    let began = zeta_bft_host::clock::now();
    let wrapper = node.wrap("echo 'quota exceeded, try again in 3 hours' >&2; exit 1");
    let ticks = wrapper.ended(3).await;
    let last = ticks.last.unwrap();
    assert_eq!((last.fault, last.reason), (Some(FaultClass::Environment), Reason::Quota));
    assert!(last.began_at.saturating_since(began) >= Duration::from_millis(1600), "two waits of 0.8 to 1 s");
    assert_eq!((last.exit_code, ticks.broken_in_a_row, ticks.last_good_at), (Some(1), 0, None));
    let now = zeta_bft_host::clock::since_unix_epoch().as_secs();
    let resume_at = last.resume_at.expect("the text names it");
    assert!(resume_at.abs_diff(now + 3 * 3600) <= PATIENCE.as_secs(), "{resume_at}");
}

#[tokio::test]
async fn a_resume_time_without_a_zone_is_local_time() {
    let node = Node { zone: Some("IST-5:30"), ..Node::new("tick_interval = \"1h\"\n") };
    let wrapper = node.wrap("echo 'quota exceeded, try again at 3pm' >&2; exit 1");
    let resume_at = wrapper.ended(1).await.last.unwrap().resume_at.expect("the text names it");
    assert_eq!(resume_at % (24 * 3600), 9 * 3600 + 30 * 60, "15:00 IST is 09:30 UTC");
}

#[tokio::test]
async fn a_cli_that_hangs_after_its_success_result_is_stopped_early_and_the_tick_is_good() {
    let node = Node::new("harness = \"claude\"\ntick_limit = \"10s\"\ntick_interval = \"1h\"\n");
    let wrapper = node.wrap(r#"echo $$ >$D/pids; echo '{"type":"result","subtype":"success"}'; exec sleep 600"#);
    let last = wrapper.ended(1).await.last.unwrap();
    assert_eq!((last.fault, last.reason), (None, Reason::TickOk));
    assert!(last.duration < Duration::from_secs(10), "{:?}", last.duration);
    assert!(!alive(&node.lines("pids", 1).await[0]));
}

#[tokio::test]
async fn a_timed_out_tick_fails_even_if_the_cli_prints_success_on_sigterm() {
    let node = Node::new("tick_limit = \"500ms\"\ntick_interval = \"1h\"\n");
    let wrapper = node.wrap(r#"bye() { echo '{"type":"result","subtype":"success"}'; }; trap bye TERM; sleep 600"#);
    assert_eq!(wrapper.ended(1).await.last.unwrap().reason, Reason::TickTimeout);
}

#[tokio::test]
async fn a_failed_tick_reports_its_error_line() {
    let crash = r"printf 'Error: Cannot find module x\n    at load (a.js:1:2)\nNode.js v22.1.0\n' >&2; exit 1";
    for (options, tick, line) in [
        ("", ["/bin/sh", "-c", crash], "Error: Cannot find module x"),
        ("", ["/bin/sh", "-c", "kill -KILL $$"], "killed by signal 9"),
        ("", ["/nowhere", "", ""], "cannot start /nowhere: No such file"),
        ("probe = ['/bin/sh', '-c', 'echo bad install; exit 1']", ["/bin/false", "", ""], "bad install"),
    ] {
        let node = Node::new(options);
        let mut wrapper = node.wrap_command(&tick);
        wrapper.ended(1).await;

        let mut client = current::wrapper_service_client::WrapperServiceClient::new(wrapper.connect().await.channel);
        let ticks = client.ticks(current::TicksRequest::default()).await.unwrap().into_inner();
        assert!(ticks.error_line().starts_with(line), "{ticks:?}");
        assert!(ticks.failing_since_ms.is_some(), "{ticks:?}");

        wrapper.signal(rustix::process::Signal::TERM);
        let log = wrapper.stderr();
        assert!(log.contains(&format!("error=\"{line}")), "{log}");
    }
}

#[tokio::test]
async fn commands_that_fail_do_nothing_or_are_missing_are_classified_as_broken() {
    for (tick, reason) in [
        (["/bin/sh", "-c", "exit 3"], Reason::TickFailed),
        (["/bin/sh", "-c", "kill -SEGV $$"], Reason::TickFailed),
        (["/bin/true", "", ""], Reason::TickHollow),
        (["/nowhere/at-all", "", ""], Reason::TickNotStarted),
    ] {
        let node = Node::new("tick_interval = \"10ms\"\n");
        let wrapper = node.wrap_command(&tick);
        // Wait for any three broken ticks in a row, not just the first three. A tick that does no work counts as broken
        // only if it exits quickly, which may not happen on a busy machine.
        let ticks = wrapper.shows("a row of broken ticks", |ticks| ticks.broken_in_a_row >= 3).await;
        let last = ticks.last.unwrap();
        assert_eq!((last.fault, last.reason), (Some(FaultClass::Broken), reason), "{tick:?}");
    }
}

#[tokio::test]
async fn a_tick_timeout_is_an_environment_fault_if_the_cli_probe_passes_and_otherwise_broken() {
    for (probe, class, reason) in [
        ("echo 1.2.3", FaultClass::Environment, Reason::VendorSilent),
        ("exit 1", FaultClass::Broken, Reason::CliBroken),
        ("kill -SEGV $$", FaultClass::Broken, Reason::CliBroken),
        ("exit 0", FaultClass::Broken, Reason::CliBroken),
    ] {
        let options =
            format!("tick_limit = \"200ms\"\ntick_interval = \"10ms\"\nprobe = [\"/bin/sh\", \"-c\", \"{probe}\"]\n");
        let node = Node::new(&options);
        let wrapper = node.wrap("exec sleep 600");
        let ticks = wrapper.ended(3).await;
        let last = ticks.last.unwrap();
        assert_eq!((last.fault, last.reason, last.signal), (Some(class), reason, None), "{probe}");
        assert!(last.duration < Duration::from_secs(5), "the probe's time is not the tick's");
        assert_eq!(ticks.broken_in_a_row >= 3, class == FaultClass::Broken, "{probe}");
    }
}

#[tokio::test]
async fn stopping_the_wrapper_kills_a_hung_probe_and_its_children() {
    let node = Node::new(
        "tick_interval = \"10ms\"\nprobe = [\"/bin/sh\", \"-c\", \"setsid sleep 600 & echo $! $$ >>$D/pids; wait\"]\n",
    );
    let mut wrapper = node.wrap("exit 1");
    let pids = node.lines("pids", 1).await;
    let pids: Vec<_> = pids[0].split(' ').map(str::to_owned).collect();
    assert_eq!(wrapper.ticks().await.last, None, "it is part of its tick");
    wrapper.signal(rustix::process::Signal::TERM);
    assert_eq!(wrapper.exit().await.code(), Some(0));
    assert!(!pids.iter().any(|pid| alive(pid)), "{pids:?}");
}

#[tokio::test]
async fn pings_are_answered_while_a_tick_floods_output_that_nobody_reads() {
    let node = Node::new("");
    // Nothing reads the wrapper's stdout or stderr, so both pipes fill up.
    let wrapper = node.wrap("yes flood & yes flood >&2");
    let mut client = WrapperServiceClient::new(wrapper.connect().await.channel);
    until("a running tick", async || wrapper.ticks().await.running_since).await;
    let (pings, sent) = tokio::sync::mpsc::channel(1);
    let mut answers = client.ping(tokio_stream::wrappers::ReceiverStream::new(sent)).await.unwrap().into_inner();
    for number in 0..50 {
        pings.send(v1::PingRequest { number }).await.unwrap();
        let answer = tokio::time::timeout(Duration::from_secs(5), answers.message()).await;
        let answer = answer.expect("in time").unwrap().expect("an answer");
        assert_eq!((answer.number, answer.changes), (number, 1), "only the tick's beginning is new");
    }
    let ticks = wrapper.ticks().await;
    assert_eq!((ticks.begun, ticks.last), (1, None), "a ping is no progress");
}

#[tokio::test]
async fn tick_output_is_forwarded_and_the_ticks_environment_has_the_persona_but_no_notify_socket() {
    let node = Node::new("tick_interval = \"1h\"\n");
    let mut wrapper =
        node.wrap("printf '\\033[31mred\\033[0m\\n'; echo err >&2; echo $ZETA_BFT_PERSONA $ZETA_BFT_REPAIR ${NOTIFY_SOCKET-gone}; cat");
    wrapper.ended(1).await;
    wrapper.signal(rustix::process::Signal::TERM);
    assert!(wrapper.exit().await.success());
    let mut stdout = String::new();
    wrapper.child.stdout.take().unwrap().read_to_string(&mut stdout).unwrap();
    assert_eq!(stdout, "red\notto none gone\n");
    let stderr = wrapper.stderr();
    assert!(stderr.lines().any(|line| line == "err"), "{stderr}");
    assert!(stderr.contains("tick succeeded"), "{stderr}");
}

#[tokio::test]
async fn the_wrapper_forwards_only_the_start_and_end_of_a_ticks_long_output() {
    let node = Node::new("tick_interval = \"1h\"\n");
    let mut wrapper = node.wrap("echo first; yes 'one more line of output' | head -n 200000; echo last words");
    let mut stdout = wrapper.child.stdout.take().unwrap();
    let heard = tokio::task::spawn_blocking(move || {
        let mut text = String::new();
        stdout.read_to_string(&mut text).map(|_| text)
    });
    wrapper.ended(1).await;
    wrapper.signal(rustix::process::Signal::TERM);
    assert!(wrapper.exit().await.success());
    let text = heard.await.unwrap().unwrap();
    assert!(text.starts_with("first\none more"), "{}", &text[..40]);
    assert!(text.ends_with("output\nlast words\n"), "{}", &text[text.len() - 40..]);
    assert!((500_000..600_000).contains(&text.len()), "{}", text.len());
    let said: Vec<_> = text.lines().filter(|line| line.contains("left out")).collect();
    assert_eq!(said.len(), 1, "{said:?}");
    let is_whole = |line| ["first", "one more line of output", said[0], "last words"].contains(&line);
    assert!(text.lines().all(is_whole), "a part of a line could be a part of a secret");
}

#[tokio::test]
async fn a_wrapper_whose_socket_was_removed_ends_before_its_next_tick_and_says_why() {
    let node = Node::new("tick_interval = \"10ms\"\n");
    let mut wrapper = node.wrap("echo x >>$D/ticks; while ! [ -e $D/go ]; do sleep 0.01; done");
    node.lines("ticks", 1).await;
    std::fs::remove_file(node.socket()).unwrap();
    std::fs::write(node.file("go"), "").unwrap();
    assert_eq!(wrapper.exit().await.code(), Some(1));
    assert_eq!(node.lines("ticks", 1).await.len(), 1, "the tick that ran was its last");
    let stderr = wrapper.stderr();
    assert!(stderr.contains(&format!("{} was removed", node.socket().display())), "{stderr}");
}

/// If a tick had a controlling terminal, a prompt for input (from `sudo`, for example) would suspend the tick until its
/// time limit.
#[tokio::test]
async fn under_up_a_tick_has_no_controlling_terminal() {
    let node = Node::new("tick_interval = \"1h\"\n");
    let up = std::process::id().to_string();
    let script = "cut -d ' ' -f 6,7 /proc/self/stat >>$D/session";
    let wrapper = node.wrap_with(&["--parent", &up], &["/bin/sh", "-c", script]);
    let session = node.lines("session", 1).await;
    assert_eq!(session, [format!("{} 0", wrapper.child.id())], "a session of the wrapper's own, without a terminal");
}

#[tokio::test]
async fn a_second_wrapper_is_refused_and_a_stale_socket_is_replaced() {
    let node = Node::new("");
    let mut first = node.wrap("exec sleep 600");
    let number = first.connect().await.peer.pid;
    let mut second = node.wrap("exec sleep 600");
    assert_eq!(second.exit().await.code(), Some(1));
    let stderr = second.stderr();
    assert!(stderr.contains(&node.socket().display().to_string()), "{stderr}");
    assert_eq!(first.connect().await.peer.pid, number, "the first still serves");

    let tick = until("the tick", async || {
        let children = std::fs::read_to_string(format!("/proc/{number}/task/{number}/children")).ok()?;
        children.split_whitespace().next().map(str::to_owned)
    })
    .await;
    first.signal(rustix::process::Signal::KILL);
    first.exit().await;
    assert!(node.socket().exists());
    let third = node.wrap("exec sleep 600");
    until("the new wrapper", async || (third.connect().await.peer.pid == third.child.id()).then_some(())).await;
    // Kill the orphaned tick. This test has no subreaper to clean up after the killed wrapper.
    let tick = rustix::process::Pid::from_raw(tick.parse().unwrap()).unwrap();
    let _ = rustix::process::kill_process(tick, rustix::process::Signal::KILL);
}

#[tokio::test]
async fn metrics_livez_and_readyz_are_served() {
    let node = Node::new("tick_interval = \"1h\"\n");
    let wrapper =
        node.wrap(r#"echo '{"type":"result","subtype":"success","total_cost_usd":0.25,"usage":{"input_tokens":7}}'"#);
    wrapper.ended(1).await;

    let address = std::fs::read_to_string(node.paths().metrics_address("wrap-otto")).unwrap();
    let get = |path: &str| {
        let mut stream = std::net::TcpStream::connect(address.trim()).unwrap();
        write!(stream, "GET {path} HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n").unwrap();
        let mut answer = String::new();
        stream.read_to_string(&mut answer).unwrap();
        answer
    };

    let metrics = get("/metrics");
    for line in [
        "zeta_bft_ticks_total{result=\"good\"} 1\n",
        "zeta_bft_ticks_total{result=\"broken\"} 0\n",
        "zeta_bft_tick_duration_seconds_count 1\n",
        "zeta_bft_tick_tokens_total{kind=\"input\"} 7\n",
        "zeta_bft_tick_cost_usd_total 0.25\n",
        "zeta_bft_tick_running 0\n",
        "zeta_bft_wrapper_info{persona=\"otto\"} 1\n",
    ] {
        assert!(metrics.contains(line), "{line} in {metrics}");
    }
    assert!(get("/livez").starts_with("HTTP/1.1 200"));
    assert!(get("/readyz").starts_with("HTTP/1.1 200"));
}

#[tokio::test]
async fn an_unknown_persona_is_refused_by_name() {
    let node = Node::new("");
    let out = Command::new(testkit::program())
        .arg("--dir")
        .arg(node.dir.path())
        .args(["wrap", "--persona", "ottto"])
        .output()
        .unwrap();
    let stderr = String::from_utf8_lossy(&out.stderr);
    assert_eq!(out.status.code(), Some(1));
    assert!(stderr.contains("ottto") && stderr.contains("lior, otto, vera"), "{stderr}");
}

/// A stub warden that sends two challenges per connection.
struct Challenger {
    answers: mpsc::Sender<Vec<u8>>,
}

#[tonic::async_trait]
impl v1::warden_service_server::WardenService for Challenger {
    type WatchEpisodesStream = ReceiverStream<Result<v1::WatchEpisodesResponse, Status>>;
    type ChallengeStream = ReceiverStream<Result<v1::ChallengeRequest, Status>>;

    async fn nonce(&self, _: Request<v1::NonceRequest>) -> Result<Response<v1::NonceResponse>, Status> {
        Err(Status::unimplemented("not here"))
    }
    async fn open_session(
        &self,
        _: Request<v1::OpenSessionRequest>,
    ) -> Result<Response<v1::OpenSessionResponse>, Status> {
        Err(Status::unimplemented("not here"))
    }
    async fn watch_episodes(
        &self,
        _: Request<v1::WatchEpisodesRequest>,
    ) -> Result<Response<Self::WatchEpisodesStream>, Status> {
        Err(Status::unimplemented("not here"))
    }
    async fn submit(&self, _: Request<Streaming<v1::SubmitRequest>>) -> Result<Response<v1::SubmitResponse>, Status> {
        Err(Status::unimplemented("not here"))
    }
    async fn challenge(
        &self,
        request: Request<Streaming<v1::ChallengeReply>>,
    ) -> Result<Response<Self::ChallengeStream>, Status> {
        let (challenges, outgoing) = mpsc::channel(4);
        let answers = self.answers.clone();
        let mut replies = request.into_inner();
        tokio::spawn(async move {
            for nonce in [vec![1; 16], vec![2; 16]] {
                if challenges.send(Ok(v1::ChallengeRequest { nonce })).await.is_err() {
                    return;
                }
            }
            loop {
                let reply = tokio::select! {
                    reply = replies.next() => reply,
                    // The test has dropped this stub, so end its stream.
                    () = answers.closed() => return,
                };
                let Some(Ok(reply)) = reply else { return };
                let _ = answers.send(reply.nonce).await;
            }
        });
        Ok(Response::new(ReceiverStream::new(outgoing)))
    }
}

fn serve_challenger(path: &Path) -> (server::UnixServer, mpsc::Receiver<Vec<u8>>) {
    use v1::warden_service_server::{SERVICE_NAME, WardenServiceServer};
    let (answers, answered) = mpsc::channel(16);
    let routes = tonic::service::Routes::new(WardenServiceServer::new(Challenger { answers }));
    (server::serve(path, 0o600, [], &[SERVICE_NAME], routes, server::KEEP_ALIVE).unwrap(), answered)
}

#[tokio::test]
async fn challenges_are_answered_while_a_tick_runs_and_again_after_the_warden_came_back() {
    let node = Node::new("");
    let _wrapper = node.wrap("exec sleep 600");
    for _ in 0..2 {
        let (warden, mut answered) = serve_challenger(&node.paths().warden_socket());
        for expected in [vec![], vec![1; 16], vec![2; 16]] {
            let answer = tokio::time::timeout(PATIENCE, answered.recv()).await.expect("an answer");
            assert_eq!(answer, Some(expected));
        }
        drop(answered);
        warden.stop().await;
    }
}
