//! Tests the socket of the supervisor in `zeta-bft up`: any client may watch units, but only the warden may request
//! repairs or pages.

use crate::stage::{PATIENCE, Stage, order, shell, subject};
use rustix::process::Signal;
use std::path::Path;
use testkit::process::kill;
use zeta_bft_backend::process::protocol::{SerialisedAction, UpAnswer, UpRequest};
use zeta_bft_backend::process::{ProcessBackend, protocol};
use zeta_bft_backend::{Backend as _, BackendEvent};
use zeta_bft_core::protocol::evidence::{Activity, LastExit};
use zeta_bft_up::pid1::{RestartPolicy, UnitName, UnitSpec};
use zeta_bft_up::server;

tests![only_the_warden_may_act_or_page, a_watcher_sees_every_change_and_no_state_while_disconnected];

fn serve(stage: &Stage, socket: &Path) -> tokio::task::JoinHandle<()> {
    let served = server::ServerState { pid1: stage.pid1.clone(), dir: stage.dir.path().to_owned() };
    tokio::spawn(server::serve(server::bind(socket).unwrap(), served))
}

/// With this argument, the test binary sends one request and writes the answer to a file.
pub const ASK: &str = "ask-pid-1";

pub async fn ask_and_write(socket: &Path, request: &str, answer: &Path) {
    let answered = ask(socket, &serde_json::from_str(request).unwrap()).await;
    std::fs::write(answer, serde_json::to_vec(&answered).unwrap()).unwrap();
}

async fn ask(socket: &Path, request: &UpRequest) -> UpAnswer {
    let mut stream = tokio::io::BufReader::new(tokio::net::UnixStream::connect(socket).await.unwrap());
    protocol::write_line(&mut stream, request).await.unwrap();
    protocol::read_line(&mut stream).await.unwrap().unwrap()
}

async fn only_the_warden_may_act_or_page() {
    let stage = Stage::set();
    let unit = stage.run("otto", "exec sleep 1000", RestartPolicy::OnWord);
    let before = stage.state(&unit);
    let socket = stage.dir.path().join("pid1.sock");
    let server = serve(&stage, &socket);
    let order = order(&unit, before.incarnation, "BROKEN", SerialisedAction::Restart);
    assert!(matches!(ask(&socket, &UpRequest::Act(order.clone())).await, UpAnswer::Refused { .. }));
    assert_eq!(stage.state(&unit), before);
    assert!(matches!(ask(&socket, &UpRequest::Read { subject: "otto".into() }).await, UpAnswer::Unit(_)));

    // The `Act` request that was refused above succeeds when it comes from the warden unit's process.
    let answer = stage.file("answer");
    let request = serde_json::to_string(&UpRequest::Act(order)).unwrap();
    let words = [ASK.into(), socket.into_os_string(), request.into(), (&answer).into()];
    let spec =
        UnitSpec { program: std::env::current_exe().unwrap(), args: words.into(), ..shell("", RestartPolicy::OnWord) };
    stage.pid1.add(UnitName::Warden, spec);
    stage.pid1.start(&UnitName::Warden).unwrap();
    stage.until(&UnitName::Warden, |state| state.main_pid.is_none()).await;
    let answer: UpAnswer = serde_json::from_slice(&std::fs::read(&answer).unwrap()).unwrap();
    assert_eq!(answer, UpAnswer::Done { output: String::new() });
    assert_ne!(stage.state(&unit).incarnation, before.incarnation);
    server.abort();
    stage.pid1.drain().await.unwrap();
}

async fn a_watcher_sees_every_change_and_no_state_while_disconnected() {
    let stage = Stage::set();
    let unit = stage.run("otto", "exec sleep 1000", RestartPolicy::OnWord);
    let socket = stage.dir.path().join("pid1.sock");
    let backend = ProcessBackend::new(socket.clone(), [subject("otto"), subject("k3s")]);
    let mut events = backend.watch();
    let mut next = async || tokio::time::timeout(PATIENCE, events.recv()).await.unwrap().unwrap();
    for name in ["k3s", "otto"] {
        assert_eq!(next().await, BackendEvent::Unit(subject(name), None), "nobody serves yet");
    }

    let server = serve(&stage, &socket);
    let running = stage.state(&unit);
    while next().await != BackendEvent::Unit(subject("otto"), Some(running)) {}
    assert_eq!(next().await, BackendEvent::Unit(subject("k3s"), None), "what `up` does not run cannot be seen");
    assert_eq!(backend.read(&subject("otto")).await.unwrap(), running);
    assert!(backend.read(&subject("k3s")).await.is_err());
    let owner = backend.unit_of(stage.pid(&unit)).await.unwrap().unwrap();
    assert_eq!((owner.subject, Some(owner.main_pid)), (subject("otto"), running.main_pid));
    assert_eq!(backend.unit_of(1).await.unwrap(), None);

    kill(stage.pid(&unit), Signal::KILL);
    let BackendEvent::Unit(_, Some(state)) = next().await else { panic!("a change of otto's") };
    assert_eq!((state.activity, state.last_exit), (Activity::Failed, LastExit::Signal(9)));
    stage.pid1.drain().await.unwrap();
    while next().await != BackendEvent::Stopping(true) {}
    server.abort();
}
