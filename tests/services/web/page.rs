//! Tests the content of the status page in a browser.

use crate::browser::Browser;
use crate::stage::{address, committee, full_committee, http, pid};
use rustix::process::Signal;
use testkit::etcd::Etcd;
use testkit::local::{Node, wait_until};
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
    browser.await_text("#source", "Confirmed by the node's coordinator · live");
    browser.await_text("#ticks tbody", "ok");
    browser.await_text("#figures", "Repairs on");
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
    browser.await_text("#problems", "' explain otto");
    browser.await_text("#notices", "' release --all");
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
    browser.await_text("#figures", "0 of 3");
    browser.await_text("#summary.error strong", "otto: failing");
    browser.await_text("#problems article.warning:first-child", "otto: failing");
    browser.await_text("#problems article:first-child", "It is held by ");
    assert_fits_a_phone(browser, "none-works-phone");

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
    assert!(browser.text("#source").starts_with("Unconfirmed: only what lior's"));
    assert!(!browser.text("main").contains("no vote") && browser.text("#figures").is_empty());
    browser.await_text("#bars", "otto not known");
    assert_eq!(green_elements(browser), 0);
    browser.screenshot("unverified");
    drop(warden);
    browser.await_text("#source", "Confirmed");

    let agents = ["otto", "vera"].map(|persona| Stopped::new(node.child(&["agent", persona]).unwrap()));
    browser.await_text("#summary", "Quorum lost: nothing can be repaired 1 of 3 vendors can vote");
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
    browser.await_text("main", "' fleet release");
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

/// Only systemd keeps a persona off on purpose, so the browser gets a real document with constructed fields.
#[test]
fn the_headline_and_its_asides_are_drawn_as_given_and_personas_that_are_off_get_no_row() {
    let node = committee("");
    let browser = &mut open(&node);
    browser.await_text("#subjects", "otto ok");

    let mut status: serde_json::Value =
        serde_json::from_str(&http(&address(&node, "agent-lior"), "GET /status.json", &["localhost"]).unwrap().body)
            .unwrap();
    let title = format!("shop: failing: {MARKUP} {}", "x".repeat(80));
    status["headline"] = serde_json::json!({ "tone": "error", "title": title, "text": "Run `zeta-bft status`." });
    status["fleet_alert"] = "node-3 is silent".into();
    status["dir"] = serde_json::Value::Null;
    status["asides"] = ["3 personas are off"].into();
    status["problems"] = serde_json::json!([
        { "severity": "error", "text": "shop: failing", "is_off": false },
        { "severity": "notice", "text": "otto: stopped", "is_off": true },
    ]);
    for subject in status["subjects"].as_array_mut().unwrap() {
        subject["is_off"] = (!subject["name"].as_str().unwrap().ends_with("/agent")).into();
    }
    browser.eval(&format!("void (window.fetch = async () => Response.json({status}))"));

    browser.await_text(
        "#summary.error",
        &format!("{title} Run sudo zeta-bft status. node-3 is silent 3 personas are off"),
    );
    assert_eq!(browser.text("#summary .warning"), "node-3 is silent");
    assert_eq!(browser.text("#problems"), "shop: failing");
    assert_eq!(browser.eval("document.querySelectorAll('#subjects tbody tr').length"), 3, "only the agents have rows");
    assert_eq!(browser.eval("document.querySelectorAll('#summary img').length"), 0);

    assert_fits_a_phone(browser, "headline-phone");
    browser.emulate(390, "light");
    assert_eq!(
        browser.eval("document.querySelector('#problems h3').getBoundingClientRect().bottom < innerHeight"),
        true
    );
    assert_eq!(browser.errors, [""; 0]);
}

/// Only systemd has services, k3s and reboots, so the browser gets a real document with constructed entries.
#[test]
fn a_service_k3s_and_a_reboot_are_drawn_with_local_times_and_commands_that_work_as_pasted() {
    let node = committee("");
    let browser = &mut open(&node);
    browser.await_text("#subjects", "otto ok");

    let body = http(&address(&node, "agent-lior"), "GET /status.json", &["localhost"]).unwrap().body;
    let mut status: serde_json::Value = serde_json::from_str(&body).unwrap();
    status["dir"] = serde_json::Value::Null;
    status["problems"] = serde_json::json!([
        { "severity": "error", "action": "needed", "subject": "shop", "text": "shop: failing", "tried": "4 restarts",
          "next_step": "Run `journalctl -u shop.service`." },
        { "severity": "error", "action": "not_yet", "subject": "k3s", "text": "k3s: failing",
          "changes": { "what": "k3s was upgraded at 2027-01-02T03:04:05Z", "way_back": "Run `zeta-bft runbooks`." } },
        { "severity": "notice", "action": "none", "text": "otto is idle" },
    ]);
    status["boots"] = serde_json::json!([
        { "at_ms": status["at_ms"], "is_unclean": true, "text": "The node rebooted", "command": "journalctl -r" },
    ]);
    let repair =
        serde_json::json!({ "at": "2027-01-02T03:04:05Z", "subject": "shop", "action": "restart", "voters": [] });
    status["repairs"] = vec![repair; 13].into();
    let skipped = serde_json::json!([{ "result": "skipped", "ended_ms": 0, "cost_usd": null }]);
    status["personas_ticks"] = ["lior", "otto"]
        .map(|name| serde_json::json!({ "persona": name, "running_ms": null, "ticks": skipped }))
        .to_vec()
        .into();
    browser.eval(&format!("void (window.fetch = async () => Response.json({status}))"));

    browser.await_text("#problems", "Tried4 restarts Next stepRun sudo journalctl -u shop.service.");
    browser.await_text("#problems", "Way backRun sudo zeta-bft runbooks.");
    assert!(!browser.text("#problems").contains("05Z") && !browser.text("#problems").contains("idle"));
    assert_eq!(browser.text("#notices"), "otto is idle");
    browser.await_text("#outages", "The node rebooted sudo journalctl -r");
    browser.await_text("#events", "Older repairs are left out");
    browser.await_text("#ticks tbody tr", "skipped");
    assert_eq!(browser.eval("getComputedStyle(document.querySelector('#problems code')).userSelect"), "all");

    browser.eval("document.querySelectorAll('#ticks summary')[1].click()");
    testkit::local::stays_true(2, "the table stays open", || {
        browser.eval("document.querySelectorAll('#ticks details')[1].open") == true
    });
    assert_fits_a_phone(browser, "service-k3s-reboot-phone");
    assert_eq!(browser.errors, [""; 0]);
}
