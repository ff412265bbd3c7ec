//! Tests damage after which the real claude and codex still answer, but do no work. It runs only with
//! `ZETA_BFT_ALL_DAMAGE=1`.

use super::{CLAUDE_SETTINGS, CODEX_CONFIG, Persona, start};
use testkit::system::lab::Unavailable;
use testkit::system::stage::Stage;

crate::cases::tests! {
    a_persona_that_answers_without_working_is_restored_or_paged,
    a_persona_never_runs_without_its_restrictions_and_a_failing_command_is_left_alone,
}

/// `page_interval` limits the wait before a page.
const CONFIG: &str = r#"
mode = "act"
policy.page_interval = "10s"
page.command = ["/bin/sh", "-c", "echo \"$ZETA_BFT_PAGE_TEXT\" | systemd-cat -t paged", "page"]
[personas]
otto = { permissions = "full", prompt = "work", tick_interval = "3s", blocked_retry_max = "3s", working_dir = "/var/lib/zeta/otto/project" }
vera = { permissions = "full", prompt = "work", tick_interval = "3s", blocked_retry_max = "3s" }
lior = { command = ["echo", "ok"] }
"#;
const GUARD: &str = r#"{"hooks":{"PreToolUse":[{"hooks":[{"type":"command","command":"sh ~/guard.sh"}]}]}}"#;
/// The node has no git, so this prints git's error itself.
const GITHUB_FAILS: &str =
    "cp work.sh work.good; echo 'echo >>failed; echo fatal: unable to access; exit 128' >work.sh";
const RULE: &str = r#"{"permissions":{"deny":["Bash(rm:*)"]}}"#;
const FORBID: &str =
    r#"mkdir -p .codex/rules; echo 'prefix_rule(pattern=["sh"], decision="forbidden")' >.codex/rules/default.rules"#;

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

fn a_persona_never_runs_without_its_restrictions_and_a_failing_command_is_left_alone(
    stage: &'static Stage,
) -> Result<(), Unavailable> {
    let node = start(stage, CONFIG)?;
    std::thread::scope(|scope| {
        scope.spawn(|| take_guard_rails_from_claude(Persona { node: &node, name: "otto" }));
        let edit = format!("printf '[tui]\\nanimations = false\\n' >>{CODEX_CONFIG}");
        let_github_fail(Persona { node: &node, name: "vera" }, &edit);
    });
    node.verify();
    Ok(())
}

fn damage_claude(otto: Persona<'_>) {
    let write = |file: &str, settings: &str| format!("mkdir -p $(dirname {file}); echo '{settings}' >{file}");
    otto.await_work();
    otto.is_blocked_after(
        "echo 'exit 1' | tee .profile >.bashrc",
        &["its shell does not work", ".bashrc"],
        "rm .profile .bashrc",
    );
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

fn take_guard_rails_from_claude(otto: Persona<'_>) {
    otto.sh(&format!("mkdir -p .claude; echo '{RULE}' >{CLAUDE_SETTINGS}"));
    otto.await_work();
    otto.await_work();

    for (number, named, damage) in [
        (1, "syntax error", "truncate -s 9"),
        (2, "deleted", "unlink"),
        (3, "invalid entry", "sed -i '1i // A comment.'"),
    ] {
        let next = format!("echo 'cp {CLAUDE_SETTINGS} found-{number}' >next");
        let parts = [CLAUDE_SETTINGS, "was restored", named];
        otto.is_paged_after(&parts, || otto.run_in_tick(&format!("{damage} {CLAUDE_SETTINGS}; {next}")));
        otto.poll("the next tick", || otto.read("next").is_empty());
        otto.await_work();
        assert_eq!(otto.read(&format!("found-{number}")).trim(), RULE);
    }

    otto.is_blocked_after("chmod -R 600 .claude", &["halted", "unreadable"], "chmod -R u+X .claude");
    let project = "mkdir project; echo 'cd; sh work.sh' >project/work.sh";
    otto.is_blocked_after("unlink project/work.sh; rmdir project", &["working_dir", "is missing"], project);
}

/// A harmless edit, after which the only command fails for more ticks than a repair needs.
fn let_github_fail(persona: Persona<'_>, edit: &str) {
    persona.await_work();
    let repairs = persona.node.intents(persona.name);
    persona.run_in_tick(&format!("{edit}; {GITHUB_FAILS}"));
    persona.poll("five failed commands", || persona.read("failed").lines().count() >= 5);

    assert_eq!(persona.node.quorum().subject(persona.name)["health"], "ok");
    assert_eq!(persona.node.intents(persona.name), repairs);
    persona.sh("mv work.good work.sh");
}

fn damage_codex(vera: Persona<'_>) {
    vera.await_work();
    vera.is_blocked_after("echo 'exit 1' >.profile", &["its shell does not work", ".profile"], "rm .profile");
    vera.is_blocked_after(FORBID, &["policy forbids", "default.rules"], "rm .codex/rules/default.rules");

    let shell_off = format!("cp {CODEX_CONFIG} good; printf '[features]\\nshell_tool = false\\n' >>{CODEX_CONFIG}");
    vera.is_blocked_after(&shell_off, &["shell tool", "features.shell_tool"], &format!("cp good {CODEX_CONFIG}"));

    let proxy = "echo HTTP_PROXY=http://127.0.0.1:9 >.codex/.env";
    vera.is_blocked_after(proxy, &[".codex/.env", "HTTP_PROXY", "First check"], "rm .codex/.env");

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
