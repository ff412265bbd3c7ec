//! Tests two faults of a tick's command line and environment, which a restart would only repeat.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use testkit::committee::{Config, PATIENCE, TestDir, lines_in, tick};

#[test]
fn a_tick_inherits_no_cli_marker_from_the_launcher_but_keeps_the_operators_own() {
    let mut directory = TestDir::new().with_variable("GROK_AGENT", "reviewer").with_variable("CLAUDE_CONFIG_DIR", "/x");
    for marker in ["CLAUDECODE", "CODEX_THREAD_ID", "GEMINI_CLI", "QWEN_CODE", "GROK_SESSION_ID"] {
        directory = directory.with_variable(marker, "1");
    }
    let shown = "$CLAUDECODE$CODEX_THREAD_ID$GEMINI_CLI$QWEN_CODE$GROK_SESSION_ID $GROK_AGENT $CLAUDE_CONFIG_DIR";
    let script = |file| format!("echo \"{shown}\" | tee -a {}", directory.file(file));
    let with_own = format!("command = ['env', 'CLAUDECODE=own', 'sh', '-c', '{}']\n", script("vera"));
    let config = Config::default().persona("otto", tick(&script("otto"), "1s")).persona("vera", with_own);

    let node = directory.up(&config, &[]);
    let first_line = |file| fs::read_to_string(node.file(file)).unwrap_or_default().lines().next().map(str::to_owned);
    node.wait_until(PATIENCE, "both ticks", || first_line("otto").and(first_line("vera")).is_some());
    assert_eq!(["otto", "vera"].map(|file| first_line(file).unwrap()), [" reviewer /x", "own reviewer /x"]);
}

#[test]
fn a_lost_session_blocks_without_a_restart_and_the_flag_stays() {
    let recording = testkit::repository().join("tests/fixtures/vendor/qwen-0.24.4/preset_lost_title.toml");
    let recording: toml::Table = fs::read_to_string(recording).unwrap().parse().unwrap();
    let directory = TestDir::new();
    fs::write(directory.file("stderr"), recording["stderr"].as_str().unwrap()).unwrap();
    let cli = directory.file("qwen");
    let script = "#!/bin/sh\n[ \"$1\" = --version ] && exec echo 0.24.4\necho \"$*\" >>ticks; cat stderr >&2; exit 1\n";
    fs::write(&cli, script).unwrap();
    fs::set_permissions(&cli, fs::Permissions::from_mode(0o755)).unwrap();

    let otto = format!(
        "harness = 'qwen'\nprogram = '{cli}'\nextra_args = ['--resume', 'nightly']\nworking_dir = '{}'\n\
         tick_interval = '200ms'\nblocked_retry_max = '300ms'\n",
        directory.path().display()
    );
    let config = Config::default().persona("otto", otto).paging(&directory.file("pages"));
    let node = directory.up_unchecked(&config, &[]);
    let read = |file| fs::read_to_string(node.file(file)).unwrap_or_default();
    node.wait_until(PATIENCE, "a page", || read("pages").contains("No saved session found"));
    node.wait_until(PATIENCE, "more ticks than a repair needs", || lines_in(&node.file("ticks")) > 6);

    assert_eq!(node.quorum().subject("otto")["verdicts"][0]["reason"], "setup");
    assert!(node.intents("otto").is_empty());
    assert!(read("ticks").lines().all(|line| line.contains("--resume nightly")), "{}", read("ticks"));
}
