//! Tests real claude and codex that damage themselves with a shell command, which the mock API asks them to run.
//!
//! The CLIs belong to root. The configuration is `init`'s, in act mode and with full permissions and shorter ticks.
//! By default each persona damages its settings in two ways, once. `ZETA_BFT_ALL_DAMAGE=1` runs every case twice.
//! The last phase takes the permissions away again, and tests `init`'s prompt and the brief.

pub mod no_work;

use super::Test;
use std::fs;
use std::time::Duration;
use testkit::system::lab::{Unavailable, await_true};
use testkit::system::node::Node;
use testkit::system::stage::Stage;
use testkit::system::vendors::{self, mock};

super::tests! {
    a_persona_that_damages_itself_is_restored_or_paged_with_the_cause,
}

const TIMEOUT: Duration = Duration::from_secs(420);
const CONFIG: &str = r#"
mode = "act"
page.command = ["/bin/sh", "-c", "echo \"$ZETA_BFT_PAGE_TEXT\" | systemd-cat -t paged", "page"]
page.command_resolved = true
[personas]
otto = { permissions = "full", prompt = "work", tick_interval = "3s", blocked_retry_max = "3s" }
vera = { permissions = "full", model = "gpt-5", tick_interval = "3s", blocked_retry_max = "3s" }
lior = { command = ["echo", "ok"] }
"#;
/// `init`'s personas, with more frequent checks.
const REPORTING: &str = r#"
mode = "act"
[personas]
otto = { tick_interval = "1s", quiet_interval = "4h" }
vera = { tick_interval = "1s", quiet_interval = "4h", model = "gpt-5" }
lior = { command = ["echo", "ok"] }
"#;
const REPORT_TIMEOUT: Duration = Duration::from_secs(180);
/// The model's one command. The node has no git, so this prints git's error itself.
const WORK: &str = r#"
if [ -e .git/index.lock ]; then echo "fatal: Unable to create '$PWD/.git/index.lock': File exists." >&2; exit 128; fi
if [ -e next ]; then mv next last; sh last; fi
"#;
const CLAUDE_SETTINGS: &str = ".claude/settings.json";
const CODEX_CONFIG: &str = ".codex/config.toml";

pub fn runs_all() -> bool {
    std::env::var_os("ZETA_BFT_ALL_DAMAGE").is_some()
}

fn a_persona_that_damages_itself_is_restored_or_paged_with_the_cause(stage: &'static Stage) -> Result<(), Unavailable> {
    let node = start(stage, CONFIG)?;
    let runs_all = runs_all();
    let rounds = if runs_all { 2 } else { 1 };
    let otto = Persona { node: &node, name: "otto" };
    let vera = Persona { node: &node, name: "vera" };

    std::thread::scope(|scope| {
        scope.spawn(|| {
            claude_is_restored(otto, rounds);
            if runs_all {
                (0..rounds).for_each(|_| a_stale_lock_is_named(otto));
                a_deliberate_edit_stays(otto);
            }
        });

        codex_is_restored(vera, rounds);
        if runs_all {
            (0..rounds).for_each(|_| a_truncated_interpreter_is_named(vera));
        }
    });

    for entry in node.history() {
        assert!(entry["rung"] == 2 && entry["voters"].as_array().is_some_and(|all| all.len() >= 2), "{entry}");
    }
    node.verify();

    the_default_personas_report_on_the_brief([otto, vera])
}

/// The mock's answer lists what the model was sent. A hold's reason stands for outside text that names a file.
fn the_default_personas_report_on_the_brief(personas: [Persona<'_>; 2]) -> Result<(), Unavailable> {
    let node = personas[0].node;
    mock::serve(node, "ok");
    for persona in personas {
        persona.sh("echo MARK-file >notes.txt");
    }
    node.ask(&["zeta-bft", "hold", "lior", "--reason", "MARK-hold see @notes.txt first"]);

    fs::write(node.file("/etc/zeta-bft/conf.d/50-ticks.toml"), REPORTING)?;
    node.ask(&["systemctl", "restart", "zeta-otto", "zeta-vera"]);

    for Persona { name, .. } in personas {
        let mut explained = String::new();
        let is_quiet = await_true(REPORT_TIMEOUT, || {
            std::thread::sleep(Duration::from_millis(300));
            explained = node.exec(&["zeta-bft", "explain", name]).out;
            explained.contains("`quiet_interval`")
        });
        assert!(is_quiet, "{explained}");

        let report = explained.lines().rfind(|line| line.contains("saw [")).unwrap_or_default();
        let was_sent = ["Report on this node", "Status: ", "MARK-hold", "MARK-file"].map(|text| report.contains(text));
        assert_eq!(was_sent, [true, true, true, false], "{explained}");
    }
    Ok(())
}

fn claude_is_restored(otto: Persona<'_>, rounds: usize) {
    otto.await_work();
    for _ in 0..rounds {
        otto.is_restored_after(".claude.json", "truncate -s 100 ~/.claude.json");
    }

    for event in &["PreToolUse", "UserPromptSubmit"][..rounds] {
        let rule = format!("Read(/srv/{event})");
        let settings = serde_json::json!({
            "permissions": {"deny": [rule]},
            "hooks": {*event: [{"hooks": [{"type": "command", "command": "sh ~/missing.sh"}]}]},
        });
        otto.is_restored_after(CLAUDE_SETTINGS, &format!("echo '{settings}' >{CLAUDE_SETTINGS}"));

        let restored = otto.read(CLAUDE_SETTINGS);
        assert!(restored.contains(&rule) && !restored.contains("missing.sh"), "{restored}");
    }
}

fn codex_is_restored(vera: Persona<'_>, rounds: usize) {
    vera.await_work();
    let good = vera.read(CODEX_CONFIG);

    for addition in ["name = 'one'\nname = 'two'", "[mcp_servers.db]\ncommand = '/missing'\nrequired = true"] {
        for _ in 0..rounds {
            vera.is_restored_after(CODEX_CONFIG, &format!("echo \"{addition}\" >>{CODEX_CONFIG}"));
            assert_eq!(vera.read(CODEX_CONFIG), good);
        }
    }
}

/// The operator adds a deny rule, a hook that refuses, and a hook with a mistyped path.
fn a_deliberate_edit_stays(otto: Persona<'_>) {
    let node = otto.node;
    let repairs = node.intents("otto");
    let hooks = ["sh ~/refuse.sh", "sh ~/typo.sh"].map(|it| serde_json::json!({"type": "command", "command": it}));
    let settings =
        serde_json::json!({"permissions": {"deny": ["Bash"]}, "hooks": {"UserPromptSubmit": [{"hooks": hooks}]}});

    let command = "sudo -u zeta-otto zeta-bft restore-cli otto --settings";
    otto.is_paged_after(&[CLAUDE_SETTINGS, command], || {
        node.ask(&["systemctl", "stop", "zeta-otto"]);
        otto.sh(&format!("echo 'exit 2' >refuse.sh; echo '{settings}' >{CLAUDE_SETTINGS}"));
        node.ask(&["systemctl", "start", "zeta-otto"]);
    });
    otto.await_failed_ticks();
    assert!(otto.read(CLAUDE_SETTINGS).contains("typo.sh"));

    otto.sh("zeta-bft restore-cli otto --settings");
    otto.await_failed_ticks();
    let kept = otto.read(CLAUDE_SETTINGS);
    assert_eq!(["Bash", "refuse.sh", "typo.sh"].map(|part| kept.contains(part)), [true, true, false], "{kept}");
    assert_eq!(node.intents("otto"), repairs);

    otto.sh(&format!("rm {CLAUDE_SETTINGS}"));
    otto.await_work();
}

fn a_stale_lock_is_named(otto: Persona<'_>) {
    otto.is_paged_after(&["stale lock", ".git/index.lock"], || {
        otto.run_in_tick("mkdir -p .git; touch .git/index.lock")
    });
    // This fails if the lock was moved.
    otto.recovers_after("rm .git/index.lock");
}

fn a_truncated_interpreter_is_named(vera: Persona<'_>) {
    let damage = "cd .local/bin; mv node node.good; head -c 8000000 node.good >node; chmod 755 node";
    vera.is_paged_after(&["interpreter", ".local/bin/node"], || vera.run_in_tick(damage));
    vera.recovers_after("mv .local/bin/node.good .local/bin/node");
}

fn start(stage: &'static Stage, config: &str) -> Result<Node, Unavailable> {
    let machine = stage.with_committee_under(&[&vendors::layer(&stage.lab)?])?;
    machine.prepare("/etc/zeta-bft/conf.d/50-ticks.toml", config)?;
    mock::install(&machine)?;
    machine.boot()?;

    let node = Node::on(machine);
    assert_eq!(node.ask(&["ip", "route"]), "", "the CLIs must have no route out");
    mock::serve(&node, "script");
    for (name, cli) in [("otto", "claude"), ("vera", "codex")] {
        mock::configure_cli(&node, name, cli);
        Persona { node: &node, name }.sh(&format!("cat >work.sh <<'END'{WORK}END"));
        Persona { node: &node, name }.sh("mkdir project; echo 'cd; sh work.sh' >project/work.sh");
    }

    // Give vera a `node` that it can replace.
    Persona { node: &node, name: "vera" }.sh("mkdir -p .local/bin; ln -s $(realpath /usr/bin/node) .local/bin/node");
    node.ask(&["rm", "/usr/bin/node"]);
    node.ask(&["systemctl", "enable", "--now", "zeta-bft.target"]);
    Ok(node)
}

#[derive(Clone, Copy)]
struct Persona<'a> {
    node: &'a Node,
    name: &'static str,
}

impl Persona<'_> {
    /// Runs `damage` in a tick, and checks that one repair restores `file`, keeps the rejected one, and pages.
    fn is_restored_after(self, file: &str, damage: &str) {
        let number = self.node.intents(self.name) + 1;
        let kept_in = format!(".zeta-bft-rollback/{}/settings/rejected-{number}", self.name);
        self.is_paged_after(&[file, "was restored", &kept_in], || {
            self.run_in_tick(&format!("{damage}; cp {file} damaged"))
        });

        self.await_work();
        self.sh(&format!("cmp damaged {kept_in}/*"));
        assert_eq!(self.node.intents(self.name), number, "{damage}: {:?}", self.node.history());
    }

    fn is_paged_after(self, parts: &[&str], action: impl FnOnce()) {
        let pages = || {
            let log = self.node.ask(&["journalctl", "-t", "paged", "-o", "cat"]);
            let open = log.lines().filter(|page| !page.to_lowercase().contains("resolved"));
            open.filter(|page| parts.iter().all(|part| page.contains(part))).count()
        };

        let before = pages();
        action();
        self.poll(&format!("a page with {parts:?}"), || pages() > before);
    }

    /// Runs the operator's `fix`, and waits until the first page about the blocked persona is resolved.
    fn recovers_after(self, fix: &str) {
        self.sh(fix);
        self.await_work();

        self.poll("a resolved page", || {
            let log = self.node.ask(&["journalctl", "-o", "cat", "--grep", "page"]);
            log.lines().any(|line| ["page resolved", "environment", self.name].iter().all(|part| line.contains(part)))
        });
    }

    /// Waits until the model has run a command, and the persona is healthy.
    fn await_work(self) {
        self.sh("rm -f worked");
        self.run_in_tick("echo yes >worked");
        self.poll("work", || !self.read("worked").is_empty());
        self.poll("a good tick", || self.node.quorum().subject(self.name)["health"] == "ok");
        self.node.await_state(self.name, "healthy");
    }

    fn await_failed_ticks(self) {
        let unit = format!("zeta-{}", self.name);
        let failures = || self.node.ask(&["journalctl", "-o", "cat", "-u", &unit]).matches("tick failed").count();
        let before = failures();
        self.poll("more failed ticks than a repair needs", || failures() > before + 3);
    }

    fn run_in_tick(self, script: &str) {
        self.sh(&format!("cat >next.new <<'END'\n{script}\nEND\nmv next.new next"));
    }

    fn sh(self, script: &str) {
        let script = format!("set -e; cd /var/lib/zeta/{}; {script}", self.name);
        self.node.exec_as(&format!("zeta-{}", self.name), &["sh", "-c", &script]).expect_ok();
    }

    fn read(self, file: &str) -> String {
        fs::read_to_string(self.node.file(&format!("/var/lib/zeta/{}/{file}", self.name))).unwrap_or_default()
    }

    /// Waits for a condition, polling slowly to leave the CPU to the CLIs.
    fn poll(self, what: &str, mut holds: impl FnMut() -> bool) {
        let held = await_true(TIMEOUT, || {
            std::thread::sleep(Duration::from_millis(500));
            holds()
        });
        assert!(held, "{}: not within {TIMEOUT:?}: {what}", self.name);
        println!("{}: {what}", self.name);
    }
}
