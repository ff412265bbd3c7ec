//! Tests the status page's up and down bars in a browser.

use crate::browser::Browser;
use crate::page::{assert_fits_a_phone, open};
use crate::stage::committee;
use serde_json::{Value, json};
use zeta_bft::clock;

const MINUTE: u64 = 60_000;
const HOUR: u64 = 60 * MINUTE;
const DAY: u64 = 24 * HOUR;

/// A constructed record. Each persona was up for 20 days, but for an outage 10 days ago, and 6 hours of last night in
/// which the node was off. lior was also down 5 hours ago and then held. The record ends 20 minutes ago.
fn record(now: u64) -> Value {
    let span = |state: &str, from: u64, to: u64| {
        let mut span = json!({ "start_ms": now - from, "end_ms": now - to, "up_ms": 0, "down_ms": 0, "off_ms": 0 });
        span[format!("{state}_ms")] = (from - to).into();
        span
    };
    let outage = |from: u64, to: u64, by: &str| {
        json!({ "start_ms": now - from, "end": { "at_ms": now - to, "by": by }, "down_ms": from - to, "paged": true,
                "cause": { "class": "CRASH", "reason": "exited" }, "repair_count": 1, "merged": 0 })
    };
    let repair = |age: u64, result: &str| json!({ "at_ms": now - age, "action": "restart", "result": result });
    let subject = |last_spans: &[Value], last_outages: &[Value], repairs: &[Value]| {
        let spans = [
            span("up", 20 * DAY, 10 * DAY + HOUR),
            span("down", 10 * DAY + HOUR, 10 * DAY),
            span("up", 10 * DAY, 18 * HOUR),
        ];
        let outages = [outage(10 * DAY + HOUR, 10 * DAY, "recovery")];
        json!({ "spans": ([&spans, last_spans].concat()), "outages": ([&outages, last_outages].concat()),
                "repairs": repairs, "state": "up", "since_ms": now - 3 * HOUR, "is_in_outage": false })
    };

    let quiet = subject(&[span("up", 12 * HOUR, 3 * HOUR)], &[], &[repair(10 * DAY, "helped")]);
    let lior = subject(
        &[span("up", 12 * HOUR, 6 * HOUR), span("down", 6 * HOUR, 5 * HOUR), span("off", 5 * HOUR, 3 * HOUR)],
        &[outage(6 * HOUR, 5 * HOUR, "hold")],
        &[repair(20 * HOUR, "not_run"), repair(9 * HOUR, "unknown"), repair(6 * HOUR, "did_not_help")],
    );
    json!({ "version": 1, "alive_ms": now - 20 * MINUTE, "subjects": { "lior": lior, "otto": quiet, "vera": quiet } })
}

fn choose_hours(browser: &mut Browser, hours: u32) {
    browser.eval(&format!("document.querySelector('#range [value=\"{hours}\"]').click()"));
}

#[test]
fn the_bars_show_outages_repairs_and_unrecorded_time_with_failing_subjects_first() {
    let mut node = committee("");
    node.process = None;
    std::fs::write(node.file("state/warden/outages.json"), record(clock::unix_ms()).to_string()).unwrap();
    let _ = std::fs::remove_file(node.file("run/warden/outages.json"));
    std::fs::remove_file(node.file("log")).unwrap();
    node.start_committee();

    let browser = &mut open(&node);
    browser.await_text("#bars", "lior up 60 min down · 3 repairs · 2 h held or stopped · 6 h not recorded");
    browser.await_text("#bars", "otto up 18 h up · 6 h not recorded");
    assert_eq!(browser.eval("document.querySelectorAll('#bars .bar').length"), 3, "agents have no bar");

    std::fs::write(node.file("error-vera"), "Invalid API key. Please run /login").unwrap();
    browser.await_text("#bars .bar:first-child", "vera down");
    browser.await_text("#subjects tbody tr:first-child", "vera blocked");
    browser.await_text("#events", "not logged in, or credentials refused (paged)");
    browser.screenshot("uptime-day");
    assert_fits_a_phone(browser, "uptime-day-phone");

    choose_hours(browser, 1);
    browser.await_text("#bars", "min not recorded 60 min ago");
    assert!(!browser.text("#bars").contains("repair"));
    browser.screenshot("uptime-hour");

    choose_hours(browser, 720);
    browser.await_text("#bars", "otto up 60 min down · 1 repair · 10 days not recorded");
    let symbols = "new Set([...document.querySelectorAll('#bars .repair')].map(e => getComputedStyle(e, '::before').content)).size";
    assert_eq!(browser.eval(symbols), 4, "each result has a symbol of its own");
    browser.screenshot("uptime-month");

    choose_hours(browser, 24);
    browser.remove_colour();
    browser.screenshot("uptime-day-grey");
    assert_eq!(browser.errors, [""; 0]);
}
