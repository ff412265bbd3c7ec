//! Translates each CLI's JSON output to one set of events.

use super::adapter::{Adapter, Format, Layout};
use super::error_text::{CliError, in_answer};
use serde_json::Value;
use zeta_bft_core::protocol::evidence::Reason;

#[derive(Clone, Debug)]
pub(super) enum Event {
    /// The session or a turn started.
    Started,
    /// The model answered or used a tool, so earlier errors are resolved.
    Progress,
    /// A request failed and will be retried.
    Retry(CliError),
    /// An error that may or may not end the run.
    Error(CliError),
    Succeeded,
    Failed(CliError),
    /// The Unix time at which an exhausted quota resets. `None` if the quota is not exhausted.
    QuotaReset(Option<u64>),
    BackgroundTaskStarted,
    BackgroundTaskEnded,
    /// The tokens of one request.
    RequestUsage,
    /// An estimate of the tokens that the model is spending on thoughts.
    Thoughts,
}

impl Event {
    /// Translates one JSON object into an event. `None` if the object says nothing about the tick's outcome.
    pub fn parse(adapter: &Adapter, object: &Value) -> Option<Self> {
        match adapter.format? {
            Format::Claude => claude(adapter, object),
            Format::Codex => codex(object),
            Format::Gemini => gemini(object),
            Format::Grok => grok(object),
            Format::Agy => agy(object),
        }
    }
}

fn claude(adapter: &Adapter, event: &Value) -> Option<Event> {
    let api_error = |message: &str| CliError {
        status: event["error_status"].as_u64(),
        kind: claude_error_type(text(&event["error"])),
        ..CliError::from_api(message)
    };

    Some(match (text(&event["type"]), text(&event["subtype"])) {
        ("system", "init") => Event::Started,
        ("system", "task_started") => Event::BackgroundTaskStarted,
        ("system", "task_notification") => Event::BackgroundTaskEnded,
        ("system", "thinking_tokens") => Event::Thoughts,
        ("system", "api_retry") => Event::Retry(api_error(&match event["error_status"].as_u64() {
            Some(status) => format!("retrying after HTTP {status} ({})", text(&event["error"])),
            None => "retrying after a connection error".to_owned(),
        })),
        ("assistant", _) if event["error"].is_string() => {
            Event::Error(api_error(text(&event["message"]["content"][0]["text"])))
        }
        ("assistant" | "user", _) => Event::Progress,
        ("rate_limit_event", _) => {
            let info = &event["rate_limit_info"];
            Event::QuotaReset(info["resetsAt"].as_u64().filter(|_| info["status"] == "rejected"))
        }
        ("result", subtype) if event["is_error"] == true || subtype.starts_with("error") => {
            let last_error = event["errors"].as_array().and_then(|errors| errors.last());
            let fields = [&event["result"], &event["error"]["message"]].into_iter().chain(last_error);
            let message = fields.map(text).find(|message| !message.is_empty()).unwrap_or(subtype);
            Event::Failed(CliError {
                status: event["api_error_status"].as_u64(),
                kind: subtype.starts_with("error_max_").then_some(Reason::Setup),
                // A failed result with the subtype "success" means that the CLI worked, but the last message was an API
                // error.
                from_api: subtype == "success",
                ..CliError::new(message)
            })
        }
        ("result", "success") => {
            let model_answered = event["usage"]["output_tokens"].as_u64().is_some_and(|tokens| tokens > 0);
            if model_answered && adapter.layout != Layout::EndsAnswer {
                return Some(Event::Succeeded);
            }
            in_answer(adapter, text(&event["result"])).map_or(Event::Succeeded, Event::Failed)
        }
        _ => return None,
    })
}

fn claude_error_type(name: &str) -> Option<Reason> {
    match name {
        "authentication_failed" | "oauth_org_not_allowed" | "cloud_credential_error" => Some(Reason::Auth),
        "account_on_hold" | "verification_required" => Some(Reason::Auth),
        "billing_error" | "rate_limit" => Some(Reason::Quota),
        "model_not_found" | "max_output_tokens" => Some(Reason::Setup),
        "overloaded" => Some(Reason::VendorDown),
        _ => None,
    }
}

fn codex(event: &Value) -> Option<Event> {
    let message = text(&event["message"]);
    Some(match text(&event["type"]) {
        "thread.started" | "turn.started" => Event::Started,
        // An item of type `error` is only a warning, so it counts as neither progress nor failure.
        "item.started" | "item.updated" | "item.completed" if event["item"]["type"] != "error" => Event::Progress,
        "error" if message.starts_with("Reconnecting") => Event::Retry(CliError::new(message)),
        "error" => Event::Error(CliError::from_api(message)),
        "turn.failed" => Event::Failed(CliError::from_api(text(&event["error"]["message"]))),
        "turn.completed" => Event::Succeeded,
        _ => return None,
    })
}

fn gemini(event: &Value) -> Option<Event> {
    let error = &event["error"];
    let failed = || {
        let message = match text(&error["type"]) {
            "" | "Error" | "unknown" => text(&error["message"]).to_owned(),
            name => format!("{name}: {}", text(&error["message"])),
        };
        Event::Failed(CliError { status: error["code"].as_u64(), ..CliError::new(&message) })
    };
    Some(match text(&event["type"]) {
        "init" => Event::Started,
        "message" | "tool_use" | "tool_result" if event["role"] != "user" => Event::Progress,
        "error" => {
            let message = text(&event["message"]);
            let other = || (event["severity"] == "error").then(|| CliError::from_api(message));
            Event::Error(gemini_stop(message).or_else(other)?)
        }
        "result" if event["status"] == "success" => Event::Succeeded,
        "result" if event["status"] == "error" => failed(),
        "" if error["type"].is_string() && error["message"].is_string() => failed(),
        "" if event["response"].is_string() && event.get("stats").is_some() => {
            let warnings = event["warnings"].as_array().filter(|_| text(&event["response"]).trim().is_empty());
            warnings.and_then(|all| gemini_stop(text(all.last()?))).map_or(Event::Succeeded, Event::Failed)
        }
        _ => return None,
    })
}

/// The error, if gemini ends the model's turn with this message. It then exits with 0, and may report success.
fn gemini_stop(message: &str) -> Option<CliError> {
    const STOPS: [(&str, Reason); 6] = [
        // These depend on what the model happened to write, so they say nothing about the CLI or its settings.
        ("Loop detected", Reason::TickHollow),
        ("The model response was blocked", Reason::TickHollow),
        ("The model returned ", Reason::TickHollow),
        ("Model response was truncated", Reason::TickHollow),
        ("Maximum session turns exceeded", Reason::Setup),
        ("Agent execution blocked", Reason::Setup),
    ];
    let (_, reason) = STOPS.iter().find(|(start, _)| message.starts_with(start))?;
    Some(CliError { kind: Some(*reason), ..CliError::new(message) })
}

fn grok(event: &Value) -> Option<Event> {
    Some(match text(&event["type"]) {
        "text" | "thought" | "tool_call" | "tool_call_update" => Event::Progress,
        "error" => Event::Failed(CliError::from_api(event["message"].as_str()?)),
        "usage" => Event::RequestUsage,
        "end" => Event::Succeeded,
        "" if event["text"].is_string() && (event["stopReason"].is_string() || event["usage"].is_object()) => {
            Event::Succeeded
        }
        _ => return None,
    })
}

fn agy(event: &Value) -> Option<Event> {
    let step = &event["step_update"];
    let result = result_fields(event);
    Some(match (text(&event["event"]), text(&step["step_type"])) {
        ("init", _) => Event::Started,
        ("step_update", "agent_response" | "tool") => Event::Progress,
        ("step_update", "error_message") => {
            Event::Retry(CliError::new(step["error"].as_str().unwrap_or(text(&step["text_delta"]))))
        }
        // With `--output-format json`, agy prints the result's fields at the top level, without an event name.
        (name @ ("result" | ""), _) if name == "result" || result["conversation_id"].is_string() => {
            match (result["status"].as_str()?, result["error"].as_str().unwrap_or(text(&result["error"]["message"]))) {
                ("SUCCESS", _) => Event::Succeeded,
                (status, "") => Event::Failed(CliError::from_api(&format!("agy ended with status {status}"))),
                (_, error) => Event::Failed(CliError::from_api(error)),
            }
        }
        _ => return None,
    })
}

/// The JSON object that holds a result event's fields. The `agy` CLI nests them under `result`; other CLIs put them in
/// the event itself.
pub(super) fn result_fields(event: &Value) -> &Value {
    if event["event"] == "result" { &event["result"] } else { event }
}

pub(super) fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}
