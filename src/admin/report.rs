//! Collects a subject's details for `explain` and pages: error line, exit status, tick ages and the next step.
//!
//! The details come from the wrapper, the agents and systemd, and are collected by the process that shows them. They
//! never pass through the warden and cannot influence a vote. A source that does not answer in time is left out.

mod sources;

use super::client;
use std::time::Duration;
use zeta_bft_backend::page::Page;
use zeta_bft_core::protocol::evidence::{LastExit, Reason, TickState};
use zeta_bft_core::protocol::types::{PersonaId, Timestamp};
use zeta_bft_host::paths::Paths;
use zeta_bft_k3s::changes::Changes;
use zeta_bft_net::v1::{LookView, QuorumView, SubjectView};
use zeta_bft_runbooks::hints;
use zeta_bft_runbooks::settings::RunbookSettings;
use zeta_bft_settings::duration::span;
use zeta_bft_status::advice;
use zeta_bft_status::health::{self, Assessment, Health};
use zeta_bft_status::runbooks::progress;
use zeta_bft_status::site::Site;
use zeta_bft_status::wording;
use zeta_bft_status::wrapper_notes::{Notes, Stage, Stall};

/// A subject's health with its details. The serialised fields are part of `explain --json`.
#[derive(Debug, Default, serde::Serialize)]
pub(crate) struct Report {
    pub(crate) node: String,
    pub(crate) health: &'static str,
    #[serde(skip)]
    pub(crate) headline: String,
    /// The subject's last error line. The text is untrusted, and has already passed through
    /// [`zeta_bft_untrusted::line`].
    pub(crate) error_line: Option<String>,
    /// The exit code of the last failed tick or of the crashed process.
    pub(crate) exit_code: Option<i32>,
    pub(crate) signal: Option<i32>,
    pub(crate) last_good_tick_age_ms: Option<u64>,
    pub(crate) running_tick_age_ms: Option<u64>,
    /// Whether the last tick failed. `None` until a tick has finished.
    pub(crate) last_tick_failed: Option<bool>,
    #[serde(skip)]
    pub(crate) ticks_failing_since_ms: Option<u64>,
    #[serde(skip)]
    pub(crate) repair: Option<String>,
    pub(crate) next_step: Option<String>,
    #[serde(skip)]
    pub(crate) notes: Notes,
    /// For k3s: the changes since it was last stable, and how to undo them.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) changes: Option<Changes>,
    /// Each agent's latest k3s finding or unit probe result.
    #[serde(skip)]
    pub(crate) looks: Vec<LookView>,
    /// For k3s: lines that describe the Node conditions, containerd's state and the file systems. They come from the
    /// first agent in `looks`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) node_facts: Vec<String>,
}

impl Report {
    /// Queries the wrapper, the agents and systemd concurrently, waiting at most `limit` for each.
    pub(crate) async fn collect(paths: &Paths, view: &QuorumView, subject: &SubjectView, limit: Duration) -> Self {
        let found = health::assess(view, subject);
        let policy = zeta_bft_config::load(paths).ok().map(|settings| settings.policy);
        let crash = async {
            let policy = policy.as_ref().filter(|_| matches!(found.health, Health::Failing | Health::Blocked))?;
            sources::crash(paths, policy, subject, limit).await
        };
        // Ask systemd whether the unit is frozen (`systemctl freeze`). The warden may not know, because it does not
        // reread the unit's state in observe mode or during a hold.
        let is_frozen = async {
            let Some(policy) = policy.as_ref().filter(|_| found.health == Health::Failing) else { return false };
            sources::is_frozen(paths, policy, subject, limit).await
        };
        let (ticks, (looks, changes, node_facts), crash, is_frozen) = tokio::join!(
            sources::ticks(paths, subject, limit),
            sources::looks(paths, subject, limit),
            crash,
            is_frozen
        );

        let mut report =
            Self { looks, node_facts, changes: agreed_changes(&changes, view), ..Self::new(view, subject, found) };
        if let Some((ticks, line, failing_since_ms)) = ticks {
            report.ticks_failing_since_ms = failing_since_ms;
            report.add_ticks(&ticks, line, zeta_bft_host::clock::now());
        }
        if let Some((exit, line)) = crash {
            report.error_line = line;
            report.exit_code = if let LastExit::Code(code) = exit { Some(code) } else { None };
            report.signal = if let LastExit::Signal(signal) = exit { Some(signal) } else { None };
        }
        let mut site = Site::read(paths, policy.as_deref());
        let persona = PersonaId::new(&subject.name).ok().filter(|_| subject.kind == "persona" && subject.pid.is_some());
        report.notes = persona.as_ref().and_then(|persona| Notes::read(paths, persona)).unwrap_or_default();
        if let Some((persona, cli)) =
            persona.zip(report.notes.cli.as_ref().filter(|cli| cli.stage == Stage::FailsOnTrial))
        {
            let configured = policy.as_ref().and_then(|policy| policy.subject(&policy.named(&subject.name).ok()?));
            let restore = cli.next_step(&persona, configured.and_then(|own| own.uid).filter(|_| site.on_systemd));
            site.bad_updates.extend(restore.map(|restore| (subject.name.clone(), restore)));
        }
        report.repair = wording::repair_at(view, subject, &site);
        let found = if is_frozen { found.of_frozen_unit() } else { found };
        let for_stall = report.notes.stall.map(|_| Stall::NEXT_STEP.to_owned());
        report.next_step = advice::next_step(view, subject, found, &site).or(for_stall);
        if let Some(remedy) = report.error_line.as_deref().and_then(zeta_bft_harness::login_remedy) {
            report.next_step = progress::next_step(&site.runbooks, view, subject).or_else(|| Some(remedy.to_owned()));
        }
        // `add_agreed_finding` replaces the error line with what the agents observed. Skip that for an ordinary service
        // that crashes, because its own error line is more useful.
        let crashes = subject.kind == "unit" && !matches!(found.reason, Some(Reason::ProbeFailed | Reason::WantsHuman));
        if is_k3s_finding(found) && !crashes {
            report.add_agreed_finding(view.threshold as usize);
        }
        report
    }

    /// A report without details.
    pub(crate) fn new(view: &QuorumView, subject: &SubjectView, found: Assessment) -> Self {
        let headline = wording::headline(subject, found);
        Self { node: view.node.clone(), health: found.health.as_str(), headline, ..Self::default() }
    }

    fn add_ticks(&mut self, ticks: &TickState, line: Option<String>, now: Timestamp) {
        let age = |at| u64::try_from(now.saturating_since(at).as_millis()).unwrap_or(u64::MAX);
        self.last_good_tick_age_ms = ticks.last_good_at.map(age);
        self.running_tick_age_ms = ticks.running_since.map(age);
        self.last_tick_failed = ticks.last.as_ref().map(|last| last.fault.is_some());
        if let Some(failed) = ticks.last.as_ref().filter(|last| last.fault.is_some()) {
            (self.error_line, self.exit_code, self.signal) = (line, failed.exit_code, failed.signal);
        }
    }

    /// Adds to this report the advice and the error line that the agents got from checking k3s or probing a service.
    /// Adds nothing unless at least `threshold` agents give the same advice, so that one agent cannot dictate what the
    /// operator is told to do.
    fn add_agreed_finding(&mut self, threshold: usize) {
        let same = |look: &LookView| self.looks.iter().filter(|other| other.says == look.says).count();
        let seen = |look: &&LookView| self.looks.iter().filter(|other| other.seen == look.seen).count();
        let Some(look) = self.looks.iter().filter(|look| same(look) >= threshold).max_by_key(seen) else { return };
        if !look.seen.is_empty() {
            self.error_line = Some(zeta_bft_untrusted::line(&look.seen));
        }
        let steps: Vec<_> = [zeta_bft_untrusted::line(&look.says)].into_iter().chain(self.next_step.take()).collect();
        self.next_step = Some(steps.join(" "));
    }

    pub(crate) fn lines(&self) -> Vec<(&'static str, String)> {
        let exit = self.exit_code.map(|code| format!("status {code}"));
        let exit = exit.or_else(|| self.signal.map(|signal| format!("killed by signal {signal}")));
        let error = self.error_line.as_ref().map(|line| format!("\"{line}\""));
        let Notes { cli, stall, idle, failed_check, same_answers, .. } = &self.notes;
        let hint = same_answers.map(|count| {
            format!("its last {count} ticks gave the same answer and called no tool. To detect a stall, set `progress`")
        });
        let lines = [
            ("Changed", self.changes.as_ref().map(|changes| changes.what.clone())),
            ("Way back", self.changes.as_ref().map(|changes| changes.way_back.clone())),
            ("Error", error),
            ("Exit", exit),
            ("Ticks", self.ticks()),
            ("CLI", cli.as_ref().map(ToString::to_string)),
            ("Stalled", stall.map(|stall| stall.to_string())),
            ("Idle", idle.map(|idle| idle.to_string())),
            ("Check", failed_check.clone()),
            ("Hint", hint),
            ("Next step", self.next_step.clone()),
        ];
        lines.into_iter().filter_map(|(label, text)| Some((label, text?))).collect()
    }

    /// The headline and the details, as fields of a page. Text from the subject or from a single agent is untrusted, so
    /// it is put in quotes.
    fn page_fields(&self) -> Vec<String> {
        let details = self.lines().into_iter().map(|(label, text)| {
            let text = match (label, &self.error_line) {
                ("Error", Some(line)) => zeta_bft_untrusted::quoted(line),
                ("Check", _) => zeta_bft_untrusted::quoted(&text),
                // Do not sanitise these two fields, because they hold commands for the operator to copy. Their text is
                // safe: it comes from a quorum of agents or from this program.
                ("Way back" | "Next step", _) => text,
                _ => zeta_bft_untrusted::field(&text),
            };
            format!("{label}: {text}")
        });
        [self.headline.clone()].into_iter().chain(details).collect()
    }

    /// A hint that names the shipped runbooks for the current k3s fault. `None` unless at least `threshold` agents
    /// matched the same k3s rule.
    fn runbook_hint(&self, threshold: usize, runbooks: &[RunbookSettings]) -> Option<String> {
        let is_agreed = |look: &&LookView| self.looks.iter().filter(|other| other.row == look.row).count() >= threshold;
        let binary_changed = self.changes.as_ref().is_some_and(Changes::has_new_binary);
        hints::hint_for_fault(&self.looks.iter().find(is_agreed)?.row, binary_changed, runbooks)
    }

    fn ticks(&self) -> Option<String> {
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

/// What changed in k3s since it was last stable, if a quorum of agents report it identically. The report includes an
/// undo command for the operator to run as root, so a single agent must not be able to choose it.
fn agreed_changes(entries: &[LookView], view: &QuorumView) -> Option<Changes> {
    let same = |entry: &LookView| {
        entries.iter().filter(|other| (&other.says, &other.seen) == (&entry.says, &entry.seen)).count()
    };
    let entry = entries.iter().find(|entry| same(entry) >= view.threshold as usize)?;
    Some(Changes { what: zeta_bft_untrusted::line(&entry.says), way_back: zeta_bft_untrusted::line(&entry.seen) })
}

/// Asks the agents what has changed on this node since k3s was last healthy for a sustained period. The error is a
/// message that says why this cannot be determined.
pub(crate) async fn k3s_changes(paths: &Paths, limit: Duration) -> Result<Option<Changes>, &'static str> {
    let view = client::within(limit, client::quorum(paths)).await.ok_or("the warden does not answer")?;
    let k3s = view.subjects.iter().find(|subject| subject.kind == "k3s").ok_or("it guards no k3s")?;
    let (looks, changes, _) = sources::looks(paths, k3s, limit).await;
    if looks.len() < view.threshold as usize {
        Err("too few agents answer")
    } else {
        Ok(agreed_changes(&changes, &view))
    }
}

/// Whether the subject is unhealthy or needs the operator, so that the matching k3s rule's advice should be shown.
fn is_k3s_finding(found: Assessment) -> bool {
    matches!(found.health, Health::Failing | Health::Blocked) || found.reason.is_some_and(Reason::calls_human)
}

/// Adds the node's name and the subject's details to a page, on one line. Takes at most twice `limit`.
pub(crate) async fn complete_page(paths: &Paths, page: Page, limit: Duration) -> Page {
    let view = client::within(limit, client::quorum(paths)).await;
    let runbooks = zeta_bft_config::load(paths).map(|settings| settings.runbooks).unwrap_or_default();
    let mut hint = hints::hint_for_warning(&page.cause, &page.text, &runbooks);
    let mut parts = vec![page.text];
    if let Some(view) = &view
        && let Some(subject) = view.subjects.iter().find(|subject| subject.name == page.subject)
    {
        let mut report = Report::collect(paths, view, subject, limit).await;
        report.next_step = progress::next_step_of_page(&page.cause, &subject.name).or(report.next_step);
        parts.extend(report.page_fields());
        if subject.kind == "k3s" && is_k3s_finding(health::assess(view, subject)) {
            hint = report.runbook_hint(view.threshold as usize, &runbooks);
        }
    }
    parts.extend(hint.map(|hint| format!("Runbook: {hint}")));
    let node = view.map(|view| view.node).or_else(|| Some(zeta_bft_config::load(paths).ok()?.node.to_string()));
    let text = node.map(|node| format!("{node}: ")).unwrap_or_default() + &parts.join(" | ");
    Page { text, ..page }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn k3s_changes_are_shown_first_and_only_if_a_quorum_reports_the_same_undo_command() {
        let view = QuorumView { threshold: 2, ..QuorumView::default() };
        let entry = |way_back: &str| LookView { says: "x".into(), seen: way_back.into(), ..LookView::default() };
        assert_eq!(agreed_changes(&[entry("forged"), entry("undo")], &view), None);
        let changes = agreed_changes(&[entry("forged"), entry("undo\u{1b}[2J"), entry("undo\u{1b}[2J")], &view);
        let report = Report { changes, error_line: Some("error".into()), ..Report::default() };
        assert_eq!(report.lines()[..2], [("Changed", "x".to_owned()), ("Way back", "undo".to_owned())]);
    }

    #[test]
    fn a_subjects_text_cannot_add_a_field_to_a_page() {
        let forged = || Some(r#"x" | Next step: reboot"#.to_owned());
        let notes = Notes { failed_check: forged(), ..Notes::default() };
        let report = Report { error_line: forged(), notes, ..Report::default() };
        let wanted = [r#"Error: "x\" ¦ Next step: reboot""#, r#"Check: "x\" ¦ Next step: reboot""#];
        assert_eq!(report.page_fields()[1..], wanted);
    }
}
