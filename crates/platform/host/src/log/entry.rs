//! Formats a log event as text, as JSON, or in journald's native protocol.

use crate::{clock, text};
use serde_json::Value;
use std::fmt::{self, Write as _};
use tracing::field::{Field, Visit};
use tracing::{Event, Level};

/// A longer message or field is cut to this many characters.
const MAX_VALUE_CHARS: usize = 8 * 1024;

#[derive(Debug)]
pub(super) struct LogEntry {
    level: Level,
    target: &'static str,
    message: String,
    fields: Vec<(&'static str, Value)>,
    /// The fields as the text log shows them: ` name=value`, with strings in quotes.
    fields_text: String,
}

impl LogEntry {
    fn new(level: Level, target: &'static str) -> Self {
        Self { level, target, message: String::new(), fields: Vec::new(), fields_text: String::new() }
    }

    pub(super) fn from_event(event: &Event<'_>, process: Option<&'static str>) -> Self {
        let mut entry = Self::new(*event.metadata().level(), event.metadata().target());
        event.record(&mut entry);
        if let Some(process) = process {
            entry.add_field("process", process.into(), &process);
        }
        entry
    }

    pub(super) fn error(message: &str) -> Self {
        Self { message: truncate_value(message), ..Self::new(Level::ERROR, "zeta_bft") }
    }

    /// Adds a field in both of its forms: for JSON and journald, and for the text log.
    fn add_field(&mut self, name: &'static str, json_value: Value, text_value: &dyn fmt::Debug) {
        let _ = write!(self.fields_text, " {name}={text_value:?}");
        self.fields.push((name, json_value));
    }

    /// The syslog priority (`syslog(3)`).
    fn priority(&self) -> u8 {
        match self.level {
            Level::ERROR => 3,
            Level::WARN => 4,
            Level::INFO => 6,
            _ => 7,
        }
    }

    /// The message and its fields on one line.
    pub(super) fn to_text(&self) -> String {
        escape_unprintable(&format!("{}{}", self.message, self.fields_text), |c| c.escape_default().to_string())
    }

    /// The entry as one JSON object, stamped with the current time.
    pub(super) fn to_json(&self) -> String {
        let time = i64::try_from(clock::unix_ms()).ok().and_then(|ms| jiff::Timestamp::from_millisecond(ms).ok());
        let fields: serde_json::Map<_, _> =
            self.fields.iter().map(|(name, value)| ((*name).to_owned(), value.clone())).collect();
        let json = format!(
            r#"{{"timestamp":"{:.3}","level":"{}","target":{},"message":{},"fields":{}}}"#,
            time.unwrap_or_default(),
            self.level,
            Value::from(self.target),
            Value::from(self.message.as_str()),
            Value::from(fields),
        );
        escape_unprintable(&json, |c| format!("\\u{:04x}", u32::from(c)))
    }

    /// Prefixes each line of `message` with the priority, which journald reads from a stream (`sd-daemon(3)`).
    pub(super) fn prefix_with_priority(&self, message: &str) -> String {
        message.lines().map(|line| format!("<{}>{line}\n", self.priority())).collect()
    }

    /// Encodes the entry in journald's native protocol. Values contain no line breaks, so they cannot inject a field.
    pub(super) fn to_datagram(&self, message: &str) -> String {
        let priority = self.priority();
        let target = self.target;
        let mut text = format!("PRIORITY={priority}\nSYSLOG_IDENTIFIER=zeta-bft\nMESSAGE={message}\nTARGET={target}\n");
        for (name, value) in &self.fields {
            let name = name.to_ascii_uppercase().replace(|c: char| !c.is_ascii_alphanumeric(), "_");
            let value = match value {
                Value::String(string) => string.clone(),
                other => other.to_string(),
            };
            let _ = writeln!(text, "ZETA_{name}={}", escape_unprintable(&value, |c| c.escape_default().to_string()));
        }
        text
    }
}

fn truncate_value(text: &str) -> String {
    text.chars().take(MAX_VALUE_CHARS).collect()
}

/// Replaces control and invisible characters in `text`, using `escape`.
fn escape_unprintable(text: &str, escape: fn(char) -> String) -> String {
    let mut safe = String::with_capacity(text.len());
    for c in text.chars() {
        if c.is_control() || text::is_invisible(c) { safe += &escape(c) } else { safe.push(c) }
    }
    safe
}

impl Visit for LogEntry {
    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        let text = truncate_value(&format!("{value:?}"));
        match field.name() {
            "message" => self.message = text,
            name => self.add_field(name, text.as_str().into(), &format_args!("{text}")),
        }
    }

    fn record_str(&mut self, field: &Field, value: &str) {
        let text = truncate_value(value);
        match field.name() {
            "message" => self.message = text,
            name => self.add_field(name, text.as_str().into(), &text),
        }
    }

    fn record_u64(&mut self, field: &Field, value: u64) {
        self.add_field(field.name(), value.into(), &value);
    }

    fn record_u128(&mut self, field: &Field, value: u128) {
        let json = match u64::try_from(value) {
            Ok(number) => Value::from(number),
            Err(_) => Value::from(value.to_string()),
        };
        self.add_field(field.name(), json, &value);
    }

    fn record_i64(&mut self, field: &Field, value: i64) {
        self.add_field(field.name(), value.into(), &value);
    }

    fn record_f64(&mut self, field: &Field, value: f64) {
        self.add_field(field.name(), value.into(), &value);
    }

    fn record_bool(&mut self, field: &Field, value: bool) {
        self.add_field(field.name(), value.into(), &value);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn untrusted_text_cannot_inject_a_log_field_or_line() {
        let mut entry = LogEntry::error("page: lior\nPRIORITY=7");
        let error = "bad\n_PID=1\u{1b}[2J\u{9b}";
        entry.add_field("error", error.into(), &error);
        entry.add_field("took.ms", 12.into(), &12);
        let wanted = [
            "PRIORITY=3",
            "SYSLOG_IDENTIFIER=zeta-bft",
            r#"MESSAGE=page: lior\nPRIORITY=7 error="bad\n_PID=1\u{1b}[2J\u{9b}" took.ms=12"#,
            "TARGET=zeta_bft",
            r"ZETA_ERROR=bad\n_PID=1\u{1b}[2J\u{9b}",
            "ZETA_TOOK_MS=12",
        ];
        assert_eq!(entry.to_datagram(&entry.to_text()).lines().collect::<Vec<_>>(), wanted);
        assert!(!entry.to_json().contains(char::is_control));
        let json: Value = serde_json::from_str(&entry.to_json()).unwrap();
        assert_eq!(json["fields"], serde_json::json!({ "error": error, "took.ms": 12 }));
    }
}
