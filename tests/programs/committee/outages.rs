//! Tests the record of outages, through `history --outages`.

use rustix::process::Signal;
use serde_json::{Value, json};
use testkit::committee::{Config, Node, PATIENCE, TestDir, tick};
use testkit::process::kill;
use zeta_bft_host::clock;

const FILE: &str = "state/warden/outages.json";

/// The lines of this `kind` in `history --outages --json`.
fn listed(node: &Node, kind: &str, args: &[&str]) -> Vec<Value> {
    let text = node.ask(&[&["history", "--outages", "--json"], args].concat());
    let lines = text.lines().map(|line| serde_json::from_str::<Value>(line).unwrap());
    lines.filter(|line| line["kind"] == kind).collect()
}

/// Waits until the subject's last outage has `value` at the JSON `pointer`, and returns that outage.
fn await_outage(node: &Node, subject: &str, pointer: &str, value: impl Into<Value>) -> Value {
    let value = value.into();
    let last = || listed(node, "outage", &["--subject", subject]).pop().unwrap_or_default();
    node.wait_until(PATIENCE, &format!("{subject}'s outage has {pointer} {value}"), || {
        last().pointer(pointer) == Some(&value)
    });
    last()
}

#[test]
fn a_repaired_crash_is_recorded_and_kept_but_an_apply_is_no_outage() {
    let config = Config::default().all_personas(&tick("date", "1s"));
    let node = TestDir::new().up(&config, &[]);
    node.ask(&["mode", "observe"]);
    node.ask(&["mode", "act"]);
    node.wait_healthy();
    assert!(node.ask(&["history", "--outages"]).starts_with("no outages found\n"));

    kill(node.pid("lior"), Signal::KILL);
    await_outage(&node, "lior", "/ended_by", "recovery");
    let outage = await_outage(&node, "lior", "/repairs/0/result", "helped");
    assert_eq!(
        json!([outage["fault_class"], outage["repairs"][0]["action"], outage["paged"]]),
        json!(["CRASH", "restart", false])
    );
    assert!(outage["down_ms"].as_u64() > Some(0), "{outage}");
    assert_eq!(listed(&node, "total", &["lior"])[0]["down_ms"], outage["down_ms"]);

    let down_ms = || 1000.0 * node.metric("zeta_bft_subject_downtime_seconds_total", &["\"lior\""]);
    node.wait_until(PATIENCE, "the downtime is counted", || down_ms().round() == outage["down_ms"]);
    let results = ["\"helped\"", "did_not_help"].map(|result| node.metric("zeta_bft_repair_results_total", &[result]));
    assert_eq!(results, [1.0, 0.0]);

    let text = node.ask(&["history", "--outages", "--since", "1h"]);
    assert!(text.contains("  lior down for ") && text.contains("; not paged; restart: helped\n"), "{text}");
    assert_eq!(listed(&node, "outage", &["--since", "2999-01-01"]), Vec::<Value>::new());
    assert_eq!(node.run(&["history", "--outages", "loir"]).status.code(), Some(3));

    let (_, directory) = node.stop(Signal::TERM);
    let node = directory.up(&config, &[]);
    assert_eq!(listed(&node, "outage", &[]), [outage]);
    assert_eq!(listed(&node, "boot", &[]), Vec::<Value>::new(), "a stop is no reboot");
}

#[test]
fn a_logout_is_one_paged_outage_across_a_killed_warden_until_a_hold_ends_it() {
    let directory = TestDir::new();
    let logout = directory.file("logout");
    let script = format!("test ! -e {logout} && exec date; echo Invalid API key. Please run /login >&2; exit 1");
    let node = directory.up(&Config::default().persona("lior", tick(&script, "1s")).observing(), &[]);

    std::fs::write(logout, "").unwrap();
    let open = await_outage(&node, "lior", "/paged", true);
    assert_eq!(json!([open["reason"], open["end"]]), json!(["auth", null]));
    let text = node.ask(&["history", "--outages", "lior"]);
    assert!(text.contains("not logged in, or credentials refused; still down; paged; no repair\n"), "{text}");

    node.replace_warden();
    node.wait_until(PATIENCE, "the outage goes on", || node.ask(&["history", "--outages"]).contains("still down"));
    node.ask(&["hold", "lior", "--reason", "logging in"]);
    assert_eq!(await_outage(&node, "lior", "/ended_by", "hold")["start"], open["start"]);
    assert_eq!(listed(&node, "outage", &[]).len(), 1);
    assert_eq!(listed(&node, "boot", &[]), Vec::<Value>::new(), "a crash of the warden is no reboot");
    assert!(!std::fs::read_to_string(node.file(FILE)).unwrap().contains("API key"));

    kill(node.pid("otto"), Signal::KILL);
    await_outage(&node, "otto", "/repairs/0/result", "not_run");
}

#[test]
fn a_record_that_cannot_be_written_stops_no_repair() {
    let node = TestDir::new().up(&Config::default(), &[]);
    node.wait_until(PATIENCE, "a directory takes the file's place", || {
        let _ = std::fs::remove_file(node.file(FILE));
        std::fs::create_dir(node.file(FILE)).is_ok()
    });

    let old = node.unit("lior");
    kill(node.pid("lior"), Signal::KILL);
    node.wait_replaced("lior", &old);
    await_outage(&node, "lior", "/repairs/0/action", "restart");
    node.wait_until(PATIENCE, "the warden logs it", || node.log().contains("cannot store the record of outages"));
}

/// The record and the marker are constructed: lior was down when the power failed, in an earlier boot.
#[test]
fn a_power_cut_is_listed_once_with_its_gap_and_in_the_outage_that_spans_it() {
    let since_boot = clock::now().saturating_since(Default::default());
    let booted_ms = clock::unix_ms() - u64::try_from(since_boot.as_millis()).unwrap();
    let alive_ms = booted_ms - 46 * 60_000 - 30_000;
    let outage = json!({ "start_ms": alive_ms - 20_000, "end": null, "down_ms": 0, "cause": null, "repair_count": 0,
                         "paged": false, "merged": 0 });
    let lior = json!({ "spans": [], "state": "down", "since_ms": alive_ms - 20_000, "outages": [outage],
                       "is_in_outage": true, "repairs": [] });
    let record = json!({ "version": 1, "alive_ms": alive_ms, "boot_id": "0123", "subjects": { "lior": lior } });

    let config = Config::default().all_personas(&tick("date", "1s"));
    let (_, directory) = TestDir::new().up(&config, &[]).stop(Signal::TERM);
    let marker = directory.file("state/warden/running");
    assert!(!std::fs::exists(&marker).unwrap(), "a stop removes the marker");
    std::fs::write(marker, "0123").unwrap();
    std::fs::write(directory.file(FILE), record.to_string()).unwrap();
    let _ = std::fs::remove_file(directory.file("run/warden/outages.json"));

    let node = directory.up(&config, &[]);
    let outage = await_outage(&node, "lior", "/ended_by", "recovery");
    assert!(outage["spans_reboot"] == true && outage["down_ms"].as_u64() < Some(46 * 60_000), "{outage}");

    node.replace_warden();
    let boots = listed(&node, "boot", &[]);
    assert_eq!(json!([boots.len(), boots[0]["unclean"], boots[0]["gap_exact"]]), json!([1, true, false]));
    assert_eq!(boots[0]["gap_ms"].as_u64().unwrap() / 60_000, 46);

    let text = node.ask(&["history", "--outages"]);
    let lines: Vec<_> = text.lines().collect();
    assert!(lines[0].ends_with("; not paged; spans a reboot, whose gap is not counted; no repair"), "{text}");
    assert!(lines[1].ends_with("Z  the node booted without a clean shutdown, after a gap of at most 47 min"), "{text}");
    assert_eq!(listed(&node, "boot", &["--since", "2999-01-01"]), Vec::<Value>::new());
}

#[test]
fn a_subject_that_fails_again_while_its_page_is_open_stays_one_line() {
    let directory = TestDir::new();
    let logout = directory.file("logout");
    let script = format!("test ! -e {logout} && exec date; echo Invalid API key. Please run /login >&2; exit 1");
    let node = directory.up(&Config::default().persona("lior", tick(&script, "1s")).observing(), &[]);
    let fail_until = |pointer: &str| {
        std::fs::write(&logout, "").unwrap();
        await_outage(&node, "lior", "/end", Value::Null);
        await_outage(&node, "lior", pointer, true);
        std::fs::remove_file(&logout).unwrap();
        await_outage(&node, "lior", "/ended_by", "recovery");
    };

    fail_until("/paged");
    node.wait_until(PATIENCE, "the first page is resolved", || node.log().contains("page resolved"));

    // A fault that has returned keeps its page open for a minute, which outlasts the recovery of 10 s.
    fail_until("/paged");
    node.wait_until(PATIENCE, "lior has recovered", || {
        let record: Value = serde_json::from_str(&std::fs::read_to_string(node.file(FILE)).unwrap()).unwrap();
        record["subjects"]["lior"]["outages"][1]["end"].is_object()
            && record["subjects"]["lior"]["is_in_outage"] == false
    });
    fail_until("/shares_page");

    let shared: Vec<_> = listed(&node, "outage", &["lior"]).iter().map(|row| row["shares_page"].clone()).collect();
    assert_eq!(shared, [false, false, true]);
    let text = node.ask(&["history", "--outages", "lior"]);
    assert!(text.matches("; paged;").count() == 2 && text.matches(" down for ").count() == 2, "{text}");
    assert!(text.contains(" in 2 outages: not logged in"), "{text}");
}

#[test]
fn an_agent_that_exits_to_load_new_settings_says_so_and_has_no_outage() {
    let node = TestDir::new().up(&Config::default(), &[]);
    std::fs::create_dir_all(node.file("etc/conf.d")).unwrap();
    std::fs::write(node.file("etc/conf.d/ladder.toml"), "[[personas.vera.ladder]]\naction = 'page'\n").unwrap();

    node.replace_warden();
    node.wait_healthy();
    assert_eq!(node.log().matches("exit=Code(75)").count(), 3, "{}", node.log());
    assert_eq!(listed(&node, "outage", &[]), Vec::<Value>::new());
}
