//! Tests what the wrapper does with the files in a fake claude's directory.

use super::*;
use std::fs;
use std::os::unix::fs::PermissionsExt as _;

const OURS: &str = "claude.d/projects/p/11111111-1111-4111-8111-111111111111.jsonl";
const OPERATORS: &str = "claude.d/projects/p/22222222-2222-4222-8222-222222222222.jsonl";
const LACKS_FLAG: &str =
    r#"case $* in *persistence*) echo "error: unknown option '--no-session-persistence'" >&2; exit 1; esac"#;

/// A node whose CLI runs `prelude`, logs its arguments and stores a session. Another session appears meanwhile.
fn node_with_cli(options: &str, prelude: &str) -> Node {
    let node = Node::new(&format!("tick_interval = '1h'\n{options}"));
    let result = r#"{"type":"result","subtype":"success","session_id":"11111111-1111-4111-8111-111111111111"}"#;
    let script =
        format!("#!/bin/sh\n{prelude}\ncd $D; echo \"$*\" >>runs; touch {OURS} {OPERATORS}; echo '{result}'\n");

    fs::create_dir_all(node.file("claude.d/projects/p")).unwrap();
    fs::write(node.file("claude"), script).unwrap();
    fs::set_permissions(node.file("claude"), fs::Permissions::from_mode(0o755)).unwrap();
    node
}

#[tokio::test]
async fn only_a_ticks_own_session_is_removed_and_only_if_nothing_resumes_it() {
    for (options, prelude, argument, has_flag, is_kept) in [
        ("", "", "go", true, false),
        ("", LACKS_FLAG, "go", false, false),
        ("", "", "--continue", false, true),
        ("", r#"set -- --continue "$@""#, "go", false, true),
        ("keep_sessions = true", "", "go", false, true),
    ] {
        let node = node_with_cli(options, prelude);
        let wrapper = node.wrap_command(&[node.file("claude").to_str().unwrap(), "--print", argument]);
        assert_eq!(wrapper.ended(1).await.last.unwrap().reason, Reason::TickOk);

        let runs = node.lines("runs", 1).await;
        let seen = (runs.len(), runs[0].contains("--no-session-persistence"), node.file(OURS).exists());
        assert_eq!(seen, (1, has_flag, is_kept), "{options} {prelude} {argument}");
        assert!(node.file(OPERATORS).exists());
    }
}

#[tokio::test]
async fn a_login_error_names_claudes_stale_refresh_lock() {
    let node = node_with_cli("", "echo 'Failed to refresh OAuth token: another process is refreshing it'; exit 1");
    let lock = node.file("claude.d/.oauth_refresh.lock");
    fs::create_dir(&lock).unwrap();
    fs::File::open(&lock).unwrap().set_modified(std::time::UNIX_EPOCH).unwrap();

    let mut wrapper = node.wrap_command(&[node.file("claude").to_str().unwrap(), "--print", "go"]);
    assert_eq!(wrapper.ended(1).await.last.unwrap().reason, Reason::Setup);
    wrapper.signal(rustix::process::Signal::TERM);

    let log = wrapper.stderr();
    assert!(log.contains(&format!("stale lock {}", lock.display())) && lock.exists(), "{log}");
}
