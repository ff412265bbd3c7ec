//! Tests the content of the status page in a browser. All data comes from a running node.

use crate::browser::Browser;
use crate::stage::{address, committee, full_committee, http, pid};
use rustix::process::Signal;
use std::process::Command;
use testkit::etcd::Etcd;
use testkit::local::{Node, stays_true, wait_until};
use testkit::process::kill;

const MARKUP: &str = "<img src=x onerror=alert(1)><script>alert(2)</script>";
/// A fake vendor API key.
const SECRET: &str = "sk-ant-api03-Zq7Zq7Zq7Zq7Zq7Zq7Zq7Zq7";

/// Opens the status page in a browser, at the URL that `zeta-bft up` printed.
pub fn open(node: &Node) -> Browser {
    let url = || Some(node.read("log").split_once("status page: ")?.1.split_once('\n')?.0.to_owned());
    wait_until("the banner has the URL", || url().is_some());
    Browser::open(&url().unwrap())
}

fn green_elements(browser: &mut Browser) -> u64 {
    let is_green = "e => { const [r, g, b] = getComputedStyle(e).color.match(/[\\d.]+/g).map(Number); return g > r + 30 && g > b + 30 }";
    browser.eval(&format!("[...document.querySelectorAll('body *')].filter({is_green}).length")).as_u64().unwrap()
}

pub fn assert_fits_a_phone(browser: &mut Browser, screenshot: &str) {
    browser.emulate(390, "light");
    assert_eq!(browser.eval("document.documentElement.scrollWidth"), 390);
    let cut_off = "[...document.querySelectorAll('main *')].filter(e => e.getBoundingClientRect().right > 390).length";
    assert_eq!(browser.eval(cut_off), 0, "something lies beyond the right edge");
    browser.screenshot(screenshot);
    browser.emulate(1000, "light");
}

/// Keeps a process stopped, and resumes it on drop.
struct Stopped(u32);

impl Stopped {
    fn new(pid: u32) -> Self {
        kill(pid, Signal::STOP);
        Self(pid)
    }
}

impl Drop for Stopped {
    fn drop(&mut self) {
        kill(self.0, Signal::CONT);
    }
}

#[test]
fn the_page_follows_a_committee_and_never_shows_old_data_as_healthy() {
    let node = committee("");
    let browser = &mut open(&node);
    browser.await_text("#summary", "Healthy");
    browser.await_text("#subjects", "otto ok up up up idle");
    browser.await_text("#source", "Confirmed by the warden · live");
    browser.await_text("#ticks tbody", "ok");
    browser.await_text("#figures", "Personas 3 ok");
    browser.await_text("#figures", "3 of 3 a repair needs 2, so 1 may drop out Repairs on");
    assert_eq!(browser.texts("header dfn"), ["subject", "persona", "agent", "vendor", "quorum", "warden", "page"]);
    assert_eq!(browser.text("#events"), "", "good ticks take no row");
    assert!(green_elements(browser) > 0);
    assert_eq!((browser.text("#posts-summary"), browser.text("#fleet-summary")), Default::default());
    let background = "getComputedStyle(document.body).backgroundColor";
    let light = browser.eval(background);
    browser.emulate(1000, "dark");
    assert_ne!(browser.eval(background), light);

    kill(pid(&node, "vera"), Signal::KILL);
    browser.await_text("#events", "restart of vera after CRASH: ran and helped");
    browser.await_text("#summary", "Healthy");
    browser.await_text("#bars", "1 repair");
    browser.screenshot("dark");
    browser.emulate(1000, "light");
    browser.screenshot("light");

    node.ask(&["hold", "--all", "--reason", &format!("`a` {MARKUP} {SECRET}")]);
    let error = format!("Error: Cannot find module {MARKUP} {SECRET} {}", "x".repeat(120));
    std::fs::write(node.file("error-otto"), error).unwrap();
    browser.await_text("#summary", "otto: failing");
    browser.await_text("#figures", "Repairs off everything is held");
    browser.await_text("#problems", " explain otto");
    browser.await_text("#notices", " release --all");
    browser.await_text("#notices", &format!("until released: `a` {MARKUP} [masked]"));
    browser.await_text("#ticks details:nth-child(2) summary", "otto failed");
    assert_eq!(browser.eval("document.querySelectorAll('main img, main script').length"), 0);
    let data = http(&address(&node, "agent-lior"), "GET /status.json", &["localhost"]).unwrap().body;
    assert!(data.contains("[masked]") && !data.contains("Zq7") && !data.contains("Cannot find"), "{data}");
    browser.screenshot("failing");
    assert_fits_a_phone(browser, "phone");
    assert!(browser.eval("document.title").as_str().unwrap().starts_with("otto: failing"));

    for persona in ["lior", "vera"] {
        std::fs::write(node.file(&format!("error-{persona}")), "Invalid API key. Please run /login").unwrap();
    }
    browser.await_text("#summary", "no persona can work");
    browser.await_text("#figures", "Personas 1 failing, 2 blocked");
    browser.await_text("#summary.error strong", "otto: failing");
    browser.await_text("#problems article.warning:first-child", "otto: failing");
    browser.await_text("#problems article:first-child", "It is held by ");
    assert_fits_a_phone(browser, "none-works-phone");
    browser.emulate(390, "light");
    let is_on_first_screen = "document.querySelector('#problems h3').getBoundingClientRect().bottom < innerHeight";
    assert_eq!(browser.eval(is_on_first_screen), true);
    browser.emulate(1000, "light");

    // Suspend the agent that serves the status page. The page must then mark its data as stale. The hold placed above
    // keeps the warden from restarting the agent.
    let agent = Stopped::new(pid(&node, "lior/agent"));
    browser.await_text("#summary", "No current data");
    assert_eq!(green_elements(browser), 0);
    browser.screenshot("stale");
    drop(agent);
    browser.await_text("#source", "live");

    let warden = Stopped::new(node.child(&["warden"]).unwrap());
    browser.await_text("#summary", "Warden unreachable: nothing is repaired See the output of zeta-bft ");
    browser.await_text("#problems article.error", "the warden does not answer, so nothing is repaired");
    assert!(browser.text("#source").starts_with("Unconfirmed: only what lior's agent"));
    assert!(!browser.text("main").contains("no vote") && browser.text("#figures").is_empty());
    browser.await_text("#bars", "otto not known");
    assert_eq!(green_elements(browser), 0);
    browser.screenshot("unverified");
    drop(warden);
    browser.await_text("#source", "Confirmed");

    let agents = ["otto", "vera"].map(|persona| Stopped::new(node.child(&["agent", persona]).unwrap()));
    browser.await_text("#summary", "Quorum lost: nothing can be repaired 1 of 3 vendors can vote");
    browser.await_text("#figures", "Personas 3 unknown");
    browser.await_text("#figures", "Repairs off");
    browser.screenshot("lost");
    drop(agents);

    drop(node);
    browser.await_text("#summary", "No current data");
    assert_eq!(browser.errors, [""; 0]);
    let inject =
        "document.head.append(Object.assign(document.createElement('style'), {textContent: 'body{display:none}'}))";
    browser.eval(inject);
    assert_eq!(browser.eval("getComputedStyle(document.body).display"), "block", "the policy allows inline content");
}

#[test]
fn the_page_shows_the_posts_and_the_fleet() {
    let mut etcd = Etcd::started();
    let node = full_committee(&etcd);
    let browser = &mut open(&node);
    browser.await_text("#posts-summary", "3 of 3 guard posts staffed");
    browser.await_text("#posts", "otto anthropic");
    browser.await_text("#fleet", "node-1 healthy");
    // Ignore the exit code, because the command fails if the node confirms the hold too late.
    node.run(&["fleet", "hold", "--reason", &format!("{MARKUP} {SECRET}")]);
    browser.await_text("#fleet-notes", &format!("{MARKUP} [masked]"));
    browser.await_text("#summary", "Degraded");
    browser.screenshot("posts-and-fleet");
    assert_fits_a_phone(browser, "posts-and-fleet-phone");

    // Only `fleet release` ends a fleet hold, so the status page must not suggest `release --all`.
    browser.await_text("main", " fleet release");
    assert!(!browser.text("main").contains("release --all"));
    node.run(&["fleet", "release"]);
    wait_until("the hold has ended", || !node.run(&["status"]).text.contains("held by the fleet"));

    etcd.process = None;
    browser.await_text("#fleet-notes", "etcd");
    assert_eq!(browser.text("#fleet"), "");
    assert_eq!(browser.errors, [""; 0]);
}

#[test]
fn a_diagnosis_is_listed_without_the_models_words() {
    let node = committee("[[personas.vera.ladder]]\naction = 'page'\n[diagnosis]\n");
    let error = "Error: the flux capacitor is empty";
    let answer = serde_json::json!({ "cause": MARKUP, "evidence": [error], "next_step": "Run `refill`." });
    std::fs::write(node.file("answer"), answer.to_string()).unwrap();
    std::fs::write(node.file("error-vera"), error).unwrap();

    let mut browser = open(&node);
    browser.await_text("#diagnoses", "sudo zeta-bft explain vera]");
    let shown = browser.text("#diagnoses");
    assert!(shown.contains("Model output, not verified") && !shown.contains(error), "{shown}");
    assert!(!shown.contains(MARKUP) && !shown.contains("refill"), "{shown}");
    assert!(!browser.text("#problems").contains("refill"));
    assert_fits_a_phone(&mut browser, "diagnosis");
}

#[test]
fn an_undelivered_page_is_shown() {
    let node = committee("[page]\ncommand = ['/bin/false']\n");
    let status = || http(&address(&node, "agent-lior"), "GET /status.json", &["localhost"]).unwrap().body;
    std::fs::write(node.file("error-vera"), "Invalid API key. Please run /login").unwrap();
    wait_until("the page is undelivered", || status().contains("1 page is undelivered"));
    assert!(status().contains(r#""status":"degraded""#));
}

#[test]
fn a_card_shows_what_was_tried_and_its_commands_work_as_pasted() {
    let node = committee("");
    let browser = &mut open(&node);
    std::fs::write(node.file("error-otto"), "Error: the widget store is sealed").unwrap();
    browser.await_text("#problems", " release otto");
    browser.await_text("#problems", "Triedrestart");
    assert!(node.run(&["status"]).text.contains("Tried:     restart"));
    browser.await_text("#figures", "Repairs limited not for otto");
    assert_eq!(browser.eval("getComputedStyle(document.querySelector('#problems code')).userSelect"), "all");
    browser.screenshot("tried");

    let mut outputs = String::new();
    for command in browser.texts("main code") {
        let ran = Command::new("/bin/sh").args(["-c", &command]).env_clear().env("PATH", "/none").output().unwrap();
        // `explain` exits with 1 for a subject that fails.
        assert!(matches!(ran.status.code(), Some(0 | 1)) && ran.stderr.is_empty(), "{command}: {ran:?}");
        outputs += &String::from_utf8_lossy(&ran.stdout);
    }
    assert!(outputs.contains("Error:\n  Error: the widget store is sealed"), "{outputs}");

    let installed = "import('./dom.js').then((dom) => dom.pasteable('systemctl unmask a && zeta-bft apply', null))";
    assert_eq!(browser.eval(installed), "sudo systemctl unmask a && sudo zeta-bft apply");
    assert_eq!(browser.errors, [""; 0]);
}

#[test]
fn a_reason_is_shown_as_written_and_the_end_of_its_hold_in_local_time() {
    const REASON: &str = "upgrade 14:00-15:00 UTC, from 2027-01-02T03:04:05Z";

    let node = committee("");
    let browser = &mut open(&node);
    browser.set_time_zone("Asia/Kolkata");
    node.ask(&["hold", "otto", "--for", "1h", "--reason", REASON]);
    browser.await_text("#notices h3", REASON);
    browser.await_text("#summary", REASON);

    let view: serde_json::Value = serde_json::from_str(&node.run(&["quorum", "--json"]).text).unwrap();
    let until: jiff::Timestamp = view["holds"][0]["until"].as_str().unwrap().parse().unwrap();
    let in_kolkata = until + jiff::SignedDuration::from_mins(330);
    browser.await_text("#notices", "Until");
    let line = browser.texts("#notices p").into_iter().find(|line| line.starts_with("Until")).unwrap();
    assert!(line.contains(&in_kolkata.strftime(" %H:%M:").to_string()), "{line} is not {until}");
    assert_eq!(browser.errors, [""; 0]);
}

#[test]
fn a_paused_persona_is_not_shown_as_working() {
    let node = committee("");
    let browser = &mut open(&node);
    node.ask(&["pause", "--all", "--for", "1h"]);
    browser.await_text("#summary.paused", "Paused: lior, otto, vera");
    browser.await_text("#notices", "Until");
    assert!(!browser.text("body").contains("Every subject is working"));
    browser.screenshot("paused");

    node.ask(&["resume", "--all"]);
    browser.await_text("#summary.healthy", "Every subject is working");
    assert_eq!(browser.errors, [""; 0]);
}

#[test]
fn skipped_ticks_are_listed_and_a_table_stays_as_the_reader_left_it() {
    let node = Node::new("node-1", "");
    std::fs::create_dir_all(node.paths.conf_d()).unwrap();
    std::fs::write(node.paths.conf_d().join("when.toml"), "[personas.lior]\nwhen = ['/bin/false']\n").unwrap();
    let node = node.started();
    let browser = &mut open(&node);
    browser.await_text("#ticks tbody tr", "skipped");
    browser.await_text("#notices", "lior is idle");
    assert_eq!(browser.text("#problems"), "");

    browser.eval("document.querySelectorAll('#ticks summary')[1].click()");
    stays_true(2, "the table stays open", || {
        browser.eval("document.querySelectorAll('#ticks details')[1].open") == true
    });
    assert_eq!(browser.errors, [""; 0]);
}

#[test]
fn the_timeline_leaves_older_repairs_out() {
    let node = committee("[policy.drill]\nenabled = true\n");
    let browser = &mut open(&node);
    for repairs in 1..=13 {
        let persona = ["lior", "otto", "vera"][repairs % 3];
        wait_until("the persona works", || node.run(&["quorum", persona]).code == 0);
        kill(pid(&node, persona), Signal::KILL);
        wait_until("it is repaired", || node.ask(&["history", "--json"]).lines().count() >= repairs);
    }

    browser.await_text("#events", "Older repairs are left out");
    assert_eq!(browser.texts("#events time").len(), 12);
}
