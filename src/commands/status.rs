//! `zeta-bft status`: shows what is wrong on this node, since when, and what to do.

pub(super) mod fold;
pub(super) mod problems;
mod quiet;
mod since;

use super::ask::{PATIENCE, block_on, json_line, print, replace_controls};
use super::names;
use super::overview::{ask_warden_or_local_agent, exit_code};
use super::terminal::{Terminal, Tone};
use std::process::ExitCode;
use zeta_bft_causes::Attention;
use zeta_bft_cli::error::Failure;
use zeta_bft_config::{ConfigError, Settings};
use zeta_bft_core::protocol::policy::Mode;
use zeta_bft_host::clock;
use zeta_bft_host::paths::Paths;
use zeta_bft_net::v1::{QuorumRequest, QuorumView};
use zeta_bft_report::{ListedSubject, ReportAudience, SubjectReport};
use zeta_bft_status::health::Health;
use zeta_bft_status::overview::{NodeOverview, off_personas_line};
use zeta_bft_status::problems::{Problem, Severity, slowness};
use zeta_bft_status::response::{LineLabel, error_text};

/// The exit code when the warden cannot be asked.
const EXIT_UNKNOWN: u8 = 3;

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
struct NodeStatus {
    /// `healthy`, `degraded`, `lost` or `unknown`.
    status: String,
    /// Whether the only problem is that the warden or a persona has just started.
    starting: bool,
    node: Option<String>,
    mode: Option<String>,
    summary: String,
    #[serde(serialize_with = "problems_as_json")]
    problems: Vec<Problem>,
    /// Facts that need no action.
    notes: Vec<String>,
    /// The warden's view, if it answered.
    #[serde(skip)]
    view: QuorumView,
}

fn problems_as_json<S: serde::Serializer>(problems: &[Problem], serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_seq(problems.iter().map(Problem::to_json))
}

pub(super) fn run(paths: &Paths, args: &Args) -> Result<ExitCode, Failure> {
    let subject = match &args.subject {
        Some(typed) => Some(names::resolve_subject(paths, typed, EXIT_UNKNOWN)?),
        None => None,
    };
    let (answer, code) = block_on(async { Ok(collect_status(paths, subject.as_deref()).await) })?;
    print(&if args.json { json_line(&answer)? } else { render(&answer, Terminal::stdout(), clock::unix_ms()) })?;
    Ok(ExitCode::from(code))
}

/// Collects the node's status and its exit code. With `subject`, leaves out the problems of other subjects.
async fn collect_status(paths: &Paths, subject: Option<&str>) -> (NodeStatus, u8) {
    let everything = QuorumRequest::default();
    let loaded = zeta_bft_config::load(paths);
    let settings = loaded.as_ref().ok();
    let too_slow = settings.and_then(|settings| slowness::too_slow_problem(paths, &settings.policy));

    let (overview, fleet) =
        tokio::join!(ask_warden_or_local_agent(paths, &everything), super::fleet::read_fleet_problems(paths));
    let (mut answer, code) = match overview {
        Ok((overview, None)) => {
            (status_from_overview(paths, settings, &overview, subject).await, exit_code(&overview.view))
        }
        Ok((overview, Some(_))) => (status_without_warden(paths, &loaded, Some(overview.view)).await, EXIT_UNKNOWN),
        Err(_) => (status_without_warden(paths, &loaded, None).await, EXIT_UNKNOWN),
    };

    if code == EXIT_UNKNOWN {
        answer.problems.extend(too_slow);
    }
    answer.problems.extend(problems::guest_holds(paths, settings));
    match fleet {
        Ok(fleet_problems) => answer.problems.extend(problems::from_fleet_problems(fleet_problems, &answer.problems)),
        Err(why) => answer.notes.push(why),
    }

    if let Some(wanted) = subject {
        let has_other_subject =
            |problem: &mut Problem| problem.subject.as_deref().is_some_and(|subject| subject != wanted);
        let hidden =
            answer.problems.extract_if(.., has_other_subject).filter(|problem| !problem.is_persona_off()).count();
        match hidden {
            0 => {}
            1 => answer.notes.push("1 problem of another subject is not shown; run `zeta-bft status`".to_owned()),
            n => answer.notes.push(format!("{n} problems of other subjects are not shown; run `zeta-bft status`")),
        }
    }
    (answer, code)
}

/// Builds the status from the warden's answer. `wanted` is the subject that the user asked about, if any.
async fn status_from_overview(
    paths: &Paths,
    settings: Option<&Settings>,
    overview: &NodeOverview,
    wanted: Option<&str>,
) -> NodeStatus {
    let view = &overview.view;
    let mut notes = Vec::new();
    if let Some(subject) = view.subjects.iter().find(|subject| Some(subject.name.as_str()) == wanted)
        && subject.assessment().health == Health::Ok
    {
        let listed = ListedSubject { view, problems: &overview.problems, subject };
        let response = SubjectReport::collect(ReportAudience::Operator, paths, listed, PATIENCE).await.response;
        let ticks = response.evidence.ticks_text().map(|ticks| format!("; ticks: {ticks}")).unwrap_or_default();
        notes.push(response.summary + &ticks);
    }

    notes.extend(quiet::last_runs_note(paths, view, wanted));
    if view.mode == Mode::Observe {
        notes.push("observe mode: faults are recorded but not repaired".to_owned());
    }
    if view.drill {
        notes.push("drill: repair budgets and cool-downs are disabled".to_owned());
    }

    let posts = settings.and_then(|settings| settings.posts.as_ref());
    let staffing =
        posts.map(|posts| format!("; {}", zeta_bft_posts::status::read_summary(paths, posts.plan.post_count)));
    NodeStatus {
        status: view.status.to_string(),
        starting: overview.is_starting(),
        node: Some(view.node.clone()),
        mode: Some(view.mode.to_string()),
        summary: overview.totals_text() + &staffing.unwrap_or_default(),
        problems: problems::with_details(paths, overview).await,
        notes,
        view: view.clone(),
    }
}

/// The status when the warden does not answer. `agent_view` is one agent's unverified view, if available.
async fn status_without_warden(
    paths: &Paths,
    settings: &Result<Settings, ConfigError>,
    agent_view: Option<QuorumView>,
) -> NodeStatus {
    let mut problems = vec![problems::warden_outage(paths, settings.as_ref().err()).await];
    // Report invalid configuration files separately only if the last valid copy was loaded instead. If nothing could be
    // loaded, the warden's outage above already includes the error.
    if let Some(fault) = zeta_bft_config::problems::invalid_config_problem(paths)
        && settings.is_ok()
    {
        problems.push(fault);
    }
    problems.extend(agent_view.iter().flat_map(problems::from_agent_view));
    NodeStatus {
        status: "unknown".to_owned(),
        node: settings.as_ref().ok().map(|settings| settings.node.to_string()),
        summary: "no report from the warden".to_owned(),
        problems,
        ..NodeStatus::default()
    }
}

/// Renders the status line, the notes, and then each problem with its labelled details.
fn render(answer: &NodeStatus, terminal: Terminal, now_ms: u64) -> String {
    let node = answer.node.as_ref().map(|node| format!("{}: ", replace_controls(node))).unwrap_or_default();
    let status = if answer.starting { "starting" } else { &answer.status };
    let mut text = terminal.wrap_lines(&format!(
        "{node}{}: {}\n",
        terminal.paint_status_word(&replace_controls(status)),
        answer.summary
    ));
    for note in &answer.notes {
        text += &terminal.wrap_lines(&format!("{}\n", replace_controls(note)));
    }

    if let Some(line) = off_personas_line(&answer.problems) {
        text += &terminal.wrap_lines(&format!("{}\n", replace_controls(&line)));
    }

    for problem in
        fold::merge_missing_agents(&answer.problems, &answer.view).iter().filter(|problem| !problem.is_persona_off())
    {
        let tone = if problem.shown_severity() == Severity::Error { Tone::Bad } else { Tone::Warning };
        text += &format!("\n{}\n", terminal.paint(tone, &terminal.wrap(&replace_controls(&problem.text), 2)));

        let since = problem.span().map(|span| zeta_bft_status::span::since_text(span, now_ms));
        let action = match problem.attention() {
            Attention::NotNeeded => None,
            attention => Some(attention.text().to_owned()),
        };
        let error = error_text(problem.error.as_deref(), problem.is_error_unread);
        let details = [
            ("Since", &since),
            (LineLabel::for_quote(problem.is_last_line).as_str(), &error),
            (LineLabel::Log.as_str(), &problem.log),
            (LineLabel::Port.as_str(), &problem.port_holder),
            ("Tried", &problem.tried),
            ("Repair", &problem.repair),
            ("Action", &action),
            ("Next step", &problem.next_step),
        ];
        for (label, detail) in details {
            if let Some(detail) = detail {
                text += &terminal.field_line(label, &replace_controls(detail));
            }
        }
    }

    text
}
