//! Tests `zeta-bft diagnose k3s` on the logs in `fixtures/k3s/logs.toml`, in every input format.

use serde::Deserialize;
use serde_json::{Value, json};
use std::io::Write as _;
use std::process::{Child, Command, Output, Stdio};

#[derive(Deserialize)]
struct Logs {
    log: Vec<Log>,
}

#[derive(Deserialize)]
struct Log {
    name: String,
    role: String,
    state: String,
    rule: String,
    action: String,
    page: bool,
    cause: String,
    lines: Vec<String>,
}

fn start(arguments: &str) -> Child {
    let mut command = Command::new(testkit::program());
    command.args(["diagnose", "k3s"]).args(arguments.split(' '));
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap()
}

fn run(arguments: &str, input: &[u8]) -> Output {
    let mut child = start(arguments);
    child.stdin.take().unwrap().write_all(input).unwrap();
    child.wait_with_output().unwrap()
}

fn diagnose(role: &str, state: &str, input: &str) -> Value {
    let output = run(&format!("--role {role} --state {state} --json"), input.as_bytes());
    assert!(output.status.success() && output.stderr.is_empty(), "{output:?}\n{input}");
    serde_json::from_slice(&output.stdout).unwrap()
}

fn entry(message: &Value) -> Value {
    json!({ "MESSAGE": message, "_PID": "812", "SYSLOG_IDENTIFIER": "k3s", "__REALTIME_TIMESTAMP": "1767323045000000" })
}

const FORMATS: [fn(&str) -> String; 10] = [
    |line| format!("{line}\n"),
    |line| format!("\u{feff}    {line}\r\n"),
    |line| format!("Jan 02 03:04:05 node-1 k3s[812]: {line}\n"),
    |line| format!("11月 10 11:12:49 k3s[812]: \u{1b}[0;1;31m{line}\u{1b}[0m\r\n"),
    |line| format!("2026-01-02T03:04:05+0100 node-1.example k3s: {line}\n"),
    |line| format!("Fri 2026-01-02 03:04:05 UTC node-1 k3s[812]: {line}\n"),
    |line| format!("[   12.345678] node-1 k3s[812]: {line}\n"),
    |line| format!("{}\n", entry(&line.into())),
    |line| format!("{}\r\n", entry(&format!("\u{1b}[31m{line}").into_bytes().into())),
    |line| format!("{:#}\n", entry(&line.into())),
];

#[test]
fn every_log_gets_the_expected_diagnosis_in_any_format() {
    let Logs { log: logs } = toml::from_str(include_str!("../../fixtures/k3s/logs.toml")).unwrap();
    for (number, log) in logs.iter().enumerate() {
        let in_format = |format: &fn(&str) -> String| {
            diagnose(&log.role, &log.state, &log.lines.iter().map(|line| format(line)).collect::<String>())
        };
        let bare = in_format(&FORMATS[0]);
        let expected = json!([log.rule, log.action, log.page]);
        assert_eq!(json!([bare["rule"], bare["action"], bare["page"]]), expected, "{}: {bare}", log.name);
        assert!(bare["cause"].as_str().unwrap().contains(&log.cause), "{}: {bare}", log.name);
        // Also test the log in one of the other formats, chosen in rotation. The diagnosis must match that of the plain
        // log.
        let format = &FORMATS[1 + number % (FORMATS.len() - 1)];
        assert_eq!(in_format(format), bare, "{}", format(&log.lines[0]));
    }
}

/// The log of one k3s start, in journalctl's default format. `exit` is systemd's description of how k3s exited.
fn journal(line: &str, exit: Option<&str>) -> String {
    let exit = exit.map(|exit| {
        format!(
            "Jan 02 03:04:06 n systemd[1]: k3s.service: Main process exited, {exit}\n\
             Jan 02 03:04:06 n systemd[1]: Failed to start Lightweight Kubernetes.\n"
        )
    });
    format!(
        "Jan 02 03:04:05 n sh[7]: Failed to get unit file state for nm-cloud-setup.service: No such file or directory\n\
         Jan 02 03:04:05 n k3s[8]: time=\"x\" level=info msg=\"Starting k3s v1.34.1+k3s1\"\n\
         Jan 02 03:04:05 n k3s[8]: {line}\n{}",
        exit.unwrap_or_default()
    )
}

#[test]
fn log_lines_are_attributed_to_the_k3s_start_that_wrote_them() {
    const FAILURE: Option<&str> = Some("code=exited, status=1/FAILURE");
    let quota = "panic: etcdserver: mvcc: database space exceeded";
    let damage = "panic: walpb: crc mismatch";
    let rule = |state, runs: &[String]| diagnose("server", state, &runs.concat())["rule"].clone();
    assert_eq!(rule("failed", &[journal(quota, FAILURE)]), "ended");
    assert_eq!(rule("failed", &[journal(quota, FAILURE), journal(quota, FAILURE)]), "etcd-quota-used-up");
    assert_eq!(rule("failed", &[journal(damage, FAILURE), journal("hello", FAILURE)]), "ended");
    assert_eq!(rule("failed", &[journal("panic: invalid database", Some("code=killed, status=9/KILL"))]), "ended");
    assert_eq!(rule("crash-loop", &[journal(damage, FAILURE), journal("hello", None)]), "etcd-damaged");
    assert_eq!(rule("starting", &[journal(damage, FAILURE), journal("hello", None)]), "starts-long");
}

#[test]
fn an_exit_without_an_error_line_is_explained_by_systemds_report() {
    for exit in ["code=killed, status=9/KILL", "code=exited, status=203/EXEC"] {
        let found = diagnose("server", "crash-loop", &journal("hello", Some(exit)));
        assert!(found["cause"].as_str().unwrap().ends_with(&format!("systemd reports: {exit}")), "{found}");
    }
}

/// The two lines are from <https://github.com/k3s-io/k3s/issues/1378>.
#[test]
fn the_exit_of_a_rootless_parent_does_not_hide_the_kubelets_fatal_line() {
    let log = concat!(
        "Feb 03 10:04:59 k3s-master-01 k3s[2971]: F0203 10:04:59.417996    3046 kubelet.go:1380] Failed to start ",
        "ContainerManager [open /proc/sys/vm/overcommit_memory: permission denied, open /proc/sys/kernel/panic: ",
        "permission denied, open /proc/sys/kernel/panic_on_oops: permission denied]\n",
        "Feb 03 10:04:59 k3s-master-01 k3s[2971]: time=\"2020-02-03T10:04:59.670248433Z\" level=fatal ",
        "msg=\"child diedcommand [/proc/self/exe server --rootless] exited: exit status 255\"\n",
    );
    for state in ["failed", "crash-loop"] {
        let found = diagnose("server", state, log);
        assert_eq!(json!([found["rule"], found["action"]]), json!(["host-restricted", "none"]), "{found}");
        assert!(found["cause"].as_str().unwrap().contains("overcommit_memory: permission denied"), "{found}");
    }
}

/// The log lines were written for this test, not recorded from a real node.
#[test]
fn nm_cloud_setup_is_blamed_only_if_its_check_stopped_the_last_start() {
    let check = "Jan 02 03:04:01 n sh[7]: + /usr/bin/systemctl is-enabled --quiet nm-cloud-setup.service\n";
    let failed = "Jan 02 03:04:01 n systemd[1]: k3s.service: Control process exited, code=exited, status=1/FAILURE\n";
    let other = "Jan 02 03:04:01 n modprobe[8]: modprobe: FATAL: Module overlay not found\n";
    let later = journal("panic: walpb: crc mismatch", Some("code=exited, status=2"));
    for (lines, is_blamed) in [
        ([check, failed, ""], true),
        ([check, failed, check], true),
        ([check, other, failed], false),
        ([check, failed, later.as_str()], false),
    ] {
        let found = diagnose("server", "crash-loop", &lines.concat());
        assert_eq!(found["cause"].as_str().unwrap().contains("disable nm-cloud-setup.service"), is_blamed, "{found}");
    }
}

#[test]
fn the_text_output_has_one_field_per_line_and_no_secret() {
    let output = run("--role agent --state starting", b"ERRO[0001] join failed with token=hunter2\n");
    let text = String::from_utf8(output.stdout).unwrap();
    assert!(
        text.starts_with("rule:   starts-long (if the assumed state holds)\naction: none (if the assumed state holds)\npage:   true\n\
             cause:  If the assumed state holds: k3s has been starting"),
        "{text}"
    );
    assert!(
        text.contains(" Log: ERRO[0001] join failed with token=[masked]\nassumed: k3s has been starting for an hour"),
        "{text}"
    );
}

#[test]
fn a_change_of_version_is_named_before_the_cause() {
    let log =
        journal("hello", None).replace("v1.34.1", "v1.33.4") + &journal("panic: no", Some("code=exited, status=2"));
    let found = diagnose("server", "crash-loop", &log);
    let start =
        "Since an earlier run in this log, k3s changed from v1.33.4+k3s1 to v1.34.1+k3s1. Way back: On a server";
    assert!(found["cause"].as_str().unwrap().starts_with(start), "{found}");
}

#[test]
fn input_that_is_not_a_k3s_log_gets_a_warning_or_an_error() {
    for (input, code, message) in
        [(&b"-- No entries --\n"[..], 0, "warning: the input has no line"), (b"\x1f\x8b\x08\0", 0, "as plain text")]
    {
        let output = run("--role server --state failed", input);
        assert_eq!(output.status.code(), Some(code));
        assert!(String::from_utf8_lossy(&output.stderr).contains(message), "{output:?}");
    }
}

fn inferred(log: &str) -> Value {
    serde_json::from_slice(&run("--json", log.as_bytes()).stdout).unwrap()
}

#[test]
fn input_without_a_k3s_log_gets_no_result() {
    for input in ["", "-- No entries --\n", "No journal files were opened due to insufficient permissions.\n"] {
        let output = run("--json", input.as_bytes());
        let said = String::from_utf8_lossy(&output.stderr);

        assert_eq!((output.status.code(), &*output.stdout), (Some(1), &b""[..]), "{output:?}");
        assert!(said.contains("no result") && said.contains("Run journalctl as root"), "{said}");
    }
}

#[test]
fn a_reversed_log_gets_the_same_diagnosis() {
    let log = journal("panic: walpb: crc mismatch", Some("code=exited, status=2"));
    let reversed: String = log.split_inclusive('\n').rev().collect();

    assert_eq!(inferred(&log)["rule"], "etcd-damaged");
    assert_eq!(inferred(&reversed), inferred(&log));
}

/// The log lines are constructed.
#[test]
fn a_unit_that_systemd_refuses_is_named_until_k3s_runs_again() {
    let by_systemctl = "Failed to start k3s.service: Unit k3s.service has a bad unit file setting.\n";
    let in_journal = "Jan 02 03:04:05 n systemd[1]: k3s.service: Service has no ExecStart=, ExecStop=, or SuccessAction=. Refusing.\n";
    let run = journal("INFO[0001] k3s is up and running", None);

    for (log, quoted) in
        [(by_systemctl.to_owned(), "bad unit file setting"), (run.clone() + in_journal, "no ExecStart=")]
    {
        let found = inferred(&log);
        let cause = found["cause"].as_str().unwrap();

        assert!(cause.starts_with("k3s did not run, because systemd refuses") && cause.contains(quoted), "{found}");
        assert_eq!(json!([found["action"], found["page"]]), json!(["none", true]));
    }
    assert_eq!(inferred(&(in_journal.to_owned() + &run))["rule"], "well");
}

/// The log lines are constructed.
#[test]
fn a_servers_node_can_fail_while_its_api_server_is_ready() {
    let error =
        "E0102 03:04:05.000000 8 kubelet.go:1] \"Container runtime network not ready\" reason:NetworkPluginNotReady\n";

    for start in [String::new(), journal("INFO[0001] k3s is up and running", None)] {
        let found = inferred(&(start + &error.repeat(3)));

        assert_eq!(json!([found["rule"], found["action"]]), json!(["cni-not-ready", "none"]), "{found}");
        assert!(found["assumed"].as_str().unwrap().contains("--state node-not-ready"), "{found}");
    }
}

/// The log lines are constructed.
#[test]
fn a_guessed_state_is_not_worded_as_a_fact() {
    let up = journal("INFO[0001] k3s is up and running", None);
    let error = "ERRO[0002] no\n";

    for (log, rule) in [(up.clone(), "well"), (up + &error.repeat(3), "api-not-ready"), (error.into(), "starts-long")] {
        let found = inferred(&log);

        assert_eq!(found["rule"], rule);
        assert!(found["cause"].as_str().unwrap().starts_with("The log shows no known cause. "), "{found}");
    }
}

#[test]
fn memory_does_not_grow_with_the_input() {
    let mut child = start("--role server --state starting --json");
    let mut stdin = child.stdin.take().unwrap();
    let mut peak_after = |text: &str, times| {
        (0..times).for_each(|_| stdin.write_all(text.as_bytes()).unwrap());
        let status = std::fs::read_to_string(format!("/proc/{}/status", child.id())).unwrap();
        let kib = status.lines().find_map(|line| line.strip_prefix("VmHWM:")).unwrap();
        kib.trim_end_matches("kB").trim().parse::<u64>().unwrap()
    };
    let line = format!("E0102 03:04:05.678901 1 x.go:9] {}\n", "x".repeat(1000));
    let before = peak_after(&line, 200);
    peak_after(&line, 10_000);
    let after = peak_after(&"x".repeat(1 << 20), 32);
    assert!(after - before < 5 * 1024, "the peak grew from {before} to {after} KiB over 42 MB of input");
    drop(stdin);
    assert!(child.wait().unwrap().success());
}

#[test]
fn the_log_of_containerd_is_not_taken_for_that_of_k3s() {
    for (name, state, rule, quoted) in [
        ("header-zeroed", "starting", "containerd-database-damaged", "invalid database"),
        ("pages-random", "crash-loop", "containerd-database-damaged", "index out of range"),
        ("truncated", "failed", "containerd-database-damaged", "invalid freelist page"),
        ("invalid-toml", "crash-loop", "containerd-start-fails", "failed to load TOML"),
        ("unknown-snapshotter", "starting", "containerd-cri-missing", "failed to find snapshotter"),
    ] {
        let path = format!("{}/tests/fixtures/k3s/containerd/{name}.log", testkit::repository().display());
        let found = diagnose("server", state, &std::fs::read_to_string(path).unwrap());
        assert!(found["rule"] == rule && found["line"].to_string().contains(quoted), "{name}: {found}");
    }
}

/// The log lines are constructed.
#[test]
fn the_role_and_state_are_inferred_and_reported_unless_they_are_given() {
    let systemd = |text| format!("Jan 02 03:04:07 n systemd[1]: {text}\n");
    let starting = journal("hello", None);
    let up = journal("INFO[0001] k3s is up and running", None);
    let crashed = journal("panic: no", Some("code=exited, status=2"));
    let lost_link = "I0102 1 vxlan_network.go:1] vxlan device missing, attempting to recreate...\n";
    let link_back = "I0102 1 vxlan_network.go:1] VXLAN device flannel.1 recreated successfully\n";

    for (log, role, state, action) in [
        (starting.replace("k3s v1", "k3s agent v1"), "agent", "starting", "none"),
        (crashed.clone(), "server", "failed", "restart"),
        (crashed.clone() + &starting, "server", "crash-loop", "none"),
        (crashed.clone() + &systemd("k3s.service: Scheduled restart job."), "server", "crash-loop", "none"),
        (crashed.repeat(2) + &systemd("k3s.service: Start request repeated too quickly."), "server", "failed", "none"),
        (crashed.clone() + &up, "server", "running", "none"),
        (up.clone() + &"ERRO[0002] no\n".repeat(3), "server", "unready", "restart"),
        (up.clone() + lost_link, "server", "running", "restart"),
        (up.clone() + lost_link + link_back, "server", "running", "none"),
        ("ERRO[0002] no\n".to_owned(), "server (a guess", "starting (a guess", "none"),
    ] {
        let found: Value = serde_json::from_slice(&run("--json", log.as_bytes()).stdout).unwrap();
        let assumed = found["assumed"].as_str().unwrap();
        assert!(
            assumed.contains(&format!("--role {role}")) && assumed.contains(&format!("--state {state}")),
            "{log}{found}"
        );
        assert_eq!(found["action"], action, "{log}{found}");
    }

    let given = diagnose("agent", "failed", &up);
    assert_eq!(given["assumed"], "k3s exited, and systemd does not restart it; disks and clock are fine");
}
