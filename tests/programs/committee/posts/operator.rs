//! Tests that the operator's holds and stops apply to a persona even after it has failed over to another vendor.

use super::*;
use rustix::process::Signal;
use std::io::{Read as _, Write as _};
use std::os::unix::net::{UnixListener, UnixStream};
use std::time::Duration;
use testkit::process::kill;

/// Waits for the current tick of `persona` to end, then asserts that it starts no new one during three ticks of lior.
fn assert_stops(node: &Node, persona: &str) {
    node.wait_until(PATIENCE, "its tick is ended", || !is_running(node, persona));
    let before = ticks(node, persona).len();
    (0..3).for_each(|_| drop(await_tick(node, "lior", "google-gemini")));
    assert_eq!(ticks(node, persona).len(), before);
}

#[test]
fn operator_holds_and_stops_apply_to_guard_posts_and_to_personas_on_a_fallback_vendor() {
    let node = start("");
    set(&node, "down-anthropic");
    await_tick(&node, "otto", "openai");
    await_long_tick(&node, "otto");
    let stdout = node.ask(&["hold", "otto", "--reason", "test"]);
    assert!(stdout.contains("the hold also stops the ticks of otto on every vendor"), "{stdout}");
    await_row(&node, "otto", "why", "otto is held by the operator");
    node.replace_warden();
    assert_stops(&node, "otto");
    node.ask(&["release", "otto"]);
    await_tick(&node, "otto", "openai");

    kill(node.pid("otto"), Signal::TERM);
    await_row(&node, "otto", "why", "the unit of otto is stopped or disabled");
    kill(node.pid("post-3"), Signal::TERM);
    node.wait_until(PATIENCE, "post 3 is down", || board(&node)["posts"][2]["state"] == "down");
    assert_stops(&node, "otto");
    assert_eq!((node.unit("post-3").main_pid, node.receipts().len()), (None, 0));
    assert_exclusive_and_remembered(&node, "otto");
}

/// Replaces `socket` with a proxy that delays everything that the server sends. Existing connections are unaffected.
fn delay_answers(socket: &str, delay: Duration) {
    let moved = std::path::Path::new(socket).with_extension("real");
    std::fs::rename(socket, &moved).unwrap();
    let listener = UnixListener::bind(socket).unwrap();
    let forward = |from: &UnixStream, to: &UnixStream, delay| {
        let mut from = from.try_clone().unwrap();
        let mut to = to.try_clone().unwrap();
        std::thread::spawn(move || {
            let mut bytes = vec![0; 1 << 20];
            while let Ok(length @ 1..) = from.read(&mut bytes) {
                std::thread::sleep(delay);
                let _ = to.write_all(&bytes[..length]);
            }
            to.shutdown(std::net::Shutdown::Both)
        });
    };
    std::thread::spawn(move || {
        for client in listener.incoming().flatten() {
            let Ok(server) = UnixStream::connect(&moved) else { return };
            forward(&client, &server, Duration::ZERO);
            forward(&server, &client, delay);
        }
    });
}

#[test]
fn a_hold_and_a_release_reach_the_guard_posts_from_a_warden_that_always_answers_late() {
    let node = start("");
    delay_answers(&node.file("run/warden/inspect.sock"), Duration::from_millis(500));
    for post in ["post-1", "post-2", "post-3"] {
        let old = node.unit(post).incarnation;
        kill(node.pid(post), Signal::KILL);
        node.wait_until(PATIENCE, "the post is restarted", || node.unit(post).incarnation != old);
    }
    await_tick(&node, "lior", "google-gemini");
    node.ask(&["hold", "otto", "--reason", "test"]);
    await_row(&node, "otto", "why", "otto is held by the operator");
    assert_stops(&node, "otto");
    node.ask(&["release", "otto"]);
    await_tick(&node, "otto", "anthropic");
}

#[test]
fn the_hold_command_waits_for_running_ticks_to_end() {
    let node = start("");
    for (target, personas) in [("otto", &["otto"][..]), ("post-3", &["vera"]), ("--all", &["otto", "lior", "vera"])] {
        personas.iter().for_each(|persona| drop(await_long_tick(&node, persona)));
        let output = node.run(&["hold", target, "--reason", "test"]);
        let running: Vec<_> = personas.iter().filter(|persona| is_running(&node, persona)).collect();
        assert!(running.is_empty(), "{running:?} still running after `hold {target}`");
        assert_eq!((output.status.code(), String::from_utf8_lossy(&output.stderr).as_ref()), (Some(0), ""));
        node.ask(&["release", target]);
    }
}

#[test]
fn hold_warns_if_a_tick_cannot_be_ended() {
    let directory = TestDir::new();
    let config = config(&directory, "").observing();
    let node = directory.up(&config, &["--drill"]);
    await_tick(&node, "otto", "anthropic");
    await_long_tick(&node, "otto");
    let frozen = testkit::committee::Frozen::new(&[node.pid("otto")]);
    let output = node.run(&["hold", "otto", "--reason", "test"]);
    let warning = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success() && warning.contains("a tick may still be running"), "{warning}");
    drop(frozen);
    node.wait_until(PATIENCE, "the tick has ended", || board(&node)["on_hold"][0] == "otto");
}

#[test]
fn a_stopped_persona_does_not_fail_over_and_a_reserve_persona_can_be_held() {
    let node = start("[personas.nova]\ntick_interval = '700ms'\npreferences.model_lines = ['openai']\n");
    assert_eq!(board(&node)["reserves"][0], "nova");
    await_long_tick(&node, "otto");
    kill(node.pid("otto"), Signal::TERM);
    assert_eq!(await_tick(&node, "nova", "openai").post, "2");
    await_long_tick(&node, "nova");
    node.ask(&["hold", "nova", "--reason", "test"]);
    assert!(!is_running(&node, "nova"));
    assert_stops(&node, "nova");
    node.ask(&["release", "nova"]);
    await_tick(&node, "nova", "openai");
    assert!(ticks(&node, "otto").iter().all(|tick| tick.line == "anthropic"));
}

#[test]
fn with_the_example_posts_toml_a_persona_moves_to_another_vendor_and_back() {
    let directory = TestDir::new();
    let node = directory.up_from_file(&testkit::in_repository("deploy/examples/posts.toml"), &[]);
    node.wait_until(PATIENCE, "otto has a memory", || !memory_versions(&node, "otto").is_empty());
    set(&node, "state/wrap-otto/down");
    await_row(&node, "otto", "model_line", "openai");
    clear(&node, "state/wrap-otto/down");
    await_row(&node, "otto", "why", "home assignment");
}

#[test]
fn a_persona_stays_held_if_the_guard_posts_state_is_damaged_while_the_warden_is_frozen() {
    let node = start("");
    node.ask(&["hold", "otto", "--reason", "test"]);
    await_row(&node, "otto", "why", "otto is held by the operator");
    assert_stops(&node, "otto");
    let before = ticks(&node, "otto").len();
    let _frozen = testkit::committee::Frozen::new(&[node.warden().unwrap()]);
    await_tick(&node, "lior", "google-gemini");
    node.wait_until(PATIENCE, "the posts notice the damage", || {
        let noticed = std::path::Path::new(&node.file("state/posts/state.json.damaged")).exists();
        if !noticed {
            set(&node, "state/posts/state.json");
        }
        noticed
    });
    assert_stops(&node, "otto");
    assert_eq!(ticks(&node, "otto").len(), before);
}

#[test]
fn a_held_persona_does_not_tick_after_a_restart_that_lost_the_guard_posts_state() {
    let node = start("");
    node.ask(&["hold", "otto", "--reason", "test"]);
    assert_stops(&node, "otto");
    let before = ticks(&node, "otto").len();
    let (_, directory) = node.stop(Signal::TERM);
    std::fs::remove_dir_all(directory.file("state/posts")).unwrap();
    let config = config(&directory, "");
    let node = directory.up_unchecked(&config, &["--drill"]);
    assert_stops(&node, "otto");
    assert_eq!(ticks(&node, "otto").len(), before);
}

#[test]
fn releasing_or_restarting_a_persona_ends_its_wait_for_a_vendors_quota() {
    let node = start("");
    for restart in [false, true] {
        set(&node, "quota-anthropic");
        await_row(&node, "otto", "why", "failover: anthropic is out of quota");
        clear(&node, "quota-anthropic");
        let until: jiff::Timestamp = board(&node)["cooldowns"][0]["until"].as_str().unwrap().parse().unwrap();
        let wait = until.as_second() - i64::try_from(zeta_bft_host::clock::since_unix_epoch().as_secs()).unwrap();
        assert!((600..=900).contains(&wait), "{wait} s");
        if restart {
            kill(node.pid("otto"), Signal::KILL);
        } else {
            node.ask(&["release", "otto"]);
        }
        await_row(&node, "otto", "why", "home assignment");
    }
}

#[test]
fn a_personas_oversized_memory_is_reported_until_a_later_tick_saves_all_of_it() {
    let node = start("");
    set(&node, "big-otto");
    let stdout = |command| String::from_utf8_lossy(&node.run(&[command]).stdout).into_owned();
    node.wait_until(PATIENCE, "`status` shows the refusal", || stdout("status").contains("big was not saved"));
    assert!(stdout("posts").contains("otto: memory: big was not saved"));
    node.wait_until(PATIENCE, "the warden shows it too", || node.quorum().view["status"] == "degraded");
    clear(&node, "big-otto");
    node.wait_until(PATIENCE, "the refusal is gone", || !stdout("status").contains("not saved"));
}
