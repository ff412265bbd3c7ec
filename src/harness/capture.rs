//! A bounded summary of a tick's output, updated while the tick runs.

use super::adapter::Adapter;
use super::events::{AnswerText, Event};
use super::json_stream::{Item, JsonStream};
use super::outcome::{Ended, Outcome};
use super::tail::Tail;
use super::usage::Usage;
use serde_json::Value;
use std::time::Duration;

/// No more pieces are added to an answer of this many bytes.
const MAX_ANSWER: usize = 4096;

/// The end of both output streams and the state of the structured one. The default value keeps only the ends.
#[derive(Debug, Default)]
pub struct Capture {
    adapter: Option<&'static Adapter>,
    stdout: Tail,
    stderr: Tail,
    json: JsonStream,
    saw_text: bool,
    background_tasks: u32,
    /// Background tasks were running at the last result. Their completion starts another turn.
    result_left_tasks: bool,
    /// The latest event that bears on the outcome. `None` if the output is not structured.
    pub(super) last_event: Option<Event>,
    pub(super) quota_reset: Option<u64>,
    pub(super) usage: Option<Usage>,
    answer: String,
}

impl Capture {
    pub(super) fn new(adapter: Option<&'static Adapter>) -> Self {
        Self { adapter, ..Self::default() }
    }

    /// Adds bytes of standard output. How the stream is split into calls makes no difference.
    pub fn push_stdout(&mut self, bytes: &[u8]) {
        self.stdout.push(bytes);
        let Some(adapter) = self.adapter else { return };
        for byte in bytes {
            match self.json.push(*byte) {
                Some(Item::Object(object)) => self.record(adapter, &object),
                Some(Item::Text) => self.saw_text = true,
                None => {}
            }
        }
    }

    /// Adds bytes of standard error.
    pub fn push_stderr(&mut self, bytes: &[u8]) {
        self.stderr.push(bytes);
    }

    /// The captured output together with how the process ended.
    pub fn outcome(&self, ended: Ended, duration: Duration) -> Outcome<'_> {
        Outcome { ended, duration, stdout: self.stdout(), stderr: self.stderr() }
    }

    pub(crate) fn stdout(&self) -> &Tail {
        &self.stdout
    }

    pub(crate) fn stderr(&self) -> &Tail {
        &self.stderr
    }

    /// The start of the model's last message. Empty unless the output is structured. It is untrusted.
    pub(crate) fn answer(&self) -> &str {
        &self.answer
    }

    /// Whether the CLI has reported success and has no work left.
    pub(crate) fn is_finished(&self) -> bool {
        matches!(self.last_event, Some(Event::Succeeded)) && !self.result_left_tasks
    }

    /// Call before killing the CLI. A result that it prints in response to the signal says nothing about the tick.
    pub(crate) fn ignore_further_events(&mut self) {
        self.adapter = None;
    }

    fn record(&mut self, adapter: &Adapter, object: &Value) {
        // JSON after plain text is part of an answer, unless it names a session: then the text was a start-up notice.
        let names_session = ["session_id", "sessionId", "thread_id"].iter().any(|key| object[key].is_string());
        if self.saw_text && self.last_event.is_none() && !names_session {
            return;
        }
        match AnswerText::parse(adapter, object) {
            Some(AnswerText::Whole(text)) => text.clone_into(&mut self.answer),
            Some(AnswerText::Piece(text)) if self.answer.len() < MAX_ANSWER => self.answer.push_str(text),
            Some(AnswerText::Piece(_)) | None => {}
        }
        let Some(mut event) = Event::parse(adapter, object) else { return };
        if let (Event::Failed(result), Some(Event::Error(detail))) = (&mut event, &self.last_event) {
            result.complete_from(detail);
        }
        if matches!(event, Event::Succeeded | Event::Failed(_)) {
            self.usage = Usage::of(object).or(self.usage);
            self.result_left_tasks = self.background_tasks > 0;
        }
        match event {
            Event::QuotaReset(at) => self.quota_reset = at,
            Event::BackgroundTaskStarted => self.background_tasks = self.background_tasks.saturating_add(1),
            Event::BackgroundTaskEnded => self.background_tasks = self.background_tasks.saturating_sub(1),
            // An end marker straight after a failure does not undo it.
            Event::Succeeded if matches!(self.last_event, Some(Event::Failed(_))) => {}
            event => self.last_event = Some(event),
        }
    }
}
