//! The flags that keep a model from acting while it answers a question, and the check that a CLI still has them.

use crate::Harness;
use crate::adapter::listed_flags;

const CODEX_FEATURES: &str = "--config=features={shell_tool=false,memories=false,hooks=false,apps=false,plugins=false,\
    multi_agent=false,view_image=false,image_generation=false,goals=false,sleep_tool=false}";
/// grok accepts this flag, but its help leaves it out.
const HIDDEN: &str = "--no-memory";

pub(super) fn flags(cli: Harness) -> &'static [&'static str] {
    match cli {
        Harness::Claude => &["--safe-mode", "--tools=", "--strict-mcp-config", "--no-session-persistence"],
        // An automatic reviewer would approve writes beyond the sandbox, and the `notify` program gets the prompt.
        Harness::Codex => &[
            "--sandbox=read-only",
            "--ephemeral",
            "--ignore-rules",
            "--config=approval_policy=never",
            "--config=approvals_reviewer=user",
            "--config=notify=[]",
            "--config=project_doc_max_bytes=0",
            "--config=web_search=disabled",
            CODEX_FEATURES,
            // Newer models get subagents whatever `features` says, and skills are a kind of memory.
            "--config=agents.enabled=false",
            "--config=skills.include_instructions=false",
        ],
        Harness::Gemini => &[
            "--skip-trust",
            "--approval-mode=default",
            "--policy=policy.toml",
            "--extensions=none",
            "--allowed-mcp-server-names=none",
        ],
        Harness::Qwen => &["--safe-mode", "--approval-mode=default", "--max-tool-calls=0", "--chat-recording=false"],
        // Allow only `todo_write`, which touches nothing outside the conversation. Forbid `search_tool` and `use_tool`,
        // because they reach MCP servers.
        Harness::Grok => &[
            "--agent=./agent.md",
            HIDDEN,
            "--verbatim",
            "--tools=todo_write",
            "--disallowed-tools=search_tool,use_tool",
            "--no-subagents",
            "--disable-web-search",
            "--permission-mode=dontAsk",
        ],
        Harness::Kiro => &["--trust-tools="],
        // This is reported to stop its edits, but not its shell.
        Harness::Agy => &["--mode", "plan"],
    }
}

/// The command that lists the flags of the CLI's headless mode.
pub fn help_command(cli: Harness, program: &str) -> Vec<String> {
    let subcommand = cli.adapter().headless.iter().copied().take_while(|word| !word.starts_with('-'));
    [program].into_iter().chain(subcommand).chain(["--help"]).map(str::to_owned).collect()
}

/// A safety flag that is missing from the CLI's `help`. A release that has retired a flag may accept and ignore it.
///
/// `None` also if `help` is not a list of options. Such a CLI is still given every flag, and fails if it rejects one.
pub fn unlisted_flag(cli: Harness, help: &str) -> Option<&'static str> {
    let listed = listed_flags(help);
    if !listed.contains(&"--help") {
        return None;
    }

    let names = flags(cli).iter().filter_map(|flag| flag.split('=').next());
    names.filter(|name| name.starts_with("--") && *name != HIDDEN).find(|name| !listed.contains(name))
}
