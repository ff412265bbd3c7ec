//! Tests how units start, exit and restart, and that no process survives a restart of its unit.

use crate::stage::{Stage, pids_appear, shell, subject};
use rustix::process::Signal;
use std::collections::BTreeSet;
use std::time::Duration;
use testkit::process::{is_alive, kill, pids_in};
use zeta_bft_backend::process::protocol::SerialisedAction;
use zeta_bft_core::protocol::evidence::{Activity, LastExit, UnitState};
use zeta_bft_up::pid1::{RestartPolicy, SupervisorError, UnitName, UnitSpec};

tests![
    a_units_state_shows_how_it_exited,
    a_unit_that_cannot_start_is_reported_as_failed,
    invocation_ids_never_repeat,
    the_whole_tree_of_a_dead_unit_is_gone_before_the_next_run_starts,
    a_units_background_process_survives_the_repair_of_another_unit,
    an_inherited_child_process_is_left_alone,
    a_failing_always_restarted_unit_backs_off,
    an_always_restarted_unit_whose_repair_failed_is_not_forgotten,
];

async fn a_units_state_shows_how_it_exited() {
    let stage = Stage::set();
    let clean = stage.run("clean", "exit 0", RestartPolicy::OnWord);
    let failed = stage.run("failed", "exit 3", RestartPolicy::OnWord);
    let killed = stage.run("killed", "kill -9 $$", RestartPolicy::OnWord);
    let polite = stage.run("polite", "trap 'exit 0' TERM; while :; do sleep 0.05; done", RestartPolicy::OnWord);
    for (unit, activity, exit) in [
        (&clean, Activity::Inactive, LastExit::Code(0)),
        (&failed, Activity::Failed, LastExit::Code(3)),
        (&killed, Activity::Failed, LastExit::Signal(9)),
    ] {
        let state = stage.until(unit, |state| state.main_pid.is_none()).await;
        assert_eq!((state.activity, state.last_exit, state.active_since), (activity, exit, None), "{unit}");
        assert!(!state.stop_requested && !state.job_pending);
    }
    stage.act(&polite, "BROKEN", SerialisedAction::Stop).await.unwrap();
    let state = stage.state(&polite);
    assert!(state.stop_requested && !state.job_pending && state.main_pid.is_none(), "{state:?}");
    stage.pid1.drain().await.unwrap();
}

async fn a_unit_that_cannot_start_is_reported_as_failed() {
    let stage = Stage::set();
    let unit = UnitName::Subject(subject("otto"));
    let spec = UnitSpec { program: "/nowhere/zeta-bft".into(), ..shell("", RestartPolicy::OnWord) };
    stage.pid1.add(unit.clone(), spec);
    assert!(matches!(stage.pid1.start(&unit), Err(SupervisorError::Start { .. })));
    assert_eq!(stage.state(&unit).activity, Activity::Failed);
}

async fn invocation_ids_never_repeat() {
    let stage = Stage::set();
    let unit = stage.run("otto", "exec sleep 1000", RestartPolicy::OnWord);
    let mut seen = BTreeSet::from([stage.state(&unit).incarnation]);
    for _ in 0..10 {
        kill(stage.pid(&unit), Signal::KILL);
        stage.until(&unit, |state| state.activity == Activity::Failed).await;
        stage.act(&unit, "CRASH", SerialisedAction::Restart).await.unwrap();
        let state = stage.state(&unit);
        assert!(state.is_running() && state.active_since.is_some() && !state.job_pending);
        assert!(seen.insert(state.incarnation), "{} came twice", state.incarnation);
    }
    stage.pid1.drain().await.unwrap();
}

/// A script for testing that a restart kills every descendant. It spawns children that try to escape with `setsid` or
/// by dropping `INVOCATION_ID`, and lists them in the file `pids`. The next run of the script writes any survivors to
/// the file `found`.
fn process_tree_script(pids: &str, found: &str) -> String {
    format!(
        "for p in $(cat {pids} 2>/dev/null); do kill -0 $p 2>/dev/null && echo $p >> {found}; done; : > {pids}
         setsid -f sh -c 'echo $$ >> {pids}; exec sleep 1000'
         setsid -f env -u INVOCATION_ID sh -c 'echo $$ >> {pids}; sh -c \"echo \\$\\$ >> {pids}; exec sleep 1000\" & exec sleep 1000'
         sh -c 'echo $$ >> {pids}; trap \"\" TERM; while :; do sleep 1; done' &
         exec sleep 1000"
    )
}

async fn the_whole_tree_of_a_dead_unit_is_gone_before_the_next_run_starts() {
    let stage = Stage::set();
    let pids = stage.file("pids");
    let found = stage.file("found");
    let unit = stage.run("otto", &process_tree_script(&pids, &found), RestartPolicy::OnWord);
    for class in ["CRASH", "HANG", "BROKEN"] {
        let strays = pids_appear(&pids, 4).await;
        match class {
            "CRASH" => {
                kill(stage.pid(&unit), Signal::KILL);
                stage.until(&unit, |state| state.main_pid.is_none()).await;
            }
            "HANG" => kill(stage.pid(&unit), Signal::STOP),
            _ => {}
        }
        stage.act(&unit, class, SerialisedAction::Restart).await.unwrap();
        for pid in strays {
            assert!(!is_alive(pid), "{pid} outlived its unit ({class})");
        }
    }
    let last = pids_appear(&pids, 4).await;
    assert_eq!(pids_in(&found), [0_u32; 0], "a new run found processes of the old one");
    stage.pid1.drain().await.unwrap();
    assert!(last.into_iter().all(|pid| !is_alive(pid)), "drain leaves nothing behind");
}

/// The process calls `exec` all the time, during which its environment cannot be read.
async fn a_units_background_process_survives_the_repair_of_another_unit() {
    let stage = Stage::set();
    let pids = stage.file("pids");
    let again = stage.file("again");
    std::fs::write(&again, "exec sh $0").unwrap();
    let script = format!("setsid -f sh -c 'echo $$ >> {pids}; exec sh {again}'; exec sleep 1000");
    let lior = stage.run("lior", &script, RestartPolicy::OnWord);
    let background = pids_appear(&pids, 1).await[0];
    let otto = stage.run("otto", "exec sleep 1000", RestartPolicy::OnWord);
    for _ in 0..30 {
        stage.act(&otto, "BROKEN", SerialisedAction::Restart).await.unwrap();
    }
    assert!(is_alive(background) && stage.state(&lior).is_running());
    stage.act(&lior, "BROKEN", SerialisedAction::Stop).await.unwrap();
    assert!(!is_alive(background));
    stage.pid1.drain().await.unwrap();
}

/// A shell command such as `daemon & exec zeta-bft up` leaves `up` with a child process that `up` did not start.
async fn an_inherited_child_process_is_left_alone() {
    let mut earlier = std::process::Command::new("sleep").arg("1000").spawn().unwrap();
    let stage = Stage::set();
    let otto = stage.run("otto", "exec sleep 1000", RestartPolicy::OnWord);
    stage.act(&otto, "BROKEN", SerialisedAction::Restart).await.unwrap();
    stage.pid1.drain().await.unwrap();
    assert!(is_alive(earlier.id()));
    earlier.kill().unwrap();
    earlier.wait().unwrap();
}

async fn a_failing_always_restarted_unit_backs_off() {
    let stage = Stage::set();
    let agent = stage.run("otto/agent", "exit 1", RestartPolicy::Always);
    let waits = |least: u64| {
        let least = Duration::from_millis(least);
        move |state: &UnitState| matches!(state.activity, Activity::AutoRestart { wait, .. } if wait >= least)
    };
    stage.until(&agent, waits(100)).await;
    let state = stage.until(&agent, waits(400)).await;
    assert!(state.restarts >= 2 && state.main_pid.is_none(), "{state:?}");
    stage.pid1.drain().await.unwrap();
    assert_eq!(stage.state(&agent).activity, Activity::Inactive, "no restart outlives the drain");
}

async fn an_always_restarted_unit_whose_repair_failed_is_not_forgotten() {
    let stage = Stage::set();
    let agent = stage.run("otto/agent", "exec sleep 1000", RestartPolicy::Always);
    let pid = stage.pid(&agent);
    let run = SerialisedAction::Run {
        argv: vec!["sh".into(), "-c".into(), format!("kill -9 {pid}; exit 1")],
        limit_ms: 10_000,
    };
    stage.act(&agent, "BROKEN", run).await.unwrap_err();
    stage.until(&agent, |state| state.main_pid.is_some_and(|now| now != pid)).await;
    stage.pid1.drain().await.unwrap();
}
