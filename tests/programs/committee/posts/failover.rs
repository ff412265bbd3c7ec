//! Tests that a persona's ticks move to another vendor when its own vendor or wrapper fails.

use super::*;
use std::time::Duration;
use testkit::committee::{Frozen, lines_in};

#[test]
fn a_persona_fails_over_with_its_memory_and_identity_and_comes_back() {
    let directory = TestDir::new();
    std::fs::write(directory.file("token"), "ottos-token\n").unwrap();
    let tables = format!(
        "[model_lines.openai.tiers]\nhigh = {{ model = 'large' }}\n[personas.otto.identity]\ngit_email = 'otto@example.org'\n\
         token = {{ file = '{}', env = 'OTTO_TOKEN', model_lines = ['anthropic'] }}\n",
        directory.file("token")
    );
    let config = config(&directory, &tables);
    let node = directory.up(&config, &[]);
    await_tick(&node, "otto", "anthropic");
    assert!(read(&node, "env-otto-anthropic").contains("OTTO_TOKEN=ottos-token\n"));

    set(&node, "down-anthropic");
    let moved = await_tick(&node, "otto", "openai");
    let failed = ticks(&node, "otto").into_iter().find(|tick| tick.result == "down").unwrap();
    println!("from the failed tick to the next one: {} ms", moved.at_ms - failed.at_ms);
    let env = read(&node, "env-otto-openai");
    for variable in
        ["GIT_AUTHOR_NAME=otto", "GIT_AUTHOR_EMAIL=otto@example.org", "ZETA_BFT_MODEL=large", "ZETA_BFT_POST=2"]
    {
        assert!(env.lines().any(|line| line == variable), "{variable} is missing");
    }
    assert!(!env.contains("ottos-token"));
    await_row(&node, "otto", "why", "failover: anthropic is down");
    node.wait_until(PATIENCE, "two vendors work", || node.metric("zeta_bft_posts_vendors_working", &[]) == 2.0);
    assert_eq!(node.quorum().view["posts"]["staffed"], 3);

    clear(&node, "down-anthropic");
    await_row(&node, "otto", "why", "home assignment");
    await_tick(&node, "otto", "anthropic");
    assert_exclusive_and_remembered(&node, "otto");
    let mut writers: Vec<_> =
        memory_versions(&node, "otto").iter().map(|version| version["written_by"].clone()).collect();
    writers.dedup();
    assert_eq!(writers, ["anthropic", "openai", "anthropic"]);
    node.ask(&["posts", "memory", "otto", "--revert", "1"]);
    assert!(memory_versions(&node, "otto").iter().any(|version| version["written_by"] == "operator"));
    assert!(node.receipts().is_empty(), "an outage is no reason for a repair");
}

#[test]
fn a_wrapper_stays_healthy_while_idle_or_while_running_another_personas_failing_ticks() {
    let directory = TestDir::new();
    // Make lior run its ticks in vera's wrapper, and leave lior's own wrapper idle. vera ticks only once, so no
    // successful tick interrupts lior's series of failures in vera's wrapper.
    let rarely = format!("{}working_dir = '{}'\n", tick(SCRIPT, "1h"), directory.path().display());
    let config = config(&directory, "[personas.lior.preferences]\nmodel_lines = ['openai']\n").persona("vera", rarely);
    let node = directory.up(&config, &[]);
    set(&node, "bad-lior-openai");
    let failures = || ticks(&node, "lior").iter().filter(|tick| tick.result == "bad").count();
    node.wait_until(PATIENCE, "the guest has failed five times", || failures() >= 5);
    let quorum = node.quorum();
    assert_eq!([&quorum.subject("vera")["health"], &quorum.subject("lior")["health"]], ["ok", "ok"], "{quorum}");
    assert!(node.receipts().is_empty());
    assert_eq!(board(&node)["cooldowns"][0]["error"], "cannot parse the prompt");
}

#[test]
fn with_all_vendors_down_the_guard_posts_retry_less_often_and_page_once() {
    let node = start("");
    PERSONAS.iter().for_each(|(_, line)| set(&node, &format!("down-{line}")));
    let pages = || read(&node, "pages").lines().filter(|page| page.contains("guard posts staffed")).count();
    node.wait_until(PATIENCE, "it pages", || pages() > 0);
    assert!(read(&node, "pages").contains("0 of 3 guard posts staffed, 0 vendors working"));
    let before = lines_in(&node.file("ticks"));
    node.holds_for(Duration::from_secs(4), "one page", || pages() == 1);
    assert!(lines_in(&node.file("ticks")) - before <= 12, "four placements, each tried every two seconds at most");
    node.wait_until(PATIENCE, "no post is staffed between two attempts", || {
        node.run(&["posts"]).status.code() == Some(1) && node.metric("zeta_bft_posts_staffed", &[]) == 0.0
    });
    clear(&node, "down-openai");
    await_tick(&node, "otto", "openai");
}

#[test]
fn a_model_of_another_vendor_diagnoses_a_persona_whose_repairs_all_failed() {
    let node = start("[[personas.otto.ladder]]\naction = 'restart'\n[[personas.otto.ladder]]\naction = 'page'\n");
    set(&node, "bad-otto-anthropic");
    await_tick(&node, "otto", "openai");
    assert!(ticks(&node, "otto").iter().filter(|tick| tick.result == "bad").count() >= 3, "a quorum decides");
    node.wait_until(PATIENCE, "`explain` has a diagnosis", || node.ask(&["explain", "otto"]).contains("Diagnosis by"));
    let explained = node.ask(&["explain", "otto"]);
    assert!(explained.contains("(model output, not verified)\n  > The prompt is wrong.\n"), "{explained}");
    let json: Value = serde_json::from_str(&node.ask(&["explain", "otto", "--json"])).unwrap();
    assert_eq!(json["diagnosis"]["model_output"], true);
    let asked = ["otto", "lior", "vera"].map(|persona| read(&node, &format!("incident-{persona}")));
    assert!(asked[0].is_empty() && asked[1].is_empty() != asked[2].is_empty(), "{asked:?}");
    for part in ["Your incident: otto", "sudo zeta-bft explain otto", "Tried:", " restart: ", "On hold"] {
        assert!(asked.concat().contains(part), "{part} is missing in {asked:?}");
    }
    assert!(!asked.concat().contains("cannot parse the prompt"), "otto's error stays with its vendor: {asked:?}");
    assert_eq!(node.intents("otto").len(), 1);
}

#[test]
fn a_steps_output_and_a_note_reach_neither_another_vendor_nor_the_status_page() {
    let step = "action = 'run'\nargv = ['/bin/sh', '-c', 'echo Error: the salary; exit 1']";
    let node = start(&format!("[[personas.otto.ladder]]\n{step}\n[[personas.otto.ladder]]\naction = 'page'\n"));
    set(&node, "bad-otto-anthropic");
    node.wait_until(PATIENCE, "`explain` has a diagnosis", || node.ask(&["explain", "otto"]).contains("Diagnosis by"));
    assert!(node.ask(&["explain", "otto"]).contains("the salary"));

    let brief = read(&node, "incident-lior") + &read(&node, "incident-vera");
    assert!(brief.contains(" run: failed [hidden") && !brief.contains("salary"), "{brief}");

    let status_page = || node.get("agent-lior", "/status.json");
    node.wait_until(PATIENCE, "the status page lists the note", || status_page().contains("Diagnosis by"));
    let public = status_page() + &read(&node, "run/post-1/board.json");
    assert!(
        public.contains("incidents") && !public.contains("salary") && !public.contains("The prompt is"),
        "{public}"
    );
}

#[test]
fn a_post_is_staffed_again_before_its_next_tick_once_its_wrapper_recovers() {
    let directory = TestDir::new();
    let options = format!("{}working_dir = '{}'\n", tick(SCRIPT, "1h"), directory.path().display());
    let node = directory.up(&Config::default().all_personas(&options).observing().with("[posts]\n"), &[]);
    let await_staffed = |count: usize| {
        let staffed = || board(&node)["posts"].as_array().unwrap().iter().filter(|row| row["staffed"] == true).count();
        node.wait_until(PATIENCE, &format!("{count} posts are staffed"), || staffed() == count);
    };
    node.wait_until(PATIENCE, "lior ticks", || !ticks(&node, "lior").is_empty());
    assert_exclusive_and_remembered(&node, "lior");
    await_staffed(3);
    let hung = Frozen::new(&[node.pid("lior")]);
    await_staffed(2);
    drop(hung);
    await_staffed(3);
    assert_eq!(ticks(&node, "lior").len(), 1);
}
