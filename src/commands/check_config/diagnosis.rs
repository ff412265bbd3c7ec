//! Says what `[diagnosis]` sends, and to which vendors.

use std::collections::BTreeSet;
use zeta_bft_config::Settings;
use zeta_bft_diagnosis::settings::{DiagnosisSettings, SkipReason};
use zeta_bft_harness::question::runs_without_tools;

/// Describes when `[diagnosis]` sends evidence, and which personas it asks or skips.
pub(super) fn overview(node: &Settings, diagnosis: &DiagnosisSettings) -> String {
    let mut lines = vec![
        "diagnosis: when a fault pages, its masked logs, configuration and host facts go to two of these vendors"
            .into(),
        "  if one cannot answer, they go to the next".to_owned(),
        "  to see what is sent, run `zeta-bft explain SUBJECT --evidence`".to_owned(),
        format!(
            "  questions per day: {}, of which {} about one subject",
            diagnosis.per_day,
            diagnosis.daily_limit_per_subject()
        ),
    ];

    for name in &diagnosis.personas {
        let persona = &node.personas[name];
        let how = match persona.cli() {
            Some(cli) if runs_without_tools(cli) => "without tools",
            Some(_) => "although its CLI's tools cannot be turned off",
            None => "by running its command with ZETA_BFT_QUESTION",
        };
        lines.push(format!("  may ask {name} ({}), {how}", persona.vendor));
    }

    for (name, why) in &diagnosis.skipped {
        let why = match why {
            SkipReason::KeepsTools => "its CLI's tools cannot be turned off; to ask it anyway, list it in `personas`",
            SkipReason::NotNamed => "it is not listed in `personas`",
        };
        lines.push(format!("  skips {name} ({}): {why}", node.personas[name].vendor));
    }

    let vendors: BTreeSet<_> = diagnosis.personas.iter().map(|name| &node.personas[name].vendor).collect();
    match vendors.len() {
        0 => lines.push("warning: [diagnosis] has no persona to ask".into()),
        1 => lines.push("  note: a fault gets one answer at most, and none if it is this vendor's own".into()),
        2 => lines.push("  note: a fault of these vendors' own personas gets one answer at most".into()),
        _ => {}
    }
    lines.join("\n") + "\n"
}
