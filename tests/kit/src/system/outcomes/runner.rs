//! Performs actions on a node, and collects its events into one timeline.

use super::faults::{Cause, FAULTS, SLOW_FAULTS};
use super::plan::Action;
use super::setup::{self, EVENTS, Supervisor, run_script};
use super::subjects::Subject;
use super::timeline::{self, Entry, Event};
use crate::system::lab::Unavailable;
use crate::system::node::Node;
use crate::system::stage::Stage;
use crate::webhook::Webhook;
use serde_json::Value;
use std::fs;
use std::path::PathBuf;
use std::time::Duration;
use zeta_bft_core::protocol::types::Timestamp;
use zeta_bft_host::clock;

// A start can fail because of another fault. The timeline shows that.
const START: &str = "systemctl reset-failed $UNIT; systemctl start $UNIT || true";
const RESTART: &str = "systemctl reset-failed $UNIT; systemctl restart $UNIT || true";

pub struct Runner {
    node: Node,
    webhook: Webhook,
    start: Timestamp,
    bytes_read: usize,
    pages_read: usize,
    /// Events that are not yet in the timeline.
    pending: Vec<Entry>,
    timeline: Vec<Entry>,
}

impl Runner {
    pub fn boot(stage: &'static Stage, supervisor: Supervisor<'_>) -> Result<Self, Unavailable> {
        let (node, webhook) = setup::boot(stage, supervisor)?;
        let bytes_read = fs::read(node.file(EVENTS))?.len();
        Ok(Self {
            node,
            webhook,
            start: clock::now(),
            bytes_read,
            pages_read: 0,
            pending: Vec::new(),
            timeline: Vec::new(),
        })
    }

    /// Waits until a bad edit of k3s's configuration could be rolled back, and starts the timeline then.
    pub fn await_k3s_copy(&mut self) -> Result<(), Unavailable> {
        let copy = self.node.file("/var/lib/zeta-bft-runbooks/k3s-agent.service/config/run");
        self.node.await_until("a copy of k3s's healthy configuration", || copy.exists());

        self.bytes_read = fs::read(self.node.file(EVENTS))?.len();
        self.start = clock::now();
        Ok(())
    }

    pub fn elapsed(&self) -> Duration {
        self.time_of(clock::now())
    }

    pub fn timeline(&self) -> &[Entry] {
        &self.timeline
    }

    pub fn perform(&mut self, action: Action) -> Result<(), Unavailable> {
        self.record(action.subject(), Event::ActionBegins(action));
        // The subjects' clock has steps of 10 ms. Wait for the next, so that the effects sort after the action.
        std::thread::sleep(Duration::from_millis(10));

        match action {
            Action::Inject(subject, fault) => self.run(subject, &[fault.inject]),
            Action::Remove(subject, fault) => self.run(subject, &[fault.remove]),
            Action::Fix(subject, fault) => self.run(subject, &[fault.remove, RESTART]),
            Action::Rescue(subject) => self.rescue(subject),
            Action::Upgrade(subject) if action.starts_unit() => self.run(subject, &["install_release good", RESTART]),
            Action::Upgrade(subject) => self.run(subject, &["install_release good"]),
            Action::Hold(subject) => self.run(subject, &["zeta-bft hold $NAME --reason maintenance"]),
            Action::Release(subject) => self.run(subject, &["zeta-bft release $NAME --reason done"]),
            Action::Stop(subject) => self.run(subject, &["systemctl stop $UNIT"]),
            Action::Start(subject) => self.run(subject, &[START]),
            Action::Reboot => {
                self.node.off()?;
                self.node.boot()?;
            }
            Action::RestartDbus => {
                self.node.ask(&["systemctl", "restart", "dbus.service"]);
            }
        }

        self.record(action.subject(), Event::ActionEnds(action));
        Ok(())
    }

    /// Records whether `status` has a warning or an error about each of these subjects.
    pub fn sample_status(&mut self, subjects: &[&Subject]) {
        let output = self.node.exec(&["zeta-bft", "status", "--json"]);
        let status: Value = serde_json::from_str(&output.out).unwrap_or_else(|_| panic!("{output}"));
        let problems = status["problems"].as_array().expect("a list of problems");
        let cannot_tell = status["status"] == "lost" || status["status"] == "unknown";

        for subject in subjects {
            let is_listed =
                problems.iter().any(|problem| problem["subject"] == subject.name && problem["severity"] != "notice");
            self.record(Some(subject), Event::Status { reports_problem: is_listed || cannot_tell });
        }
    }

    /// Adds the new events to the timeline, and returns them.
    pub fn collect(&mut self) -> Result<&[Entry], Unavailable> {
        let log = fs::read_to_string(self.node.file(EVENTS))?;
        let complete = log.rfind('\n').map_or(0, |end| end + 1);
        for line in log[self.bytes_read..complete].lines() {
            let entry = self.parse(line).unwrap_or_else(|| panic!("invalid line in {EVENTS}: {line:?}"));
            self.pending.push(entry);
        }
        self.bytes_read = complete;

        for request in &self.webhook.requests()[self.pages_read..] {
            let subject = request.body["subject"].as_str().map(str::to_owned);
            self.pending.push(Entry {
                at: self.time_of(request.at),
                subject,
                event: Event::from_webhook(&request.body),
            });
            self.pages_read += 1;
        }

        let known = self.timeline.len();
        self.pending.sort_by_key(|entry| entry.at);
        self.timeline.append(&mut self.pending);
        Ok(&self.timeline[known..])
    }

    /// Saves the timeline, the system log, `history` and `status` in `target/tmp/outcomes/NAME`, and returns that path.
    pub fn save_evidence(&self, name: &str) -> Result<PathBuf, Unavailable> {
        let directory = crate::scratch().join("outcomes").join(name);
        fs::create_dir_all(&directory)?;

        let heading =
            format!("0 s is {:.1} in the journal\n", self.start.saturating_since(Timestamp::ZERO).as_secs_f64());
        fs::write(directory.join("timeline"), heading + &timeline::render(&self.timeline))?;
        for (file, command) in [
            ("journal", "journalctl -o short-monotonic"),
            ("history", "zeta-bft history"),
            ("status", "zeta-bft status"),
        ] {
            fs::write(directory.join(file), self.node.sh(command).out)?;
        }
        Ok(directory)
    }

    fn rescue(&self, subject: &Subject) {
        let faults = FAULTS.iter().chain(SLOW_FAULTS);
        let repairable = faults.filter(|fault| fault.cause == Cause::Repairable && (fault.applies_to)(subject));
        let mut lines: Vec<_> = repairable.map(|fault| fault.remove).collect();
        lines.extend([RESTART, "zeta-bft release --all --reason paged", "zeta-bft release $NAME --reason paged"]);
        self.run(subject, &lines);
    }

    fn run(&self, subject: &Subject, lines: &[&str]) {
        run_script(&self.node, subject, &lines.join("\n")).expect_ok();
    }

    fn record(&mut self, subject: Option<&Subject>, event: Event) {
        let subject = subject.map(|subject| subject.name.to_owned());
        self.pending.push(Entry { at: self.elapsed(), subject, event });
    }

    /// Parses `UPTIME SUBJECT EVENT`. The node shares the host's boot clock.
    fn parse(&self, line: &str) -> Option<Entry> {
        let (uptime, rest) = line.split_once(' ')?;
        let (subject, event) = rest.split_once(' ')?;
        let time = Timestamp::ZERO + Duration::from_secs_f64(uptime.parse().ok()?);
        Some(Entry { at: self.time_of(time), subject: Some(subject.to_owned()), event: Event::parse(event) })
    }

    fn time_of(&self, time: Timestamp) -> Duration {
        time.saturating_since(self.start)
    }
}
