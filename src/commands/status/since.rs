//! When a problem began, in Unix milliseconds. Each source may be unavailable, and then no time is shown.

use crate::commands::ask::{PATIENCE, inspect};
use crate::journal::reader::Reader;
use crate::protocol::record::{OperatorOrder, Record};
use crate::protocol::statement::Codec as _;
use crate::protocol::types::SubjectName;
use crate::sys::files;
use crate::sys::paths::Paths;
use crate::wire::Proto;
use crate::wire::v1::{ExplainRequest, SubjectView};
use std::process::Stdio;

/// How the warden's timeline begins an entry that ends a subject's idle state.
const LEFT_IDLE: &str = "idle → ";

/// The earlier of when the warden began to deal with the subject and when its unit went down.
pub(super) async fn subject(paths: &Paths, subject: &SubjectView) -> Option<u64> {
    let unit = async {
        let policy = crate::config::load(paths).ok().filter(|_| paths.dir().is_none() && subject.pid.is_none())?.policy;
        unit_down(&policy.subject(&policy.named(&subject.name).ok()?)?.unit).await
    };
    let (left_idle, unit) = tokio::join!(left_idle(paths, subject), unit);
    left_idle.into_iter().chain(unit).min()
}

async fn left_idle(paths: &Paths, subject: &SubjectView) -> Option<u64> {
    if subject.state == "healthy" {
        return None;
    }
    let request = ExplainRequest { about: subject.name.clone() };
    let explanation = inspect(&paths.inspect_socket(), async |mut client| client.explain(request).await).await.ok()?;
    let entry = explanation.timeline.iter().rfind(|entry| entry.text.starts_with(LEFT_IDLE))?;
    // A subject is held directly by the operator or by a warden that has just started. Neither dates the fault.
    let at = if entry.text[LEFT_IDLE.len()..].starts_with("held") {
        &subject.last_action.as_ref().filter(|_| matches!(subject.held_by.as_deref(), Some("ladder" | "budget")))?.at
    } else {
        &entry.at
    };
    at.parse::<jiff::Timestamp>().ok()?.as_millisecond().try_into().ok()
}

/// When a unit that is not active was last active, according to systemd.
pub(super) async fn unit_down(unit: &str) -> Option<u64> {
    let mut systemctl = tokio::process::Command::new("systemctl");
    systemctl.args(["show", "--timestamp=unix", "--property=ActiveState,ActiveExitTimestamp", "--", unit]);
    let output = systemctl.stdin(Stdio::null()).kill_on_drop(true).output();
    let shown = String::from_utf8(tokio::time::timeout(PATIENCE, output).await.ok()?.ok()?.stdout).ok()?;
    if shown.lines().any(|line| line == "ActiveState=active") {
        return None;
    }
    shown.lines().find_map(|line| line.strip_prefix("ActiveExitTimestamp=@"))?.parse::<u64>().ok()?.checked_mul(1000)
}

/// When the hold on `subject`, or on all subjects, was placed. On a node only root can read the journal.
pub(super) fn hold(paths: &Paths, subject: Option<&str>) -> Option<u64> {
    let records = Reader::new(files::open_plain(&paths.journal()).ok()?).map_while(Result::ok);
    let placed = records.filter_map(|stored| match Proto.decode(&stored.encoded) {
        Ok(Record::Operator { order: OperatorOrder::Hold { subject: held, .. }, wall, .. }) => {
            (held.as_ref().map(SubjectName::as_str) == subject).then_some(wall)
        }
        _ => None,
    });
    placed.last()?.checked_mul(1000)
}
