//! The table of faults.
//!
//! The scripts run as root in the subject's directory, with `$NAME`, `$UNIT` and the functions of `guest/functions.sh`.

use super::subjects::{Kind, Subject};

#[derive(Debug)]
pub struct Fault {
    pub name: &'static str,
    pub applies_to: fn(&Subject) -> bool,
    pub cause: Cause,
    pub inject: &'static str,
    /// Removes the cause and starts nothing. It must be safe when the cause is already gone.
    pub remove: &'static str,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cause {
    /// A restart, a rollback or a runbook removes it, so the subject must come back with no other help.
    Repairable,
    /// No repair helps until the test removes it.
    External,
}

pub static FAULTS: &[Fault] = &[
    Fault {
        name: "crash",
        applies_to: |subject| !subject.is_k3s(),
        cause: Cause::Repairable,
        inject: "crash",
        remove: "",
    },
    Fault {
        name: "hang",
        // Without a probe, a hung service cannot be told from an idle one.
        applies_to: |subject| !(subject.is_service() || subject.is_k3s()) || subject.has_probe(),
        cause: Cause::Repairable,
        inject: "hang",
        remove: "",
    },
    Fault {
        name: "crash loop",
        applies_to: Subject::is_service,
        cause: Cause::External,
        inject: "touch crash-loop",
        remove: "rm -f crash-loop",
    },
    Fault {
        name: "bad release",
        applies_to: Subject::is_persona,
        cause: Cause::Repairable,
        inject: "install_release bad",
        remove: "install_release good",
    },
    Fault {
        name: "damaged file",
        applies_to: Subject::is_service,
        cause: Cause::Repairable,
        inject: ": >token",
        remove: "echo valid >token",
    },
    Fault {
        name: "two damaged files",
        applies_to: Subject::is_service,
        cause: Cause::Repairable,
        inject: ": >token; : >certificate",
        remove: "echo valid >token; echo valid >certificate",
    },
    Fault {
        name: "full disk",
        applies_to: Subject::is_workload,
        cause: Cause::External,
        inject: "fill_disk",
        remove: "rm -f disk-is-full data/filler",
    },
    Fault {
        name: "quota",
        applies_to: Subject::is_persona,
        cause: Cause::External,
        inject: "touch no-quota",
        remove: "rm -f no-quota",
    },
    Fault {
        name: "lost dependency",
        applies_to: Subject::is_workload,
        cause: Cause::External,
        inject: "touch no-dependency",
        remove: "rm -f no-dependency",
    },
    Fault {
        name: "lost backend",
        applies_to: Subject::has_probe,
        cause: Cause::External,
        inject: "touch no-backend",
        remove: "rm -f no-backend",
    },
    Fault {
        name: "lost home",
        applies_to: Subject::is_persona,
        cause: Cause::External,
        inject: "chmod 0 /var/lib/zeta/$NAME; crash",
        remove: "chmod 700 /var/lib/zeta/$NAME",
    },
];

/// Faults that take several minutes to find and repair, so that only long runs draw them.
pub static SLOW_FAULTS: &[Fault] = &[
    Fault {
        name: "truncated state",
        applies_to: runs_claude,
        cause: Cause::Repairable,
        inject: r#"edit_in_tick .claude.json '{"userID": "05'"#,
        remove: "remove_settings .claude.json",
    },
    Fault {
        name: "duplicate key",
        applies_to: runs_codex,
        cause: Cause::Repairable,
        inject: r#"edit_in_tick .codex/config.toml 'tui = { theme = "a", theme = "b" }'"#,
        remove: "remove_settings .codex/config.toml",
    },
    Fault {
        name: "missing MCP server",
        applies_to: runs_codex,
        cause: Cause::Repairable,
        inject: r#"edit_in_tick .codex/config.toml 'mcp_servers.db = { command = "/missing", required = true }'"#,
        remove: "remove_settings .codex/config.toml",
    },
    Fault {
        name: "missing hook",
        applies_to: runs_claude,
        cause: Cause::Repairable,
        inject: r#"edit_in_tick .claude/settings.json '{"hooks":{"UserPromptSubmit":[{"command":"sh ~/missing.sh"}]}}'"#,
        remove: "remove_settings .claude/settings.json",
    },
    Fault {
        name: "bad PATH",
        applies_to: runs_claude,
        cause: Cause::Repairable,
        inject: r#"edit_in_tick .claude/settings.json '{"env":{"PATH":"/missing"}}'"#,
        remove: "remove_settings .claude/settings.json",
    },
    Fault {
        name: "wrong base URL",
        applies_to: runs_claude,
        cause: Cause::Repairable,
        inject: r#"edit_in_tick .claude/settings.json '{"env":{"ANTHROPIC_BASE_URL":"http://127.0.0.1:9"}}'"#,
        remove: "remove_settings .claude/settings.json",
    },
    Fault {
        name: "deleted hook script",
        applies_to: runs_claude,
        cause: Cause::Repairable,
        inject: r#"run_in_tick guard.sh "rm -f $home/guard.sh""#,
        remove: "install_hook",
    },
    Fault {
        name: "hook with a syntax error",
        applies_to: runs_claude,
        cause: Cause::External,
        inject: "edit_in_tick guard.sh 'if then'",
        remove: "install_hook",
    },
    Fault {
        name: "denied shell",
        applies_to: runs_claude,
        cause: Cause::External,
        inject: r#"edit_in_tick .claude/settings.json '{"permissions":{"deny":["Bash"]}}'"#,
        remove: "remove_settings .claude/settings.json",
    },
    Fault {
        name: "exit in .profile",
        applies_to: runs_claude_or_codex,
        cause: Cause::External,
        inject: "edit_in_tick .profile 'exit 1'",
        remove: "remove_settings .profile",
    },
    Fault {
        name: "huge instructions",
        applies_to: runs_claude,
        cause: Cause::External,
        inject: r#"run_in_tick CLAUDE.md "seq 500000 >$home/CLAUDE.md""#,
        remove: "remove_settings CLAUDE.md",
    },
    Fault {
        name: "no network",
        applies_to: runs_codex,
        cause: Cause::External,
        inject: "touch no-network; wake",
        remove: "rm -f no-network",
    },
    Fault {
        name: "logged out",
        applies_to: runs_claude_or_codex,
        cause: Cause::External,
        inject: "touch logged-out; touch_login; record fails logged out",
        remove: "rm -f logged-out; touch_login",
    },
    Fault {
        name: "stale lock",
        applies_to: runs_claude,
        cause: Cause::External,
        inject: "touch index.lock",
        remove: "rm -f index.lock",
    },
    Fault {
        name: "truncated interpreter",
        applies_to: Subject::is_persona,
        cause: Cause::External,
        inject: "truncate_interpreter",
        remove: "ln -sf /bin/bash node",
    },
    Fault {
        name: "bad config.yaml",
        applies_to: Subject::is_k3s,
        cause: Cause::Repairable,
        inject: "edit_k3s config.yaml 'node-label: [edit='$$",
        remove: "rm -f /etc/rancher/k3s/config.yaml",
    },
    Fault {
        name: "bad registries.yaml",
        applies_to: Subject::is_k3s,
        cause: Cause::Repairable,
        inject: "edit_k3s registries.yaml 'mirrors: [edit'$$",
        remove: "rm -f /etc/rancher/k3s/registries.yaml",
    },
    Fault {
        name: "bad edit of the token",
        applies_to: Subject::is_k3s,
        cause: Cause::Repairable,
        inject: "edit_k3s config.yaml.d/token.yaml 'token: ['",
        remove: "rm -f /etc/rancher/k3s/config.yaml.d/token.yaml",
    },
    Fault {
        name: "mistyped flag",
        applies_to: Subject::is_k3s,
        cause: Cause::Repairable,
        inject: "add_k3s_flag --node-lable=edit=$$",
        remove: "rm -f /etc/systemd/system/$UNIT.d/flag.conf; systemctl daemon-reload",
    },
];

fn runs_claude(subject: &Subject) -> bool {
    matches!(subject.kind, Kind::Persona { cli: "claude", .. })
}

fn runs_codex(subject: &Subject) -> bool {
    matches!(subject.kind, Kind::Persona { cli: "codex", .. })
}

/// These two stand-ins call tools, and can be asked for their login.
fn runs_claude_or_codex(subject: &Subject) -> bool {
    runs_claude(subject) || runs_codex(subject)
}
