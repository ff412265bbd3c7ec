//! Runs a probe once in a transient unit that has an agent's user and sandbox, before any agent is told of the probe.

use crate::systemctl;
use std::io::Write as _;
use std::process::{Command, Stdio};
use zeta_bft_cli::error::Failure;
use zeta_bft_config::Settings;
use zeta_bft_config::probe::Probe;
use zeta_bft_core::protocol::types::SubjectName;

/// The prefixes of the settings that make the agent's unit a daemon, or give it its key and directories. Every other
/// setting is copied, so that the trial cannot miss a restriction.
const DAEMON_SETTING_PREFIXES: [&str; 16] = [
    "Type",
    "NotifyAccess",
    "ExecStart",
    "ExecStop",
    "ExecReload",
    "ExecCondition",
    "Restart",
    "Watchdog",
    "Timeout",
    "LoadCredential",
    "SetCredential",
    "RuntimeDirectory",
    "StateDirectory",
    "LogsDirectory",
    "Standard",
    "Sockets",
];

/// Runs `probe` in the sandbox that the agents have once `settings` are applied. The inner error is the probe's own.
pub fn run_probe_in_sandbox(settings: &Settings, probe: &Probe) -> Result<Result<(), String>, Failure> {
    let persona = settings.personas.keys().next().expect("a valid configuration has personas");
    let unit = &settings.policy.subjects[&SubjectName::agent(persona)].unit;
    let mut text = systemctl::run(&["cat", unit])?;
    text.extend(super::extra_exec_paths(settings).map(|paths| format!("\n[Service]\nExecPaths={paths}\n")));

    let unit_settings = service_settings(&text, persona.as_str());
    let start =
        unit_settings.iter().rev().find_map(|setting| setting.strip_prefix("ExecStart=")?.split_whitespace().next());
    let program = start.ok_or_else(|| Failure::new(format!("{unit} has no ExecStart=")))?;
    let sandbox =
        unit_settings.iter().filter(|setting| !DAEMON_SETTING_PREFIXES.iter().any(|name| setting.starts_with(name)));

    let mut command = Command::new("systemd-run");
    command.args([
        "--quiet",
        "--wait",
        "--pipe",
        "--collect",
        "--no-ask-password",
        "--description=zeta-bft probe trial",
    ]);
    command.arg("--property=RuntimeMaxSec=60").args(sandbox.map(|setting| format!("--property={setting}")));
    command.args(["--", program, "agent", "--persona", persona.as_str(), "--try-probe"]);
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());

    let cannot_run = |why: String| {
        Failure::new(format!("cannot try the probe with systemd-run in the sandbox of {unit}: {why}"))
            .hint("check that unit and its drop-ins with `zeta-bft doctor`. Nothing was changed")
    };
    let mut child = command.spawn().map_err(|error| cannot_run(error.to_string()))?;
    if let Some(mut input) = child.stdin.take() {
        // If systemd-run has already failed, its own error says more.
        let _ = input.write_all(&serde_json::to_vec(probe)?);
    }

    let output = child.wait_with_output()?;
    serde_json::from_slice(&output.stdout)
        .map_err(|_| cannot_run(format!("{} {}", output.status, String::from_utf8_lossy(&output.stderr).trim())))
}

/// Each `NAME=VALUE` in the `[Service]` sections of a template unit and its drop-ins, in order, for `instance`.
fn service_settings(text: &str, instance: &str) -> Vec<String> {
    let lines: Vec<_> = text.lines().map(str::trim).filter(|line| !line.starts_with(['#', ';'])).collect();
    let mut settings = Vec::new();
    let mut section = "";

    let joined = lines.join("\n").replace("\\\n", " ");
    for line in joined.lines() {
        if line.starts_with('[') {
            section = line;
        } else if let Some((name, value)) = line.split_once('=')
            && section == "[Service]"
        {
            // Expand the specifier `%i` to the instance's name, and `%%` to a literal `%`.
            let parts: Vec<_> = value.trim().split("%%").map(|part| part.replace("%i", instance)).collect();
            settings.push(format!("{}={}", name.trim(), parts.join("%")));
        }
    }
    settings
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_settings_of_a_unit_and_its_drop_ins_are_read_in_order() {
        let text = "# /lib/a@.service\n[Unit]\nWants=b\n[Service]\nUser=agent-%i\n# No=thing\nCapabilityBoundingSet=\n\
                    [Install]\nWantedBy=c\n\n# /etc/a@.service.d/d.conf\n[Service]\nExecPaths = /e \\\n  /f%%i\n";
        assert_eq!(service_settings(text, "otto"), ["User=agent-otto", "CapabilityBoundingSet=", "ExecPaths=/e  /f%i"]);
    }
}
