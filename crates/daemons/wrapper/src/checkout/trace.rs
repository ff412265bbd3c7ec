//! Learns which git commands a tick has run, from the events that they write for `GIT_TRACE2_EVENT` (api-trace2).
//!
//! `GIT_REFLOG_ACTION` would mark a commit directly, but it replaces the reflog's record of the previous branch, which
//! `git switch -` reads. A trace changes nothing that git does.

use jiff::Timestamp;
use serde::Deserialize;
use std::collections::BTreeMap;
use std::io::{self, BufRead, BufReader};
use std::ops::RangeInclusive;
use std::path::Path;
use zeta_bft_host::files;

pub(super) const VARIABLE: &str = "GIT_TRACE2_EVENT";
/// A rebase is not among them, because it only moves commits.
const COMMITTING_COMMANDS: [&str; 5] = ["am", "cherry-pick", "commit", "merge", "revert"];
/// About 100,000 commands.
const MAX_BYTES: u64 = 512 << 20;

/// The reflog's time comes from time(2), which lags behind the trace's clock by a tick of the kernel or more.
const CLOCK_LAG_MS: i64 = 100;

/// A git command that may have made commits.
#[derive(Debug, PartialEq)]
pub(super) struct GitCommand {
    pub name: String,
    pub arguments: Vec<String>,
    /// When it ran, in the reflog's unit: seconds since the epoch.
    pub seconds: RangeInclusive<i64>,
}

/// The fields that we read. Each kind of event has only some of the optional ones.
#[derive(Deserialize)]
struct TraceEvent {
    event: String,
    /// The session id, which is unique to one git process.
    sid: String,
    time: String,
    #[serde(default)]
    argv: Vec<String>,
    name: Option<String>,
    code: Option<i32>,
}

/// Leaves an empty trace that only its owner can read, because it will hold the commands' arguments.
pub(super) fn reset(path: &Path) -> Result<(), String> {
    files::create_fresh(path, 0o600).map(drop).map_err(|error| format!("cannot create {}: {error}", path.display()))
}

/// The commands in a trace that can make a commit, and have not failed.
pub(super) fn read(path: &Path) -> Result<Vec<GitCommand>, String> {
    let read = || {
        let file = files::open_no_follow(path)?;
        if file.metadata()?.len() > MAX_BYTES {
            return Err(io::Error::other(format!("it has over {} MiB", MAX_BYTES >> 20)));
        }
        parse(BufReader::new(file))
    };
    read().map_err(|error| format!("cannot read {}: {error}", path.display()))
}

fn parse(trace: impl BufRead) -> io::Result<Vec<GitCommand>> {
    let mut commands = BTreeMap::new();

    for line in trace.split(b'\n') {
        // A power cut may tear a line.
        let Ok(event) = serde_json::from_str::<TraceEvent>(&String::from_utf8_lossy(&line?)) else { continue };
        let Ok(time_ms) = event.time.parse().map(Timestamp::as_millisecond) else { continue };
        let second = time_ms / 1000;

        if event.event == "start" {
            let seconds = (time_ms - CLOCK_LAG_MS) / 1000..=second;
            commands.insert(event.sid, GitCommand { name: String::new(), arguments: event.argv, seconds });
        } else if let Some(command) = commands.get_mut(&event.sid) {
            command.seconds = *command.seconds.start()..=second;
            let is_ruled_out = match event.event.as_str() {
                "cmd_name" => {
                    command.name = event.name.unwrap_or_default();
                    !COMMITTING_COMMANDS.contains(&command.name.as_str())
                }
                "exit" => event.code != Some(0),
                _ => false,
            };
            if is_ruled_out {
                commands.remove(&event.sid);
            }
        }
    }
    Ok(commands.into_values().filter(|command| !command.name.is_empty()).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn event(sid: &str, second: u32, event: &str, fields: &str) -> String {
        format!(r#"{{"event":"{event}","sid":"{sid}","time":"1970-01-01T00:00:{second:02}.500000Z",{fields}}}"#)
    }

    /// The events are constructed, in the form that git 2.39 writes.
    #[test]
    fn a_commit_counts_unless_it_has_failed() {
        let mut lines = Vec::new();
        for (sid, name) in [("good", "commit"), ("failed", "commit"), ("killed", "merge"), ("other", "status")] {
            lines.push(event(sid, 1, "start", &format!(r#""argv":["{sid}"]"#)));
            lines.push(event(sid, 2, "cmd_name", &format!(r#""name":"{name}""#)));
        }
        for (sid, code) in [("good", 0), ("failed", 1), ("other", 0)] {
            lines.push(event(sid, 3, "exit", &format!(r#""code":{code}"#)));
        }
        lines.push(r#"{"event":"ex"#.to_owned());

        let wanted = [("commit", "good", 1..=3), ("merge", "killed", 1..=2)].map(|(name, sid, seconds)| GitCommand {
            name: name.into(),
            arguments: vec![sid.into()],
            seconds,
        });
        assert_eq!(parse(lines.join("\n").as_bytes()).unwrap(), wanted);
    }

    #[test]
    fn a_commit_at_the_start_of_a_second_may_have_the_time_of_the_second_before() {
        let lines = [event("a", 2, "start", r#""argv":[]"#), event("a", 2, "cmd_name", r#""name":"commit""#)];
        let trace = lines.join("\n").replace(".500000Z", ".004000Z");
        assert_eq!(parse(trace.as_bytes()).unwrap()[0].seconds, 1..=2);
    }

    proptest::proptest! {
        #[test]
        fn any_trace_gives_only_commands_that_commit(
            events in proptest::collection::vec(
                ("[ab]", 0..70_u32, "start|cmd_name|exit|é", r#""name":"(commit|log)"|"code":(0|-1|1e99)|"argv":\[\]|\PC{0,9}"#),
                0..20,
            )
        ) {
            let lines: Vec<_> = events.iter().map(|(sid, second, kind, fields)| event(sid, *second, kind, fields)).collect();
            let commands = parse(lines.join("\n").as_bytes()).unwrap();
            proptest::prop_assert!(commands.iter().all(|command| command.name == "commit"));
        }
    }
}
