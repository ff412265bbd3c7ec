//! Reads the model's messages and tool calls from each CLI's JSON output.

use super::adapter::Format;
use super::events::text;
use serde_json::Value;

/// Tools that only organise the conversation. A call to one is no evidence that the model can run commands or read
/// files.
const PLANNING_TOOLS: &[&str] = &["TodoWrite", "TaskCreate", "TaskUpdate", "ToolSearch", "todo_write", "write_todos"];

pub(super) enum Activity<'a> {
    /// A complete message from the model. It replaces any earlier message as the tick's answer.
    Message(&'a str),
    /// The next piece of a streamed message.
    Piece(&'a str),
    /// A message that was too large to keep.
    Unread,
    /// A tool call. `shows_access` is true if its result can show whether the model is able to run commands or read
    /// files. It is false for a planning tool, for example.
    ToolCall {
        shows_access: bool,
    },
    ToolSucceeded,
    /// A tool call failed. Holds the tool's output or error.
    ToolFailed(&'a str),
    ToolDenied(&'a str),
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

    fn call(tool: &Value) -> Self {
        Self::ToolCall { shows_access: !PLANNING_TOOLS.contains(&text(tool)) }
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
                "tool_use" => Some(Activity::call(&block["name"])),
                _ => None,
            })
            .collect(),
        "user" => blocks
            .filter(|block| block["type"] == "tool_result")
            .map(|block| match block["is_error"].as_bool() {
                Some(true) => {
                    Activity::ToolFailed(block["content"].as_str().unwrap_or(text(&block["content"][0]["text"])))
                }
                _ => Activity::ToolSucceeded,
            })
            .collect(),
        _ => Vec::new(),
    }
}

fn codex(event: &Value) -> Vec<Activity<'_>> {
    let item = &event["item"];
    let failed = item["status"] == "failed" || item["exit_code"].as_i64().is_some_and(|code| code != 0);
    let end = match text(&item["status"]) {
        "declined" => Activity::ToolDenied(text(&item["command"])),
        _ if failed => Activity::ToolFailed(text(&item["aggregated_output"])),
        _ => Activity::ToolSucceeded,
    };
    match text(&item["type"]) {
        _ if event["type"] != "item.completed" => Vec::new(),
        "agent_message" => vec![Activity::Message(text(&item["text"]))],
        "error" | "reasoning" | "todo_list" => Vec::new(),
        // Codex gives no cause for a failed edit. The sandbox may have denied the edit, so the call is no evidence that
        // the model can access files.
        "file_change" if failed => vec![Activity::ToolCall { shows_access: false }],
        _ => vec![Activity::ToolCall { shows_access: true }, end],
    }
}

fn gemini(event: &Value) -> Option<Activity<'_>> {
    let error = &event["error"];
    Some(match text(&event["type"]) {
        "message" if event["role"] == "assistant" => Activity::Piece(text(&event["content"])),
        "tool_use" => Activity::call(&event["tool_name"]),
        "tool_result" if event["status"] != "error" => Activity::ToolSucceeded,
        // Treat `tool_not_registered` as a denial, because in headless mode the CLI leaves out the tools that need
        // approval.
        "tool_result" if matches!(text(&error["type"]), "policy_violation" | "tool_not_registered") => {
            Activity::ToolDenied(text(&error["message"]))
        }
        "tool_result" => Activity::ToolFailed(error["message"].as_str().unwrap_or(text(&event["output"]))),
        _ => return None,
    })
}

fn grok(event: &Value) -> Option<Activity<'_>> {
    Some(match (text(&event["type"]), text(&event["status"])) {
        ("text", _) => Activity::Piece(text(&event["data"])),
        ("tool_call", _) => Activity::call(&event["toolName"]),
        ("tool_call_update", "completed") => Activity::ToolSucceeded,
        ("tool_call_update", "failed") => Activity::ToolFailed(text(&event["content"][0]["content"]["text"])),
        _ => return None,
    })
}

fn agy(step: &Value) -> Vec<Activity<'_>> {
    let end = match (text(&step["step_type"]), text(&step["state"])) {
        ("agent_response", _) => return vec![Activity::Piece(text(&step["text_delta"]))],
        ("tool", "DONE" | "ERROR") if step["state"] == "ERROR" || step["tool_info"]["error"].is_object() => {
            Activity::ToolFailed(text(&step["tool_info"]["error"]["message"]))
        }
        ("tool", "DONE") => Activity::ToolSucceeded,
        _ => return Vec::new(),
    };
    vec![Activity::call(&step["tool_name"]), end]
}
