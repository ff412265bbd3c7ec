//! Follows which of a tick's tool calls have begun and not ended.

use super::tool_use::{MAX_PENDING, ToolCall, ToolKind};

/// A tool call that has begun and has no result yet. Its texts are untrusted, and are not masked.
#[derive(Debug)]
pub struct OpenCall {
    id: String,
    pub tool: String,
    /// The command, path or URL. Empty if the call has none.
    pub argument: String,
}

#[derive(Debug, Default)]
pub(super) struct OpenCalls(Vec<OpenCall>);

impl OpenCalls {
    /// Records that `call` has begun. It replaces any call with the same id, because a CLI may report one several
    /// times.
    pub fn begin(&mut self, call: ToolCall<'_>) {
        self.end(call.id);
        if call.kind != ToolKind::Inconclusive && self.0.len() < MAX_PENDING {
            self.0.push(OpenCall {
                id: call.id.to_owned(),
                tool: call.tool.to_owned(),
                argument: call.plain_argument(),
            });
        }
    }

    pub fn end(&mut self, id: &str) {
        self.0.retain(|call| call.id != id);
    }

    /// Ends the latest call. Use this for a result that was too large to read, and whose id is therefore unknown.
    pub(crate) fn end_latest(&mut self) {
        self.0.pop();
    }

    pub fn latest(&self) -> Option<&OpenCall> {
        self.0.last()
    }
}
