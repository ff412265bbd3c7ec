//! `zeta-bft ticks`

mod limits;
mod read;
mod text;

pub(super) use limits::DayUse;
pub(super) use read::{ListedTick, ONLY_ITS_USER, PersonaLogs, read_in_time};
pub(super) use text::summary_lines;

use super::ask::{json_line, print};
use super::config_failure;
use super::history::parse_since;
use super::names::select_ticking_personas;
use serde::Serialize;
use std::process::ExitCode;
use std::time::Duration;
use zeta_bft_cli::error::Failure;
use zeta_bft_config::Settings;
use zeta_bft_core::protocol::types::PersonaId;
use zeta_bft_host::clock;
use zeta_bft_host::paths::Paths;
use zeta_bft_published::tick_log::TickResult;

const READ_LIMIT: Duration = Duration::from_secs(30);
/// A list is printed in parts of this many ticks, so that its text is never in memory as a whole.
const BATCH_TICKS: usize = 256;

/// List what the personas did in each tick, or show one tick in full.
///
/// Ticks are kept for 7 days, with secrets masked. Only root and the persona's user can read them.
#[derive(Debug, clap::Args)]
pub(super) struct Args {
    /// The persona. Default: all.
    name: Option<String>,
    /// A tick's id from the list, or `last`. Shows each tool call with its result, and the answer.
    id: Option<String>,
    /// List the ticks from this time on: an age (`36h`, `7d`), a UTC date (`2026-11-23`) or an RFC 3339 time.
    #[arg(long, value_name = "TIME", default_value = "24h", conflicts_with = "id")]
    #[arg(value_parser = |text: &str| parse_since(text, clock::unix_ms()))]
    since: jiff::Timestamp,
    /// Print JSON.
    #[arg(long)]
    json: bool,
}

/// The sums of one persona's listed ticks. Tokens and cost are `None` if no tick reported them.
#[derive(Debug, Serialize)]
struct PersonaTotals {
    persona: String,
    ok: usize,
    failed: usize,
    stopped: usize,
    tool_calls: u64,
    tokens: Option<u64>,
    cache_read_tokens: Option<u64>,
    cost_usd: Option<f64>,
    estimated_tokens: Option<u64>,
    estimated_cost_usd: Option<f64>,
    today: DayUse,
}

impl PersonaTotals {
    fn new(persona: &PersonaId, ticks: &[ListedTick], today: DayUse) -> Self {
        let count = |result| ticks.iter().filter(|tick| tick.result == result).count();
        let logged = || ticks.iter().map(|tick| &tick.logged);
        Self {
            cache_read_tokens: logged().filter_map(|tick| tick.cache_read_tokens).reduce(u64::saturating_add),
            estimated_tokens: logged().filter_map(|tick| tick.estimated_tokens).reduce(u64::saturating_add),
            estimated_cost_usd: logged().filter_map(|tick| tick.estimated_cost_usd).reduce(|sum, cost| sum + cost),
            persona: persona.to_string(),
            ok: count(TickResult::Ok),
            failed: count(TickResult::Failed),
            stopped: count(TickResult::Stopped),
            tool_calls: ticks.iter().filter_map(|tick| tick.logged.tool_calls).map(u64::from).sum(),
            tokens: ticks.iter().filter_map(|tick| tick.logged.tokens).reduce(u64::saturating_add),
            cost_usd: ticks.iter().filter_map(|tick| tick.logged.cost_usd).reduce(|sum, cost| sum + cost),
            today,
        }
    }
}

pub(super) fn run(paths: &Paths, args: Args) -> Result<ExitCode, Failure> {
    let settings = zeta_bft_config::load(paths).map_err(config_failure)?;
    let personas = select_ticking_personas(&settings, args.name.as_deref())?;

    let readable: Vec<_> = personas.iter().filter_map(|persona| PersonaLogs::locate(&settings, persona)).collect();
    let Some(first) = readable.first() else { return Err(Failure::new(ONLY_ITS_USER).hint("run it with sudo")) };
    if let Some(note) = first.note.or((readable.len() < personas.len()).then_some(ONLY_ITS_USER)) {
        complain!("note: {note}");
    }

    let is_json = args.json;
    if let Some(id) = args.id {
        print(&read_or_time_out(move || render_tick(&readable[0], &id, is_json))?)?;
        return Ok(ExitCode::SUCCESS);
    }

    let since_ms = args.since.as_millisecond().try_into().unwrap_or(0);
    let (ticks, totals) = read_or_time_out(move || read_list(&settings, &readable, since_ms))?;
    if is_json {
        print_json_list(&ticks, &totals)?;
    } else {
        text::print_list(&ticks, &totals, since_ms)?;
    }
    Ok(ExitCode::SUCCESS)
}

fn read_or_time_out<T: Send + 'static>(
    read: impl FnOnce() -> Result<T, Failure> + Send + 'static,
) -> Result<T, Failure> {
    let hint = "the host is too busy, or a persona's home is on a disk that hangs; a shorter --since reads less";
    read_in_time(READ_LIMIT, read).ok_or_else(|| Failure::new("reading the ticks timed out").hint(hint))?
}

fn read_list(
    settings: &Settings,
    readable: &[PersonaLogs],
    since_ms: u64,
) -> Result<(Vec<ListedTick>, Vec<PersonaTotals>), Failure> {
    let mut ticks = Vec::new();
    let mut totals = Vec::new();
    for logs in readable {
        let mut own = logs.list(since_ms, usize::MAX)?;
        totals.push(PersonaTotals::new(&logs.persona, &own, DayUse::read(settings, &logs.persona)));
        // Copy the shorter list.
        if own.len() > ticks.len() {
            std::mem::swap(&mut own, &mut ticks);
        }
        ticks.extend(own);
    }
    ticks.sort_by_cached_key(|tick| tick.logged.ended_ms);
    Ok((ticks, totals))
}

fn print_json_list(ticks: &[ListedTick], totals: &[PersonaTotals]) -> Result<(), Failure> {
    print("{\"ticks\":[")?;
    for (index, batch) in ticks.chunks(BATCH_TICKS).enumerate() {
        let array = json_line(&batch)?;
        let items = &array["[".len()..array.len() - "]\n".len()];
        print(&format!("{}{items}", if index == 0 { "" } else { "," }))?;
    }
    print(&format!("],\"totals\":{}}}\n", json_line(&totals)?.trim_end()))
}

fn render_tick(logs: &PersonaLogs, id: &str, is_json: bool) -> Result<String, Failure> {
    let persona = &logs.persona;
    let Some((tick, details)) = logs.find(id)? else {
        let hint = format!("`zeta-bft ticks {persona} --since 7d` lists those that are kept");
        return Err(Failure::new(format!("{persona} has no tick {id:?}")).hint(hint));
    };

    if is_json {
        return json_line(&serde_json::json!({ "tick": tick, "details": details }));
    }
    Ok(text::whole_tick(&tick, details.as_ref()))
}
