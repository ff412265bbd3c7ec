//! Collects a subject's details for `explain` and pages: error line, exit status, tick ages and the next step.
//!
//! The details come from the wrapper, the agents and systemd, and are collected by the process that shows them. They
//! never pass through the warden and cannot influence a vote. A source that does not answer in time is left out.

pub mod client;
pub mod crash;
pub mod error_watch;
mod findings;
pub mod listeners;
pub mod page;
mod sources;
mod tried;

pub use sources::unit_down_since;

use crash::Crash;
use std::sync::Arc;
use std::time::Duration;
use zeta_bft_core::protocol::evidence::{LastExit, Reason, TickState, closed_set};
use zeta_bft_core::protocol::policy::KindName;
use zeta_bft_core::protocol::statement::StateName;
use zeta_bft_core::protocol::types::{PersonaId, SubjectName, Timestamp};
use zeta_bft_core::wire::Known;
use zeta_bft_host::paths::Paths;
use zeta_bft_k3s::advice::changes::Changes;
use zeta_bft_net::v1::{LookView, QuorumView, SubjectView};
use zeta_bft_published::wrapper_notes::Notes;
use zeta_bft_settings::duration::span;
use zeta_bft_status::advice;
use zeta_bft_status::attention::Attention;
use zeta_bft_status::health::{self, Assessment, Health};
use zeta_bft_status::problems::{Kind, Problem, Severity, committee, wrappers};
use zeta_bft_status::site::Site;
use zeta_bft_status::wording;

closed_set!(
    /// The heading of one line of a [`Report`].
    Label {
        Changed = "Changed",
        WayBack = "Way back",
        Since = "Since",
        Error = "Error",
        Log = "Log",
        Exit = "Exit",
        Port = "Port",
        Ticks = "Ticks",
        Cli = "CLI",
        Settings = "Settings",
        Stalled = "Stalled",
        Idle = "Idle",
        Check = "Check",
        Hint = "Hint",
        Tried = "Tried",
        Action = "Action",
        NextStep = "Next step",
    }
);

/// How long a crash explains a unit that runs again, but is not seen to work.
const CRASH_LIFE_MS: u64 = 60_000;

const NO_LINE: &str = "no new error in the journal; the service may have a log file of its own";

/// The reader of a report, which decides what it may hold.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reader {
    Operator,
    /// A page. `since_ms` is the start of the outage that it is about.
    Page {
        since_ms: Option<u64>,
    },
    /// A brief goes to the vendors, so it gets nothing from the log of a crashed unit.
    Brief,
}

impl Reader {
    const fn since_ms(self) -> Option<u64> {
        if let Self::Page { since_ms } = self { since_ms } else { None }
    }
}

/// A subject's health with its details. The serialised fields are part of `explain --json`.
#[derive(Debug, Default, serde::Serialize)]
pub struct Report {
    pub node: String,
    pub health: &'static str,
    #[serde(skip)]
    pub headline: String,
    /// The listed problem that `headline` states, if any.
    #[serde(skip)]
    pub headline_problem: Option<Problem>,
    /// The subject's last error line. The text is untrusted, and has already passed through
    /// [`zeta_bft_untrusted::line`].
    pub error_line: Option<String>,
    /// For a page: what the journal adds to a failing probe, or that it has no error.
    #[serde(skip)]
    pub log: Option<String>,
    /// The exit code of the last failed tick or of the crashed process.
    pub exit_code: Option<i32>,
    pub signal: Option<i32>,
    /// The process that holds the port of a crashed unit.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub port_holder: Option<String>,
    pub last_good_tick_age_ms: Option<u64>,
    pub running_tick_age_ms: Option<u64>,
    /// Whether the last tick failed. `None` until a tick has finished.
    pub last_tick_failed: Option<bool>,
    /// When the subject's problem began, in Unix milliseconds.
    #[serde(skip)]
    pub since_ms: Option<u64>,
    /// The repairs that have run for the current fault.
    pub tried: Option<String>,
    /// `None` if the subject has no problem.
    #[serde(skip)]
    pub attention: Option<Attention>,
    /// The advice that a quorum of agents gives for k3s or a probed unit. `next_step` begins with it.
    #[serde(skip)]
    pub finding: Option<String>,
    #[serde(skip)]
    pub repair: Option<String>,
    pub next_step: Option<String>,
    #[serde(skip)]
    pub notes: Notes,
    /// For k3s: the changes since it was last stable, and how to undo them.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub changes: Option<Changes>,
    /// Each agent's latest k3s finding or unit probe result.
    #[serde(skip)]
    pub looks: Vec<LookView>,
    /// For k3s: lines that describe the Node conditions, containerd's state and the file systems. They come from the
    /// first agent in `looks`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub node_facts: Vec<String>,
}

impl Report {
    /// Queries the warden, the wrapper, the agents and systemd concurrently, waiting at most `limit` for each.
    pub async fn collect(paths: &Paths, view: &QuorumView, subject: &SubjectView, limit: Duration) -> Self {
        Self::collect_for(Reader::Operator, paths, view, subject, limit).await
    }

    /// Like [`Self::collect`], for another reader than the operator.
    pub async fn collect_for(
        reader: Reader,
        paths: &Paths,
        view: &QuorumView,
        subject: &SubjectView,
        limit: Duration,
    ) -> Self {
        let found = health::assess(view, subject);
        let settings = zeta_bft_config::load(paths).ok();
        let policy = settings.as_ref().map(|settings| Arc::clone(&settings.policy));
        let paged_since_ms = reader.since_ms();

        let has_exited = subject.pid.is_none() && !found.is_from_probe(subject);
        let is_down = has_exited && matches!(found.health, Health::Failing | Health::Blocked);
        let exit = async {
            match found.reason {
                _ if !is_down => None,
                // The unit's own properties do not show that another unit took it down.
                Some(Reason::Dependency) => Some(LastExit::Dependency),
                _ => sources::last_exit(paths, policy.as_ref()?, subject, limit).await,
            }
        };
        // A unit in a crash loop runs between its crashes.
        let is_looping = found.reason == Some(Reason::AutoRestart);
        let may_be_looping =
            paged_since_ms.is_some() && (subject.kind == KindName::K3s || found.health == Health::Unknown);
        let reads_log = is_down || is_looping || may_be_looping;
        let crash = async { sources::crash(reader, settings.as_ref().filter(|_| reads_log)?, subject, limit).await };

        // Ask systemd whether the unit is frozen (`systemctl freeze`). The warden may not know, because it does not
        // reread the unit's state in observe mode or during a hold.
        let is_frozen = async {
            let Some(policy) = policy.as_ref().filter(|_| found.health == Health::Failing) else { return false };
            sources::is_frozen(paths, policy, subject, limit).await
        };
        let has_fault = is_k3s_finding(found) || found.first_tick == Some(health::FirstTick::Failed);
        let is_under_repair = matches!(subject.state, Known(StateName::Acting | StateName::Reconciling));
        let has_steps = has_fault || paged_since_ms.is_some() || is_under_repair;
        let receipts = async { if has_steps { sources::receipts(paths, subject, limit).await } else { None } };
        // The unit may have gone down while no warden ran.
        let down_since = async {
            let policy = policy.as_ref().filter(|_| reader == Reader::Operator && found.health != Health::Ok)?;
            sources::down_since(paths, policy, subject, limit).await
        };
        let (overview, receipts, ticks, observations, exit, crash, is_frozen, down_since) = tokio::join!(
            client::within(limit, client::overview(paths)),
            receipts,
            sources::ticks(reader, paths, subject, limit),
            sources::observations(paths, subject, limit),
            exit,
            crash,
            is_frozen,
            down_since
        );

        let looks: Vec<_> = observations.iter().map(|seen| seen.finding.clone()).collect();
        let node_facts = observations.iter().take(1).flat_map(|seen| &seen.facts);
        let node_facts = node_facts.map(|fact| zeta_bft_untrusted::line(fact)).collect();
        let changes = findings::changes(view, &observations).filter(|_| findings::may_go_back(view, found, &looks));
        let mut report = Self { looks, node_facts, changes, ..Self::new(view, subject, found) };
        if let Some(ticks) = ticks {
            report.since_ms = ticks.failing_since_ms.filter(|_| has_fault);
            report.add_ticks(&ticks.state, ticks.error_line, zeta_bft_host::clock::now());
        }
        let has_no_line = crash.as_ref().is_some_and(|it| it.error_line.is_none());
        report.add_crash(
            exit,
            if is_down || is_looping { crash } else { crash.and_then(|it| of_earlier_run(it, subject)) },
        );

        let mut problems = overview.unwrap_or_default().problems;
        let no_quorum = problems.iter().find(|problem| problem.kind == Kind::NoQuorum).cloned();
        problems.retain(|problem| problem.subject.as_ref() == Some(&subject.name));
        let site = Site::read(paths, policy.as_deref());

        // No subject is listed without a quorum, or while the node starts. One that works may still be held.
        let listed = problems.iter().find(|problem| problem.kind.is_of_state()).cloned();
        match listed.or_else(|| committee::of_subject(view, subject, &site)) {
            Some(problem) => report.add_response(&problem),
            None => report.repair = wording::repair_at(view, subject, &site),
        }
        if let Some(no_quorum) = no_quorum.filter(|_| found.health == Health::Unknown) {
            report.attention = Some(no_quorum.attention());
            report.next_step = no_quorum.next_step;
        }

        let persona =
            PersonaId::new(&subject.name).ok().filter(|_| subject.kind == KindName::Persona && subject.pid.is_some());
        report.notes = persona.as_ref().and_then(|persona| Notes::read(paths, persona)).unwrap_or_default();
        if is_frozen {
            report.next_step = advice::next_step(view, subject, found.of_frozen_unit(), &site);
            report.attention = Some(Attention::IfUnintended);
        } else if report.headline_problem.is_none() && report.repair.is_none() {
            let uid =
                policy.as_deref().and_then(|policy| policy.subject(&SubjectName::wrapper(persona.as_ref()?))?.uid);
            report.add_remedy(found, subject, &site, uid.filter(|_| site.on_systemd));
        }

        // `add_agreed_finding` replaces the error line with what the agents observed. Skip that in a crash loop, unless
        // k3s's probes explain it, because the subject's own error line is more useful.
        let has_finding = if subject.kind == KindName::Unit {
            !is_looping && findings::is_probe_failing(view, &report.looks)
        } else {
            is_k3s_finding(found) && !(is_looping && findings::is_k3s_well(view, &report.looks))
        };
        if has_finding || findings::is_datastore_damaged(view, &report.looks) {
            report.add_agreed_finding(view);
        }

        if let Some((settings, since_ms)) = settings.as_ref().zip(paged_since_ms)
            && subject.kind == KindName::Unit
        {
            report.log = if has_finding && !is_down {
                let run = sources::running(settings, subject, since_ms).await;
                run.map(|run| run.error_line.map_or(NO_LINE.to_owned(), |line| zeta_bft_untrusted::quoted(&line)))
            } else {
                (has_no_line && report.exit_code.is_some_and(|code| code != 0)).then(|| NO_LINE.to_owned())
            };
        }

        report.add_listed(found, &problems);
        let since_ms = paged_since_ms.or(report.since_ms).unwrap_or(u64::MAX);
        let running = site.steps.running(subject);
        report.tried = receipts.map(|receipts| tried::summary(&receipts, since_ms..u64::MAX, running, &site));
        report.since_ms = report.since_ms.into_iter().chain(down_since).min();
        report
    }

    /// Takes the repair, the attention and the next step from the subject's listed problem. What follows only adds
    /// details that the warden cannot read.
    fn add_response(&mut self, problem: &Problem) {
        self.repair.clone_from(&problem.repair);
        self.next_step.clone_from(&problem.next_step);
        self.attention = (problem.next_step.is_some() || problem.repair.is_some()).then(|| problem.attention());

        if problem.is_explained {
            self.headline.clone_from(&problem.text);
            self.headline_problem = Some(problem.clone());
        }
    }

    /// Makes the next step for a blocked persona more exact, from its wrapper's notes and its error line.
    fn add_remedy(&mut self, found: Assessment, subject: &SubjectView, site: &Site, uid: Option<u32>) {
        let obstacle = self.notes.obstacle.filter(|_| found.reason == Some(Reason::Setup));
        let for_obstacle = obstacle.map(|obstacle| advice::for_obstacle(obstacle, &subject.name, site));
        let for_login = self.error_line.as_deref().and_then(zeta_bft_harness::login_remedy).map(str::to_owned);
        let is_open = matches!(found.reason, Some(Reason::Auth | Reason::NetworkDown | Reason::Setup));

        // The warden reads the notes a moment after the agents have reported the tick.
        let damage = self.notes.settings.first().filter(|_| found.reason == Some(Reason::Setup));
        let damage =
            damage.zip(PersonaId::new(&subject.name).ok()).map(|(note, id)| wrappers::of_settings(&id, note, uid));
        let for_damage = damage.filter(|problem| problem.kind == Kind::SettingsDamaged).and_then(|it| it.next_step);

        let suspects_change = self.notes.names_changes && is_open && for_damage.is_none();
        let usual = for_damage.or(for_login).or(self.next_step.take());
        let after_change = |step| format!("First check the changes that the error names. If they are harmless: {step}");
        self.next_step = for_obstacle.or(if suspects_change { usual.map(after_change) } else { usual });
    }

    /// Adds the subject's other listed problems, and the start of its outage.
    fn add_listed(&mut self, found: Assessment, problems: &[Problem]) {
        let is_hidden_fault = |problem: &&Problem| {
            matches!(found.health, Health::Ok | Health::Unknown)
                && matches!(
                    problem.kind,
                    Kind::TicksFail | Kind::Credential | Kind::CheckFails | Kind::Stalled | Kind::SettingsDamaged
                )
                && problem.severity > Severity::Notice
        };
        let Some(problem) = problems.iter().find(is_hidden_fault) else {
            let listed = problems.iter().find(|problem| problem.kind.is_health()).and_then(|problem| problem.since_ms);
            self.since_ms = self.since_ms.into_iter().chain(listed).min();
            return;
        };

        if problem.severity == Severity::Error && found.health == Health::Ok {
            self.headline = problem.text.trim_end_matches('.').to_owned();
            self.headline_problem = Some(problem.clone());
        }
        self.since_ms = problem.since_ms;
        self.error_line = problem.error.clone().or(self.error_line.take());
        self.attention = Some(problem.attention());
        if self.finding.is_none() {
            self.next_step.clone_from(&problem.next_step);
        }
    }

    /// A report without details.
    pub fn new(view: &QuorumView, subject: &SubjectView, found: Assessment) -> Self {
        let headline = wording::headline(subject, found);
        Self { node: view.node.clone(), health: found.health.as_str(), headline, ..Self::default() }
    }

    fn add_ticks(&mut self, ticks: &TickState, line: Option<String>, now: Timestamp) {
        let age = |at| u64::try_from(now.saturating_since(at).as_millis()).unwrap_or(u64::MAX);
        self.last_good_tick_age_ms = ticks.last_good_at.map(age);
        self.running_tick_age_ms = ticks.running_since.map(age);
        self.last_tick_failed = ticks.last.as_ref().map(|last| last.fault.is_some());
        if let Some(failed) = ticks.last.as_ref().filter(|last| last.fault.is_some()) {
            self.error_line = line;
            self.exit_code = failed.exit_code;
            self.signal = failed.signal;
        }
    }

    /// Adds how the subject's run ended. `exit` is the service manager's account, and `crash` the journal's.
    fn add_crash(&mut self, exit: Option<LastExit>, crash: Option<Crash>) {
        // If the unit did not run, the journal knows only an earlier fault.
        if let Some(crash) = crash.filter(|_| exit != Some(LastExit::Dependency)) {
            self.error_line = crash.error_line;
            self.port_holder = crash.port_holder;
            self.exit_code = crash.exit_code;
            self.signal = crash.signal;
        }

        match exit {
            Some(LastExit::Code(code)) => self.exit_code = self.exit_code.or(Some(code)),
            Some(LastExit::Signal(signal)) => self.signal = Some(signal),
            _ => {}
        }
    }

    /// Adds to this report the advice and the error line that the agents got from checking k3s or probing a service.
    fn add_agreed_finding(&mut self, view: &QuorumView) {
        let Some(look) = findings::agreed(view, &self.looks, |one, other| one.says == other.says) else { return };
        if !look.seen.is_empty() {
            self.error_line = Some(zeta_bft_untrusted::line(&look.seen));
        }
        self.finding = Some(findings::advice(look));
        if self.headline_problem.is_none() {
            let steps: Vec<_> = self.finding.clone().into_iter().chain(self.next_step.take()).collect();
            self.next_step = Some(steps.join(" "));
        }
    }

    pub fn lines(&self) -> Vec<(Label, String)> {
        let exit = self.exit_code.map(|code| format!("status {code}"));
        let exit = exit.or_else(|| self.signal.map(|signal| format!("killed by signal {signal}")));
        let error = self.error_line.as_ref().map(|line| format!("\"{line}\""));
        let Notes { cli, settings, stall, idle, failed_check, same_answers, .. } = &self.notes;
        let quiet = self.notes.quiet_interval.map(|interval| {
            format!("while nothing changes, the model runs every {} (`quiet_interval`)", span(interval))
        });
        let hint = same_answers.map(|count| {
            format!("its last {count} ticks gave the same answer and called no tool. To detect a stall, set `progress`")
        });

        let lines = [
            (Label::Changed, self.changes.as_ref().map(|changes| changes.what.clone())),
            (Label::WayBack, self.changes.as_ref().map(|changes| changes.way_back.clone())),
            (Label::Since, self.since_ms.map(|ms| wording::since(ms, zeta_bft_host::clock::unix_ms()))),
            (Label::Error, error),
            (Label::Log, self.log.clone()),
            (Label::Exit, exit),
            (Label::Port, self.port_holder.clone()),
            (Label::Ticks, self.ticks()),
            (Label::Cli, cli.as_ref().map(ToString::to_string)),
            (Label::Settings, settings.first().map(ToString::to_string)),
            (Label::Stalled, stall.map(|stall| stall.to_string())),
            (Label::Idle, idle.map(|idle| idle.to_string()).or(quiet)),
            (Label::Check, failed_check.clone()),
            (Label::Hint, hint),
            (Label::Tried, self.tried.clone()),
            (Label::Action, self.attention.map(|attention| attention.text().to_owned())),
            (Label::NextStep, self.next_step.clone()),
        ];
        lines.into_iter().filter_map(|(label, text)| Some((label, text?))).collect()
    }

    /// Describes the last tick and the running one.
    pub fn ticks(&self) -> Option<String> {
        let age = |ms| span(Duration::from_millis(ms));
        let failed = (self.last_tick_failed == Some(true)).then(|| "the last one failed".to_owned());
        let running = self.running_tick_age_ms.map(|ms| format!("one has been running for {}", age(ms)));
        let good = match self.last_good_tick_age_ms {
            Some(ms) => format!("last success {} ago", age(ms)),
            None if failed.is_none() && running.is_none() => return None,
            None => "no success since the wrapper started".to_owned(),
        };
        Some([failed, Some(good), running].into_iter().flatten().collect::<Vec<_>>().join("; "))
    }
}

/// Asks the agents what has changed on this node since k3s was last healthy for a sustained period. The error is a
/// message that says why this cannot be determined.
pub async fn k3s_changes(paths: &Paths, limit: Duration) -> Result<Option<Changes>, &'static str> {
    let view = client::within(limit, client::quorum(paths)).await.ok_or("the warden does not answer")?;
    let k3s = view.subjects.iter().find(|subject| subject.kind == KindName::K3s).ok_or("it guards no k3s")?;
    let observations = sources::observations(paths, k3s, limit).await;
    let looks: Vec<_> = observations.iter().map(|seen| seen.finding.clone()).collect();

    if findings::agreed(&view, &looks, |_, _| true).is_none() {
        Err("too few agents answer")
    } else {
        Ok(findings::changes(&view, &observations))
    }
}

/// What the last crash says about a subject that runs again. A kill may have been a repair, and the agents know
/// best which of k3s's log lines still apply.
fn of_earlier_run(crash: Crash, subject: &SubjectView) -> Option<Crash> {
    let age_ms = zeta_bft_host::clock::unix_ms().saturating_sub(crash.at_ms?);
    if age_ms > CRASH_LIFE_MS || crash.signal == Some(crash::SIGKILL) {
        return None;
    }
    Some(if subject.kind == KindName::K3s {
        Crash { port_holder: crash.port_holder, ..Crash::default() }
    } else {
        crash
    })
}

/// Whether the subject is unhealthy or needs the operator, so that the matching k3s rule's advice should be shown.
fn is_k3s_finding(found: Assessment) -> bool {
    matches!(found.health, Health::Failing | Health::Blocked) || found.reason.is_some_and(Reason::calls_human)
}
