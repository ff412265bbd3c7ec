//! Tests the real CLIs with an explicit `command`, plain-text output and a custom repair ladder.
//!
//! The node has no internet access, so the CLIs can reach only the mock vendor API. Presets and rollback are tested in
//! `vendor_presets`.

use std::fmt::Write as _;
use std::time::Duration;
use testkit::system::lab::Unavailable;
use testkit::system::node::{Node, PERSONAS};
use testkit::system::stage::Stage;
use testkit::system::vendors::{self, ARCHIVES, MODULES, mock};

super::tests! {
    a_cli_without_login_or_network_is_not_restarted,
    a_damaged_cli_is_restored_from_an_archive_or_held_with_a_page,
}

/// Persona, CLI, and the arguments before the prompt.
const CLIS: [(&str, &str, &str); 3] = [
    ("otto", "claude", r#""--print""#),
    ("lior", "gemini", r#""--model", "gemini-2.5-flash", "-p""#),
    ("vera", "codex", r#""exec""#),
];
/// The timeout for waits. It is long because a real CLI takes seconds to run, and much longer on a busy host.
const PATIENCE: Duration = Duration::from_secs(180);

/// Boots a node whose personas run the real CLIs continuously, with a time limit per tick.
fn node(stage: &'static Stage) -> Result<Node, Unavailable> {
    let layer = vendors::layer(&stage.lab)?;
    let machine = stage.with_committee_under(&[&layer])?;

    let mut config = "mode = \"act\"\n[policy.drill]\nenabled = true\n[page]\n\
                      command = [\"/bin/sh\", \"-c\", \"echo $ZETA_BFT_PAGE_TEXT | systemd-cat -t paged\", \"page\"]\n"
        .to_owned();
    for (persona, cli, arguments) in CLIS {
        // Without a network, codex retries until its limit. The others must not reach theirs, even on a busy host.
        let limit = if cli == "codex" { "20s" } else { "2m" };
        let archive = format!("{ARCHIVES}/{cli}.tgz");
        let _ = write!(
            config,
            "[personas.{persona}]\ncommand = [\"{cli}\", {arguments}, \"say ok\"]\n\
             tick_interval = \"3s\"\ntick_limit = \"{limit}\"\nblocked_retry_max = \"10s\"\n\
             [[personas.{persona}.ladder]]\naction = \"restart\"\n\
             [[personas.{persona}.ladder]]\naction = \"run\"\nlimit = \"2m\"\n\
             argv = [\"/bin/tar\", \"-xzf\", \"{archive}\", \"-C\", \"/\"]\n\
             [[personas.{persona}.ladder]]\naction = \"page\"\n"
        );
    }

    machine.prepare("/etc/zeta-bft/conf.d/50-vendors.toml", &config)?;
    machine.prepare("/etc/zeta-bft/env/lior", "GEMINI_API_KEY=no-key\n")?;
    mock::install(&machine)?;

    machine.boot()?;
    let node = Node::on(machine);
    node.ask(&["systemctl", "enable", "--now", "zeta-bft.target"]);
    Ok(node)
}

/// Logs each CLI in and marks its directory as trusted, as an operator would.
fn set_up(node: &Node) {
    // Make vera's working directory a minimal git checkout, because codex trusts only such directories.
    let checkout = "cd /var/lib/zeta/vera && mkdir -p .git/objects .git/refs && echo 'ref: refs/heads/main' >.git/HEAD";
    node.exec_as("zeta-vera", &["sh", "-c", checkout]).expect_ok();
    for (persona, cli, _) in CLIS {
        mock::configure_cli(node, persona, cli);
        node.ask(&["systemctl", "restart", &format!("zeta-{persona}.service")]);
    }
}

/// The fault class and reason that the other two agents report for a persona, if they agree.
fn seen(node: &Node, persona: &str) -> Option<(String, String)> {
    let quorum = node.quorum();
    let verdicts = quorum.subject(persona)["verdicts"].as_array()?.clone();
    let mut words = verdicts.iter().filter(|verdict| verdict["persona"] != persona).map(|verdict| {
        (
            verdict["fault_class"].as_str().unwrap_or("none").to_owned(),
            verdict["reason"].as_str().unwrap_or("").to_owned(),
        )
    });
    let first = words.next()?;
    (words.next()? == first).then_some(first)
}

#[track_caller]
fn await_seen(node: &Node, persona: &str, class: &str, reasons: &[&str]) {
    let mut last = None;
    let found = testkit::system::lab::await_true(PATIENCE, || {
        std::thread::sleep(Duration::from_millis(300));
        last = seen(node, persona);
        last.as_ref().is_some_and(|(is, why)| is == class && reasons.contains(&why.as_str()))
    });
    assert!(found, "{persona} is not seen as {class} {reasons:?} but {last:?}");
}

#[track_caller]
fn await_good_ticks(node: &Node) {
    let good = |persona| seen(node, persona).is_some_and(|(class, why)| class == "none" && why == "tick_ok");
    let all = testkit::system::lab::await_true(PATIENCE, || {
        std::thread::sleep(Duration::from_millis(300));
        PERSONAS.iter().all(|persona| good(persona))
    });
    assert!(all, "not every persona ticks: {:?}", PERSONAS.map(|persona| seen(node, persona)));
}

fn a_cli_without_login_or_network_is_not_restarted(stage: &'static Stage) -> Result<(), Unavailable> {
    let node = node(stage)?;
    // Before setup, claude is not logged in, and gemini and codex do not trust their working directories.
    await_seen(&node, "otto", "ENVIRONMENT", &["auth"]);
    await_seen(&node, "lior", "ENVIRONMENT", &["setup"]);
    await_seen(&node, "vera", "ENVIRONMENT", &["setup"]);
    // Log the CLIs in while the mock API is still down. claude and gemini give up, and codex retries until the tick
    // limit.
    set_up(&node);
    await_seen(&node, "otto", "ENVIRONMENT", &["vendor_silent", "network_down"]);
    await_seen(&node, "lior", "ENVIRONMENT", &["vendor_silent", "network_down"]);
    await_seen(&node, "vera", "ENVIRONMENT", &["vendor_silent", "network_down"]);
    // Start the mock API. The ticks must then succeed.
    mock::serve(&node, "ok");
    await_good_ticks(&node);
    assert_eq!(PERSONAS.map(|persona| node.intents(persona)), [0; 3], "{:?}", node.history());
    Ok(())
}

/// One way in which an update can break a CLI, as a shell script.
struct Damage {
    persona: &'static str,
    what: &'static str,
    lines: &'static str,
    reasons: &'static [&'static str],
}

/// The ways in which the test breaks a CLI. In the scripts, `$M` is npm's global install directory.
const DAMAGES: &[Damage] = &[
    Damage {
        persona: "otto",
        what: "the native binary is truncated",
        lines: "F=$M/@anthropic-ai/claude-code/bin/claude.exe; head -c 8000000 $F >$F.new && chmod 755 $F.new && mv $F.new $F",
        reasons: &["cli_broken"],
    },
    Damage {
        persona: "vera",
        what: "the entry file is empty",
        lines: "F=$M/@openai/codex/bin/codex.js; rm $F && install -m 755 /dev/null $F",
        reasons: &["cli_broken", "tick_not_started"],
    },
    Damage {
        persona: "lior",
        what: "the entry file is not executable",
        lines: "chmod 644 $M/@google/gemini-cli/bundle/gemini.js",
        reasons: &["tick_not_started"],
    },
    Damage {
        persona: "otto",
        what: "the binary is gone",
        lines: "rm $M/@anthropic-ai/claude-code/bin/claude.exe",
        reasons: &["tick_not_started"],
    },
];

fn damage(node: &Node, lines: &str) {
    node.sh(&format!("set -e; M={MODULES}; {lines}")).expect_ok();
}

fn a_damaged_cli_is_restored_from_an_archive_or_held_with_a_page(stage: &'static Stage) -> Result<(), Unavailable> {
    let node = node(stage)?;
    mock::serve(&node, "ok");
    set_up(&node);
    await_good_ticks(&node);
    for Damage { persona, what, lines, reasons } in DAMAGES {
        let before = node.receipts_of(persona).len();
        damage(&node, lines);
        await_seen(&node, persona, "BROKEN", reasons);
        await_good_ticks(&node);
        node.await_state(persona, "healthy");
        let history = node.history();
        let ours: Vec<_> = history.iter().filter(|entry| entry["subject"] == *persona).collect();
        let actions: Vec<_> = ours.iter().filter_map(|entry| entry["action"].as_str()).collect();
        assert!(node.receipts_of(persona).len() > before, "{what}");
        assert_eq!(actions.last(), Some(&"run"), "{what}: {actions:?}");
        assert!(actions.contains(&"restart"), "{what}: {actions:?}");
    }
    node.verify();

    // Damage codex and delete its archive, so that the reinstall step fails. vera must then be held, and the operator
    // paged.
    let other_repairs = || ["otto", "lior"].map(|persona| node.intents(persona));
    let before = other_repairs();
    let pages = || node.ask(&["journalctl", "-t", "paged", "--no-pager", "-o", "cat"]).matches("vera").count();
    let pages_before = pages();
    damage(&node, &format!("rm {ARCHIVES}/codex.tgz $M/@openai/codex/bin/codex.js"));
    let held = testkit::system::lab::await_true(PATIENCE, || {
        std::thread::sleep(Duration::from_millis(300));
        node.state("vera") == "held"
    });
    assert!(held, "{:?}", node.quorum().subject("vera"));
    node.await_until("a page", || pages() > pages_before);
    assert_eq!(other_repairs(), before, "{:?}", node.history());
    Ok(())
}
