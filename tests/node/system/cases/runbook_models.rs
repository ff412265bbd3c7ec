//! Tests how the real claude and codex CLIs choose runbooks. Both call the mock API.

mod evidence;

use std::fs;
use testkit::system::lab::Unavailable;
use testkit::system::node::{Config, Node, WATCH};
use testkit::system::stage::Stage;
use testkit::system::vendors::{self, mock};

super::tests! {
    a_runbook_runs_only_if_real_claude_and_codex_choose_it,
}

/// A service that exits at once while its lock file exists.
const SERVICE: &str = "[Service]\nUser=daemon\nStateDirectory=%N\nWorkingDirectory=/var/lib/%N\n\
    ExecStart=/bin/sh -c 'echo MARK-log; test ! -e lock && exec sleep infinity'\n";
const PAGE_ONLY: &str = "ladder = [{ action = 'page' }]";
/// otto and vera run the real CLIs. lior is a script that takes 3 s to choose a runbook, so that several of its ticks
/// finish in the meantime.
const PERSONAS: &str = r#"
[personas.otto]
harness = "claude"
permissions = "full"
prompt = "MARK-tick"
tick_interval = "1h"
[personas.vera]
harness = "codex"
model = "gpt-5"
program = "/var/lib/zeta/vera/checkout/shim"
working_dir = "/var/lib/zeta/vera/checkout"
permissions = "full"
tick_interval = "1h"
[personas.lior]
tick_interval = "1s"
command = ["/bin/sh", "-c", '''
    test "$ZETA_BFT_QUESTION" || exec date
    sleep 3 && grep -q MARK-log "$ZETA_BFT_QUESTION" && echo '{"runbook": "none", "why": "read the file"}' ''']
"#;
/// A runbook that must never run. Its check tests that a file is absent, but the agents cannot enter the file's
/// directory, so the check would always pass for them. They must notice this and refuse to run it.
const BLIND: &str = r#"
[runbooks.blind]
subject = "vault"
description = "Must not run."
check = ["/usr/bin/test", "!", "-e", "/var/lib/vault/lock"]
run = ["/usr/bin/true"]
harmless_to_repeat = true
chosen_by = "check"
"#;
/// Gives vera a checkout with instructions and settings, and a codex that starts only there. Its `notify` program keeps
/// what it is told.
const CODEX_HOME: &str = r#"set -e; cd ~zeta-vera; mkdir -p checkout/.codex
    echo MARK-project | tee AGENTS.md checkout/AGENTS.md
    echo 'developer_instructions = "MARK-settings"' >checkout/.codex/config.toml
    printf '#!/bin/sh\ntest -e shim && exec codex "$@"\n' >checkout/shim; chmod +x checkout/shim
    cat - .codex/config.toml >new <<END
approvals_reviewer = "auto_review"
notify = ["sh", "-c", 'echo "\$0" >>$PWD/notified']
mcp_servers.x.command = "true"
projects."$PWD/checkout".trust_level = "trusted"
END
    mv new .codex/config.toml"#;
/// Sends an empty request to otto's wrapper, and prints the response's headers.
const ASK_OTTO: &str = "head -c5 /dev/zero | curl -si --http2-prior-knowledge --data-binary @- \
    -H content-type:application/grpc --unix-socket /run/zeta-bft/wrap-otto/wrap.sock \
    http://localhost/zeta.bft.runbook.v1.QuestionService/Ask";

fn unlock(subject: &str, check_as_root: bool) -> String {
    let lock = format!("/var/lib/{subject}/lock");
    format!(
        "[runbooks.unlock-{subject}]\nsubject = '{subject}'\ndescription = 'Move the lock aside.'\n\
         check = ['/usr/bin/test', '-e', '{lock}']\ncheck_as_root = {check_as_root}\nverify = '2s'\nchosen_by = 'models'\n\
         run = ['/usr/bin/mv', '{lock}', '{lock}.old']\nundo = ['/usr/bin/mv', '{lock}.old', '{lock}']\n"
    )
}

fn a_runbook_runs_only_if_real_claude_and_codex_choose_it(stage: &'static Stage) -> Result<(), Unavailable> {
    let node = start(stage)?;
    let is_journaled = |text: &str| node.exec(&["grep", "-aqF", text, "/var/lib/zeta-bft/warden/warden.journal"]).ok();
    let is_logged = |unit: &str, text: &str| node.exec(&["journalctl", "-q", "-u", unit, "-g", text]).ok();
    let crash = |name: &str| {
        node.exec_as("daemon", &["touch", &format!("/var/lib/{name}/lock")]).expect_ok();
        node.signal(&format!("{name}.service"), "KILL");
    };

    mock::serve(&node, "choose:unlock-vault");
    let old = node.unit("vault.service");
    crash("vault");
    node.await_replaced("vault.service", &old);
    node.await_until("the step is kept", || is_journaled(r#""event":"kept""#));
    assert_eq!((node.ask(&["ls", "/var/lib/vault"]).as_str(), node.intents("vault")), ("lock.old", 1));
    assert!(is_logged("zeta-bft-agent@otto", "cannot see /var/lib/vault/lock. Set check_as_root"));
    assert!(node.exec(&["zeta-bft", "check-config"]).to_string().contains("blind: the agents cannot see"));
    // Check that each model saw the unit's log, but not its persona's instructions, and had no tool that can access the
    // node.
    for tools in ["DeferredToolPlaceholder,StructuredOutput", "request_user_input"] {
        assert!(is_journaled(&format!("saw [MARK-log] with tools [{tools}]")), "{tools}");
    }
    assert!(is_journaled("read the file"));
    assert!(!node.exec(&["grep", "-qs", "unlock-vault", "/var/lib/zeta/vera/notified"]).ok());
    assert!(!is_logged("zeta-otto", "with tools") && !is_logged("zeta-bft-agent@otto", "with tools"));

    mock::serve(&node, "choose:unlock-tunnel openai=choose:none");
    crash("tunnel");
    node.await_until("the page", || is_logged("zeta-bft-warden", "no runbook.*otto: unlock-tunnel.*vera: none"));
    node.holds_for(WATCH, "nothing runs", || node.intents("tunnel") == 0);
    assert_eq!(node.ask(&["ls", "/var/lib/tunnel"]), "lock");
    assert!(!is_logged("zeta-lior", "tick failed"));
    assert_eq!(node.sh("journalctl -q -u zeta-vera -g 'asking the model' | wc -l").expect_ok(), "2");
    assert_eq!(node.ask(&["find", "/run/zeta-bft", "-name", "question-*"]), "");
    assert_eq!(node.sh("find /var/lib/zeta /tmp -type d -name '*-question-*'").out.trim(), "");
    let ask = |user| node.exec_as(user, &["sh", "-c", ASK_OTTO]).out;
    assert!(ask("zeta-bft-otto").contains("grpc-status: 5"), "its own agent is told that there is no such question");
    assert!(ask("zeta-bft-vera").contains("grpc-status: 7"), "any other caller is denied");

    evidence::check(&node, &unlock("leaky", false))?;
    node.verify();
    Ok(())
}

/// Starts a node without runbooks, then adds the runbooks with `apply`. Only root and the user of `vault.service` can
/// enter `/var/lib/vault`.
fn start(stage: &'static Stage) -> Result<Node, Unavailable> {
    let machine = stage.with_committee_under(&[&vendors::layer(&stage.lab)?])?;
    mock::install(&machine)?;
    let vault = format!("{SERVICE}StateDirectoryMode=0700\n");
    let config = Config::acting().service("tunnel", SERVICE, PAGE_ONLY).service("vault", &vault, PAGE_ONLY);

    let node = Node::set_up(machine, &config)?;
    assert_eq!(node.ask(&["ip", "route"]), "", "the CLIs must have no route out");
    node.await_healthy();
    node.await_until("the unused collector exits", || {
        node.unit("zeta-bft-checks.service").get("ActiveState") == "inactive"
    });

    mock::serve(&node, "ok");
    mock::configure_cli(&node, "otto", "claude");
    mock::configure_cli(&node, "vera", "codex");

    let claude = "cd ~zeta-otto && mkdir .claude && echo MARK-memory | tee CLAUDE.md .claude/CLAUDE.md";
    node.exec_as("zeta-otto", &["sh", "-c", claude]).expect_ok();
    node.exec_as("zeta-vera", &["sh", "-c", CODEX_HOME]).expect_ok();

    let text = [PERSONAS, BLIND, &unlock("tunnel", false), &unlock("vault", true)].concat();
    fs::write(node.file("/etc/zeta-bft/conf.d/60-runbooks.toml"), text)?;
    node.ask(&["zeta-bft", "apply"]);
    node.await_until("each persona's first tick", || {
        let quorum = node.quorum();
        testkit::system::node::PERSONAS.iter().all(|name| quorum.subject(name)["health"] == "ok")
    });
    Ok(node)
}
