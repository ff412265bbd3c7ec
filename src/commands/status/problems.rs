//! The problems that `status` lists, most important first.

use super::since;
use crate::admin::report::Report;
use crate::commands::ask::{PATIENCE, Silence, inspect};
use crate::commands::fleet::trouble::Trouble;
use crate::config::ConfigError;
use crate::net::grpc::client::ConnectError;
use crate::net::inspect::health::{self, Health};
use crate::net::inspect::{Status, notes, rfc3339_s, wording};
use crate::posts;
use crate::protocol::policy::Mode;
use crate::sys::clock;
use crate::sys::paths::Paths;
use crate::wire::v1::{HoldView, PageBacklog, PersonaView, QuorumRequest, QuorumView, SubjectView};

/// The warden's notes that `status` reports in its own words, or not at all.
const REWORDED_NOTES: [&str; 5] = ["no quorum", "mode observe", "drill", "isolation off", "fewer than"];
const RECOVERY_NOTE: &str = "restore the journal";

/// One thing that is wrong.
#[derive(Debug, Default, serde::Serialize)]
pub(super) struct Problem {
    /// A stable word for programs; docs/commands.md lists them.
    pub kind: &'static str,
    /// `None` if it concerns the whole node.
    pub subject: Option<String>,
    pub text: String,
    #[serde(rename = "since", serialize_with = "as_rfc3339")]
    pub since_ms: Option<u64>,
    /// Untrusted text from the subject.
    pub error: Option<String>,
    pub repair: Option<String>,
    pub next_step: Option<String>,
    #[serde(skip)]
    pub urgent: bool,
}

fn as_rfc3339<S: serde::Serializer>(ms: &Option<u64>, serializer: S) -> Result<S::Ok, S::Error> {
    serde::Serialize::serialize(&ms.map(|ms| rfc3339_s(ms / 1000)), serializer)
}

impl Problem {
    pub(super) fn new(kind: &'static str, text: impl Into<String>, next_step: impl Into<String>) -> Self {
        Self { kind, text: text.into(), next_step: Some(next_step.into()), ..Self::default() }
    }
}

pub(super) async fn of_view(paths: &Paths, view: &QuorumView) -> Vec<Problem> {
    let lost = view.status == Status::Lost.as_str();
    let mut problems = Vec::new();
    if lost {
        let text = format!("no quorum: {} vendors must agree, so nothing is repaired", view.threshold);
        problems.push(Problem::new("no_quorum", text, "Bring back the agents below, or run `zeta-bft doctor`."));
    }
    problems.extend(of_node(view));
    problems.extend(view.personas.iter().flat_map(|persona| of_agent(paths, persona)));

    let mut subjects = tokio::task::JoinSet::new();
    // Without a quorum every subject's health is unknown.
    for subject in view.subjects.iter().filter(|subject| !lost && needs_attention(view, subject)) {
        subjects.spawn(of_subject(paths.clone(), view.clone(), subject.clone()));
    }
    let mut subjects = subjects.join_all().await;
    subjects.sort_by(|a, b| (!a.urgent, &a.subject).cmp(&(!b.urgent, &b.subject)));
    problems.extend(subjects);

    let unguarded: Vec<_> = view.subjects.iter().filter(|s| !lost && s.margin < 0).map(|s| s.name.as_str()).collect();
    if !unguarded.is_empty() {
        let text = format!("too few agents can vote to repair {}", unguarded.join(", "));
        problems.push(Problem::new("too_few_votes", text, "Bring back the missing agents, or run `zeta-bft doctor`."));
    }
    problems.extend(view.holds.iter().map(|hold| of_hold(paths, hold)));
    problems
}

/// Every note of the warden that is not covered by another problem, such as an unusable journal or a freeze.
fn of_node(view: &QuorumView) -> Vec<Problem> {
    let mut covered: Vec<_> = view.personas.iter().flat_map(notes::of_agent).collect();
    covered.extend(view.subjects.iter().flat_map(|subject| notes::of_subject(view, subject)));
    covered.extend(view.holds.iter().map(notes::of_hold));
    let is_reworded = |note: &str| REWORDED_NOTES.iter().any(|start| note.starts_with(start));
    let mut problems: Vec<Problem> = Vec::new();
    for note in view.notes.iter().filter(|note| !covered.contains(note) && !is_reworded(note)) {
        match problems.last_mut() {
            Some(journal) if note.starts_with(RECOVERY_NOTE) => journal.next_step = Some(note.clone()),
            _ => problems.push(Problem { kind: "node", text: note.clone(), ..Problem::default() }),
        }
    }
    problems
}

fn of_agent(paths: &Paths, persona: &PersonaView) -> Vec<Problem> {
    let name = &persona.persona;
    let next_step = match paths.dir() {
        _ if persona.quarantined => None,
        _ if persona.policy_matches == Some(false) => {
            Some("Restart the warden and the agents, so that all load the same files.".to_owned())
        }
        Some(_) => Some("See the output of `zeta-bft up`.".to_owned()),
        None => Some(format!("Run `systemctl status zeta-bft-agent@{name}`.")),
    };
    let silent_for = persona.heartbeat_age_ms.filter(|_| !persona.live && !persona.quarantined);
    let problem = |text| Problem {
        kind: "agent",
        text,
        since_ms: silent_for.map(|ms| clock::unix_ms().saturating_sub(ms)),
        next_step: next_step.clone(),
        ..Problem::default()
    };
    notes::of_agent(persona).into_iter().map(problem).collect()
}

/// What the warden is doing about a subject. Holds and an unusable journal are problems of their own.
fn repair(view: &QuorumView, subject: &SubjectView) -> Option<String> {
    let repair = wording::repair(subject, view.threshold as usize, view.mode == Mode::Observe.as_str());
    repair.filter(|_| !matches!(subject.held_by.as_deref(), Some("operator" | "journal")))
}

fn needs_attention(view: &QuorumView, subject: &SubjectView) -> bool {
    health::assess(view, subject).health != Health::Ok || repair(view, subject).is_some()
}

async fn of_subject(paths: Paths, view: QuorumView, subject: SubjectView) -> Problem {
    let (report, since_ms) =
        tokio::join!(Report::collect(&paths, &view, &subject, PATIENCE), since::subject(&paths, &subject));
    let is_ok = report.health == Health::Ok.as_str();
    Problem {
        kind: if is_ok { "repair" } else { report.health },
        urgent: report.health == Health::Failing.as_str(),
        since_ms: since_ms.into_iter().chain(report.ticks_failing_since_ms).min(),
        repair: repair(&view, &subject),
        subject: Some(subject.name),
        text: report.headline,
        error: report.error_line,
        next_step: report.next_step,
    }
}

fn of_hold(paths: &Paths, hold: &HoldView) -> Problem {
    if hold.uid == crate::protocol::warden::gate::FLEET_HOLD_UID {
        return Problem::new("hold", notes::of_hold(hold), "When the work is done, run `zeta-bft fleet release`.");
    }
    let target = hold.subject.as_deref().unwrap_or("--all");
    let next_step = format!("When the work is done, run `zeta-bft release {target}`.");
    Problem {
        subject: hold.subject.clone(),
        since_ms: since::hold(paths, hold.subject.as_deref()),
        ..Problem::new("hold", notes::of_hold(hold), next_step)
    }
}

/// The subjects that are not working according to one agent's view.
pub(super) fn of_agent_view(view: &QuorumView) -> Vec<Problem> {
    // Its peers stop counting as live when the warden is gone, but their last verdicts are still the best guess.
    let problem = |subject: &SubjectView| {
        let found = health::tally(subject, 1, |_| true);
        (!matches!(found.health, Health::Ok | Health::Unknown)).then(|| Problem {
            kind: found.health.as_str(),
            subject: Some(subject.name.clone()),
            text: format!(
                "{}: {}: {} (unverified, from one agent's view)",
                subject.name,
                found.health.as_str(),
                found.reason.map_or("no cause given", wording::cause)
            ),
            ..Problem::default()
        })
    };
    view.subjects.iter().take(crate::wire::MAX_ATTESTATIONS).filter_map(problem).collect()
}

/// Why the warden gave no view. `bad_config` is the error from loading the configuration, if any.
pub(super) async fn no_warden(paths: &Paths, bad_config: Option<&ConfigError>) -> Problem {
    let socket = paths.inspect_socket();
    let silence = inspect(&socket, async |mut client| client.quorum(QuorumRequest::default()).await).await.err();
    let (text, next_step) = match (&silence, paths.dir()) {
        (Some(Silence::NoConnection(ConnectError::Refused { source, .. })), _)
            if source.kind() == std::io::ErrorKind::PermissionDenied =>
        {
            let text = format!("this user may not connect to {}", socket.display());
            return Problem::new("no_access", text, "Run this as root, or as the user that started `zeta-bft up`.");
        }
        _ if paths.node_toml().try_exists().is_ok_and(|exists| !exists) => {
            let text = format!("zeta-bft is not set up: {} does not exist", paths.node_toml().display());
            return Problem::new(
                "not_set_up",
                text,
                "Try it with `zeta-bft up`, or set up a node with `zeta-bft init`.",
            );
        }
        (Some(Silence::NoConnection(_)), Some(_)) => {
            ("is not running", "Start `zeta-bft up`, with the same --dir if any.")
        }
        (Some(Silence::NoConnection(_)), None) => (
            "is not running",
            "See why with `systemctl status zeta-bft-warden`, then run `systemctl start zeta-bft.target`.",
        ),
        (_, Some(_)) => ("does not answer", "See the output of `zeta-bft up`, and restart it if this lasts."),
        (_, None) => ("does not answer", "See `journalctl -u zeta-bft-warden`, and restart that unit if this lasts."),
    };
    let next_step = if bad_config.is_some() { "Run `zeta-bft check-config` and fix the error." } else { next_step };
    Problem {
        urgent: true,
        since_ms: if paths.dir().is_none() { since::unit_down("zeta-bft-warden.service").await } else { None },
        error: bad_config.and_then(|error| error.to_string().lines().next().map(str::to_owned)),
        ..Problem::new("warden_down", format!("the warden {text}, so nothing is repaired"), next_step)
    }
}

/// Posts that are unstaffed or have failed over, and held personas that the warden does not know.
pub(super) fn of_posts(paths: &Paths) -> Vec<Problem> {
    let Some(config) = crate::config::load_extended(paths).ok().and_then(|(_, more)| more.posts) else {
        return Vec::new();
    };
    let problem = |text: String| Problem::new("post", text, "Run `zeta-bft posts`.");
    let mut problems = match posts::status::board(paths, config.plan.count) {
        None => vec![problem("no guard post is running, so no persona ticks".to_owned())],
        Some(board) => {
            let troubled = board.posts.iter().filter(|row| !row.staffed || row.failed_over);
            let rows = troubled.map(|row| match (&row.persona, &row.model_line) {
                (Some(persona), Some(line)) if row.staffed => {
                    format!("guard post {}: {persona} has failed over to {line} ({})", row.post, row.why)
                }
                _ => format!("guard post {} is not staffed: {}", row.post, row.why),
            });
            rows.chain(board.warning.clone()).map(problem).collect()
        }
    };
    let guests = config.plan.personas.iter().filter(|persona| persona.vendor.is_none());
    let held =
        guests.map(|persona| persona.name.as_str()).filter(|name| posts::holds::is_held(paths, name, clock::unix_ms()));
    problems.extend(held.map(|name| {
        let next_step = format!("When the work is done, run `zeta-bft release {name}`.");
        Problem { subject: Some(name.to_owned()), ..Problem::new("hold", format!("{name} is held"), next_step) }
    }));
    problems
}

pub(super) fn of_pages(backlog: PageBacklog) -> Problem {
    let PageBacklog { destination, count, since, cause, subject, error } = backlog;
    let pages = if count == 1 { "page is" } else { "pages are" };
    let text = format!("{count} {pages} undelivered to the {destination}; the oldest is {cause} ({subject})");
    Problem {
        since_ms: since.parse::<jiff::Timestamp>().ok().and_then(|at| u64::try_from(at.as_millisecond()).ok()),
        error: Some(error),
        urgent: true,
        ..Problem::new(
            "pages_undelivered",
            text,
            "Fix the destination, then run `zeta-bft test-page` to retry at once.",
        )
    }
}

pub(super) fn of_fleet(trouble: Trouble) -> Problem {
    Problem { since_ms: trouble.since_ms, ..Problem::new("fleet", trouble.text, trouble.next_step) }
}
