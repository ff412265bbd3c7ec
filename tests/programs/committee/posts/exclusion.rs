//! Tests that killed or suspended processes and damaged state never make a persona run twice or lose its memory.

use super::*;
use rustix::process::Signal;
use std::time::Duration;
use testkit::committee::Frozen;
use testkit::process::kill;

/// A config fragment that moves personas between guard posts (the services that schedule ticks) every 900 ms. It
/// stresses the protection against overlapping ticks, because a post often gets a persona whose previous tick is still
/// running.
const ROTATION: &str = "[posts.rotation]\ninterval = '900ms'\n";

#[test]
fn a_kill_during_a_tick_neither_loses_memory_nor_runs_a_persona_twice() {
    let node = start(ROTATION);
    for victim in ["post", "otto", "both"] {
        let tick = await_long_tick(&node, "otto");
        let post = format!("post-{}", tick.post);
        let subjects = [(post.as_str(), "otto"), ("otto", "post")].into_iter().filter(|(_, spared)| *spared != victim);
        let killed: Vec<_> = subjects.map(|(subject, _)| (subject, node.unit(subject))).collect();
        killed.iter().for_each(|(subject, _)| kill(node.pid(subject), Signal::KILL));
        node.wait_until(PATIENCE, "otto ticks again", || ticks(&node, "otto").pop().unwrap().instance != tick.instance);
        clear(&node, "slow-otto");
        killed.iter().for_each(|(subject, old)| node.wait_replaced(subject, old));
        assert_exclusive_and_remembered(&node, "otto");
    }
}

#[test]
fn other_guard_posts_keep_running_ticks_while_one_post_and_the_warden_are_frozen() {
    let node = start(ROTATION);
    let tick = await_long_tick(&node, "otto");
    let frozen = Frozen::new(&[node.pid(&format!("post-{}", tick.post)), node.warden().unwrap()]);
    // Simulate the guard post being suspended in the middle of a state update, by creating the temporary file that it
    // would leave.
    set(&node, "state/posts/draft-0");
    await_tick(&node, "vera", "openai");
    let next = await_tick(&node, "otto", "anthropic");
    assert_ne!(next.post, tick.post, "the wrapper ended the frozen post's tick, and another post took over");
    clear(&node, "slow-otto");
    drop(frozen);
    node.wait_until(PATIENCE, "three posts are staffed", || board(&node)["staffed"] == 3);
    assert_exclusive_and_remembered(&node, "otto");
}

#[test]
fn a_tick_survives_a_wrapper_that_is_late_by_several_seconds() {
    let node = start("");
    let tick = await_long_tick(&node, "otto");
    let same_tick_runs = || is_running(&node, "otto") && ticks(&node, "otto").pop().unwrap().instance == tick.instance;
    // Stall the agents along with otto's wrapper, as an overloaded node would. Otherwise they would vote to restart the
    // wrapper as hung.
    let frozen = Frozen::new(&["otto/agent", "lior/agent", "vera/agent", "otto"].map(|subject| node.pid(subject)));
    node.holds_for(Duration::from_secs(5), "the tick runs during the stall", same_tick_runs);
    drop(frozen);
    node.holds_for(Duration::from_secs(2), "the tick runs after the stall", same_tick_runs);
}

#[test]
fn a_damaged_scheduler_state_file_ends_a_failover_without_running_a_persona_twice() {
    let node = start("");
    set(&node, "down-anthropic");
    await_tick(&node, "otto", "openai");
    let tick = await_long_tick(&node, "otto");
    clear(&node, "down-anthropic");
    let damage = || std::fs::write(node.file("state/posts/state.json"), "{\"format\":1,\"sta").unwrap();
    node.wait_until(PATIENCE, "a post notices the damage", || {
        let noticed = !read(&node, "state/posts/state.json.damaged").is_empty();
        if !noticed {
            damage();
        }
        noticed
    });
    node.wait_until(PATIENCE, "a warning is logged", || node.log().contains("falling back to home assignments"));
    await_tick(&node, "lior", "google-gemini");
    await_tick(&node, "lior", "google-gemini");
    assert_eq!(ticks(&node, "otto").pop().unwrap().instance, tick.instance);
    clear(&node, "slow-otto");
    await_tick(&node, "otto", "anthropic");
    assert_exclusive_and_remembered(&node, "otto");
}

#[test]
fn a_wrapper_refuses_a_tick_request_from_a_process_that_is_not_a_guard_post() {
    use zeta_bft_net::v1::RunRequest;
    use zeta_bft_net::v1::host_service_client::HostServiceClient;
    let node = start("");
    let socket = node.paths.wrapper_socket(&zeta_bft_core::protocol::types::PersonaId::new("vera").unwrap());
    let refusal = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(async {
        let channel = zeta_bft_net::grpc::client::connect(&socket).await.unwrap().channel;
        HostServiceClient::new(channel).run(tokio_stream::once(RunRequest::default())).await.unwrap_err()
    });
    assert_eq!(refusal.code(), tonic::Code::PermissionDenied);
}
