//! Renders metrics in Prometheus text format or OpenMetrics, whichever the scraper prefers.

use prometheus_client::registry::Registry;
use std::sync::Arc;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ExpositionFormat {
    /// Prometheus text format 0.0.4: the default.
    Text,
    /// OpenMetrics 1.0.0.
    OpenMetrics,
}

impl ExpositionFormat {
    pub const fn content_type(self) -> &'static str {
        match self {
            Self::Text => "text/plain; version=0.0.4; charset=utf-8",
            Self::OpenMetrics => "application/openmetrics-text; version=1.0.0; charset=utf-8",
        }
    }

    /// Chooses the format from an `Accept` header. OpenMetrics wins if it is listed with at least the weight of plain
    /// text.
    pub fn preferred(accept: &str) -> Self {
        let mut open_metrics_weight = 0.0_f32;
        let mut text_weight = 0.0_f32;
        for entry in accept.split(',') {
            let mut parts = entry.split(';').map(str::trim);
            let media = parts.next().unwrap_or_default().to_ascii_lowercase();
            let weight = match parts.find_map(|part| part.strip_prefix("q=").or_else(|| part.strip_prefix("Q="))) {
                Some(quality) => quality.parse::<f32>().unwrap_or(0.0),
                None => 1.0,
            };
            match media.as_str() {
                "application/openmetrics-text" => open_metrics_weight = open_metrics_weight.max(weight),
                "text/plain" | "text/*" | "*/*" => text_weight = text_weight.max(weight),
                _ => {}
            }
        }

        if open_metrics_weight > 0.0 && open_metrics_weight >= text_weight { Self::OpenMetrics } else { Self::Text }
    }
}

/// Converts OpenMetrics to text format 0.0.4, in which a counter's `HELP` and `TYPE` lines use the `_total` name, and
/// `UNIT` and `EOF` do not exist.
pub(crate) fn open_metrics_to_text(open_metrics: &str) -> String {
    let mut text = String::with_capacity(open_metrics.len());
    let mut help: Option<(&str, &str)> = None;
    for line in open_metrics.lines() {
        if let Some(rest) = line.strip_prefix("# HELP ") {
            help = rest.split_once(' ');
        } else if let Some((name, kind)) = line.strip_prefix("# TYPE ").and_then(|rest| rest.split_once(' ')) {
            let suffix = if kind == "counter" { "_total" } else { "" };
            let kind = if kind == "unknown" { "untyped" } else { kind };
            if let Some((_, help_text)) = help.take().filter(|(help_name, _)| *help_name == name) {
                text += &format!("# HELP {name}{suffix} {help_text}\n");
            }
            text += &format!("# TYPE {name}{suffix} {kind}\n");
        } else if !line.starts_with('#') && !line.is_empty() {
            text.extend([line, "\n"]);
        }
    }
    text
}

/// All metrics of one daemon, ready to be rendered. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Exposition(Arc<Registry>);

impl Exposition {
    pub fn render(&self, format: ExpositionFormat) -> String {
        let mut text = String::new();
        prometheus_client::encoding::text::encode(&mut text, &self.0).expect("writing to a String does not fail");
        match format {
            ExpositionFormat::OpenMetrics => text,
            ExpositionFormat::Text => open_metrics_to_text(&text),
        }
    }
}

/// Wraps a registry that has all its metrics, so that it can be rendered.
pub fn into_exposition(registry: Registry) -> Exposition {
    Exposition(Arc::new(registry))
}
