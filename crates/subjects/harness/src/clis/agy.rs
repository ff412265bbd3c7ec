//! The adapter for Antigravity CLI, based on its release notes and on public bug reports and transcripts.
//!
//! This preset has not been run against the real program.

use crate::adapter::{
    Adapter, Covers, ExtraDirectory, Extras, Files, Flag, Format, GivenId, HEALTH_PROMPT, Installation, Isolation,
    Layout, Login, MovedBy, QuestionMode, Reports, Sessions, Storage, UserDir,
};
use crate::pattern::{Pattern, rules};

pub(crate) static ADAPTER: Adapter = Adapter {
    name: "agy",
    program: "agy",
    vendor: "google-gemini",
    headless: &["--output-format", "stream-json"],
    prompt_flag: "-p",
    default_prompt: HEALTH_PROMPT,
    edit: Some(&["--mode", "accept-edits"]),
    full: &["--dangerously-skip-permissions"],
    grants: &["accept-edits", "--dangerously-skip-permissions"],
    format: Some(Format::Agy),
    layout: Layout::ReplacesAnswer,
    hides_api_errors: true,
    exits_with_http_status: false,
    exit_codes: &[],
    error_output: Pattern::new(concat!(
        r"^(error: )?(individual quota reached|authentication required\. please|agent execution terminated due to)",
        r"|^error: (timed out|timeout) waiting for response|^error: authentication (failed|timed out)",
        r"|^(?-i:AGY_ERROR): \{|^jetski: no output produced|^\[agy\] print timeout after \w+ with turn in progress",
        r"|^(error: )?(your ai credits balance is too low|eligibility check failed: )",
    )),
    rules: rules![
        VendorDown: r"\bmodel_capacity_exhausted\b|\bno capacity available\b|\bexperiencing high traffic\b",
        Quota: r"\bindividual quota reached\b|\b(resource|quota)_exhausted\b|\bexhausted your (quota|capacity)\b",
        Quota: r"\bcredits balance is too low\b",
        Auth: r"\bnot logged into antigravity\b|\bauthentication timed out\b|\bpermission_denied\b",
        Auth: r"\baccount is not eligible\b|\bverify your account\b",
        Setup: r"\binvalid model selection\b|\buser location is not supported\b|\bfailed_precondition\b",
        VendorSilent: r"\b(timed out|timeout) waiting for response\b|\bprint timeout after\b",
    ],
    internal_errors: None,
    foreign_default: None,
    note: None,
    subcommands: &[],
    options: &[
        (Flag::Prompt, &["-p"]),
        (Flag::Format, &["--output-format"]),
        (Flag::Mode, &["--mode"]),
        (Flag::Full, &["--dangerously-skip-permissions"]),
    ],
    // Older configurations pass this in `extra_args`.
    overridable: &["--output-format"],
    extra_directory: ExtraDirectory::Always("--add-dir"),
    reports: Reports { tokens: Some(Covers::Run), cost: None },
    budget_flag: None,
    hook_flag: None,
    validation: None,
    stops_at_denial: true,
    uses_login_shell: true,
    child_markers: &["ANTIGRAVITY_AGENT"],
    files: Files {
        user_dir: UserDir { name: ".gemini", moved_by: MovedBy::Nothing },
        state: None,
        settings: &["antigravity-cli/settings.json", "config/mcp_config.json"],
        local_settings: &[],
        project_settings: &[],
        rules: None,
        project_rules: None,
        managed: None,
        instructions: &["GEMINI.md", "AGENTS.md"],
        project_variable: None,
    },
    sessions: Sessions {
        // From https://github.com/tenequm/pond/issues/201 and https://github.com/subinium/agf/pull/95.
        storage: &[Storage {
            variables: &[],
            default: ".gemini/antigravity-cli",
            sessions: &["conversations/{id}.*", "brain/{id}"],
            projects: &[],
        }],
        short_flags: &['c', 'r'],
        needs: &[],
        switch: None,
        switch_leaves_nothing: false,
        given_id: GivenId::Never,
    },
    login: Login {
        start: Some(&[]),
        status: None,
        files: &["oauth_creds.json", ".env"],
        reads_dot_env: false,
        lock: None,
        end: None,
    },
    question: QuestionMode {
        // This is reported to stop its edits, but not its shell, its read tools or its MCP servers.
        flags: &["--mode", "plan"],
        hidden_flags: &[],
        is_without_tools: false,
        changes_directory: false,
        keeps_option: |_, _| false,
        extras: Extras::json_schema,
        stdin_flag: None,
        isolation: Isolation::Flags,
    },
    installation: Installation {
        update_switch: Some(("AGY_CLI_DISABLE_AUTO_UPDATE", "true")),
        home_binary: None,
        companions: &[],
        never_copied: &["oauth_creds.json"],
    },
};
