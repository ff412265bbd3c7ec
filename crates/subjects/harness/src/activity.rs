//! Reads the model's messages and tool calls from each CLI's JSON output.

use super::adapter::Format;
use super::events::text;
use super::tool_use::ToolKind;
use serde_json::Value;

pub(super) enum Activity<'a> {
    /// A complete message from the model. It replaces any earlier message as the tick's answer.
    Message(&'a str),
    /// The next piece of a streamed message.
    Piece(&'a str),
    /// A message that was too large to keep.
    Unread,
    ToolCall {
        id: &'a str,
        kind: ToolKind,
    },
    /// `output` is the tool's output or error.
    ToolEnded {
        id: &'a str,
        end: ToolEnd,
        output: &'a str,
    },
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum ToolEnd {
    Succeeded,
    /// A command ran, and exited with a failure.
    Exited,
    Failed,
    Denied,
}

impl<'a> Activity<'a> {
    pub fn parse(format: Format, event: &'a Value) -> Vec<Self> {
        match format {
            Format::Claude => claude(event),
            Format::Codex => codex(event),
            Format::Gemini => gemini(event).into_iter().collect(),
            Format::Grok => grok(event).into_iter().collect(),
            Format::Agy => agy(&event["step_update"]),
        }
    }

    fn call(id: &'a Value, tool: &Value) -> Self {
        Self::ToolCall { id: text(id), kind: ToolKind::of(text(tool)) }
    }
}

/// The fields of the JSON event in which a CLI reports its result. One parser serves all CLIs, because their field
/// names never conflict.
pub(super) struct Summary<'a> {
    pub answer: Option<&'a str>,
    pub turns: Option<u64>,
    pub output_tokens: Option<u64>,
    /// Milliseconds spent in requests to the model.
    pub api_ms: Option<u64>,
    pub stop_reason: Option<&'a str>,
    pub tool_calls: Option<u64>,
    /// The names of the tools whose calls were denied, one per call.
    pub denied: Vec<&'a str>,
}

impl<'a> Summary<'a> {
    pub fn parse(result: &'a Value) -> Self {
        let first = |paths: &[&str]| paths.iter().filter_map(|path| result.pointer(path)).find(|v| !v.is_null());
        let denied = first(&["/permission_denials", "/denied_actions"]).and_then(Value::as_array).into_iter().flatten();
        Self {
            answer: first(&["/result", "/response", "/text"]).and_then(Value::as_str),
            turns: result["num_turns"].as_u64(),
            output_tokens: first(&["/usage/output_tokens", "/stats/output_tokens"]).and_then(Value::as_u64),
            api_ms: result["duration_api_ms"].as_u64(),
            stop_reason: first(&["/stop_reason", "/stopReason"]).and_then(Value::as_str),
            tool_calls: first(&["/stats/tool_calls", "/stats/tools/totalCalls"]).and_then(Value::as_u64),
            denied: denied.map(|call| call["tool_name"].as_str().unwrap_or(text(&call["action"]))).collect(),
        }
    }
}

fn claude(event: &Value) -> Vec<Activity<'_>> {
    let message = &event["message"];
    let blocks = message["content"].as_array().into_iter().flatten();
    match text(&event["type"]) {
        // Ignore the CLI's own notices, which it formats as assistant messages.
        "assistant" if event["error"].is_string() || message["model"] == "<synthetic>" => Vec::new(),
        "assistant" if message.is_null() => vec![Activity::Unread],
        "assistant" => blocks
            .filter_map(|block| match text(&block["type"]) {
                "text" => Some(Activity::Message(text(&block["text"]))),
                "tool_use" => Some(Activity::call(&block["id"], &block["name"])),
                _ => None,
            })
            .collect(),
        "user" => blocks
            .filter(|block| block["type"] == "tool_result")
            .map(|block| Activity::ToolEnded {
                id: text(&block["tool_use_id"]),
                end: if block["is_error"] == true { ToolEnd::Failed } else { ToolEnd::Succeeded },
                output: block["content"].as_str().unwrap_or(text(&block["content"][0]["text"])),
            })
            .collect(),
        _ => Vec::new(),
    }
}

fn codex(event: &Value) -> Vec<Activity<'_>> {
    let item = &event["item"];
    let id = text(&item["id"]);
    let end = match (text(&item["status"]), item["exit_code"].as_i64()) {
        ("declined", _) => ToolEnd::Denied,
        (_, Some(1..)) => ToolEnd::Exited,
        ("failed", _) | (_, Some(..=-1)) => ToolEnd::Failed,
        _ => ToolEnd::Succeeded,
    };
    let output = text(&item[if end == ToolEnd::Denied { "command" } else { "aggregated_output" }]);

    match text(&item["type"]) {
        _ if event["type"] != "item.completed" => Vec::new(),
        "agent_message" => vec![Activity::Message(text(&item["text"]))],
        "error" | "reasoning" | "todo_list" => Vec::new(),
        // Codex gives no cause for a failed edit. The sandbox may have denied the edit, so the call is no evidence that
        // the model can access files.
        "file_change" if end == ToolEnd::Failed => vec![Activity::ToolCall { id, kind: ToolKind::Inconclusive }],
        _ => vec![Activity::call(&item["id"], &item["type"]), Activity::ToolEnded { id, end, output }],
    }
}

fn gemini(event: &Value) -> Option<Activity<'_>> {
    let error = &event["error"];
    let output = error["message"].as_str().unwrap_or(text(&event["output"]));
    let ended = |end| Activity::ToolEnded { id: text(&event["tool_id"]), end, output };

    Some(match text(&event["type"]) {
        "message" if event["role"] == "assistant" => Activity::Piece(text(&event["content"])),
        "tool_use" => Activity::call(&event["tool_id"], &event["tool_name"]),
        "tool_result" if event["status"] != "error" => ended(ToolEnd::Succeeded),
        // Treat `tool_not_registered` as a denial, because in headless mode the CLI leaves out the tools that need
        // approval.
        "tool_result" if matches!(text(&error["type"]), "policy_violation" | "tool_not_registered") => {
            ended(ToolEnd::Denied)
        }
        "tool_result" => ended(ToolEnd::Failed),
        _ => return None,
    })
}

fn grok(event: &Value) -> Option<Activity<'_>> {
    let output = text(&event["content"][0]["content"]["text"]);
    let ended = |end| Activity::ToolEnded { id: text(&event["toolCallId"]), end, output };
    let command_failed = event["rawOutput"]["exit_code"].as_i64().is_some_and(|code| code != 0);

    Some(match (text(&event["type"]), text(&event["status"])) {
        ("text", _) => Activity::Piece(text(&event["data"])),
        ("tool_call", _) => Activity::call(&event["toolCallId"], &event["toolName"]),
        ("tool_call_update", "completed") if command_failed => ended(ToolEnd::Exited),
        ("tool_call_update", "completed") => ended(ToolEnd::Succeeded),
        ("tool_call_update", "failed") => ended(ToolEnd::Failed),
        _ => return None,
    })
}

fn agy(step: &Value) -> Vec<Activity<'_>> {
    let tool = &step["tool_info"];
    let end = match (text(&step["step_type"]), text(&step["state"])) {
        ("agent_response", _) => return vec![Activity::Piece(text(&step["text_delta"]))],
        ("tool", "DONE") if !tool["error"].is_object() => ToolEnd::Succeeded,
        ("tool", "DONE" | "ERROR") => ToolEnd::Failed,
        _ => return Vec::new(),
    };

    // One event holds both the call and its result, so the tool's name is enough to match them.
    let name = &step["tool_name"];
    let output = tool["error"]["message"].as_str().unwrap_or(text(&tool["output"]));
    vec![Activity::call(name, name), Activity::ToolEnded { id: text(name), end, output }]
}
