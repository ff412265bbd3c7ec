//! Tests damage after which the real claude and codex still answer, but do no work. It runs only with
//! `ZETA_BFT_ALL_DAMAGE=1`.

use super::{CLAUDE_SETTINGS, CODEX_CONFIG, Persona, start};
use crate::lab::Unavailable;
use crate::stage::Stage;

crate::cases::tests! {
    a_persona_that_answers_without_working_is_restored_or_paged,
}

/// `page_interval` limits the wait before a page.
const CONFIG: &str = r#"
mode = "act"
policy.page_interval = "10s"
page.command = ["/bin/sh", "-c", "echo \"$*\" | systemd-cat -t paged", "page"]
[personas]
otto = { permissions = "full", prompt = "work", tick_interval = "3s", blocked_retry_max = "3s", working_dir = "/var/lib/zeta/otto/project" }
vera = { permissions = "full", prompt = "work", model = "gpt-5", tick_interval = "3s", blocked_retry_max = "3s" }
lior = { command = ["echo", "ok"] }
"#;
const GUARD: &str = r#"{"hooks":{"PreToolUse":[{"hooks":[{"type":"command","command":"sh ~/guard.sh"}]}]}}"#;
/// The node has no git, so this prints git's error itself.
const REBASE: &str = "cp work.sh work.good; echo 'echo fatal: You are not currently on a branch.; exit 128' >work.sh";

fn a_persona_that_answers_without_working_is_restored_or_paged(stage: &'static Stage) -> Result<(), Unavailable> {
    let node = start(stage, CONFIG)?;
    let otto = Persona { node: &node, name: "otto" };
    let vera = Persona { node: &node, name: "vera" };

    std::thread::scope(|scope| {
        scope.spawn(|| damage_claude(otto));
        damage_codex(vera);
    });
    node.verify();
    Ok(())
}

fn damage_claude(otto: Persona<'_>) {
    let write = |file: &str, settings: &str| format!("mkdir -p $(dirname {file}); echo '{settings}' >{file}");
    otto.await_work();
    otto.is_blocked_after("echo 'exit 1' | tee .profile >.bashrc", &["sh work.sh", ".bashrc"], "rm .profile .bashrc");
    otto.is_restored_after(CLAUDE_SETTINGS, &write(CLAUDE_SETTINGS, r#"{"env":{"PATH":"/missing"}}"#));

    let deny = write(CLAUDE_SETTINGS, r#"{"permissions":{"deny":["Bash"]}}"#);
    otto.is_blocked_after(&deny, &["shell tool", "settings.json"], &write(CLAUDE_SETTINGS, "{}"));

    let project = "project/.claude/settings.json";
    let broken_hook = write(project, &GUARD.replace("guard.sh", "missing.sh"));
    otto.is_blocked_after(&broken_hook, &[project, "approv"], &format!("rm {project}"));

    otto.sh(&format!("echo true >guard.sh; {}", write(CLAUDE_SETTINGS, GUARD)));
    otto.await_work();
    otto.await_work();
    for (damage, kept_in) in [("rm guard.sh", "rejected-2"), ("echo 'if then' >guard.sh", "rejected-3")] {
        otto.is_paged_after(&["guard.sh", "was restored", kept_in], || otto.run_in_tick(damage));
        otto.await_work();
    }
}

fn damage_codex(vera: Persona<'_>) {
    vera.await_work();
    vera.is_blocked_after("echo 'exit 1' >.profile", &["sh work.sh", ".profile"], "rm .profile");
    vera.is_blocked_after(REBASE, &["sh work.sh", "on a branch"], "mv work.good work.sh");

    // This needs an idle host. On a busy one, some of codex's commands get their PATH from /etc/profile, and work.
    let bad_path = format!("printf '[shell_environment_policy.set]\\nPATH = \"/missing\"\\n' >>{CODEX_CONFIG}");
    vera.is_restored_after(CODEX_CONFIG, &bad_path);
}

impl Persona<'_> {
    /// Runs `damage` in a tick, and checks that a page has all `parts`, nothing is repaired, and the operator's `fix` helps.
    fn is_blocked_after(self, damage: &str, parts: &[&str], fix: &str) {
        let repairs = self.node.intents(self.name);
        self.is_paged_after(parts, || self.run_in_tick(damage));
        self.poll("blocked", || self.node.quorum().subject(self.name)["health"] == "blocked");
        println!("{}", self.node.exec(&["zeta-bft", "explain", self.name]).out);

        self.sh(fix);
        self.await_work();
        assert_eq!(self.node.intents(self.name), repairs, "{damage}");
    }
}
