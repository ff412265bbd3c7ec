//! Tests with made-up scripts; none is recorded from a real node.

use super::*;
use proptest::prelude::*;
use std::os::unix::fs::PermissionsExt as _;

const SECRET: &str = "hunter2";

fn environment() -> ServiceEnvironment {
    let values = [("HOME", "/home/zeta"), ("TICK", "90"), ("MODEL", SECRET)];
    ServiceEnvironment { values: values.map(|(name, value)| (name.into(), value.into())).into(), is_complete: true }
}

fn of_argv(argv: &[&str]) -> Result<AdoptedTick, AdoptionRefusal> {
    let argv: Vec<_> = argv.iter().map(ToString::to_string).collect();
    AdoptedTick::from_loop(
        &ShellScript::from_exec_start(&argv, rustix::process::geteuid().as_raw())?,
        &environment(),
        None,
    )
}

fn inline(text: &str) -> Result<AdoptedTick, AdoptionRefusal> {
    of_argv(&["/bin/bash", "-c", text])
}

fn looping(body: &str) -> Result<AdoptedTick, AdoptionRefusal> {
    inline(&format!("while true; do {body}; sleep 60; done"))
}

fn write(dir: &tempfile::TempDir, text: &str, mode: u32) -> String {
    let path = dir.path().join("loop.sh");
    std::fs::write(&path, text).unwrap();
    std::fs::set_permissions(&path, std::fs::Permissions::from_mode(mode)).unwrap();
    path.display().to_string()
}

fn command(words: &[&str]) -> TickProgram {
    TickProgram::Command(words.iter().map(ToString::to_string).collect())
}

#[test]
fn common_spellings_of_a_loop_give_the_same_command_and_interval() {
    for text in [
        r#"while true; do /home/zeta/.bun/bin/claude --print "<<go>>" 2>&1 || true; sleep 60; done"#,
        "while :; do ~/.bun/bin/claude --print '<<go>>' </dev/null; sleep 1m; done",
        r#"while sleep 60; do "$$HOME/.bun/bin/claude" --print \<\<go\>\> || echo "failed: $$?"; done"#,
        "set -uo pipefail\nsleep 10 # settle\nCLI=${HOME}/.bun/bin/claude\nN=30\nwhile true\ndo\n  $CLI --print \\\n '<<go>>'\n  sleep $N 30s\ndone\n",
        "until false; do date; if ! ~/.bun/bin/claude --print '<<go>>'; then echo failed >&2; fi; sleep ${N:-60}; done",
        "while true; do ~/.bun/bin/claude --print '<<go>>'; rc=$?; [ $rc = 0 ] || logger failed; sleep 60; done",
    ] {
        let tick = inline(text).unwrap_or_else(|refusal| panic!("{text}: {refusal}"));
        assert_eq!(tick.program, command(&["/home/zeta/.bun/bin/claude", "--print", "<<go>>"]), "{text}");
        assert_eq!((tick.interval, tick.harness), (Some(Duration::from_secs(60)), Some(Harness::Claude)), "{text}");
        assert_eq!(tick.notes, [""; 0], "{text}");
    }
}

#[test]
fn converting_a_shell_loop_extracts_directory_timeout_and_interval_and_notes_dropped_logging() {
    let tick =
        inline("cd ~/Zeta && while true; do timeout 10m codex exec go 2>&1 | tee -a log; sleep $TICK; done").unwrap();
    assert_eq!(
        (&tick.program, tick.directory.as_deref()),
        (&command(&["codex", "exec", "go"]), Some("/home/zeta/Zeta"))
    );
    assert_eq!((tick.time_limit, tick.interval), (Some(Duration::from_secs(600)), Some(Duration::from_secs(90))));
    assert_eq!(tick.notes, ["output goes to the journal; the redirection or pipe on line 1 is dropped"]);
}

#[test]
fn a_script_file_is_read_with_its_arguments_however_it_is_started() {
    let dir = tempfile::tempdir().unwrap();
    let path =
        write(&dir, "#!/usr/bin/env bash\nevery=$1; shift\nwhile true; do \"$@\"; sleep \"$every\"; done\n", 0o755);
    let through_shell = format!("exec {path} 5 gemini -p 'a b'");
    for argv in [
        &[&path, "5", "gemini", "-p", "a b"][..],
        &["/bin/sh", "-eu", &path, "5", "gemini", "-p", "a b"],
        &["/usr/bin/env", "bash", "-c", &through_shell],
    ] {
        let tick = of_argv(argv).unwrap();
        assert_eq!((tick.program, tick.interval), (command(&["gemini", "-p", "a b"]), Some(Duration::from_secs(5))));
    }
}

#[test]
fn a_tick_script_runs_the_cli_as_the_loop_did_and_returns_its_status() {
    let dir = tempfile::tempdir().unwrap();
    let cli = write(&dir, "#!/bin/sh\necho \"$PWD|$A|$B|$C|$#|$*|$(cat)\"; exit 7\n", 0o755);
    std::fs::write(dir.path().join("env"), "B=sourced").unwrap();
    let home = dir.path().canonicalize().unwrap().display().to_string();
    let text = format!(
        "cd {home}\nexport A='a  b'\nif [ -f env ]; then set -a; . ./env; set +a; fi\nwhile true; do\n echo tick\n \
         echo in | C=c sh {cli} \"$(echo \"x)\" y)\" >>log 2>&1 || true\n sleep 1\ndone"
    );
    let TickProgram::Script { shell, text } = inline(&text).unwrap().program else { panic!("it needs a shell") };
    let ran = std::process::Command::new(&shell[0]).args(["-c", &text]).output().unwrap();
    assert_eq!(String::from_utf8_lossy(&ran.stdout), format!("{home}|a  b|sourced|c|1|x) y|in\n"), "{text}");
    assert_eq!(ran.status.code(), Some(7));
}

#[test]
fn secrets_appear_neither_in_the_command_nor_in_the_output() {
    let dir = tempfile::tempdir().unwrap();
    let private = write(&dir, &format!("#!/bin/sh\nwhile true; do claude {SECRET}; sleep 1; done"), 0o700);
    let ticks = [
        "claude --api-key hunter2",
        "claude --auth=hunter2",
        "KEY=hunter2 claude",
        "env X=hunter2 claude",
        "export X=hunter2; claude",
        "TOKEN=hunter2; claude $TOKEN",
        "claude --model \"$MODEL\"",
        "claude sk-ant-hunter2-aaaa-bbbb-cccc",
        "claude hunter2hunter2hunter2",
        "claude --mcp-config '{\"token\": \"hunter2\"}'",
        "claude --proxy https://me:hunter2@proxy",
    ];
    for tick in ticks.map(looping).into_iter().chain([of_argv(&[&private])]).map(Result::unwrap) {
        assert!(matches!(tick.program, TickProgram::Script { .. }), "{tick:?}");
        assert!(tick.printable_command.contains("claude") && !tick.printable_command.contains(SECRET), "{tick:?}");
    }
    let harmless = looping("claude --model claude-sonnet-4-5-20250929 --permission-mode bypassPermissions").unwrap();
    assert!(matches!(harmless.program, TickProgram::Command(_)), "{harmless:?}");
}

#[test]
fn loops_whose_behaviour_would_change_are_refused_with_the_reason() {
    for (tick, reason) in [
        (inline("claude -p go"), "no `while true` loop"),
        (inline("while [ ! -e stop ]; do claude; sleep 1; done"), "line 1: the loop has a condition"),
        (inline("git pull\nwhile true; do claude; sleep 1; done"), "line 1: `git` runs once before the loop"),
        (inline("while true; do claude; done"), "no `sleep`"),
        (inline(". /etc/x; while true; do claude; sleep $TICK; done"), "pass `--interval`"),
        (inline("tick() { claude; }; while true; do tick; sleep 1; done"), "functions"),
        (inline("cd $(dirname $0); while true; do claude; sleep 1; done"), "its own path"),
        (looping("claude; git push"), "`git` runs after the CLI"),
        (looping("claude; gemini"), "`gemini` runs after the CLI"),
        (looping("claude | jq .result"), "`jq` depends on"),
        (looping("claude || break"), "`break` depends on"),
        (looping("[ -e pause ] || claude"), "only under a condition"),
        (looping("if [ -e go ]; then claude; fi"), "only under a condition"),
        (looping("[ -e stop ] && exit 0; claude"), "`exit` is not supported"),
        (looping("n=$((n+1)); claude $n"), "a counter"),
        (looping("for x in a b; do claude $x; done"), "more than one loop"),
        (looping("claude & wait"), "background"),
        (looping("claude 'for ${USER}'"), "systemd to expand"),
        (looping("claude \"go"), "not closed"),
        (of_argv(&["/bin/true"]), "/bin/true is not a sh or bash script"),
        (of_argv(&["/nonexistent/loop"]), "cannot read /nonexistent/loop"),
    ] {
        let AdoptionRefusal(said) = tick.expect_err(reason);
        assert!(said.contains(reason), "{said}");
    }
}

proptest! {
    #[test]
    fn no_script_causes_a_panic(pieces in prop::collection::vec(prop::sample::select(&[
        "while true; do ", "; done", "claude ", "sleep 1", "timeout ", "cd ", "if ", "then ", "fi", "do ", "shift ", ";", "\n", " ",
        "&&", "||", "|", "'", "\"", "\\", "$", "${", "}", "$(", ")", "`", "~", "A=", "é", "2>", "<", "#", "\"$@\"", "1e300",
    ][..]), 0..24)) {
        let _ = inline(&pieces.concat());
        let _ = looping(&pieces.concat());
    }

    #[test]
    fn quoting_and_parsing_arguments_leaves_them_unchanged(args in prop::collection::vec("[ -#%-~é\n]{0,12}", 0..4)) {
        let argv: Vec<_> = ["claude".to_owned()].into_iter().chain(args).collect();
        let statements = shell::parse(&quote_words(&argv)).unwrap();
        let read: Option<Vec<_>> = statements[0].commands[0].words.iter().map(ShellWord::literal).collect();
        prop_assert_eq!(read, Some(argv));
    }
}
