//! `zeta-bft history`

pub(super) mod action;
pub(super) mod order;
mod outages;
mod retries;
pub(super) mod trail;

use super::ask::{
    Silence, ask_history, ask_overview, block_on, json_line, print, print_if_open, read_all, replace_controls, say,
};
use super::names::{self, NameResolver};
use super::terminal::Terminal;
use action::load_step_names;
use jiff::Timestamp;
use retries::{EntryVisibility, RetrySeries};
use std::cell::LazyCell;
use std::process::ExitCode;
use tonic::Streaming;
use trail::{HistoryEvent, HistoryReader};
use zeta_bft_cli::error::Failure;
use zeta_bft_cli::error::with_default_hint;
use zeta_bft_core::protocol::statement::ActionOutcome;
use zeta_bft_core::wire::Known;
use zeta_bft_host::clock;
use zeta_bft_host::paths::Paths;
use zeta_bft_net::v1::{HistoryEntry, QuorumRequest};
use zeta_bft_status::overview::NodeOverview;
use zeta_bft_status::receipts::is_retry;
use zeta_bft_status::results::RepairResults;
use zeta_bft_status::runbooks::record::{HistoryLineParts, JsonHistoryEntry, RunbookRecord, is_checkpoint};

/// The indent of an entry's continuation lines on a terminal.
const CONTINUATION_INDENT: usize = 4;

/// List repairs and their outcomes, or outages, oldest first.
///
/// Reads the journal and its archive, which on a node requires root. Other users get the recent repairs only. If any
/// history is missing, a warning on standard error says so.
///
/// Exit code: 0 success, 1 a file of the history cannot be read, 3 the warden is unreachable or does not know the subject.
#[derive(Debug, clap::Args)]
pub struct Args {
    /// Same as --subject.
    #[arg(value_name = "SUBJECT", conflicts_with = "subject")]
    name: Option<String>,
    /// Show only this subject, such as `otto`, `otto/agent` or `k3s`.
    #[arg(long)]
    subject: Option<String>,
    /// Show only entries from this time on: an age (`36h`, `7d`), a UTC date (`2026-11-23`) or an RFC 3339 time.
    #[arg(long, value_name = "TIME", value_parser = |text: &str| parse_since(text, clock::unix_ms()))]
    since: Option<Timestamp>,
    /// Also show operator commands: holds, releases, approvals and readmissions.
    #[arg(long)]
    operator: bool,
    /// List the outages of the last 90 days instead, and each subject's total downtime. Needs no root.
    #[arg(long, conflicts_with = "operator")]
    outages: bool,
    /// Do not contact the warden. Use this when it is stopped, or for a subject that is no longer configured.
    #[arg(long)]
    offline: bool,
    /// Print one JSON object per line, including the signed receipts that `verify` checks.
    #[arg(long)]
    json: bool,
}

impl Args {
    fn subject(&self) -> Option<&str> {
        self.subject.as_deref().or(self.name.as_deref())
    }

    fn is_before_since(&self, at: &str) -> bool {
        let Some(since) = self.since else { return false };
        at.parse::<Timestamp>().is_ok_and(|at| at < since)
    }

    /// Whether an entry passes `--subject` and `--since`. An entry without a subject matches every subject.
    fn passes_filters(&self, subject: Option<&str>, at: &str) -> bool {
        let is_wanted_subject = match (self.subject(), subject) {
            (Some(wanted), Some(subject)) => wanted == subject,
            _ => true,
        };
        is_wanted_subject && !self.is_before_since(at)
    }
}

/// Runs `zeta-bft history`. Fails if the warden is unreachable (unless `--offline`), or if `--offline` or `--operator`
/// is given and the journal cannot be opened.
pub fn run(paths: &Paths, mut args: Args) -> Result<ExitCode, Failure> {
    if args.outages {
        outages::print_outages(paths, &args)?;
        return Ok(ExitCode::SUCCESS);
    }

    if let Some(typed) = args.subject() {
        args.subject = Some(resolve_subject(paths, typed, args.offline)?);
    }

    let journal = paths.journal();
    match HistoryReader::open(&journal) {
        Ok(reader) => {
            if !args.offline {
                // Have the warden check the name. A misspelt subject would otherwise just show an empty history.
                block_on(async { ask_warden_for_history(paths, &args).await.map(drop) })?;
            }
            let since_ms = args.since.map_or(0, |since| since.as_millisecond().try_into().unwrap_or(0));
            let read_again = || std::iter::once(&journal).flat_map(|path| HistoryReader::open(path));
            let results = RepairResults::load(paths, read_again().flat_map(HistoryReader::actions));
            let selected = read_again().flat_map(|reader| reader.select(args.subject(), since_ms).actions());
            print_events(&args, reader.select(args.subject(), since_ms), &results, selected, paths)
        }
        Err(error) => {
            let problem = format!("cannot read {}: {error}", journal.display());
            let hint = match error.kind() {
                std::io::ErrorKind::PermissionDenied => "run as root for the full history",
                _ => "check --dir, or run `zeta-bft doctor`",
            };
            if args.offline || args.operator {
                return Err(Failure::new(problem).hint(hint));
            }

            let actions = block_on(recent_actions(paths, &args))?;
            let results = RepairResults::load(paths, actions.iter());
            let selected = || actions.iter().filter(|entry| !args.is_before_since(&entry.at)).cloned();
            let code = print_events(&args, selected().map(HistoryEvent::Action), &results, selected(), paths)?;
            warn(&format!("showing recent repairs only: {problem}; {hint}"));
            Ok(code)
        }
    }
}

/// Resolves the subject's name as it was typed. With `offline`, also accepts a subject that is no longer configured.
fn resolve_subject(paths: &Paths, typed: &str, offline: bool) -> Result<String, Failure> {
    if !offline {
        return names::resolve_subject(paths, typed, 3).map_err(|failure| {
            with_default_hint(failure, "for a subject that is no longer configured, add --offline")
        });
    }

    // If the journal has repairs under exactly this name, use it as typed. Otherwise a removed subject's name could be
    // taken for the unit name of a current subject, and its history could not be shown.
    let has_repairs =
        |reader: HistoryReader| reader.select(Some(typed), 0).actions().any(|entry| entry.subject == typed);
    let names = NameResolver::for_subjects(zeta_bft_config::load(paths).ok().as_ref());
    if names.contains(typed) || HistoryReader::open(&paths.journal()).is_ok_and(has_repairs) {
        return Ok(typed.to_owned());
    }

    let name = names.resolve_or_keep(typed, 3)?;
    if !names.contains(&name)
        && let Some(near) = names.suggestion(&name)
    {
        warn(&format!("`{name}` is not a configured subject; did you mean `{near}`?"));
    }
    Ok(name)
}

async fn ask_warden_for_history(paths: &Paths, args: &Args) -> Result<Streaming<HistoryEntry>, Failure> {
    ask_history(paths, args.subject()).await.map_err(|error| {
        let hint = if error.is_refusal() {
            "for a subject that is no longer configured, add --offline"
        } else {
            "is the warden running? Check `systemctl status zeta-bft-warden` or `zeta-bft up`, or add --offline"
        };
        error.into_failure().hint(hint)
    })
}

/// Fetches the recent actions (a few hundred) that the warden keeps in memory.
async fn recent_actions(paths: &Paths, args: &Args) -> Result<Vec<HistoryEntry>, Failure> {
    read_all(ask_warden_for_history(paths, args).await?).await.map_err(Silence::into_failure)
}

/// Asks the warden which steps are running.
fn ask_for_running_steps(paths: &Paths, args: &Args) -> Result<NodeOverview, Failure> {
    if args.offline || args.json {
        return Ok(NodeOverview::default());
    }
    let overview = block_on(async { Ok(ask_overview(paths, QuorumRequest::default()).await) })?;
    Ok(overview.unwrap_or_default())
}

/// Prints `events` and the steps that are still running. Then warns of gaps in the history.
///
/// `same_actions` repeats the actions among `events`. It is read only to find where a series of retries ends.
fn print_events(
    args: &Args,
    events: impl Iterator<Item = HistoryEvent>,
    results: &RepairResults,
    same_actions: impl Iterator<Item = HistoryEntry>,
    paths: &Paths,
) -> Result<ExitCode, Failure> {
    let NodeOverview { view, .. } = ask_for_running_steps(paths, args)?;
    let mut printed = false;
    let mut gaps = Vec::new();
    let mut code = ExitCode::SUCCESS;
    let terminal = Terminal::stdout();
    let actions = load_step_names(paths);
    let retries = LazyCell::new(|| RetrySeries::among(same_actions));

    for event in events {
        let line = match event {
            HistoryEvent::Action(entry) if !args.json && is_checkpoint(&entry) => continue,
            HistoryEvent::Action(entry) => {
                if args.json {
                    json_line(&JsonHistoryEntry::new(&entry))?
                } else {
                    let visibility = if is_retry(&entry) { retries.folding(&entry) } else { EntryVisibility::Shown };
                    let folded = match visibility {
                        EntryVisibility::Shown => String::new(),
                        EntryVisibility::Folded => continue,
                        EntryVisibility::EndsFoldedSeries(count) => {
                            terminal.wrap_lines(&retries::folded_line(&entry.subject, count))
                        }
                    };
                    folded + &receipt_text(&results.reword_outcome(actions.with_display_name(entry)), terminal, "")
                }
            }
            HistoryEvent::Order(entry) if args.operator && args.passes_filters(entry.subject.as_deref(), &entry.at) => {
                if args.json {
                    json_line(&entry)?
                } else {
                    terminal.wrap(&entry.to_line(), CONTINUATION_INDENT) + "\n"
                }
            }
            HistoryEvent::Earlier { seq } => {
                // Records that are missing before it are outside the requested period too.
                gaps.retain(|(_, last)| *last > seq);
                continue;
            }
            HistoryEvent::Order(_) => continue,
            HistoryEvent::Missing { first, last } => {
                gaps.push((first, last));
                continue;
            }
            HistoryEvent::Unreadable { path, why } => {
                warn(&format!("history is incomplete: {}: {why}. Restore it from a backup.", path.display()));
                // Fail the command only for an archived journal file. If the current journal is damaged, the warden
                // already pages about it, and its readable part is still valid.
                if path != paths.journal() {
                    code = ExitCode::FAILURE;
                }
                continue;
            }
        };

        printed = true;
        if !print_if_open(&line)? {
            break;
        }
    }

    for subject in view.subjects.iter().filter(|subject| args.subject().is_none_or(|wanted| wanted == subject.name)) {
        let Some(step) = actions.running_step(subject) else { continue };
        let class = subject.fault_class.as_deref().unwrap_or("a fault");
        let line = format!("{step} of {} after {class}: still running (episode {})", subject.name, subject.episode);
        printed = true;
        print_if_open(&(replace_controls(&line) + "\n"))?;
    }

    if !printed && !args.json {
        print("no repairs found\n")?;
    }
    for (first, last) in gaps {
        warn(&format!("history is incomplete: {}", trail::describe_gap(first, last)));
    }
    Ok(code)
}

fn warn(text: &str) {
    say(
        std::io::stderr(),
        format_args!("{}", Terminal::stderr().wrap_lines(&format!("warning: {}", replace_controls(text)))),
    );
}

/// Parses `--since`: an RFC 3339 time, a date (its midnight in UTC), or an age that is counted back from `now_ms`.
pub(super) fn parse_since(text: &str, now_ms: u64) -> Result<Timestamp, &'static str> {
    if let Ok(time) = text.parse::<Timestamp>() {
        return Ok(time);
    }
    if let Ok(midnight) = format!("{text}T00:00:00Z").parse::<Timestamp>() {
        return Ok(midnight);
    }

    let ago = |age: std::time::Duration| {
        let ms = u128::from(now_ms).saturating_sub(age.as_millis());
        Timestamp::from_millisecond(ms.try_into().ok()?).ok()
    };
    parse_age(text)
        .and_then(ago)
        .ok_or("expected an age (36h, 7d), a date (2026-11-23) or a time (2026-11-23T15:00:00Z)")
}

/// Parses an age such as `7d`. A day is 24 hours; months and years are refused, since their length varies.
fn parse_age(text: &str) -> Option<std::time::Duration> {
    let span: jiff::Span = text.parse().ok()?;
    Some(span.to_duration(jiff::SpanRelativeTo::days_are_24_hours()).ok()?.unsigned_abs())
}

/// The first line of an entry's detail. A failure gets the whole detail, because a command's error usually comes last.
pub(super) fn detail_text(entry: &HistoryEntry) -> String {
    // Earlier releases stored the detail unmasked.
    let detail = zeta_bft_untrusted::mask::mask_lines(&entry.detail);
    let mut lines = detail.lines().map(str::trim).filter(|line| !line.is_empty());
    if entry.outcome != Some(Known(ActionOutcome::Failed)) {
        return lines.next().unwrap_or_default().to_owned();
    }

    let lines: Vec<_> = lines.collect();
    if lines.is_empty() {
        "no reason was recorded (written by an older zeta-bft)".to_owned()
    } else {
        lines.join(" | ")
    }
}

/// Formats a repair as one line, after its sequence number and time. On a terminal, its outcome is coloured.
fn coloured_line(entry: &HistoryEntry, terminal: Terminal) -> String {
    let line = match RunbookRecord::from_history_entry(entry) {
        Some(record) => record.line_parts(),
        None => step_line_parts(entry),
    };
    let before = replace_controls(&format!("{}  {}  {}", entry.seq, entry.at, line.before));
    format!("{before}{}{}", terminal.paint_status_word(&replace_controls(&line.outcome)), replace_controls(&line.after))
}

/// The line about a ladder step, split around its outcome so that the outcome can be coloured.
fn step_line_parts(entry: &HistoryEntry) -> HistoryLineParts {
    let outcome = entry.outcome.as_deref().unwrap_or("in progress");
    let votes = if entry.voters.is_empty() { String::new() } else { format!(", votes of {}", entry.voters.join(", ")) };
    let detail = detail_text(entry);
    let detail = if detail.is_empty() { String::new() } else { format!(": {detail}") };
    let HistoryEntry { action, subject, fault_class, episode, rung, .. } = entry;
    let step = rung.saturating_add(1);
    HistoryLineParts {
        before: format!("{action} of {subject} after {fault_class}: "),
        outcome: outcome.to_owned(),
        after: format!(" (episode {episode}, step {step}{votes}){detail}"),
    }
}

/// Formats an entry with `indent` and a newline. On a terminal it is wrapped and the outcome is coloured.
pub(super) fn receipt_text(entry: &HistoryEntry, terminal: Terminal, indent: &str) -> String {
    let line = coloured_line(entry, terminal);
    let mut text = terminal.wrap(&format!("{indent}{line}"), indent.len() + CONTINUATION_INDENT) + "\n";
    for detail in RunbookRecord::from_history_entry(entry).iter().flat_map(RunbookRecord::detail_lines) {
        text += &terminal.wrap_lines(&format!(
            "{indent}{:width$}{}\n",
            "",
            replace_controls(&detail),
            width = CONTINUATION_INDENT
        ));
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    fn repair_line(entry: &HistoryEntry) -> String {
        coloured_line(entry, Terminal::PIPE)
    }

    #[test]
    fn the_since_option_accepts_an_age_a_date_or_a_time_with_a_zone() {
        let since = |text| parse_since(text, 10 * 86_400_000).map(|at| at.to_string());
        for text in ["7d", "168h", "1 week ago", "1970-01-04", "1970-01-04T02:00:00+02:00"] {
            assert_eq!(since(text).as_deref(), Ok("1970-01-04T00:00:00Z"), "{text}");
        }
        for text in ["", "7", "30M", "yesterday", "2026-02-30", "2026-11-23T15:00", "99999999999999999999d"] {
            assert!(since(text).is_err(), "{text}");
        }
    }

    #[test]
    fn a_failure_always_shows_its_whole_reason() {
        let failed = |detail: &str| {
            repair_line(&HistoryEntry { outcome: Some("failed".into()), detail: detail.into(), ..Default::default() })
        };
        assert!(failed("installing\n\nerror: no space\n").ends_with(": installing | error: no space"));
        assert!(failed("").contains("no reason was recorded"));
    }

    #[test]
    fn a_receipt_is_formatted_as_one_line() {
        let entry = HistoryEntry {
            seq: 20,
            at: "2026-11-23T15:00:00Z".into(),
            episode: "3.2".into(),
            subject: "lior".into(),
            action: "restart".into(),
            fault_class: "CRASH".into(),
            outcome: Some("ok".into()),
            detail: "one\ntwo\u{1b}".into(),
            voters: vec!["otto".into(), "vera".into()],
            ..HistoryEntry::default()
        };
        let line =
            "20  2026-11-23T15:00:00Z  restart of lior after CRASH: ok (episode 3.2, step 1, votes of otto, vera): one";
        assert_eq!(repair_line(&entry), line);
    }
}
