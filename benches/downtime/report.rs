//! Reads downtime and time to a page from a timeline, and prints the table.

use std::fmt;
use std::time::Duration;
use testkit::system::outcomes::subjects::Subject;
use testkit::system::outcomes::timeline::{Entry, Event};

pub struct Outage {
    pub downtime: Duration,
    /// Whether the subject worked at the end. If not, `downtime` is a lower bound.
    pub has_ended: bool,
    /// The time from the first failure to the first page, and that page's cause.
    pub page: Option<(Duration, String)>,
}

impl Outage {
    pub fn of(subject: &Subject, timeline: &[Entry], end: Duration) -> Self {
        let mut downtime = Duration::ZERO;
        let mut first_failure = None;
        let mut down_since = None;
        let mut page = None;

        for entry in timeline.iter().filter(|entry| entry.subject.as_deref() == Some(subject.name)) {
            match &entry.event {
                Event::Fails { .. } | Event::Hangs | Event::Exits => {
                    first_failure.get_or_insert(entry.at);
                    down_since.get_or_insert(entry.at);
                }
                Event::Works { .. } => downtime += entry.at - down_since.take().unwrap_or(entry.at),
                Event::Paged(first) if page.is_none() => {
                    page = first_failure.map(|failure| (entry.at - failure, first.cause.clone()));
                }
                _ => {}
            }
        }

        downtime += end.saturating_sub(down_since.unwrap_or(end));
        Self { downtime, has_ended: down_since.is_none(), page }
    }

    fn describe_page(&self) -> String {
        match &self.page {
            Some((delay, cause)) => format!("{:.0}, `{cause}`", delay.as_secs_f64()),
            None => "none".to_owned(),
        }
    }
}

impl fmt::Display for Outage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let seconds = self.downtime.as_secs_f64();
        let bound = if self.has_ended { "" } else { "> " };
        let digits = if seconds < 10.0 { 2 } else { 0 };
        write!(f, "{bound}{seconds:.digits$}")
    }
}

pub struct Row {
    pub fault: &'static str,
    pub subject: &'static str,
    pub with: Outage,
    pub without: Outage,
    /// With the build that `ZETA_BFT_PREVIOUS` names.
    pub earlier: Option<Outage>,
}

pub fn print(mut rows: Vec<Row>) {
    rows.sort_by_key(|row| (row.fault, row.subject));
    println!(
        "| Fault | Subject | Down with zeta-bft (s) | Down without (s) | Ratio | First page (s) | Earlier build |"
    );
    println!("|---|---|---|---|---|---|---|");

    for Row { fault, subject, with, without, earlier } in rows {
        let ratio = with.downtime.div_duration_f64(without.downtime);
        let ratio = match (with.has_ended, without.has_ended) {
            _ if without.downtime.is_zero() => "no outage".to_owned(),
            (true, true) => format!("{ratio:.2}"),
            (true, false) => format!("< {:.2}", (ratio * 100.0).ceil() / 100.0),
            (false, true) => format!("> {:.2}", (ratio * 100.0).floor() / 100.0),
            (false, false) => "unknown".to_owned(),
        };
        let page = with.describe_page();
        let earlier = earlier.map(|outage| format!("{outage}; page: {}", outage.describe_page())).unwrap_or_default();
        println!("| {fault} | `{subject}` | {with} | {without} | {ratio} | {page} | {earlier} |");
    }
}
