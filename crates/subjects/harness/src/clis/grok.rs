//! The adapter for Grok Build (`@xai-official/grok`), based on the recorded output of version 1.0.41 and on public bug
//! reports.

use crate::adapter::{
    Adapter, Covers, ExtraDirectory, Extras, Files, Flag, Format, GivenId, HEALTH_PROMPT, Hooks, Installation,
    Isolation, Layout, Login, MovedBy, QuestionMode, Reports, Sessions, Storage, UserDir,
};
use crate::pattern::{Pattern, rules};

const AGENT: &str = "---\nname: question\ndescription: Answers one question.\nagentsMd: false\n---\n";

pub(crate) static ADAPTER: Adapter = Adapter {
    name: "grok",
    program: "grok",
    vendor: "xai-grok",
    headless: &["--output-format", "streaming-json"],
    prompt_flag: "--single=",
    default_prompt: HEALTH_PROMPT,
    edit: Some(&["--permission-mode", "acceptEdits"]),
    full: &["--always-approve"],
    grants: &["acceptEdits", "bypassPermissions", "--permission-mode=auto", "--always-approve", "--yolo", "--allow"],
    format: Some(Format::Grok),
    layout: Layout::Stderr,
    hides_api_errors: false,
    exits_with_http_status: false,
    exit_codes: &[],
    error_output: Pattern::new(r"^(error: )?(not signed in\. to|api error \(status \d)"),
    rules: rules![
        Quota: r"\bused all available credits\b|\busage balance exhausted\b|\bfree-usage-exhausted\b",
        // It asks its vendor for a session that it does not have, and then reports only why that failed.
        Setup: r"\bfailed to (authenticate for session restore|restore session from remote)\b",
        Setup: r"\bno session found (for current directory|with id)\b|\bnot found locally and session registry\b",
        // "unknown model id" indicates a login failure. The model list comes from the API, and is empty without a
        // login.
        Auth: r"\bgrok login\b|\bunknown model id\b",
        Setup: r"\bcouldn't set model\b|\bmax turns reached\b",
    ],
    // Grok reports its own failures in the same form as API errors, such as a rate limit. This pattern picks out its
    // own failures.
    internal_errors: Some(Pattern::new(r"^(internal error|failed to|couldn't|could not)|\b(os error|unexpectedly)\b")),
    foreign_default: None,
    note: None,
    subcommands: &[],
    options: &[
        (Flag::Prompt, &["-p", "--single"]),
        (Flag::Format, &["--output-format"]),
        (Flag::Mode, &["--permission-mode"]),
        (Flag::Full, &["--yolo", "--always-approve"]),
    ],
    overridable: &[],
    extra_directory: ExtraDirectory::Never,
    // Its manual says that it has a cost with an API key, and often none with a login.
    reports: Reports { tokens: Some(Covers::Run), cost: Some(Covers::Run) },
    budget_flag: None,
    hook_flag: None,
    validation: None,
    stops_at_denial: true,
    uses_login_shell: true,
    // Any other value of GROK_AGENT selects an agent.
    child_markers: &["GROK_AGENT=1", "GROK_SESSION_ID"],
    files: Files {
        user_dir: UserDir { name: ".grok", moved_by: MovedBy::Dir("GROK_HOME") },
        state: None,
        settings: &["config.toml"],
        local_settings: &[],
        project_settings: &[".grok/config.toml"],
        rules: None,
        project_rules: None,
        managed: None,
        instructions: &["AGENTS.md", "CLAUDE.md"],
        project_variable: None,
    },
    sessions: Sessions {
        // grok's own log is not removed, and grew by about 27 KiB a tick in tests.
        storage: &[Storage {
            variables: &["GROK_HOME"],
            default: ".grok",
            sessions: &["sessions/*/{id}"],
            projects: &["sessions/*{dir}"],
        }],
        short_flags: &['c', 'r', 's'],
        needs: &[],
        switch: None,
        switch_leaves_nothing: false,
        // grok prints the id only when it succeeds.
        given_id: GivenId::Always,
    },
    login: Login {
        start: Some(&["login", "--device-code"]),
        status: None,
        files: &["auth.json", ".env"],
        reads_dot_env: false,
        lock: None,
        end: None,
    },
    question: QuestionMode {
        // Allow only `todo_write`, which touches nothing outside the conversation. Forbid `search_tool` and `use_tool`,
        // because they reach MCP servers.
        flags: &[
            "--agent=./agent.md",
            "--no-memory",
            "--verbatim",
            "--tools=todo_write",
            "--disallowed-tools=search_tool,use_tool",
            "--no-subagents",
            "--disable-web-search",
            "--permission-mode=dontAsk",
        ],
        hidden_flags: &["--no-memory"],
        is_without_tools: true,
        changes_directory: false,
        keeps_option: |_, _| false,
        extras: |asking| Extras { file: Some(("agent.md", AGENT.to_owned())), ..Extras::json_schema(asking) },
        stdin_flag: Some("--prompt-file=/dev/stdin"),
        isolation: Isolation::NoHooks(Hooks {
            dir: "hooks",
            settings: "config.toml",
            foreign_switches: &["GROK_CLAUDE_HOOKS_ENABLED", "GROK_CODEX_HOOKS_ENABLED", "GROK_CURSOR_HOOKS_ENABLED"],
        }),
    },
    installation: Installation {
        update_switch: Some(("GROK_DISABLE_AUTOUPDATER", "1")),
        home_binary: Some(("@xai-official/grok/bin/grok", ".grok/bin/grok")),
        companions: &[],
        never_copied: &[],
    },
};
