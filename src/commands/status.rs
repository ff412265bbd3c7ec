//! `zeta-bft status`

mod problems;
mod since;

use super::ask::{PATIENCE, block_on, json_line, plain, print};
use super::error::Failure;
use super::terminal::{Terminal, Tone};
use super::{names, quorum};
use crate::admin::report::Report;
use crate::net::inspect::health::{self, Health};
use crate::net::inspect::{Status, rfc3339_s, wording};
use crate::protocol::policy::Mode;
use crate::sys::clock;
use crate::sys::paths::Paths;
use crate::wire::v1::{QuorumRequest, QuorumView};
use problems::Problem;
use std::process::ExitCode;
use std::time::Duration;

/// The exit code when the warden cannot be asked.
const UNKNOWN: u8 = 3;

/// Show what is wrong on this node, since when, and what to do.
///
/// Prints one or two lines when all is well. Also works when the warden is down.
///
/// Exit code: 0 healthy, 1 degraded, 2 lost, 3 the warden could not be asked.
#[derive(Debug, clap::Args)]
pub(super) struct Args {
    /// Leave out the problems of other subjects. Status and exit code still cover the whole node.
    subject: Option<String>,
    /// Print one JSON object.
    #[arg(long)]
    json: bool,
}

/// The output of `status --json`. Fields may be added, never renamed.
#[derive(Debug, Default, serde::Serialize)]
struct Answer {
    /// `healthy`, `degraded`, `lost` or `unknown`.
    status: String,
    node: Option<String>,
    mode: Option<String>,
    summary: String,
    problems: Vec<Problem>,
    /// Facts that need no action.
    notes: Vec<String>,
}

pub(super) fn run(paths: &Paths, args: &Args) -> Result<ExitCode, Failure> {
    let subject = args.subject.as_deref().map(|typed| names::subject(paths, typed, UNKNOWN)).transpose()?;
    let (answer, code) = block_on(async { Ok(examine(paths, subject.as_deref()).await) })?;
    print(&if args.json { json_line(&answer)? } else { render(&answer, Terminal::stdout(), clock::unix_ms()) })?;
    Ok(ExitCode::from(code))
}

async fn examine(paths: &Paths, subject: Option<&str>) -> (Answer, u8) {
    let everything = QuorumRequest::default();
    let (view, fleet) = tokio::join!(quorum::ask_here(paths, &everything), super::fleet::trouble::read(paths));
    let (mut answer, code) = match view {
        Ok(mut view) if view.verified => {
            let staffing = super::posts::elsewhere::add_staffing(paths, &mut view);
            let backlogs = super::test_page::undelivered(paths).await.unwrap_or_default().destinations;
            if !backlogs.is_empty() && view.status == Status::Healthy.as_str() {
                view.status = Status::Degraded.to_string();
            }
            let mut answer = of_view(paths, &view, subject).await;
            answer.problems.extend(backlogs.into_iter().map(problems::of_pages));
            answer.summary += &staffing.map(|staffing| format!("; {staffing}")).unwrap_or_default();
            (answer, quorum::exit_code(&view))
        }
        view => (without_warden(paths, view.ok()).await, UNKNOWN),
    };
    answer.problems.extend(problems::of_posts(paths));
    match fleet {
        Ok(troubles) => answer.problems.extend(troubles.into_iter().map(problems::of_fleet)),
        Err(why) => answer.notes.push(why),
    }
    if let Some(wanted) = subject {
        let all = answer.problems.len();
        answer.problems.retain(|problem| problem.subject.as_deref().is_none_or(|subject| subject == wanted));
        match all - answer.problems.len() {
            0 => {}
            1 => answer.notes.push("1 problem of another subject is not shown; run `zeta-bft status`".to_owned()),
            n => answer.notes.push(format!("{n} problems of other subjects are not shown; run `zeta-bft status`")),
        }
    }
    (answer, code)
}

async fn of_view(paths: &Paths, view: &QuorumView, wanted: Option<&str>) -> Answer {
    let mut notes = Vec::new();
    if let Some(subject) = view.subjects.iter().find(|subject| Some(subject.name.as_str()) == wanted)
        && health::assess(view, subject).health == Health::Ok
    {
        let report = Report::collect(paths, view, subject, PATIENCE).await;
        let ticks = report.lines().into_iter().find(|(label, _)| *label == "Ticks");
        notes.push(report.headline + &ticks.map(|(_, ticks)| format!("; ticks: {ticks}")).unwrap_or_default());
    }
    if view.mode == Mode::Observe.as_str() {
        notes.push("observe mode: faults are recorded but not repaired".to_owned());
    }
    if view.drill {
        notes.push("drill: repair budgets and cool-downs are disabled".to_owned());
    }
    Answer {
        status: view.status.clone(),
        node: Some(view.node.clone()),
        mode: Some(view.mode.clone()),
        summary: wording::counts(view),
        problems: problems::of_view(paths, view).await,
        notes,
    }
}

/// `agent_view` is one agent's unverified view, if any agent answers.
async fn without_warden(paths: &Paths, agent_view: Option<QuorumView>) -> Answer {
    let settings = crate::config::load(paths);
    let mut problems = vec![problems::no_warden(paths, settings.as_ref().err()).await];
    problems.extend(agent_view.iter().flat_map(problems::of_agent_view));
    Answer {
        status: "unknown".to_owned(),
        node: settings.as_ref().ok().map(|settings| settings.node.to_string()),
        summary: "no report from the warden".to_owned(),
        problems,
        ..Answer::default()
    }
}

fn render(answer: &Answer, terminal: Terminal, now_ms: u64) -> String {
    let node = answer.node.as_ref().map(|node| format!("{}: ", plain(node))).unwrap_or_default();
    let mut text = terminal.fit(&format!("{node}{}: {}\n", terminal.word(&plain(&answer.status)), answer.summary));
    for note in &answer.notes {
        text += &terminal.fit(&format!("{}\n", plain(note)));
    }
    for problem in &answer.problems {
        let tone = if problem.urgent || answer.status == Status::Lost.as_str() { Tone::Bad } else { Tone::Warning };
        text += &format!("\n{}\n", terminal.paint(tone, &terminal.wrap(&plain(&problem.text), 2)));
        let since = problem.since_ms.map(|ms| {
            let age = wording::span(Duration::from_secs((now_ms.saturating_sub(ms) / 1000).max(1)));
            format!("{} ({age} ago)", rfc3339_s(ms / 1000))
        });
        let error = problem.error.as_ref().map(|line| format!("\"{line}\""));
        let details =
            [("Since", &since), ("Error", &error), ("Repair", &problem.repair), ("Next step", &problem.next_step)];
        for (label, detail) in details {
            text += &detail.as_ref().map(|detail| terminal.field(label, &plain(detail))).unwrap_or_default();
        }
    }
    text
}
