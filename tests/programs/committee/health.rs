//! Tests how `quorum`, `explain`, pages and metrics report health.

use super::node::{Config, Node, PATIENCE, TestDir, lines_in, tick};
use super::process::kill;
use rustix::process::Signal;
use serde_json::Value;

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
    assert!(text.contains("killed by signal 9") && text.contains("Observe mode repairs nothing"), "{text}");
    assert!(!text.contains("healthy"), "{text}");
    let gauge = |health| node.metric("zeta_bft_subject_health", &["subject=\"lior\"", health]);
    node.wait_until(PATIENCE, "the metric shows it", || gauge("\"failing\"") == 1.0 && gauge("\"ok\"") == 0.0);
}

#[test]
fn a_long_tick_shows_its_duration_and_the_age_of_the_last_good_tick() {
    let folder = TestDir::new();
    let script = format!("date; mkdir {} 2>/dev/null || sleep 600", folder.file("ticked"));
    let node = folder.up(&Config::default().persona("lior", tick(&script, "100ms")), &[]);
    node.wait_until(PATIENCE, "the tick has run for 2 s", || {
        explain(&node, "lior")["running_tick_age_ms"].as_u64() > Some(2000)
    });
    let lior = explain(&node, "lior");
    assert!(lior["last_good_tick_age_ms"].as_u64() > lior["running_tick_age_ms"].as_u64(), "{lior}");
    assert_eq!(lior["health"], "ok");
}

#[test]
fn failing_ticks_page_with_their_error_and_a_later_crash_is_still_repaired() {
    let folder = TestDir::new();
    let broken = folder.file("broken");
    let paged = folder.file("paged");
    let error = r"\033[31mError: Cannot find module $(id) token=hunter2hunter2\033[0m\n";
    let script = format!("test ! -e {broken} && exec date; printf '{error}' >&2; exit 7");
    let config = Config::default().persona("lior", tick(&script, "200ms"));
    let node = folder.up(&config.with("[[personas.lior.ladder]]\naction = \"restart\"\n").paging(&paged), &[]);
    std::fs::write(&broken, "").unwrap();
    node.wait_until(PATIENCE, "the ladder is spent", || lines_in(&paged) > 0);

    let line = "Error: Cannot find module $(id) token=[masked]";
    let page = std::fs::read_to_string(&paged).unwrap();
    assert!(page.starts_with("test: "), "{page}");
    for part in [line, "Exit: status 7", "zeta-bft release lior"] {
        assert!(page.contains(part), "{page}");
    }
    let lior = explain(&node, "lior");
    assert!(lior["node"] == "test" && lior["error_line"] == line && lior["exit_code"] == 7, "{lior}");
    assert!(lior["subject"]["health"] == "failing" && lior["subject"]["held_by"] == "ladder", "{lior}");

    std::fs::remove_file(&broken).unwrap();
    node.wait_healthy();
    assert_eq!(explain(&node, "lior")["error_line"], Value::Null);
    let old = node.unit("lior");
    kill(node.pid("lior"), Signal::KILL);
    node.wait_replaced("lior", &old);
    assert_eq!(node.quorum().subject("lior")["budget"], 3);
}
