//! Renders ticks for a person.

use super::{BATCH_TICKS, ListedTick, PersonaTotals};
use crate::commands::ask::print;
use std::time::Duration;
use zeta_bft_cli::error::Failure;
use zeta_bft_core::protocol::evidence::Reason;
use zeta_bft_host::dates::rfc3339_s;
use zeta_bft_published::tick_log::{LoggedCall, LoggedTick, TickDetails, TickResult, Unfinished};
use zeta_bft_settings::duration::human_duration;
use zeta_bft_status::wording::reason_text;
use zeta_bft_untrusted::{printable_line, safe_quote};

const HEADER: [&str; 10] = ["ID", "ENDED", "PERSONA", "RESULT", "TOOK", "CALLS", "TOKENS", "CACHED", "COST", "ANSWER"];
/// How much of an answer the list shows.
const ANSWER_CHARS: usize = 80;

/// Prints one row for each tick, and then each persona's totals.
///
/// The table is not split to fit the terminal, which would part each tick from its answer.
pub(super) fn print_list(ticks: &[ListedTick], totals: &[PersonaTotals], since_ms: u64) -> Result<(), Failure> {
    if !ticks.is_empty() {
        let mut widths = HEADER.map(str::len);
        for row in ticks.iter().map(row) {
            widths.iter_mut().zip(row).for_each(|(width, cell)| *width = cell.len().max(*width));
        }

        print(&table_line(&HEADER.map(str::to_owned), &widths))?;
        for batch in ticks.chunks(BATCH_TICKS) {
            print(&batch.iter().flat_map(rows).map(|row| table_line(&row, &widths)).collect::<String>())?;
        }
        print("\n")?;
    }

    let totals: String = totals.iter().map(totals_lines).collect();
    print(&format!("Since {}:\n{totals}", rfc3339_s(since_ms / 1000)))
}

/// Only the last cell may have other text than ASCII.
fn table_line(row: &[String], widths: &[usize]) -> String {
    let cells: Vec<_> = row.iter().zip(widths).map(|(cell, width)| format!("{cell:width$}")).collect();
    format!("{}\n", cells.join("  ").trim_end())
}

/// The tick's row, and below its answer one for each of its commits.
fn rows(tick: &ListedTick) -> Vec<Vec<String>> {
    let row = row(tick);
    let indent = vec![String::new(); row.len() - 1];
    let commits = commit_lines(tick).map(|line| [&indent[..], &[line]].concat());
    [row].into_iter().chain(commits).collect()
}

fn commit_lines(tick: &ListedTick) -> impl Iterator<Item = String> {
    tick.logged.commits.iter().map(|commit| format!("commit {} {}", commit.id, commit.subject))
}

fn row(tick: &ListedTick) -> Vec<String> {
    let used = ShownUse::from_tick(&tick.logged);
    let logged = &tick.logged;
    let said = match (tick.result, &logged.error_line) {
        (TickResult::Ok, _) => logged.answer.clone(),
        (_, Some(error)) => error.clone(),
        (_, None) => cause_text(tick),
    };
    let start: String = said.chars().take(ANSWER_CHARS).collect();
    let ellipsis = if start.len() < said.len() { "…" } else { "" };

    let figures = [
        (!tick.is_skipped()).then(|| duration_text(tick)),
        logged.tool_calls.map(|calls| calls.to_string()),
        used.tokens_text(),
        used.cache_read_tokens.map(|tokens| tokens.to_string()),
        used.cost_text(),
    ];
    let persona =
        tick.guest_of.as_ref().map_or_else(|| tick.persona.clone(), |host| format!("{} on {host}", tick.persona));
    let mut row = vec![tick.id.clone(), rfc3339_s(logged.ended_ms / 1000), persona, tick.result.to_string()];
    row.extend(figures.map(|figure| figure.unwrap_or_else(|| "-".to_owned())));
    row.push(start + ellipsis);
    row
}

/// Why a tick failed, or has no result.
fn cause_text(tick: &ListedTick) -> String {
    let until = tick.skipped_until_ms.map_or_else(|| "now".to_owned(), |ms| rfc3339_s(ms / 1000));
    match Unfinished::from_word(&tick.logged.reason) {
        Some(why) if tick.result == TickResult::Stopped => why.text().to_owned(),
        Some(why) => format!("until {until}: {}", why.text()),
        None => Reason::from_word(&tick.logged.reason).map_or("unknown cause", reason_text).to_owned(),
    }
}

fn totals_lines(totals: &PersonaTotals) -> String {
    let PersonaTotals { persona, ok, failed, stopped, tool_calls, .. } = totals;
    let mut facts = vec![format!("{ok} ok, {failed} failed, {stopped} stopped, {}", calls_text(*tool_calls))];
    let &PersonaTotals { tokens, cache_read_tokens, cost_usd, estimated_tokens, estimated_cost_usd, .. } = totals;
    facts.extend(ShownUse { tokens, cache_read_tokens, cost_usd, estimated_tokens, estimated_cost_usd }.facts());

    let plan = totals.today.plan_text().map(|plan| format!("    Subscription: {plan}\n")).unwrap_or_default();
    format!("  {persona}: {}. Today (UTC): {}\n{plan}", facts.join(", "), totals.today.text())
}

/// One line with the tick's end, result, duration and usage.
fn headline(tick: &ListedTick) -> String {
    let logged = &tick.logged;
    let cause = if tick.result == TickResult::Ok || logged.reason == Unfinished::Stopped.as_str() {
        String::new()
    } else {
        format!(" ({})", logged.reason)
    };
    let failed_calls = match logged.failed_tool_calls {
        Some(failed @ 1..) => format!(" ({failed} failed)"),
        Some(0) | None => String::new(),
    };

    let mut facts = vec![format!("{}  {}{cause}", rfc3339_s(logged.ended_ms / 1000), tick.result), duration_text(tick)];
    facts.extend(tick.guest_of.as_ref().map(|member| format!("on {member}'s CLI")));
    facts.extend(logged.tool_calls.map(|calls| calls_text(calls.into()) + &failed_calls));
    facts.extend(ShownUse::from_tick(logged).facts());
    facts.join(", ")
}

/// The tick's headline, and then the start of its answer and its error.
pub(in crate::commands) fn summary_lines(tick: &ListedTick) -> Vec<String> {
    let logged = &tick.logged;
    let mut lines = vec![headline(tick)];
    if !logged.answer.is_empty() && logged.error_line.as_ref() != Some(&logged.answer) {
        lines.push(format!("    {}", safe_quote(&logged.answer)));
    }
    lines.extend(commit_lines(tick).map(|line| format!("    {line}")));
    lines.extend(logged.error_line.as_ref().map(|line| format!("    error: {}", safe_quote(line))));
    lines
}

/// Each tool call with its result, and the answer. The persona's text is indented, so it cannot pass for ours.
pub(super) fn whole_tick(tick: &ListedTick, details: Option<&TickDetails>) -> String {
    let mut sections = vec![format!("{}, tick {}\n{}\n", tick.persona, tick.id, headline(tick))];
    match details {
        Some(details) => {
            sections.extend(details.messages.iter().map(|text| format!("Message:\n{}", indented("  ", text))));
            if details.calls_left_out > 0 {
                sections.push(format!("The first {} are not kept.\n", calls_text(details.calls_left_out.into())));
            }
            let numbered = (u64::from(details.calls_left_out) + 1..).zip(&details.calls);
            sections.extend(numbered.map(|(number, call)| call_section(number, call)));
        }
        None if tick.logged.tool_calls > Some(0) => sections.push("Its tool calls are no longer kept.\n".to_owned()),
        None => {}
    }

    let commits: String = commit_lines(tick).map(|line| line + "\n").collect();
    sections.extend((!commits.is_empty()).then_some(commits));

    let answer = details.map_or(&tick.logged.answer, |details| &details.answer);
    if !answer.is_empty() {
        sections.push(format!("Answer:\n{}", indented("  ", answer)));
    }
    sections.extend(tick.logged.error_line.as_ref().map(|error| format!("Error:\n{}", indented("  ", error))));
    sections.join("\n")
}

fn call_section(number: u64, call: &LoggedCall) -> String {
    let status = call.exit_status.map(|status| format!(", exit status {status}")).unwrap_or_default();
    let title = printable_line(&format!("{}: {}{status}", call.tool, call.result.as_deref().unwrap_or("no result")));
    format!("{number}. {title}\n{}{}", indented("  > ", &call.input), indented("    ", &call.output))
}

fn indented(prefix: &str, masked: &str) -> String {
    masked.lines().flat_map(|line| [prefix, line, "\n"]).collect()
}

fn duration_text(tick: &ListedTick) -> String {
    let is_lower_bound = tick.logged.reason == Unfinished::Interrupted.as_str();
    format!(
        "{}{}",
        if is_lower_bound { "over " } else { "" },
        human_duration(Duration::from_millis(tick.logged.duration_ms))
    )
}

fn calls_text(calls: u64) -> String {
    format!("{calls} tool {}", if calls == 1 { "call" } else { "calls" })
}

/// Tokens and cost, of one tick or of many. A sum that includes an estimate is marked with `~`.
#[derive(Clone, Copy)]
struct ShownUse {
    /// This includes the cache reads.
    tokens: Option<u64>,
    cache_read_tokens: Option<u64>,
    cost_usd: Option<f64>,
    estimated_tokens: Option<u64>,
    estimated_cost_usd: Option<f64>,
}

impl ShownUse {
    const fn from_tick(tick: &LoggedTick) -> Self {
        let &LoggedTick { tokens, cache_read_tokens, cost_usd, estimated_tokens, estimated_cost_usd, .. } = tick;
        Self { tokens, cache_read_tokens, cost_usd, estimated_tokens, estimated_cost_usd }
    }

    /// The tokens that count towards a limit.
    fn tokens_text(self) -> Option<String> {
        let counted = self.tokens.map(|tokens| tokens.saturating_sub(self.cache_read_tokens.unwrap_or(0)));
        let sum = counted.into_iter().chain(self.estimated_tokens).reduce(u64::saturating_add)?;
        Some(format!("{}{sum}", if self.estimated_tokens.is_some() { "~" } else { "" }))
    }

    fn cost_text(self) -> Option<String> {
        let sum = self.cost_usd.into_iter().chain(self.estimated_cost_usd).reduce(|sum, cost| sum + cost)?;
        Some(format!("{}${:.4}", if self.estimated_cost_usd.is_some() { "~" } else { "" }, sum.max(0.0001)))
    }

    fn facts(self) -> impl Iterator<Item = String> {
        let cached = self.cache_read_tokens.filter(|tokens| *tokens > 0).map(|tokens| format!("{tokens} cache reads"));
        [self.tokens_text().map(|tokens| tokens + " tokens"), cached, self.cost_text()].into_iter().flatten()
    }
}
