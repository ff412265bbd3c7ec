//! Queries for the committee's view of k3s: the agents' samples, the repairs and the pages.

use super::CREDENTIAL;
use crate::system::node::{Node, PERSONAS};
use serde_json::Value;

/// Configures a k3s subject with short deadlines. Start-up grace is 10 s, which is enough on a busy machine. Budgets
/// and cool-downs are off. Two failed samples trigger a rule, a repair is judged within 20 s, and 1 s of health resets
/// the repair steps.
///
/// The clock rules are ignored because the host's clock may be unsynchronised. `more` is appended to the subject's
/// table.
pub fn subject(more: &str) -> String {
    let policy = "[policy]\nladder_reset = \"1s\"\n[policy.drill]\nenabled = true\n\
                  [policy.broken_k3s]\nvote_ttl = \"8s\"\nsettle = \"20s\"\n";
    format!("{policy}{}", subject_with_budgets(more))
}

/// Like [`subject`], but with the default `[policy]`, so that budgets and cool-downs apply.
pub fn subject_with_budgets(more: &str) -> String {
    format!(
        "[subjects.k3s]\nkind = \"k3s\"\nca = \"{CREDENTIAL}/ca.crt\"\n\
         credential = {{ certificate = \"{CREDENTIAL}/client.crt\", key = \"{CREDENTIAL}/client.key\" }}\n\
         grace = \"10s\"\nfailed_looks = 2\nkube_proxy = false\n\
         ignored_faults = [\"clock-unsynchronised\", \"clock-unsynchronised-but-well\"]\n{more}\n"
    )
}

impl Node {
    /// Each agent's latest sample of k3s, from `explain k3s --json`.
    pub fn samples(&self) -> Vec<Value> {
        let shown = self.exec(&["zeta-bft", "explain", "k3s", "--json"]);
        let shown: Value = serde_json::from_str(&shown.out).unwrap_or_default();
        shown["looks"].as_array().cloned().unwrap_or_default()
    }

    /// Waits until every agent's latest k3s sample gives a verdict of fault class `class` from the fault rule named
    /// `row`. A verdict that the agent still holds back does not count.
    #[track_caller]
    pub fn await_rule(&self, row: &str, class: &str) {
        let found = |look: &Value| {
            look["row"] == row
                && look["fault_class"].as_str().unwrap_or("healthy") == class
                && look["held_back"].is_null()
        };
        self.await_lasting(&format!("three agents find {row} ({class})"), || {
            let looks = self.samples();
            looks.len() == PERSONAS.len() && looks.iter().all(found)
        });
    }

    /// Waits until two agents have logged a verdict of fault class `class` from the k3s fault rule named `row`.
    /// Verdicts logged as withheld do not count. Unlike `await_rule`, this also finds a fault that has already been
    /// repaired.
    #[track_caller]
    pub fn await_logged_rule(&self, row: &str, class: &str) {
        self.await_lasting(&format!("two agents have found {row} ({class})"), || {
            self.agents_that_logged(row, class) >= 2
        });
    }

    fn agents_that_logged(&self, row: &str, class: &str) -> usize {
        let found = |persona: &&&str| {
            let unit = format!("zeta-bft-agent@{persona}.service");
            let log = self.ask(&["journalctl", "--no-pager", "-o", "cat", "-u", &unit]);
            log.lines().any(|line| line.starts_with(&format!("{row} ({class}): ")) && !line.contains("held back"))
        };
        PERSONAS.iter().filter(found).count()
    }

    /// The class, action and outcome of each repair of k3s, oldest first.
    pub fn k3s_repairs(&self) -> Vec<String> {
        let word = |entry: &Value, name: &str| entry[name].as_str().unwrap_or("-").to_owned();
        let history = self.history();
        let of_k3s = history.iter().filter(|entry| entry["subject"] == "k3s");
        of_k3s.map(|entry| ["fault_class", "action", "outcome"].map(|name| word(entry, name)).join(" ")).collect()
    }

    /// The causes of the pages about k3s, oldest first.
    pub fn pages(&self) -> Vec<String> {
        let log = self.ask(&["journalctl", "--no-pager", "-o", "cat", "-u", "zeta-bft-warden.service"]);
        let paged = log.lines().filter(|line| line.contains("page: ") && line.contains("subject=\"k3s\""));
        paged.filter_map(|line| Some(line.split_once("cause=\"")?.1.split('"').next()?.to_owned())).collect()
    }

    /// Asserts that k3s has not been paged. A failure shows the page after the findings that led to it.
    #[track_caller]
    pub fn assert_no_page(&self) {
        let story = "journalctl -o cat | grep -E '^page: |subject=k3s row=' | grep -B 6 -m 1 '^page: k3s'";
        assert!(self.pages().is_empty(), "{}", self.sh(story).out);
    }

    /// Waits for a page with this cause.
    #[track_caller]
    pub fn await_page(&self, cause: &str) {
        self.await_lasting(&format!("a page for {cause}"), || self.pages().iter().any(|page| page == cause));
    }
}
