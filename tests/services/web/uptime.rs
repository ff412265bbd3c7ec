//! Tests the status page's bars and its list of outages in a browser.

use crate::browser::Browser;
use crate::page::{assert_fits_a_phone, open};
use crate::stage::committee;
use serde_json::{Value, json};
use testkit::local::Node;
use zeta_bft_host::clock;

const MINUTE: u64 = 60_000;
const HOUR: u64 = 60 * MINUTE;
const DAY: u64 = 24 * HOUR;

/// A constructed record. Each persona was up for 20 days, but for an outage 10 days ago, and 6 hours of last night in
/// which the node was off after a power cut. lior was also down 5 hours ago and then held. otto's agent came and went 25
/// days ago, under one page and then under 20 more. The record ends 20 minutes ago, in the present boot.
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
    let relapse = |number: u64| {
        let mut relapse = outage(25 * DAY - number * HOUR, 25 * DAY - number * HOUR - MINUTE, "recovery");
        relapse["shares_page"] = (1..3).contains(&number).into();
        relapse
    };
    let mut agent = subject(&[], &[], &[]);
    agent["outages"] = (0..23).map(relapse).collect();

    let power_cut = json!({ "id": "0123", "at_ms": now - 12 * HOUR, "last_seen_ms": now - 18 * HOUR,
                            "is_unclean": true, "is_gap_exact": false });
    json!({ "version": 1, "alive_ms": now - 20 * MINUTE, "boot_id": clock::boot_id().unwrap().to_string(),
            "boots": [power_cut], "subjects": { "lior": lior, "otto": quiet, "otto/agent": agent, "vera": quiet } })
}

fn started_with_record() -> Node {
    let mut node = committee("");
    node.process = None;
    std::fs::write(node.file("state/warden/outages.json"), record(clock::unix_ms()).to_string()).unwrap();
    let _ = std::fs::remove_file(node.file("run/warden/outages.json"));
    std::fs::remove_file(node.file("log")).unwrap();
    node.start_committee();
    node
}

fn choose_hours(browser: &mut Browser, hours: u32) {
    browser.eval(&format!("document.querySelector('#range [value=\"{hours}\"]').click()"));
}

#[test]
fn the_bars_show_outages_repairs_and_unrecorded_time_with_failing_subjects_first() {
    let node = started_with_record();
    let browser = &mut open(&node);
    browser.await_text("#bars", "lior up 93.");
    browser.await_text("#bars", "% up · 60 min down · 2 repairs · 2 h paused, held or stopped · 6 h not recorded");
    browser.await_text("#bars", "otto up 100% up · 6 h not recorded");
    assert_eq!(browser.eval("document.querySelectorAll('#bars .bar').length"), 3, "agents have no bar");

    std::fs::write(node.file("error-vera"), "Invalid API key. Please run /login").unwrap();
    browser.await_text("#bars .bar:first-child", "vera down");
    browser.await_text("#subjects tbody tr:first-child", "vera blocked");
    browser.await_text("#outages li:first-child", "not logged in, or credentials refused still down · paged");
    browser.screenshot("uptime-day");
    assert_fits_a_phone(browser, "uptime-day-phone");

    choose_hours(browser, 1);
    browser.await_text("#bars", "min not recorded");
    let times = browser.texts("#bars .bar:first-child .clock span");
    assert!(times.len() >= 5 && times.iter().all(|time| time.len() == 5 && time.ends_with('0')), "{times:?}");
    assert!(!browser.text("#bars").contains("repair"));
    browser.screenshot("uptime-hour");

    choose_hours(browser, 720);
    browser.await_text("#bars", "otto up 99.78% up · 60 min down · 1 repair · 10 days not recorded");
    let symbols = "new Set([...document.querySelectorAll('#bars .repair')].map(e => getComputedStyle(e, '::before').content)).size";
    assert_eq!(browser.eval(symbols), 4, "each result has a symbol of its own");
    browser.screenshot("uptime-month");

    choose_hours(browser, 24);
    browser.remove_colour();
    browser.screenshot("uptime-day-grey");
    assert_eq!(browser.errors, [""; 0]);
}

#[test]
fn the_list_has_the_outages_and_reboots_of_the_chosen_range_newest_first() {
    let node = started_with_record();
    let browser = &mut open(&node);
    browser.await_text("#outages li:first-child", " · paged · restart: did not help");
    assert_eq!(
        browser.texts("#outages b"),
        [
            "lior down for 60 min: the process exited",
            "the node booted without a clean shutdown, after a gap of at most 6 h 0 min"
        ]
    );

    choose_hours(browser, 1);
    assert_eq!(browser.text("#outages"), "No outage was recorded in this range.");

    choose_hours(browser, 720);
    assert_eq!((browser.texts("#outages b").len(), browser.text("#all-outages").as_str()), (20, "Show all 26"));
    browser.eval("document.querySelector('#all-outages').click()");
    assert_eq!(browser.texts("#outages b")[25], "otto/agent down for 3 min in 3 outages: the process exited");
    assert_eq!(browser.errors, [""; 0]);
}

#[test]
fn an_outage_on_a_bar_shows_its_facts_on_hover_focus_or_tap() {
    let node = started_with_record();
    let browser = &mut open(&node);
    browser.await_text("#bars", "lior up");
    let assert_shown_after = |browser: &mut Browser, act: fn(&mut Browser)| {
        assert_eq!(browser.text(".facts"), "");
        act(browser);
        browser.await_text(".facts", "lior down for 60 min: the process exited from ");

        browser.hover("h1");
        browser.eval("document.activeElement.blur()");
    };

    assert_shown_after(browser, |browser| browser.hover(".outage"));
    assert_shown_after(browser, |browser| drop(browser.eval("document.querySelector('.outage').focus()")));
    browser.emulate(390, "light");
    assert_shown_after(browser, |browser| browser.tap(".outage"));

    // Another range replaces the element, as the passing of time does.
    choose_hours(browser, 720);
    let focused = browser.eval("(e => (e.focus(), e.id))(document.querySelectorAll('.outage')[1])");
    choose_hours(browser, 24);
    assert_eq!(browser.eval("document.activeElement.id"), focused);
    assert_eq!(browser.errors, [""; 0]);
}
