//! Tests that a stale lock and a broken interpreter are named in a page, and cause no restart. The CLI is a fake.

use std::fs;
use std::os::unix::fs::{PermissionsExt as _, symlink};
use testkit::committee::{Config, Node, PATIENCE, TestDir};

/// Reports success, after a shell call that fails like git while the lock exists.
const CLI: &str = r#"
if [ "$1" = --version ]; then echo 1.0.0; exit; fi
failed=false
if [ -e repo/index.lock ]; then failed=true output="fatal: Unable to create '$PWD/repo/index.lock': File exists."; fi
echo '{"type":"assistant","message":{"content":[{"type":"tool_use","name":"Bash"}]}}'
echo '{"type":"user","message":{"content":[{"type":"tool_result","is_error":'$failed',"content":"'"$output"'"}]}}'
echo '{"type":"result","subtype":"success","result":"Done."}'
"#;

fn write_program(path: &str, content: &[u8]) {
    let staged = format!("{path}.new");
    fs::write(&staged, content).unwrap();
    fs::set_permissions(&staged, fs::Permissions::from_mode(0o755)).unwrap();
    fs::rename(staged, path).unwrap();
}

/// Starts a committee in which otto's CLI runs on an interpreter named `node`.
fn start(ladder: impl FnOnce(&str) -> String) -> Node {
    let directory = TestDir::new();
    let interpreter = directory.file("node");
    let cli = directory.file("claude");
    symlink("/bin/sh", &interpreter).unwrap();
    write_program(&cli, format!("#!{interpreter}{CLI}").as_bytes());
    fs::create_dir(directory.file("repo")).unwrap();

    let options = format!(
        "harness = 'claude'\nprogram = '{cli}'\nworking_dir = '{}'\ntick_interval = '200ms'\n\
         blocked_retry_max = '300ms'\n{}\n",
        directory.path().display(),
        ladder(&interpreter)
    );
    let config = Config::default().persona("otto", options).paging(&directory.file("pages"));
    directory.up(&config, &[])
}

fn truncate_interpreter(node: &Node) {
    write_program(&node.file("node"), &fs::read("/bin/sh").unwrap()[..8192]);
}

/// Waits for a page, and for `status` to show the error and the next step.
fn await_blocked(node: &Node, error: &str, next_step: &str) {
    let pages = || fs::read_to_string(node.file("pages")).unwrap_or_default();
    node.wait_until(PATIENCE, "a page", || pages().contains(error));
    node.wait_until(PATIENCE, next_step, || {
        let status = String::from_utf8(node.run(&["status"]).stdout).unwrap();
        status.contains(error) && status.contains(next_step)
    });
}

#[test]
fn a_stale_lock_is_named_and_left_in_place() {
    let node = start(|_| String::new());
    let lock = node.file("repo/index.lock");
    fs::write(&lock, "").unwrap();
    await_blocked(&node, &format!("stale lock {lock}"), "no process is using that lock");

    fs::remove_file(lock).unwrap();
    node.wait_healthy();
    assert!(node.intents("otto").is_empty());
}

#[test]
fn a_truncated_or_missing_interpreter_is_named_without_a_restart() {
    let node = start(|_| String::new());
    let interpreter = node.file("node");
    truncate_interpreter(&node);
    await_blocked(&node, &format!("the interpreter {interpreter} does not start"), "Reinstall that interpreter");

    fs::remove_file(&interpreter).unwrap();
    node.wait_until(PATIENCE, "a missing interpreter", || node.log().contains("/claude was not found"));

    symlink("/bin/sh", &interpreter).unwrap();
    node.wait_healthy();
    assert!(node.intents("otto").is_empty());
}

#[test]
fn the_operators_own_step_still_repairs_an_interpreter() {
    let node = start(|path| format!("ladder = [{{ action = 'run', argv = ['/bin/ln', '-sf', '/bin/sh', '{path}'] }}]"));
    truncate_interpreter(&node);
    node.wait_until(PATIENCE, "the step", || fs::read_link(node.file("node")).is_ok());
    node.wait_healthy();
}
