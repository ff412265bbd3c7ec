//! Tests which repair actions `zeta-bft up` runs for the warden, and which it refuses.

use crate::stage::{PATIENCE, Stage, order, pids_appear};
use rustix::process::Signal;
use std::path::Path;
use testkit::process::{is_alive, kill, pids_in};
use zeta_bft_backend::process::protocol::SerialisedAction;
use zeta_bft_core::protocol::evidence::UnitState;
use zeta_bft_root::step::RungError;
use zeta_bft_up::act;
use zeta_bft_up::act::ActError;
use zeta_bft_up::pid1::{RestartPolicy, SupervisorError};

tests![
    an_action_for_an_earlier_invocation_is_refused,
    two_actions_on_one_unit_do_not_overlap,
    a_running_command_shows_as_a_pending_job,
    a_timed_out_command_is_killed_with_all_its_children,
    the_end_of_a_commands_output_is_kept,
    a_crashed_unit_is_started_after_a_command,
    a_unit_that_restarted_during_a_command_is_left_alone,
    only_files_inside_the_directory_are_moved_or_copied_aside,
    copying_a_fifo_aside_fails_without_blocking,
];

async fn an_action_for_an_earlier_invocation_is_refused() {
    let stage = Stage::set();
    let unit = stage.run("otto", "exec sleep 1000", RestartPolicy::OnWord);
    let before = stage.state(&unit);
    stage.act(&unit, "BROKEN", SerialisedAction::Restart).await.unwrap();
    let after = stage.state(&unit);
    let late = order(&unit, before.incarnation, "CRASH", SerialisedAction::Restart);
    let refused = act::run_action(&stage.pid1, stage.dir.path(), &late).await;
    assert!(matches!(refused, Err(ActError::Pid1(SupervisorError::OtherRun { .. }))), "{refused:?}");
    assert_eq!(stage.state(&unit), after, "nothing was touched");
    stage.pid1.drain().await.unwrap();
    let stopped = stage.act(&unit, "CRASH", SerialisedAction::Restart).await;
    assert!(matches!(stopped, Err(ActError::Pid1(SupervisorError::Stopping))), "{stopped:?}");
}

async fn two_actions_on_one_unit_do_not_overlap() {
    let stage = Stage::set();
    let unit = stage.run("otto", "exec sleep 1000", RestartPolicy::OnWord);
    let run = SerialisedAction::Run { argv: vec!["sleep".into(), "0.3".into()], limit_ms: 10_000 };
    let (first, second) =
        tokio::join!(stage.act(&unit, "BROKEN", run), stage.act(&unit, "BROKEN", SerialisedAction::Restart));
    first.unwrap();
    assert!(matches!(second, Err(ActError::Pid1(SupervisorError::Busy(_)))), "{second:?}");
    stage.act(&unit, "HANG", SerialisedAction::Restart).await.unwrap();
    stage.pid1.drain().await.unwrap();
}

async fn a_running_command_shows_as_a_pending_job() {
    let stage = Stage::set();
    let unit = stage.run("otto", "exec sleep 1000", RestartPolicy::OnWord);
    let begun = stage.file("begun");
    let wait = stage.file("wait");
    std::fs::write(&wait, "").unwrap();
    let script = format!("echo $$ >> {begun}; while test -e {wait}; do sleep 0.02; done");
    let run = SerialisedAction::Run { argv: vec!["sh".into(), "-c".into(), script], limit_ms: 20_000 };
    let watched = async {
        pids_appear(&begun, 1).await;
        let during = stage.state(&unit);
        std::fs::remove_file(&wait).unwrap();
        during
    };
    let (ended, during) = tokio::join!(stage.act(&unit, "BROKEN", run), watched);
    ended.unwrap();
    assert!(during.job_pending && during.is_running(), "{during:?}");
    assert!(!stage.state(&unit).job_pending);
    stage.pid1.drain().await.unwrap();
}

async fn a_timed_out_command_is_killed_with_all_its_children() {
    let stage = Stage::set();
    let unit = stage.run("otto", "exec sleep 1000", RestartPolicy::OnWord);
    let before = stage.state(&unit);
    let pids = stage.file("pids");
    let script =
        format!("setsid -f sh -c 'echo $$ >> {pids}; exec sleep 1000'; echo $$ >> {pids}; echo said; sleep 1000");
    let run = SerialisedAction::Run { argv: vec!["sh".into(), "-c".into(), script], limit_ms: 1000 };
    let ended = stage.act(&unit, "BROKEN", run).await;
    let Err(ActError::Rung(RungError::OverTime { output, .. })) = ended else { panic!("{ended:?}") };
    assert_eq!(output, "said\n");
    let pids = pids_in(&pids);
    assert_eq!(pids.len(), 2);
    assert!(pids.into_iter().all(|pid| !is_alive(pid)));
    assert_eq!(stage.state(&unit), before, "a command touches no unit");
    stage.pid1.drain().await.unwrap();
}

async fn the_end_of_a_commands_output_is_kept() {
    let stage = Stage::set();
    let unit = stage.run("otto", "exec sleep 1000", RestartPolicy::OnWord);
    let run =
        |script: &str| SerialisedAction::Run { argv: vec!["sh".into(), "-c".into(), script.into()], limit_ms: 20_000 };
    let output = stage.act(&unit, "BROKEN", run("seq 1 5000; echo end >&2")).await.unwrap();
    // The two bytes that are missing were the end of a line.
    assert!(output.len() == zeta_bft_host::output_tail::OUTPUT_MAX - 2 && output.starts_with("4183\n"), "{output}");
    assert!(output.ends_with("5000\nend\n"), "{output}");
    let failed = stage.act(&unit, "BROKEN", run("echo no disk; exit 7")).await;
    assert_eq!(failed.unwrap_err().to_string(), "`sh` failed with exit status 7: no disk\n");
    stage.pid1.drain().await.unwrap();
}

async fn a_crashed_unit_is_started_after_a_command() {
    let stage = Stage::set();
    let unit = stage.run("otto", "exec sleep 1000", RestartPolicy::OnWord);
    let run = || SerialisedAction::Run { argv: vec!["echo".into(), "mended".into()], limit_ms: 20_000 };
    for (class, starts_anew) in [("BROKEN", false), ("HANG", false), ("CRASH", true)] {
        let before = stage.state(&unit);
        if class == "CRASH" {
            kill(before.main_pid.unwrap(), Signal::KILL);
            stage.until(&unit, |state| state.main_pid.is_none()).await;
        }
        assert_eq!(stage.act(&unit, class, run()).await.unwrap(), "mended\n");
        let after = stage.state(&unit);
        assert_eq!((after.is_running(), after.incarnation != before.incarnation), (true, starts_anew), "{class}");
    }
    stage.pid1.drain().await.unwrap();
}

async fn a_unit_that_restarted_during_a_command_is_left_alone() {
    let stage = Stage::set();
    let agent = stage.run("otto/agent", "exec sleep 1000", RestartPolicy::Always);
    kill(stage.pid(&agent), Signal::KILL);
    stage.until(&agent, |state| state.main_pid.is_none()).await;
    let begun = stage.file("begun");
    let script = format!("while ! test -e {begun}; do sleep 0.02; done");
    let run = SerialisedAction::Run { argv: vec!["sh".into(), "-c".into(), script], limit_ms: 20_000 };
    let watched = async {
        let anew = stage.until(&agent, UnitState::is_running).await;
        std::fs::write(&begun, "").unwrap();
        anew
    };
    let (ended, anew) = tokio::join!(stage.act(&agent, "CRASH", run), watched);
    ended.unwrap();
    assert_eq!(stage.pid(&agent), anew.main_pid.unwrap());
    stage.pid1.drain().await.unwrap();
}

async fn only_files_inside_the_directory_are_moved_or_copied_aside() {
    let stage = Stage::set();
    let unit = stage.run("otto", "exec sleep 1000", RestartPolicy::OnWord);
    let before = stage.state(&unit).incarnation;
    let elsewhere = tempfile::tempdir().unwrap();
    std::fs::write(elsewhere.path().join("key"), "k").unwrap();
    std::os::unix::fs::symlink(elsewhere.path(), stage.dir.path().join("link")).unwrap();
    let path = stage.file("link/key");
    let refused = stage.act(&unit, "BROKEN", SerialisedAction::MoveAside { path }).await;
    assert!(matches!(refused, Err(ActError::Rung(RungError::Aside { .. }))), "no link is followed: {refused:?}");
    for path in [elsewhere.path().join("key"), stage.dir.path().to_owned(), stage.dir.path().join("../key")] {
        let path = path.display().to_string();
        let refused = stage.act(&unit, "BROKEN", SerialisedAction::MoveAside { path }).await;
        assert!(matches!(refused, Err(ActError::Rung(RungError::Outside { .. }))), "{refused:?}");
    }
    assert_eq!(stage.state(&unit).incarnation, before);
    std::fs::write(stage.file("cache"), "c").unwrap();
    stage.act(&unit, "BROKEN", SerialisedAction::CopyAside { path: stage.file("cache") }).await.unwrap();
    assert!(Path::new(&stage.file("cache")).exists());
    stage.act(&unit, "BROKEN", SerialisedAction::MoveAside { path: stage.file("cache") }).await.unwrap();
    assert!(!Path::new(&stage.file("cache")).exists());
    assert_ne!(stage.state(&unit).incarnation, before);
    stage.pid1.drain().await.unwrap();
}

async fn copying_a_fifo_aside_fails_without_blocking() {
    let stage = Stage::set();
    let unit = stage.run("otto", "exec sleep 1000", RestartPolicy::OnWord);
    let pipe = stage.file("cache");
    let mode = rustix::fs::Mode::from_raw_mode(0o600);
    rustix::fs::mknodat(rustix::fs::CWD, &pipe, rustix::fs::FileType::Fifo, mode, 0).unwrap();
    let copying = stage.act(&unit, "BROKEN", SerialisedAction::CopyAside { path: pipe });
    let refused = tokio::time::timeout(PATIENCE, copying).await.expect("nobody writes into the pipe");
    assert!(matches!(refused, Err(ActError::Rung(RungError::Aside { .. }))), "{refused:?}");
    stage.pid1.drain().await.unwrap();
}
