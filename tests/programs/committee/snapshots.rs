//! Snapshot tests of human-readable output from the real binary and real committees, stored in `snapshots/`.
//!
//! After changing a command, a flag or a message, record the snapshots again and review the diff:
//!
//! ```text
//! INSTA_UPDATE=always cargo test --workspace --test committee snapshots
//! ```

use clap::CommandFactory as _;
use regex::Regex;
use rustix::process::Signal;
use std::path::Path;
use std::process::Output;
use std::sync::LazyLock;
use std::time::Duration;
use testkit::committee::{Config, Node, PATIENCE, TestDir, comes_true, command, tick};
use testkit::process::kill;

/// Patterns for text that varies between runs, and their replacements.
static MASKS: LazyLock<Vec<(Regex, &str)>> = LazyLock::new(|| {
    let masks = [
        (r"(?m)^Timeline\n(  .*\n)+", "Timeline\n  [entries]\n"),
        (r"(?m)^  \w+ \(\S+\) votes .*\n", ""),
        (r"(?m)^Last ticks\n(  .*\n)+", "Last ticks\n  [entries]\n"),
        (r"votes of \w+(, \w+)+", "votes of [voters]"),
        (r"(?m)^(  \S+  .* after \w+) \(\w+(, \w+)+\)", "$1 ([voters])"),
        (r"; one has been running for .*", ""),
        (r"(?m)^( *)\d+  (\d{4}-)", "$1[seq]  $2"),
        (r"(\d{4}-\d\d-\d\dT)?\d\d:\d\d:\d\d(\.\d+)?Z", "[time]"),
        (r"\b\d+ (ms|s|min) ago", "[age] ago"),
        (r"\b(pid|uid|episode|kill -9) \d+(\.\d+)?", "$1 [n]"),
        (r"held by \S+ until", "held by [user] until"),
        (r"127\.0\.0\.1:\d+", "127.0.0.1:[port]"),
        (r" +# ", "  # "),
        // Normalise the spacing of the PID column, because its width depends on the pids.
        (r"PID +BUDGET", "PID    BUDGET"),
        (r"(?m)^(\S+ +[a-z]+ +[a-z_]+ +)\d+ +(\d+ )", "$1[pid]  $2"),
    ];
    masks.map(|(pattern, mask)| (Regex::new(pattern).unwrap(), mask)).into()
});

fn masked(dir: &Path, text: &str) -> String {
    let text = text.replace(dir.to_str().unwrap(), "[dir]").replace(testkit::program(), "zeta-bft");
    MASKS.iter().fold(text, |text, (pattern, mask)| pattern.replace_all(&text, *mask).into_owned())
}

pub fn assert_snapshot(name: &str, text: &str) {
    insta::with_settings!({ prepend_module_to_snapshot => false, omit_expression => true }, {
        insta::assert_snapshot!(name, text);
    });
}

fn transcript(line: &str, output: &Output) -> String {
    let stdout = String::from_utf8_lossy(&output.stdout);
    let stderr = String::from_utf8_lossy(&output.stderr);
    format!("$ zeta-bft {line}\n{stdout}{stderr}[exit {}]\n", output.status.code().unwrap())
}

pub fn run(dir: &Path, lines: &[&str]) -> String {
    let run = |line: &&str| transcript(line, &command(dir).args(line.split(' ')).output().unwrap());
    masked(dir, &lines.iter().map(run).collect::<Vec<_>>().join("\n"))
}

/// Compares a read-only command's output with its snapshot. Retries on a mismatch, because on a busy machine a verdict
/// can be stale for a moment.
fn assert_settles(node: &Node, name: &str, line: &str) {
    let file = testkit::repository().join(format!("tests/programs/committee/snapshots/{name}.snap"));
    let recorded = std::fs::read_to_string(file).unwrap_or_default();
    let recording = std::env::var("INSTA_UPDATE").is_ok_and(|mode| mode == "always");
    let mut text = String::new();
    comes_true(if recording { Duration::from_secs(2) } else { PATIENCE }, &mut || {
        text = run(node.path(), &[line]);
        recorded.contains(text.trim_end())
    });
    assert_snapshot(name, &text);
}

fn assert_state(node: &Node, state: &str) {
    assert_settles(node, &format!("status-{state}"), "status");
    assert_settles(node, &format!("quorum-{state}"), "quorum");
    assert_settles(node, &format!("explain-{state}"), "explain lior");
}

fn await_event(node: &Node, text: &str) {
    node.wait_until(PATIENCE, text, || node.log().contains(text));
}

/// Starts a committee, and returns it with a file path. Once that file exists and lior has had one good tick, lior's
/// ticks print `error` and fail.
fn with_failing_ticks(error: &str, options: &str) -> (Node, String) {
    let directory = TestDir::new();
    let ticked = directory.file("ticked");
    let broken = directory.file("broken");
    let script = format!("test -e {broken} && test -e {ticked} && echo '{error}' >&2 && exit 1; date | tee {ticked}");
    (directory.up_with(&Config::default().persona("lior", tick(&script, "200ms") + options), &[]), broken)
}

#[test]
fn help() {
    let help = |words: &[&str]| {
        let output = command(Path::new("/nonexistent")).args(words).arg("--help").output().unwrap();
        assert!(output.status.success(), "{words:?}");
        String::from_utf8(output.stdout).unwrap()
    };
    assert_snapshot("help", &help(&[]));
    let cli = zeta_bft::commands::Cli::command();
    let mut pending: Vec<_> = cli.get_subcommands().map(|command| (vec![command.get_name()], command)).collect();
    while let Some((words, command)) = pending.pop() {
        assert_snapshot(&format!("help-{}", words.join("-")), &help(&words));
        pending.extend(command.get_subcommands().map(|child| ([&words[..], &[child.get_name()]].concat(), child)));
    }
}

#[test]
fn errors_without_a_committee() {
    let dir = tempfile::tempdir().unwrap();
    let lines = ["status", "quorum", "explain lior", "history", "hold lior --reason test", "verify missing"];
    assert_snapshot("errors-not-running", &run(dir.path(), &lines));
    let lines = [
        "hold lior",
        "hold ../lior --reason test",
        "hold lior --for 0s --reason test",
        "approve 7",
        "history --since x",
    ];
    assert_snapshot("errors-usage", &run(dir.path(), &lines));
}

#[test]
fn a_healthy_committee_and_a_hold() {
    let node = TestDir::new().up_with(&Config::default(), &[]);
    assert_snapshot("up-banner", &masked(node.path(), node.banner()));
    assert_state(&node, "healthy");
    let lines =
        ["up", "quorum typo", "explain typo", "explain 9.9", "hold typo --reason test", "approve 9.9", "readmit lior"];
    assert_snapshot("errors-running", &run(node.path(), &lines));

    assert_snapshot("hold", &run(node.path(), &["hold lior --for 1h --reason upgrade"]));
    await_event(&node, "lior: held by ");
    assert_state(&node, "held");
    assert_snapshot("release", &run(node.path(), &["release lior"]));
    await_event(&node, "lior: hold ended");
    let log = node.log();
    assert!(!log.contains("tick") && !log.contains("INFO"), "{log}");
}

#[test]
fn a_crash_and_its_repair() {
    let node = TestDir::new().up_with(&Config::default(), &[]);
    let pid = node.pid("lior");
    assert!(node.banner().contains(&format!("kill -9 {pid} ")), "{}", node.banner());
    kill(pid, Signal::KILL);
    await_event(&node, &format!("lior: pid {pid} was killed by signal 9"));
    await_event(&node, "lior: repair: restart, ran");
    node.wait_healthy();
    assert_settles(&node, "history", "history");

    kill(node.warden().unwrap(), Signal::KILL);
    await_event(&node, "warden: restarted automatically");
    node.wait_until(PATIENCE, "the new warden takes a hold", || {
        node.run(&["hold", "--all", "--reason", "test"]).status.success()
    });
    await_event(&node, "all subjects: held by ");
    assert_eq!(node.log().matches("lior: repair: ").count(), 1, "{}", node.log());
}

#[test]
fn a_blocked_persona() {
    let (node, broken) = with_failing_ticks("Invalid API key. Please run /login", "blocked_retry_max = \"300ms\"\n");
    std::fs::write(&broken, "").unwrap();
    await_event(&node, "lior: blocked: not logged in");
    await_event(&node, "page: lior is blocked");
    assert_state(&node, "blocked");
    std::fs::remove_file(&broken).unwrap();
    await_event(&node, "lior: healthy again");
    assert_eq!(node.log().matches("lior: blocked").count(), 1, "{}", node.log());
}

#[test]
fn a_failing_persona() {
    let ladder = "[[personas.lior.ladder]]\naction = \"restart\"\n";
    let (node, broken) = with_failing_ticks("Error: Cannot find module cli.js", ladder);
    std::fs::write(&broken, "").unwrap();
    await_event(&node, "lior: failing: ");
    await_event(&node, "lior: repairs halted: no repair step is left");
    assert_state(&node, "failing");
    assert_settles(&node, "explain-verbose", "explain lior --verbose");
}

#[test]
fn a_daemon_that_cannot_start_shows_its_error_without_verbose() {
    let directory = TestDir::new();
    let taken = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let config = directory.file("given.toml");
    let address = format!("warden = \"{}\"", taken.local_addr().unwrap());
    std::fs::write(&config, Config::default().text().replace("warden = \"127.0.0.1:0\"", &address)).unwrap();
    let text = run(directory.path(), &[&format!("up --config {config}")]);
    for part in ["error: cannot listen for metrics on 127.0.0.1:", "error: `warden` exited with status 1", "[exit 1]"] {
        assert!(text.contains(part), "{text}");
    }
}
