//! `zeta-bft history --outages`

use super::{Args, warn};
use crate::commands::ask::{ask_view, block_on, json_line, print_if_open, replace_controls};
use crate::commands::names;
use crate::commands::terminal::Terminal;
use serde::Serialize;
use std::io::ErrorKind;
use std::time::Duration;
use zeta_bft_cli::error::Failure;
use zeta_bft_host::clock;
use zeta_bft_host::dates::{rfc3339_ms, rfc3339_s};
use zeta_bft_host::paths::Paths;
use zeta_bft_outages::Boot;
use zeta_bft_outages::{OutageEndReason, OutageRecord, RecordedOutage, RepairResult, SubjectHistory, UptimeState};
use zeta_bft_published::outages::stored_file;
use zeta_bft_settings::duration::human_duration;

/// The indent of an outage's continuation lines on a terminal.
const INDENT: usize = 4;

/// One line of `--json`. Fields may be added, never renamed.
#[derive(Serialize)]
#[serde(tag = "kind", rename_all = "snake_case")]
enum OutagesJsonLine<'a> {
    Outage {
        subject: &'a str,
        start: String,
        end: Option<String>,
        ended_by: Option<OutageEndReason>,
        down_ms: u64,
        fault_class: Option<&'a str>,
        reason: Option<&'a str>,
        repairs: Vec<RepairLine<'a>>,
        repair_count: u32,
        paged: bool,
        count: u64,
        shares_page: bool,
        spans_reboot: bool,
    },
    Boot {
        at: String,
        boot_id: &'a str,
        unclean: bool,
        last_seen: Option<String>,
        gap_ms: Option<u64>,
        gap_exact: bool,
    },
    Total(&'a SubjectTotals<'a>),
}

#[derive(Serialize)]
struct RepairLine<'a> {
    at: String,
    action: &'a str,
    result: RepairResult,
}

#[derive(Serialize)]
struct SubjectTotals<'a> {
    subject: &'a str,
    outages: u64,
    down_ms: u64,
    up_ms: u64,
}

struct SubjectOutage<'a> {
    name: &'a str,
    history: &'a SubjectHistory,
    outage: RecordedOutage,
    spans_reboot: bool,
}

enum OutageOrBoot<'a> {
    Outage(SubjectOutage<'a>),
    Boot(&'a Boot),
}

/// Prints the outages and reboots, oldest first, and each subject's totals. Warns if the record is not up to date.
pub(super) fn print_outages(paths: &Paths, args: &Args) -> Result<(), Failure> {
    if !args.offline {
        let answer = block_on(async { Ok(ask_view(paths).await) })?;
        if let Err(silence) = answer {
            return Err(silence.into_failure().hint("to read the record without the warden, add --offline"));
        }
    }

    let mut record = read_record(paths)?;
    if let Some(typed) = args.subject() {
        let is_recorded = record.subjects.contains_key(typed);
        let wanted = if is_recorded { typed.to_owned() } else { names::resolve_subject(paths, typed, 3)? };
        record.subjects.retain(|name, _| *name == wanted);
    }

    let since_ms = args.since.and_then(|since| since.as_millisecond().try_into().ok()).unwrap_or_default();
    let now_ms = clock::unix_ms();
    let is_record_current = !args.offline && record.is_current(now_ms);
    let until_ms = if is_record_current { now_ms } else { record.alive_ms };

    let mut events = Vec::from_iter(record.boots.iter().filter(|boot| boot.at_ms >= since_ms).map(OutageOrBoot::Boot));
    let mut totals = Vec::new();
    for (name, subject) in &record.subjects {
        let outages = if args.json {
            subject.outages_since(since_ms, until_ms).collect()
        } else {
            subject.incidents_since(since_ms, until_ms)
        };
        let entry = |outage| {
            OutageOrBoot::Outage(SubjectOutage {
                name,
                history: subject,
                spans_reboot: record.had_reboot_during(&outage),
                outage,
            })
        };
        events.extend(outages.into_iter().map(entry));
        totals.push(SubjectTotals::new(name, subject, since_ms, until_ms));
    }
    events.sort_by_key(OutageOrBoot::start_ms);

    let text = if args.json {
        let lines = events.iter().map(OutageOrBoot::to_json_line).chain(totals.iter().map(OutagesJsonLine::Total));
        lines.map(|line| json_line(&line)).collect::<Result<_, _>>()?
    } else {
        render(&events, &totals, is_record_current, Terminal::stdout())
    };
    print_if_open(&text)?;
    if !is_record_current {
        warn(&format!("the record ends at {}", rfc3339_s(until_ms / 1000)));
    }
    Ok(())
}

fn read_record(paths: &Paths) -> Result<OutageRecord, Failure> {
    zeta_bft_published::outages::read(paths).map_err(|error| {
        let hint = match error.kind() {
            ErrorKind::PermissionDenied => "run as root",
            ErrorKind::NotFound => "the warden begins the record when it starts; check --dir",
            _ => "the warden sets this file aside at its next start, and begins a new one",
        };
        Failure::new(format!("cannot read {}: {error}", stored_file(paths).path().display())).hint(hint)
    })
}

impl<'a> SubjectTotals<'a> {
    /// Adds up a subject's outages, downtime and uptime between `since_ms` and `until_ms`.
    fn new(name: &'a str, subject: &SubjectHistory, since_ms: u64, until_ms: u64) -> Self {
        let periods = subject.periods(since_ms, until_ms);
        let time_ms = |state| {
            let lengths =
                periods.iter().filter(|period| period.state == state).map(|period| period.end_ms - period.start_ms);
            lengths.fold(0, u64::saturating_add)
        };

        let outages = subject.outages_since(since_ms, until_ms).map(|outage| outage.count()).sum();
        Self { subject: name, outages, down_ms: time_ms(UptimeState::Down), up_ms: time_ms(UptimeState::Up) }
    }
}

impl OutageOrBoot<'_> {
    const fn start_ms(&self) -> u64 {
        match self {
            Self::Outage(entry) => entry.outage.start_ms,
            Self::Boot(boot) => boot.at_ms,
        }
    }

    fn to_json_line(&self) -> OutagesJsonLine<'_> {
        match self {
            Self::Outage(entry) => entry.to_json_line(),
            Self::Boot(boot) => OutagesJsonLine::Boot {
                at: rfc3339_ms(boot.at_ms),
                boot_id: &boot.id,
                unclean: boot.is_unclean,
                last_seen: boot.last_seen_ms.map(rfc3339_ms),
                gap_ms: boot.gap_ms(),
                gap_exact: boot.is_gap_exact,
            },
        }
    }
}

impl SubjectOutage<'_> {
    fn to_json_line(&self) -> OutagesJsonLine<'_> {
        let outage = &self.outage;
        let repairs = self.history.repairs_during(outage);
        let repairs = repairs.map(|repair| RepairLine {
            at: rfc3339_ms(repair.at_ms),
            action: &repair.action,
            result: repair.result,
        });

        OutagesJsonLine::Outage {
            subject: self.name,
            start: rfc3339_ms(outage.start_ms),
            end: outage.end.map(|end| rfc3339_ms(end.at_ms)),
            ended_by: outage.end.map(|end| end.by),
            down_ms: outage.down_ms,
            fault_class: outage.cause.as_ref().map(|cause| cause.class.as_str()),
            reason: outage.cause.as_ref().map(|cause| cause.reason.as_str()),
            repairs: repairs.collect(),
            repair_count: outage.repair_count,
            paged: outage.paged,
            count: outage.count(),
            shares_page: outage.shares_page,
            spans_reboot: self.spans_reboot,
        }
    }

    fn headline(&self) -> String {
        let outage = &self.outage;
        let times = if outage.merged > 0 { format!(" in {} outages", outage.count()) } else { String::new() };
        let cause = zeta_bft_status::span::cause_text(outage).unwrap_or("no cause was confirmed");

        format!("{} down for {}{times}: {cause}", self.name, duration_text(outage.down_ms))
    }

    /// How the outage ended, whether it paged, and its repairs. It is called ongoing only if the record is up to date.
    fn details(&self, is_record_current: bool) -> String {
        let end = match self.outage.end.map(|end| (end.by, rfc3339_s(end.at_ms / 1000))) {
            Some((OutageEndReason::Recovery, at)) => format!("worked again at {at}"),
            Some((OutageEndReason::Hold, at)) => format!("held at {at}"),
            Some((OutageEndReason::Pause, at)) => format!("paused at {at}"),
            Some((OutageEndReason::Stop, at)) => format!("stopped at {at}"),
            Some((OutageEndReason::Removal, at)) => format!("removed at {at}"),
            None if is_record_current && self.history.state == UptimeState::Down => "still down".to_owned(),
            None => "no end was recorded".to_owned(),
        };
        let paged = if self.outage.paged { "paged" } else { "not paged" };

        let mut parts = vec![end, paged.to_owned()];
        if self.spans_reboot {
            parts.push("spans a reboot, whose gap is not counted".to_owned());
        }
        parts.extend(self.history.repair_summary(&self.outage));
        parts.join("; ")
    }
}

fn duration_text(ms: u64) -> String {
    if ms == 0 { "0 s".to_owned() } else { human_duration(Duration::from_millis(ms)) }
}

/// Renders one line for each outage or reboot, and then the table of each subject's totals.
fn render(
    events: &[OutageOrBoot<'_>],
    totals: &[SubjectTotals<'_>],
    is_record_current: bool,
    terminal: Terminal,
) -> String {
    let mut text = if events.is_empty() { "no outages found\n".to_owned() } else { String::new() };
    for event in events {
        let line = match event {
            OutageOrBoot::Outage(entry) => format!("{}; {}", entry.headline(), entry.details(is_record_current)),
            OutageOrBoot::Boot(boot) => zeta_bft_status::problems::boots::boot_text(boot),
        };
        let line = format!("{}  {line}", rfc3339_s(event.start_ms() / 1000));
        text += &(terminal.wrap(&replace_controls(&line), INDENT) + "\n");
    }

    let mut rows = vec![["SUBJECT", "OUTAGES", "DOWN", "UP"].map(str::to_owned).to_vec()];
    for total in totals {
        rows.push(vec![
            replace_controls(total.subject),
            total.outages.to_string(),
            duration_text(total.down_ms),
            duration_text(total.up_ms),
        ]);
    }
    format!("{text}\n{}", terminal.table(&rows))
}
