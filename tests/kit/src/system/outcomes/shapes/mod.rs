//! Plays the scenarios of `guest/shapes` on one node with units of many shapes, and collects its timeline.
//!
//! Those scripts are read at run time, so editing them needs no build.

pub mod events;
pub mod judge;

use super::setup::{self, EVENTS};
use super::subjects::{Kind, SUBJECTS};
use crate::system::lab::{Machine, Unavailable};
use crate::system::node::Node;
use crate::system::stage::{PACKAGE, Stage};
use crate::webhook::Webhook;
use events::Entry;
use judge::{Judge, SLACK, Violation};
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;
use zeta_bft_core::protocol::types::Timestamp;
use zeta_bft_host::clock;

const SCRIPTS: &str = "tests/kit/src/system/outcomes/guest/shapes";
const POLL_INTERVAL: Duration = Duration::from_millis(500);
const STATUS_INTERVAL: Duration = Duration::from_secs(2);

#[derive(Clone, Copy, Debug)]
pub struct Settings {
    /// The time within which a subject that is down must be paged.
    pub clock: Duration,
    /// Whether to wait for the second start of a slow service too.
    pub all_starts: bool,
}

pub struct Run {
    node: Node,
    webhook: Webhook,
    settings: Settings,
    start: Timestamp,
    statuses: Vec<Entry>,
    /// The acts that ended with an error.
    errors: Vec<String>,
}

/// The result of a run.
pub struct Outcome {
    pub timeline: Vec<Entry>,
    pub violations: Vec<Violation>,
    pub errors: Vec<String>,
}

impl Run {
    pub fn boot(stage: &'static Stage, settings: Settings) -> Result<Self, Unavailable> {
        let start = clock::now();
        let machine = stage.with_committee()?;
        prepare(&machine)?;
        machine.boot()?;

        let node = Node::on(machine);
        fs::copy(package(stage)?, node.file(PACKAGE))?;
        let webhook = setup::listen_in(&node)?;
        Ok(Self { node, webhook, settings, start, statuses: Vec::new(), errors: Vec::new() })
    }

    /// Plays the functions of `guest/shapes/acts.sh`. It stops at an act that cannot be played.
    pub fn play(&mut self) -> Result<(), Unavailable> {
        let boots: [&[&str]; 3] = [
            &["set_up", "upgrade"],
            &["stop_and_start", "prepare_faults"],
            &["faults", "break_agents", "break_warden", "mend_watchers"],
        ];

        for (number, acts) in boots.into_iter().enumerate() {
            if number > 0 {
                self.node.off()?;
                self.node.boot()?;
            }
            for act in acts {
                self.act(act);
                if !self.errors.is_empty() {
                    return Ok(());
                }
                self.await_pages()?;
            }
        }
        Ok(())
    }

    /// Judges the run, and saves the timeline, the system log, `history` and `status` in `directory`.
    pub fn finish(self, directory: &Path) -> Result<Outcome, Unavailable> {
        let timeline = self.timeline()?;
        let history = self.node.exec(&["zeta-bft", "history", "--json", "--offline"]).out;
        let history: Vec<_> = history.lines().map(|line| serde_json::from_str(line).expect("a line of JSON")).collect();
        let violations = Judge::of(&timeline, self.settings.clock, self.elapsed()).finish(&timeline, &history);

        fs::create_dir_all(directory)?;
        let heading =
            format!("0 s is {:.1} in the journal", self.start.saturating_since(Timestamp::ZERO).as_secs_f64());
        let lines: Vec<_> = timeline.iter().map(Entry::to_string).collect();
        fs::write(directory.join("timeline"), format!("{heading}\n{}\n", lines.join("\n")))?;
        for (file, command) in [
            ("journal", "journalctl -o short-monotonic"),
            ("history", "zeta-bft history --offline"),
            ("status", "zeta-bft status"),
        ] {
            fs::write(directory.join(file), self.node.sh(command).out)?;
        }
        Ok(Outcome { timeline, violations, errors: self.errors })
    }

    /// Runs an act, and samples `status` meanwhile.
    fn act(&mut self, act: &str) {
        println!("shapes: {act} at {} s", self.elapsed().as_secs());
        let Settings { clock, all_starts } = self.settings;
        let limit = clock * 10 + Duration::from_secs(600);
        let script = format!(
            "CLOCK={} SLACK={} ALL_STARTS={} WEBHOOK={} sh /opt/outcomes/shapes/acts.sh {act}",
            clock.as_secs(),
            SLACK.as_secs(),
            u8::from(all_starts),
            self.webhook.url("/"),
        );

        let node = &self.node;
        let mut statuses = Vec::new();
        let done = std::thread::scope(|scope| {
            let player = scope.spawn(|| node.exec_within(limit, &["sh", "-c", &script]));
            let mut next_status = self.elapsed() + STATUS_INTERVAL;
            while !player.is_finished() {
                std::thread::sleep(POLL_INTERVAL);
                if self.elapsed() >= next_status {
                    statuses.push(self.status());
                    next_status = self.elapsed() + STATUS_INTERVAL;
                }
            }
            player.join().expect("the act does not panic")
        });

        self.statuses.append(&mut statuses);
        if !done.ok() {
            self.errors.push(done.to_string());
        }
    }

    /// Waits until every page and resolved notice that is due has come, or is overdue.
    fn await_pages(&self) -> Result<(), Unavailable> {
        while Judge::of(&self.timeline()?, self.settings.clock, self.elapsed()).is_waiting() {
            std::thread::sleep(POLL_INTERVAL);
        }
        Ok(())
    }

    fn status(&self) -> Entry {
        let at = self.elapsed();
        let output = self.node.exec(&["zeta-bft", "status", "--json"]);
        Entry::from_status(at, &serde_json::from_str(&output.out).unwrap_or_default())
    }

    fn timeline(&self) -> Result<Vec<Entry>, Unavailable> {
        let mut timeline = self.statuses.clone();

        // Each line is `UPTIME SUBJECT EVENT`. The node shares the host's boot clock.
        let log = fs::read_to_string(self.node.file(EVENTS))?;
        for line in log.split_inclusive('\n').filter_map(|line| line.strip_suffix('\n')) {
            let (uptime, event) = line.split_once(' ').expect("a line begins with the time");
            let time = Timestamp::ZERO + Duration::from_secs_f64(uptime.parse().expect("the time is a number"));
            timeline.push(Entry::parse(time.saturating_since(self.start), event));
        }

        for request in self.webhook.requests() {
            timeline.push(Entry::from_webhook(request.at.saturating_since(self.start), &request.body));
        }

        timeline.sort_by_key(|entry| entry.at);
        Ok(timeline)
    }

    fn elapsed(&self) -> Duration {
        clock::now().saturating_since(self.start)
    }
}

/// Copies the scripts, and prepares the same stand-ins for k3s and the CLIs as the seeded test has.
fn prepare(machine: &Machine<'_>) -> Result<(), Unavailable> {
    machine.prepare(EVENTS, "")?;
    for (name, text) in setup::SCRIPTS {
        machine.prepare(&format!("/opt/outcomes/{name}"), text)?;
    }
    for file in fs::read_dir(crate::in_repository(SCRIPTS))? {
        let file = file?;
        let path = format!("/opt/outcomes/shapes/{}", file.file_name().display());
        machine.prepare(&path, &fs::read_to_string(file.path())?)?;
    }

    for subject in SUBJECTS {
        match subject.kind {
            Kind::Persona { cli, version } => setup::prepare_recordings(machine, subject.name, cli, version)?,
            Kind::K3s => setup::prepare_k3s(machine, subject.unit)?,
            Kind::Service { .. } | Kind::Agent => {}
        }
    }
    Ok(())
}

/// The package from which the stage's nodes were installed.
fn package(stage: &Stage) -> Result<PathBuf, Unavailable> {
    let mut files = fs::read_dir(stage.lab.place())?.flatten().map(|file| file.path());
    let package = files.find(|path| path.extension().is_some_and(|extension| extension == "deb"));
    package.ok_or_else(|| Unavailable("the stage has built no package".into()))
}
