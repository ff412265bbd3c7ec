//! The adapter for Qwen Code (`@qwen-code/qwen-code`), based on the recorded output and the error classes of version
//! 0.24.4.

use crate::adapter::{
    Adapter, Covers, ExtraDirectory, Extras, Files, Format, GivenId, HEALTH_PROMPT, Installation, Isolation, Layout,
    Login, MovedBy, QuestionMode, Reports, Sessions, Storage, UserDir,
};
use crate::pattern::{Pattern, rules};

pub(crate) static ADAPTER: Adapter = Adapter {
    name: "qwen",
    program: "qwen",
    vendor: "alibaba-qwen",
    headless: &["--output-format", "stream-json"],
    prompt_flag: "--prompt=",
    default_prompt: HEALTH_PROMPT,
    edit: Some(&["--approval-mode", "auto-edit"]),
    full: &["--approval-mode", "yolo"],
    grants: &["auto-edit", "--approval-mode=auto", "yolo", "--yolo", "-y", "--allowed-tools"],
    format: Some(Format::Claude),
    layout: Layout::EndsAnswer,
    hides_api_errors: false,
    exits_with_http_status: false,
    exit_codes: super::gemini::EXIT_CODES,
    // The regex's second branch matches an `[API Error: ...]` that the CLI appended to the answer. It does not match
    // after a space or quotation mark, where the model is probably only quoting an error.
    error_output: Pattern::new(
        r"^\[api error: |(?:\b|[.!:\n])\[api error: (?u:.)*\]$|^qwen (oauth|api) quota exceeded",
    ),
    rules: rules![
        Quota: r"\binsufficient_quota\b|\b(allocated|free tier|qwen oauth|qwen api) quota exceeded\b|\barrearage\b",
        Quota: r"\baccess denied\b[ -~]*\bin good standing\b",
        Auth: r"\bno auth type is selected\b|\bqwen oauth\b[ -~]*\b(expired|discontinued|timed out)\b",
        Auth: r"\bopenai_api_key environment variable not found\b",
        Setup: r"\bdata_?inspection_?failed\b|\brange of input length\b|\bno saved session found with (id|title)\b",
    ],
    internal_errors: None,
    foreign_default: None,
    note: None,
    subcommands: &[],
    options: super::gemini::OPTIONS,
    overridable: &[],
    extra_directory: ExtraDirectory::Always("--include-directories"),
    reports: Reports { tokens: Some(Covers::Session), cost: None },
    budget_flag: None,
    hook_flag: None,
    validation: None,
    stops_at_denial: false,
    uses_login_shell: false,
    files: Files {
        user_dir: UserDir { name: ".qwen", moved_by: MovedBy::Dir("QWEN_HOME") },
        state: None,
        settings: &["settings.json"],
        local_settings: &[],
        project_settings: &[".qwen/settings.json"],
        rules: None,
        project_rules: None,
        managed: None,
        instructions: &["QWEN.md", "AGENTS.md"],
        project_variable: Some("QWEN_PROJECT_DIR"),
    },
    sessions: Sessions {
        storage: &[Storage {
            variables: &["QWEN_RUNTIME_DIR", "QWEN_HOME"],
            default: ".qwen",
            sessions: &["projects/*/chats/{id}.jsonl"],
            projects: &["projects/*{dir}"],
        }],
        short_flags: &['c', 'r'],
        needs: &[],
        switch: Some("--chat-recording=false"),
        switch_leaves_nothing: false,
        given_id: GivenId::Never,
    },
    login: Login {
        start: None,
        status: None,
        files: &["oauth_creds.json", ".env"],
        reads_dot_env: true,
        lock: None,
        end: None,
    },
    question: QuestionMode {
        flags: &["--safe-mode", "--approval-mode=default", "--max-tool-calls=0", "--chat-recording=false"],
        hidden_flags: &[],
        is_without_tools: true,
        changes_directory: false,
        keeps_option: |flag, _| matches!(flag, "--auth-type" | "--openai-base-url"),
        extras: Extras::json_schema,
        stdin_flag: None,
        isolation: Isolation::Flags,
    },
    installation: Installation {
        update_switch: None,
        home_binary: None,
        companions: &[],
        never_copied: &["oauth_creds.json"],
    },
};
