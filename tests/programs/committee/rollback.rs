//! Tests that a new release of a fake CLI is kept if it works and rolled back if it fails. The tests run under
//! `zeta-bft up`, with the default repair steps and budgets.

use std::fs;
use std::os::unix::fs::{PermissionsExt as _, symlink};
use std::path::Path;
use testkit::committee::{Config, Node, PATIENCE, TestDir, lines_in};

pub const LADDER: &str =
    "[{ action = 'restart' }, { action = 'reset-failed' }, { action = 'rollback' }, { action = 'page' }]";

/// The start of the shell script that fakes each CLI release. It logs each tick. It fails with an API error if a file
/// named `quota`, `refuse` or `retired-VERSION` exists. Like claude, it updates itself to `latest` unless
/// `DISABLE_AUTOUPDATER` is set. It rejects a damaged `cli.json`, and runs the script `next` once. Its command is not
/// found while `outage` exists or `cli.json` has a bad PATH, runs and fails while `offline` exists, and is denied while
/// `denied` exists. Without a prompt, it prints the file `ignored`.
const PRELUDE: &str = r#"
result() { echo '{"type":"result","subtype":"success","session_id":"s",'"$1}"; }
refuse() { result '"is_error":true,"num_turns":1,"result":"API Error: '"$1"'"'; exit 1; }
answer() {
  echo '{"type":"assistant","session_id":"s","message":{"content":[{"type":"text","text":"ok"}]}}'
  result '"is_error":false,"num_turns":1,"stop_reason":"end_turn","result":"ok"'
}
shell() {
  echo '{"type":"assistant","session_id":"s","message":{"content":[{"type":"tool_use","id":"t","name":"Bash"}]}}'
  echo '{"type":"user","message":{"content":[{"type":"tool_result","tool_use_id":"t","content":"?",'"$1}]}}"
}
if [ "$1" = --version ]; then echo "$version (Claude Code)"; exit; fi
if [ "$1" = auth ]; then echo >>login-checks; echo '{"loggedIn":0}'; test ! -e logged-out; exit; fi
if [ "$*" = '--print --no-session-persistence' ]; then cat ignored >&2; exit 1; fi
echo "$version" >>ticks
prompt="$* $(cat)"
echo "$*" >>arguments
printf '%s\n' "$prompt" >>prompts
if grep -qs damaged cli.json; then echo "Error: cannot load $PWD/cli.json" >&2; exit 1; fi
if [ -L latest ] && [ -z "$DISABLE_AUTOUPDATER" ]; then ln -sf "$(readlink latest)" claude; fi
if [ -e once ]; then rm once; refuse '400 invalid_request_error'; fi
if [ -e quota ]; then refuse '429 rate_limit_error'; fi
if [ -e refuse ] || [ -e "retired-$version" ]; then refuse '400 invalid_request_error'; fi
if [ -e logged-out ] && [ ! -e key ]; then refuse '401 authentication_error'; fi
if grep -qs nowhere cli.json; then refuse 'Connection error.'; fi
if [ -s CLAUDE.md ]; then refuse '400 prompt is too long'; fi
if [ -e outage ] || grep -qs PATH cli.json; then error='Exit code 127\\nfatal: https://o:hunter2@git is not found'; fi
if [ -e offline ]; then error='Exit code 128\\nfatal: unable to access'; fi
if [ -e denied ]; then error='This command requires approval'; fi
if [ -n "$error" ]; then
  echo '{"type":"assistant","session_id":"s","message":{"content":[{"type":"tool_use","name":"Bash","input":{"command":"git pull"}}]}}'
  echo '{"type":"user","message":{"content":[{"type":"tool_result","is_error":true,"content":"'"$error"'"}]}}'
  answer; exit
fi
if [ -e next ]; then mv next last; sh last; fi
"#;
pub const GOOD: &str = r#"shell '"is_error":false'; answer"#;
const SHELL_FAILS: &str = r#"shell '"is_error":true'; answer"#;
pub const CRASHES: &str = "crash";
pub const REFUSED: &str = "refuse '400 invalid beta flag'";
const HOLLOW: &str = r#"result '"is_error":false,"num_turns":0,"result":""'"#;
const HANGS: &str = "sleep 60";

/// Writes a fake release as a file named after its version, as claude's native installer does, and points `link` at it.
pub fn publish(dir: &Path, link: &str, version: &str, body: &str) {
    let file = dir.join(version);
    let staged = dir.join("link.new");
    let script = if body == CRASHES { "kill -SEGV $$".to_owned() } else { format!("version={version}{PRELUDE}{body}") };
    fs::write(&file, format!("#!/bin/sh\n{script}\n")).unwrap();
    fs::set_permissions(&file, fs::Permissions::from_mode(0o755)).unwrap();
    symlink(&file, &staged).unwrap();
    fs::rename(staged, dir.join(link)).unwrap();
}

/// Starts a committee in which otto runs version 1.0.0 of the CLI and has saved a copy of that version.
pub fn start(change: impl FnOnce(Config) -> Config) -> Node {
    start_with("", change)
}

/// Like [`start`], with further keys for otto.
pub fn start_with(keys: &str, change: impl FnOnce(Config) -> Config) -> Node {
    let directory = TestDir::new();
    publish(directory.path(), "claude", "1.0.0", GOOD);
    let options = format!(
        "harness = 'claude'\nprogram = '{}'\nworking_dir = '{}'\nladder = {LADDER}\n\
         tick_interval = '1s'\ntick_limit = '3s'\nblocked_retry_max = '1s'\nsettings_files = ['{}']\n{keys}",
        directory.file("claude"),
        directory.path().display(),
        directory.file("cli.json")
    );
    let config = change(Config::default().persona("otto", options).paging(&directory.file("pages")));
    let node = directory.up(&config, &[]);
    node.wait_until(PATIENCE, "a copy", || node.log().contains("saved a last-known-good copy"));
    node
}

pub fn stdout(node: &Node, args: &[&str]) -> String {
    String::from_utf8(node.run(args).stdout).unwrap()
}

fn await_output(node: &Node, args: &[&str], text: &str) {
    node.wait_until(PATIENCE, text, || stdout(node, args).contains(text));
}

pub fn await_explained(node: &Node, text: &str) {
    await_output(node, &["explain", "otto"], text);
}

pub fn await_ticks(node: &Node, count: usize) {
    let before = lines_in(&node.file("ticks"));
    node.wait_until(PATIENCE, "more ticks", || lines_in(&node.file("ticks")) >= before + count);
}

pub fn installed(node: &Node) -> String {
    fs::read_link(node.file("claude")).unwrap().file_name().unwrap().to_str().unwrap().to_owned()
}

fn await_rollback(node: &Node, version: &str) {
    let detail = format!("1.0.0 replaces {version}");
    node.wait_until(PATIENCE * 2, &detail, || {
        node.history().iter().any(|entry| entry["detail"].as_str().is_some_and(|text| text.contains(&detail)))
    });
}

pub fn steps(node: &Node) -> Vec<u32> {
    node.intents("otto").iter().map(|intent| intent.rung.0).collect()
}

#[test]
fn four_different_bad_cli_releases_are_each_rolled_back_by_one_repair_step() {
    let node = start(|config| config);
    for (version, body) in [("1.0.1", CRASHES), ("1.0.2", REFUSED), ("1.0.3", HOLLOW), ("1.0.4", HANGS)] {
        publish(node.path(), "claude", version, body);
        await_rollback(&node, version);
        await_explained(&node, &format!("a rollback replaced {version} with 1.0.0"));
        node.wait_healthy();
    }
    assert_eq!(steps(&node), [2; 4]);
    assert!(node.ask(&["history"]).contains("rollback of otto"));
    assert_eq!(node.history()[0]["action"], "run");
    await_output(&node, &["status"], "a rollback replaced 1.0.4 with 1.0.0");
    node.verify();
}

#[test]
fn an_installation_that_pauses_halfway_is_neither_repaired_nor_paged() {
    let node = start(|config| config);
    fs::remove_file(node.file("claude")).unwrap();
    node.wait_until(PATIENCE, "more failed ticks than a repair needs", || {
        node.log().matches("the installation of its CLI has not finished").count() > 12
    });

    publish(node.path(), "claude", "1.1.0", GOOD);
    node.wait_until(PATIENCE, "a second copy", || node.log().matches("saved a last-known-good copy").count() == 2);
    assert_eq!((installed(&node).as_str(), steps(&node), lines_in(&node.file("pages"))), ("1.1.0", vec![], 0));
}

#[test]
fn a_release_that_rewrites_its_program_is_saved_if_it_works_and_rolled_back_if_not() {
    let node = start_with("quiet_interval = '1h'\n", |config| config);
    publish(node.path(), "claude", "1.1.0", &format!("touch 1.1.0; {GOOD}"));
    node.wait_until(PATIENCE, "a second copy", || node.log().matches("saved a last-known-good copy").count() == 2);
    node.wait_until(PATIENCE, "a skipped tick", || {
        fs::read_to_string(node.file("run/wrap-otto/notes.json")).unwrap().contains("quiet_interval")
    });

    publish(node.path(), "claude", "1.2.0", "touch 1.2.0; kill -SEGV $$");
    await_explained(&node, "a rollback replaced 1.2.0 with 1.1.0");
}

#[test]
#[ignore = "takes five minutes"]
fn with_guard_posts_a_silent_release_is_rolled_back_within_eight_minutes() {
    let dir = TestDir::new();
    publish(dir.path(), "claude", "1.0.0", GOOD);
    let otto = format!(
        "harness = 'claude'\nprogram = '{}'\nworking_dir = '{}'\nladder = {LADDER}\n",
        dir.file("claude"),
        dir.path().display()
    );
    let node = dir.up(&Config::default().persona("otto", otto).with("[posts]\n"), &[]);
    node.wait_until(PATIENCE, "a copy", || node.log().contains("saved a last-known-good copy"));

    publish(node.path(), "claude", "1.0.1", "sleep 3600");
    node.wait_until(std::time::Duration::from_mins(8), "the rollback", || installed(&node) == "1.0.0");
}

#[test]
fn a_release_that_ends_its_wrapper_is_rolled_back() {
    let node = start(|config| config);
    publish(node.path(), "claude", "1.0.1", "kill -KILL $PPID");
    // Under `up` only a retry starts the fourth wrapper, a minute after the restart steps are used up.
    node.wait_until(PATIENCE * 3, "the update is blamed", || {
        node.log().contains("the wrapper was ended during each of the last 3 runs of the updated CLI")
    });
    await_rollback(&node, "1.0.1");
    node.wait_healthy();

    assert_eq!(installed(&node), "1.0.0");
}

#[test]
fn a_release_in_which_every_shell_call_fails_is_rolled_back() {
    let node = start(|config| config);
    publish(node.path(), "claude", "1.0.1", SHELL_FAILS);
    await_rollback(&node, "1.0.1");
    node.wait_healthy();

    assert_eq!((installed(&node).as_str(), steps(&node)), ("1.0.0", vec![2]));
    assert!(node.log().contains("no tool call can run"));
}

#[test]
fn with_guard_posts_a_bad_cli_self_update_is_rolled_back_and_updates_are_paused() {
    // If the rollback is slow, otto fails over meanwhile. Let it return soon.
    let posts = "[posts.failover]\nretry = '1s'\nretry_max = '2s'\nmin_stay = '1s'\n\
                 [personas.otto.preferences]\nmodel_lines = ['anthropic', 'openai']\n";
    let node = start(|config| config.with(posts));
    publish(node.path(), "latest", "1.0.1", REFUSED);
    await_rollback(&node, "1.0.1");
    await_ticks(&node, 3);
    assert_eq!((installed(&node).as_str(), steps(&node)), ("1.0.0", vec![2]));
    await_explained(&node, "self-update is off until");
}

#[test]
fn api_errors_not_caused_by_an_update_trigger_no_rollback() {
    let node = start(|config| config);
    let blocked_by = |flag: &str, reason: &str| {
        fs::write(node.file(flag), "").unwrap();
        await_ticks(&node, 5);
        let quorum = node.quorum();
        let otto = quorum.subject("otto");
        assert_eq!((&otto["health"], &otto["verdicts"][0]["reason"]), (&"blocked".into(), &reason.into()), "{quorum}");
        fs::remove_file(node.file(flag)).unwrap();
    };
    blocked_by("refuse", "setup");
    fs::write(node.file("quota"), "").unwrap();
    publish(node.path(), "claude", "1.1.0", GOOD);
    await_explained(&node, "1.1.0 is on trial (0 of 3 good ticks); the last good version is 1.0.0");
    blocked_by("quota", "quota");
    node.wait_until(PATIENCE, "a second copy", || node.log().matches("saved a last-known-good copy").count() == 2);
    assert_eq!((installed(&node).as_str(), steps(&node)), ("1.1.0", vec![]));
}

#[test]
fn an_update_is_not_rolled_back_for_a_failure_that_began_before_it() {
    for fault in ["refuse", "outage"] {
        let node = start(|config| config);
        fs::write(node.file(fault), "").unwrap();
        // Only a tick that is over shows that the failure came first.
        node.wait_until(PATIENCE, "two failed ticks", || node.log().matches("tick failed").count() >= 2);

        publish(node.path(), "claude", "1.1.0", GOOD);
        await_ticks(&node, 6);
        fs::remove_file(node.file(fault)).unwrap();
        node.wait_until(PATIENCE, "a second copy", || node.log().matches("saved a last-known-good copy").count() == 2);
        assert!(!steps(&node).contains(&2), "{fault}: {:?}", node.history());
    }
}

#[test]
fn a_cli_rollback_is_undone_if_the_vendor_has_retired_the_old_version() {
    let node = start(|config| config);
    // The vendor begins to refuse both versions with the update's first tick.
    let body = format!("if [ ! -e retired-1.0.0 ]; then touch retired-1.0.0 refuse; {REFUSED}; fi; {GOOD}");
    publish(node.path(), "claude", "1.1.0", &body);
    await_rollback(&node, "1.1.0");
    await_explained(&node, "the update was not the cause, or the vendor has retired 1.0.0. 1.1.0 is installed");
    await_ticks(&node, 4);
    fs::remove_file(node.file("refuse")).unwrap();
    node.wait_healthy();
    assert_eq!((installed(&node).as_str(), steps(&node)), ("1.1.0", vec![2]));
}

#[test]
fn observe_mode_pages_with_both_versions_and_the_command_that_restores_the_cli() {
    let node = start(Config::observing);
    publish(node.path(), "claude", "1.0.1", REFUSED);
    node.wait_until(PATIENCE, "a recorded rollback", || stdout(&node, &["history"]).contains("rollback of otto"));
    let pages = || fs::read_to_string(node.file("pages")).unwrap_or_default();
    node.wait_until(PATIENCE * 3, "a page", || pages().contains("the update from 1.0.0 to 1.0.1"));
    for text in [pages(), stdout(&node, &["status"]), stdout(&node, &["explain", "otto"])] {
        assert!(text.contains("the update from 1.0.0 to 1.0.1") && text.contains("restore-cli otto"), "{text}");
    }
    assert_eq!(installed(&node), "1.0.1");
    assert!(node.ask(&["restore-cli", "otto"]).contains("1.0.0 replaces 1.0.1"));
    node.wait_healthy();
}

#[test]
fn after_a_failed_cli_rollback_the_next_repair_step_runs_as_the_personas_user() {
    let directory = TestDir::new();
    let [cli, ran] = ["claude", "ran"].map(|name| directory.file(name));
    publish(directory.path(), "claude", "1.0.0", GOOD);
    let options = format!(
        "command = ['{cli}']\nworking_dir = '{}'\ntick_interval = '200ms'\n\
         ladder = [{{ action = 'run', user = 'persona', argv = ['/bin/sh', '-c', 'echo >>{ran}'] }}, {{ action = 'rollback' }}]\n",
        directory.path().display()
    );
    let node = directory.up(&Config::default().persona("otto", options), &[]);
    node.wait_until(PATIENCE, "a copy", || node.log().contains("saved a last-known-good copy"));
    fs::write(node.file("state/rollback/otto/copy-0/0"), "damaged").unwrap();
    publish(node.path(), "claude", "1.0.1", CRASHES);
    node.wait_until(PATIENCE * 2, "no step is left", || node.quorum().state("otto") == "held");
    assert_eq!((lines_in(&ran), steps(&node)), (1, vec![1, 0]));
}
