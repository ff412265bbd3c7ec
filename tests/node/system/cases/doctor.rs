//! Tests `doctor`, and the advice that `status` gives, on a booted node.

use serde_json::Value;
use testkit::system::lab::Unavailable;
use testkit::system::node::{Config, Node};
use testkit::system::stage::Stage;

super::tests! {
    doctor_reports_a_missing_cli_a_port_clash_and_a_script_in_a_home,
    the_advice_resolves_each_problem_without_starting_a_stopped_unit,
}

/// The findings of `doctor`. No fix may advise `doctor` itself, or touch /dev/null.
fn findings(node: &Node) -> Vec<Value> {
    let report: Value = serde_json::from_str(&node.exec(&["zeta-bft", "doctor", "--json"]).out).expect("a report");
    let findings = report["findings"].as_array().expect("findings").clone();
    for fix in findings.iter().filter_map(|found| found["fix"].as_str()) {
        assert!(!fix.contains("zeta-bft doctor") && !fix.contains("/dev/null"), "{fix}");
    }
    findings
}

/// The fix of `doctor`'s finding `id` about `subject`, if it has that finding.
fn fix(node: &Node, id: &str, subject: &str) -> Option<String> {
    let found = findings(node).into_iter().find(|found| found["id"] == id && found["subject"] == subject)?;
    Some(found["fix"].as_str().expect("a fix").to_owned())
}

/// The errors of `doctor` as `ID SUBJECT: FIX`, except those about the host's kernel, clock and disk.
fn errors(node: &Node) -> Vec<String> {
    let errors = findings(node).into_iter().filter(|found| found["level"] == "error");
    let errors = errors.filter(|found| !["kernel", "clock", "disk"].iter().any(|group| found["group"] == *group));
    errors.map(|found| format!("{} {}: {}", found["id"], found["subject"], found["fix"]).replace('"', "")).collect()
}

fn doctor_reports_a_missing_cli_a_port_clash_and_a_script_in_a_home(stage: &'static Stage) -> Result<(), Unavailable> {
    let node = Node::healthy_with(stage, &Config::observing())?;
    assert_eq!(errors(&node), [""; 0]);
    let has = |start: &str| errors(&node).iter().any(|error| error.starts_with(start));
    let configure = |text: &str| std::fs::write(node.file("/etc/zeta-bft/conf.d/60-doctor.toml"), text);

    // Configure a CLI that is not installed. `doctor` must report it as missing until it is in the unit's PATH, whether
    // or not the unit runs.
    configure("[personas.otto]\nharness = 'claude'\n")?;
    assert!(has("cli-missing otto"));
    node.ask(&["systemctl", "stop", "zeta-otto.service"]);
    assert!(has("cli-missing otto"));
    let cli = "/var/lib/zeta/otto/.local/bin/claude";
    node.sh(&format!("install -D -o zeta-otto /bin/true {cli}")).expect_ok();
    assert!(!has("cli-"));

    // Only a CLI that belongs to the persona can be rolled back.
    configure("[personas.otto]\nharness = 'claude'\nladder = [{ action = 'rollback' }]\n")?;
    for (owner, warns) in [("root", true), ("zeta-otto", false)] {
        node.ask(&["chown", "-R", owner, "/var/lib/zeta/otto/.local/bin"]);
        assert_eq!(fix(&node, "cli-no-rollback", "otto").is_some(), warns, "{owner}");
    }

    // Following the fix closes an open file, and a link to a device gets no command.
    let env = "/etc/zeta-bft/env/otto";
    node.sh(&format!("mkdir -p /etc/zeta-bft/env && ln -sf /dev/null {env}")).expect_ok();
    assert!(!fix(&node, "mode", env).expect("a finding").contains("chmod"));
    node.sh(&format!("rm {env} && install -m 644 /dev/null {env}")).expect_ok();
    follow_doctor(&node, "mode", env, "chmod");

    // While otto is down, let an unrelated exporter take otto's metrics port and answer with HTTP 200.
    let exporter = "read -r _; printf 'HTTP/1.1 200 OK\\r\\n\\r\\nup 1\\n'; timeout 1 cat >/dev/null";
    let listen = ["systemd-socket-activate", "-l", "127.0.0.1:9555", "-a", "--inetd", "/bin/sh", "-c", exporter];
    node.ask(&[&["systemd-run", "--unit=exporter"][..], &listen].concat());
    node.await_until("the exporter", || node.sh("ss -ltn | grep -q :9555").ok());
    configure("[personas.otto]\nwrapper_metrics = '127.0.0.1:9555'\n")?;
    node.ask(&["systemctl", "start", "zeta-otto.service"]);
    assert!(has("scrape-port-taken otto's wrapper"), "{:#?}", errors(&node));

    configure(&format!("[[personas.otto.ladder]]\naction = 'run'\nargv = ['{cli}']\n"))?;
    let found: Vec<_> = errors(&node).into_iter().filter(|error| error.starts_with("rung-writable")).collect();
    assert!(found.len() == 1 && !found[0].contains("chown"), "{found:#?}");
    Ok(())
}

const OTTO: &str = "zeta-otto.service";

pub(super) fn problem(node: &Node, kind: &str, subject: Option<&str>) -> Option<Value> {
    let status: Value = serde_json::from_str(&node.exec(&["zeta-bft", "status", "--json"]).out).expect("a status");
    let mut problems = status["problems"].as_array().expect("problems").iter();
    problems.find(|problem| problem["kind"] == kind && problem["subject"].as_str() == subject).cloned()
}

/// Runs the last command that `advice` names.
#[track_caller]
pub(super) fn run_advice(node: &Node, advice: &str) {
    println!("following: {advice}");
    node.sh(advice.rsplit('`').nth(1).expect("the advice names a command")).expect_ok();
}

/// Waits for a problem whose advice contains `verb`, follows the advice, and waits for the problem to clear.
#[track_caller]
fn follow(node: &Node, kind: &str, subject: Option<&str>, verb: &str) {
    let mut advice = String::new();
    node.await_until(&format!("a problem `{kind}` with the advice `{verb}`"), || {
        advice = problem(node, kind, subject).map(|problem| problem["next_step"].to_string()).unwrap_or_default();
        advice.contains(verb)
    });
    run_advice(node, &advice);
    node.await_until(&format!("`{kind}` is gone"), || problem(node, kind, subject).is_none());
    assert!(!node.unit(OTTO).runs(), "{advice} started otto");
}

/// Waits for a finding whose fix contains `verb`, runs the commands that the fix says to run, and waits for the finding
/// to clear.
#[track_caller]
fn follow_doctor(node: &Node, id: &str, subject: &str, verb: &str) {
    let mut advice = String::new();
    node.await_until(&format!("`{id}` about {subject} with the fix `{verb}`"), || {
        advice = fix(node, id, subject).unwrap_or_default();
        advice.contains(verb)
    });

    println!("following: {advice}");
    for command in advice.split("run `").skip(1).filter_map(|rest| rest.split('`').next()) {
        node.sh(command).expect_ok();
    }
    node.await_until(&format!("`{id}` about {subject} is gone"), || fix(node, id, subject).is_none());
    assert!(!node.unit(OTTO).runs(), "{advice} started otto");
}

fn doctors_fixes_bring_back_stopped_masked_and_disabled_units(node: &Node) {
    const EXECUTOR: &str = "zeta-bft-hand.service";
    // This leaves the socket's file behind.
    const MASK_AND_UNMASK: &str = "mask --now zeta-bft-hand.socket zeta-bft-hand.service \
        && systemctl unmask zeta-bft-hand.socket zeta-bft-hand.service";
    for (command, id, subject, verb) in [
        ("stop zeta-vera", "subject-stopped", "vera", "start"),
        ("mask --now zeta-vera", "subject-stopped", "vera", "unmask"),
        ("mask --runtime --now zeta-vera", "subject-stopped", "vera", "unmask"),
        ("disable --now zeta-vera", "socket-silent", "vera's wrapper", "enable"),
        ("mask --now zeta-bft-agent@lior", "socket-silent", "lior's agent", "unmask"),
        ("disable zeta-bft-agent@lior", "unit-disabled", "zeta-bft-agent@lior.service", "enable"),
        ("mask --runtime zeta-bft.target", "unit-masked", "zeta-bft.target", "unmask"),
        ("mask --now zeta-bft-warden", "socket-silent", "the warden", "unmask"),
        ("mask --now zeta-bft-hand.service", "hand-away", EXECUTOR, "unmask"),
        (MASK_AND_UNMASK, "hand-away", EXECUTOR, "start"),
        ("stop zeta-bft-hand.socket zeta-bft-hand.service", "hand-away", EXECUTOR, "start"),
    ] {
        node.sh(&format!("systemctl {command}")).expect_ok();
        follow_doctor(node, id, subject, &format!("systemctl {verb}"));
    }

    // The socket starts the executor on demand, so neither command reports its stopped service.
    node.ask(&["systemctl", "stop", EXECUTOR]);
    assert_eq!((fix(node, "hand-away", EXECUTOR), problem(node, "executor_down", None)), (None, None));
}

/// Stops the target, and waits for its daemons.
fn stop_everything(node: &Node) {
    node.sh("systemctl stop zeta-bft.target 'zeta-bft-agent@*' zeta-bft-warden zeta-lior zeta-vera").expect_ok();
}

fn the_advice_resolves_each_problem_without_starting_a_stopped_unit(stage: &'static Stage) -> Result<(), Unavailable> {
    let node = Node::healthy_with(stage, &Config::acting())?;
    node.ask(&["systemctl", "stop", OTTO, "zeta-bft-warden.service"]);
    follow(&node, "warden_down", None, "systemctl start");

    node.ask(&["systemctl", "stop", "zeta-bft-hand.socket", "zeta-bft-hand.service"]);
    node.await_until("quorum says so", || node.exec(&["zeta-bft", "quorum"]).out.contains("nothing can be repaired"));
    follow(&node, "executor_down", None, "systemctl start");

    node.ask(&["systemctl", "mask", "--now", "zeta-bft-hand.service"]);
    let advice = "systemctl unmask zeta-bft-hand.service`, then run `systemctl start zeta-bft-hand.socket";
    node.await_until("status says so", || node.exec(&["zeta-bft", "status", "--json"]).out.contains(advice));
    node.sh(&advice.replace("`, then run `", " && ")).expect_ok();
    node.await_until("it is back", || !node.exec(&["zeta-bft", "status", "--json"]).out.contains("executor_down"));

    node.ask(&["systemctl", "stop", "zeta-bft-agent@lior.service"]);
    follow(&node, "agent", None, "systemctl start");
    for (command, verb) in [("stop", "systemctl start"), ("freeze", "systemctl thaw"), ("disable", "systemctl enable")]
    {
        node.ask(&["systemctl", command, "zeta-vera.service"]);
        follow(&node, if command == "disable" { "unknown" } else { "stopped" }, Some("vera"), verb);
    }

    doctors_fixes_bring_back_stopped_masked_and_disabled_units(&node);

    // Hold vera, then suspend its unit with `systemctl freeze`. `status` must notice this itself and advise a thaw,
    // because nothing else detects a freeze during a hold or in observe mode.
    node.sh("zeta-bft hold vera --reason test && systemctl freeze zeta-vera").expect_ok();
    follow(&node, "failing", Some("vera"), "systemctl thaw");

    stop_everything(&node);
    run_advice(&node, errors(&node).iter().find(|error| error.starts_with("not-running")).expect("a finding"));
    node.await_until("three vendors", || node.quorum().view["vendors_live"] == 3);
    assert!(!node.unit(OTTO).runs() && !node.unit("zeta-vera.service").runs());

    // With the target stopped, the first command of `status` starts everything, even a disabled agent.
    node.ask(&["systemctl", "disable", "zeta-bft-agent@lior.service"]);
    stop_everything(&node);
    let mut advice = String::new();
    node.await_until("status names the target", || {
        advice = problem(&node, "warden_down", None).expect("a problem")["next_step"].to_string();
        advice.contains("zeta-bft.target is stopped")
    });
    node.sh(advice.split('`').nth(1).expect("a command")).expect_ok();
    node.await_until("everything runs", || node.quorum().view["vendors_live"] == 3 && node.unit(OTTO).runs());
    node.ask(&["systemctl", "stop", "zeta-vera.service"]);

    // Replace vera's unit with a shell loop. `doctor` must advise only `zeta-bft adopt`, since any other change could
    // kill the loop.
    let unit = "[Service]\nExecStart=/bin/sh -c 'while :; do sleep 1; done'\n[Install]\nWantedBy=multi-user.target\n";
    std::fs::write(node.file("/etc/systemd/system/zeta-vera.service"), unit)?;
    node.sh("systemctl daemon-reload && systemctl start zeta-vera").expect_ok();
    node.await_until("the agents see the loop", || {
        node.exec(&["zeta-bft", "status", "--json"]).out.contains("`zeta-bft adopt`")
    });
    let about_vera: Vec<_> = errors(&node).into_iter().filter(|error| error.contains("zeta-vera.service")).collect();
    assert!(matches!(&about_vera[..], [only] if only.contains("`zeta-bft adopt`")), "{about_vera:#?}");
    let doctor = node.exec(&["zeta-bft", "doctor"]);
    assert!(!doctor.out.contains("edit zeta-vera") && !doctor.out.contains("start zeta-vera"), "{doctor}");
    assert!(doctor.out.contains("warning  mode: page: no page destination"), "{doctor}");
    Ok(())
}
