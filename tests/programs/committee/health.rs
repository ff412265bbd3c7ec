//! Tests how `quorum`, `explain`, pages and metrics report health.

use super::rollback::{GOOD, publish, stdout};
use rustix::process::Signal;
use serde_json::Value;
use testkit::committee::{Config, Node, PATIENCE, TestDir, lines_in, tick};
use testkit::process::kill;

fn explain(node: &Node, subject: &str) -> Value {
    serde_json::from_str(&node.ask(&["explain", subject, "--json"])).unwrap()
}

#[test]
fn in_observe_mode_a_killed_persona_is_still_reported_as_failing() {
    let node = TestDir::new().up(&Config::default().observing(), &["--drill"]);
    kill(node.pid("lior"), Signal::KILL);
    node.wait_until(PATIENCE, "the warden has nothing more to do about lior", || {
        let recorded = !node.history().is_empty();
        let quorum = node.quorum();
        recorded && quorum.state("lior") == "healthy" && quorum.subject("lior")["health"] == "failing"
    });
    for _ in 0..20 {
        let quorum = node.quorum();
        assert!(quorum.code != 0 && quorum.subject("lior")["health"] != "ok", "{quorum}");
    }
    let text = node.ask(&["explain", "lior"]);
    assert!(text.starts_with("lior: failing: the process was killed"), "{text}");
    assert!(text.contains("killed by signal 9") && text.contains("this node is in observe mode"), "{text}");
    assert!(!text.contains("healthy"), "{text}");
    let gauge = |health| node.metric("zeta_bft_subject_health", &["subject=\"lior\"", health]);
    node.wait_until(PATIENCE, "the metric shows it", || gauge("\"failing\"") == 1.0 && gauge("\"ok\"") == 0.0);
}

#[test]
fn a_long_tick_shows_its_duration_and_the_age_of_the_last_good_tick() {
    let directory = TestDir::new();
    let script = format!("date; mkdir {} 2>/dev/null || sleep 600", directory.file("ticked"));
    let node = directory.up(&Config::default().persona("lior", tick(&script, "100ms")), &[]);
    node.wait_until(PATIENCE, "the tick has run for 2 s", || {
        explain(&node, "lior")["running_tick_age_ms"].as_u64() > Some(2000)
    });
    let lior = explain(&node, "lior");
    assert!(lior["last_good_tick_age_ms"].as_u64() > lior["running_tick_age_ms"].as_u64(), "{lior}");
    assert_eq!(lior["health"], "ok");
}

/// Constructed secrets. `§` stands for the secret part, so that scanners do not report this file.
const SECRETS: &str = "token=§ hooks.slack.com/§ tskey-§ sk_live_§ xoxb-§ glpat-§ hvs.§ curl -u a:§ mysql -p§ \
    --password § DB_PASS=§ https://a:§@db?sig=§ X-Api-Key: § Cookie: id=§";

#[test]
fn failing_ticks_page_with_their_masked_error_and_a_later_crash_is_still_repaired() {
    let directory = TestDir::new();
    let broken = directory.file("broken");
    let paged = directory.file("paged");
    let secrets = SECRETS.replace('§', "hunter2hunter2");
    let error = format!(r"\033[31mError: Cannot find module $(id) {secrets}\033[0m\n");
    let script = format!("test ! -e {broken} && exec date; printf '{error}' >&2; exit 7");
    let ladder = format!(
        "[[personas.lior.ladder]]\naction = 'restart'\n[[personas.lior.ladder]]\naction = 'run'\n\
         argv = ['/bin/sh', '-c', 'echo \"step failed: $0\"; exit 1', '{secrets}']\n"
    );

    publish(directory.path(), "claude", "1.0.0", GOOD);
    let dir = directory.path().display();
    let otto = format!(
        "harness = 'claude'\nprogram = '{dir}/claude'\nworking_dir = '{dir}'\ntick_interval = '1s'\nbrief = true\n"
    );
    let config = Config::default().persona("lior", tick(&script, "200ms")).persona("otto", otto);
    let node = directory.up(&config.with(&ladder).paging(&paged), &[]);
    std::fs::write(&broken, "").unwrap();
    node.wait_until(PATIENCE, "the ladder is spent", || lines_in(&paged) > 0);

    let masked = SECRETS.replace("id=§", "§").replace('§', "[masked]").replace("a:[masked]@", "[masked]@");
    let masked = ["tskey-", "sk_live_", "xoxb-", "glpat-", "hvs."].iter().fold(masked, |text, it| text.replace(it, ""));
    let line = &*format!("Error: Cannot find module $(id) {masked}");
    let page = std::fs::read_to_string(&paged).unwrap();
    assert!(page.starts_with("test: "), "{page}");
    for part in [line, "Exit: status 7", "zeta-bft release lior"] {
        assert!(page.contains(part), "{page}");
    }
    let lior = explain(&node, "lior");
    assert!(lior["node"] == "test" && lior["error_line"] == line && lior["exit_code"] == 7, "{lior}");
    assert!(lior["subject"]["health"] == "failing" && lior["subject"]["held_by"] == "ladder", "{lior}");

    let briefs = || std::fs::read_to_string(node.file("prompts")).unwrap_or_default();
    node.wait_until(PATIENCE, "a brief has the step", || briefs().contains(" run: failed [hidden"));
    assert!(!briefs().contains("step failed") && !briefs().contains("hunter2"), "{}", briefs());
    let status = stdout(&node, &["status"]);
    let history = stdout(&node, &["history", "--json"]);
    for text in [page, status, history, stdout(&node, &["explain", "lior"])] {
        assert!(text.contains("mysql -p[masked]") && !text.contains("hunter2"), "{text}");
    }

    std::fs::remove_file(&broken).unwrap();
    node.wait_healthy();
    assert_eq!(explain(&node, "lior")["error_line"], Value::Null);
    let old = node.unit("lior");
    kill(node.pid("lior"), Signal::KILL);
    node.wait_replaced("lior", &old);
    assert_eq!(node.quorum().subject("lior")["budget"], 4, "the two steps that did not help came back");
}
