//! Tests the NixOS rollout script (`deploy/nixos/rollout.sh`), with stand-ins for systemd, the committee and /proc.

use crate::nix::{self};
use serde_json::{Value, json};
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::process::{Command, Output};
use testkit::repository;
use zeta_bft_core::protocol::types::PersonaId;
use zeta_bft_net::exposition::ExpositionFormat;
use zeta_bft_wrapper::WrapperMetrics;

const HAND: &str = "zeta-bft-hand.service";
const WARDEN: &str = "zeta-bft-warden.service";
const AGENTS: [&str; 2] = ["zeta-bft-agent@lior.service", "zeta-bft-agent@otto.service"];
const WRAPPERS: [&str; 2] = ["zeta-otto.service", "zeta-vera.service"];
const ALL: [&str; 6] = [AGENTS[0], AGENTS[1], HAND, WARDEN, WRAPPERS[0], WRAPPERS[1]];
/// The wrappers' metrics addresses.
const OTTO: &str = "127.0.0.1:9475";
const VERA: &str = "127.0.0.1:9476";
/// The seconds that the rollout waits for a shell loop's tick.
const LOOP_PATIENCE: u32 = 5;

/// A stub `systemctl`, controlled by files:
/// * A unit is running if `UNIT/pid` exists.
/// * A restart is logged, copies `UNIT/next` to the process's environment, and runs `UNIT/on-restart` if that exists.
/// * The file `rung` lists a running repair step. The step ends after one query, unless the file `endless` exists.
const SYSTEMCTL: &str = r#"#!/usr/bin/env bash
unit=${@: -1}
if [[ $* == list-units*zeta-bft-agent@* ]]; then
    for unit in "$NODE"/zeta-bft-agent@*; do [ ! -e "$unit/pid" ] || echo "${unit##*/} loaded active running"; done
    exit 0
fi
if [ "$1" = list-units ]; then
    [ ! -e "$NODE/rung" ] || { cat "$NODE/rung"; echo waited >>"$NODE/log"; }
    [ -e "$NODE/endless" ] || rm -f "$NODE/rung"
    exit 0
fi
[ -e "$NODE/$unit/pid" ] || { [ "$1" = show ] && echo 0 && exit 0; echo inactive; exit 3; }
pid=$(cat "$NODE/$unit/pid")
case $1 in
is-active) [[ $* == *--quiet* ]] || echo active ;;
stop) echo "stopped $unit" >>"$NODE/log" ;;
show) echo "$pid" ;;
restart)
    echo "$unit" >>"$NODE/log"
    [ ! -e "$NODE/$unit/broken" ] || { rm "$NODE/$unit/pid"; exit 1; }
    cp "$NODE/$unit/next" "$NODE/proc/$pid/environ"
    [ ! -e "$NODE/$unit/on-restart" ] || . "$NODE/$unit/on-restart"
    ;;
esac
"#;

/// A stub `zeta-bft` that exits with the code in the file named after the subcommand. `quorum` shows agents as live
/// unless they have a file in `unheard`. otto works unless the file `blocker` has a reason, and lior is blocked.
/// `status` lists the file `problems`.
const ZETA: &str = r#"#!/bin/sh
agent() {
    live=true
    [ ! -e "$NODE/unheard/$1" ] || live=false
    printf '{"persona":"%s","live":%s}' "$1" $live
}
case $1 in
status)
    printf '{"problems":%s}' "$(cat "$NODE/problems")"
    set -- quorum
    ;;
quorum)
    printf '{"roster_epoch":7,"personas":[%s,%s,%s],' "$(agent otto)" "$(agent lior)" "$(agent riven)"
    otto='"health":"ok"'
    [ ! -e "$NODE/blocker" ] || otto='"health":"blocked","verdicts":[{"reason":"'$(cat "$NODE/blocker")'"}]'
    echo '"subjects":[{"name":"otto",'"$otto"'},{"name":"lior","health":"blocked"},'
    [ ! -e "$NODE/blocks-vera" ] || echo '{"name":"vera",'"$otto"'},'
    echo '{"name":"otto/agent"},{"name":"lior/agent"}]}'
    ;;
esac
exit "$(cat "$NODE/$1")"
"#;

/// A stub `curl` that logs its arguments and prints the file named after the requested address. If `ADDRESS.then`
/// exists, it becomes the next response.
const CURL: &str = r#"#!/usr/bin/env bash
printf '%s\n' "$*" >>"$NODE/curl-log"
address=${@: -1}
address=${address#http://}
address=${address%/metrics}
cat "$NODE/$address"
[ ! -e "$NODE/$address.then" ] || mv "$NODE/$address.then" "$NODE/$address"
"#;

/// The metrics of a persona's wrapper.
fn scrape(persona: &str, ticking: bool) -> String {
    let metrics = WrapperMetrics::new(&PersonaId::new(persona).unwrap());
    if ticking {
        metrics.tick_began();
    }
    metrics.exposition().render(ExpositionFormat::Text)
}

fn problem(kind: &str, severity: &str, subject: Option<&str>) -> Value {
    json!({ "kind": kind, "severity": severity, "subject": subject, "text": kind })
}

struct Node(tempfile::TempDir);

impl Node {
    /// A healthy committee, all of whose daemons run the old version.
    fn new() -> Self {
        let node = Self(tempfile::tempdir().unwrap());
        for (pid, unit) in ALL.into_iter().enumerate() {
            node.write(&format!("{unit}/pid"), &(pid + 100).to_string());
            node.write(&format!("{unit}/next"), "A=b\0ZETA_BFT_GENERATION=new\0");
            node.write(&format!("proc/{}/environ", pid + 100), "ZETA_BFT_GENERATION=old\0");
        }
        node.write("quorum", "0");
        node.write("problems", "[]");
        node.write("check-config", "0");
        node.write(OTTO, &scrape("otto", false));
        node.write(VERA, &scrape("vera", false));
        node.program("systemctl", SYSTEMCTL);
        node.program("zeta-bft", ZETA);
        node.program("curl", CURL);
        node.program("ss", "#!/bin/sh\ncat \"$NODE/sockets\"\n");
        node
    }

    fn path(&self) -> &Path {
        self.0.path()
    }

    fn write(&self, name: &str, text: &str) {
        let path = self.path().join(name);
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(path, text).unwrap();
    }

    fn program(&self, name: &str, text: &str) {
        self.write(&format!("bin/{name}"), text);
        let file = self.path().join("bin").join(name);
        std::fs::set_permissions(file, std::fs::Permissions::from_mode(0o755)).unwrap();
    }

    fn make_old(&self, unit: &str) {
        let pid = std::fs::read_to_string(self.path().join(unit).join("pid")).unwrap();
        self.write(&format!("proc/{pid}/environ"), "ZETA_BFT_GENERATION=old\0");
    }

    /// Gives otto's main process one child with this name.
    fn set_ottos_child(&self, name: &str) {
        self.write("proc/104/task/104/children", "4711 ");
        self.write("proc/4711/comm", &format!("{name}\n"));
    }

    /// Makes otto's main process a shell loop, which the module did not start.
    fn make_otto_a_loop(&self) {
        self.write("proc/104/environ", "HOME=/home/zeta\0");
    }

    /// Makes both personas sleeping shell loops, whose health the warden does not know.
    fn make_both_loops(&self) {
        for pid in [104, 105] {
            self.write(&format!("proc/{pid}/environ"), "HOME=/home/zeta\0");
            self.write(&format!("proc/{pid}/task/{pid}/children"), "");
        }

        let unknown = ["otto", "vera"].map(|name| problem("unknown", "warning", Some(name)));
        self.write("problems", &json!(unknown).to_string());
        self.program("zeta-bft", &ZETA.replace(r#""health":"ok""#, r#""health":"unknown""#));
    }

    fn roll_out(&self) -> Output {
        self.roll_out_at(OTTO, 60)
    }

    /// Makes these the node's problems once `unit` has been restarted.
    fn set_problems_after(&self, unit: &str, problems: &[Value]) {
        self.write(&format!("{unit}/on-restart"), &format!("echo '{}' >\"$NODE/problems\"", json!(problems)));
    }

    /// Runs `rollout.sh`. `otto` is the address at which that wrapper listens, and `patience` is how many seconds to
    /// wait for running ticks to end.
    fn roll_out_at(&self, otto: &str, patience: u32) -> Output {
        let socket = |address, pid| format!("LISTEN 0 128 {address} *:* users:((\"zeta-bft\",pid={pid},fd=9))\n");
        self.write("sockets", &(socket(otto, 104) + &socket(VERA, 105)));

        let path = format!("{}:{}", self.path().join("bin").display(), std::env::var("PATH").unwrap());
        Command::new("bash")
            .arg(repository().join("deploy/nixos/rollout.sh"))
            .args([
                format!("hand,{HAND},new"),
                format!("warden,{WARDEN},new"),
                format!("agent,{},new", AGENTS[0]),
                format!("agent,{},new", AGENTS[1]),
                format!("wrap,{},new,otto", WRAPPERS[0]),
                format!("wrap,{},new,vera", WRAPPERS[1]),
            ])
            .env("PATH", path)
            .env("NODE", self.path())
            .env("ZETA_BFT_ROLLOUT_PROC", self.path().join("proc"))
            .env("ZETA_BFT_ROLLOUT_CONFIG", self.path().join("config"))
            .env("ZETA_BFT_ROLLOUT_FAILURE", self.path().join("failure"))
            .env("ZETA_BFT_ROLLOUT_PATIENCE", "1")
            .env("ZETA_BFT_ROLLOUT_TICK", patience.to_string())
            .env("ZETA_BFT_ROLLOUT_LOOP", LOOP_PATIENCE.to_string())
            .env("ZETA_BFT_ROLLOUT_RUNG", "1")
            .env("ZETA_BFT_ROLLOUT_PAUSE", "0.05")
            .output()
            .unwrap()
    }

    fn restarted(&self) -> Vec<String> {
        let log = std::fs::read_to_string(self.path().join("log")).unwrap_or_default();
        log.lines().map(str::to_owned).collect()
    }
}

#[track_caller]
fn ended(output: &Output, says: &str) {
    let error = String::from_utf8_lossy(&output.stderr);
    assert!(!output.status.success(), "{output:?}");
    assert!(error.contains("stopped: ") && error.contains(says), "{error}");
}

#[test]
fn a_rollout_restarts_old_daemons_in_order_and_no_others() {
    let node = Node::new();
    let output = node.roll_out();
    assert!(output.status.success(), "{output:?}");
    assert_eq!(node.restarted(), ALL);
    let again = node.roll_out();
    assert!(again.status.success(), "{again:?}");
    assert_eq!(node.restarted().len(), 6, "what is new is left alone");
}

#[test]
fn a_degraded_committee_at_boot_does_not_fail_the_rollout() {
    let node = Node::new();
    node.write("quorum", "1");
    for pid in 100..100 + ALL.len() {
        node.write(&format!("proc/{pid}/environ"), "ZETA_BFT_GENERATION=new\0");
    }
    let output = node.roll_out();
    assert!(output.status.success(), "{output:?}");
    assert_eq!(node.restarted(), [""; 0]);
}

#[test]
fn only_worse_health_than_before_fails_the_rollout() {
    let clock = problem("repair", "warning", Some("otto"));
    let disk = problem("disk_full", "error", None);
    let ticks = problem("ticks_fail", "warning", Some("otto"));
    let broken = problem("no_good_tick", "error", Some("otto"));
    let harmless = vec![
        problem("pressure", "error", Some("k3s")),
        problem("failing", "error", Some("lior")),
        problem("starting", "notice", Some("otto")),
        problem("stopped", "warning", Some("otto")),
    ];

    for (before, after, failure) in [
        (vec![clock.clone(), disk.clone(), ticks], vec![clock.clone(), disk.clone(), broken.clone()], None),
        (vec![], harmless, None),
        (vec![disk.clone()], vec![disk.clone(), broken], Some("than before: no_good_tick.")),
        (vec![clock.clone()], vec![clock, disk], Some("than before: disk_full.")),
    ] {
        let node = Node::new();
        node.write("quorum", "1");
        node.write("problems", &json!(before).to_string());
        node.set_problems_after(WARDEN, &after);

        let output = node.roll_out();
        match failure {
            Some(text) => ended(&output, text),
            None => assert!(output.status.success(), "{output:?}"),
        }
        assert_eq!(node.restarted(), ALL);
    }
}

#[test]
fn a_disk_that_was_full_before_may_block_a_subject_during_the_rollout() {
    let disk = problem("disk_full", "error", None);
    for (reason, succeeds) in [("disk_full", true), ("auth", false)] {
        let node = Node::new();
        node.write("problems", &json!([disk]).to_string());
        node.set_problems_after(WARDEN, &[disk.clone(), problem("blocked", "warning", Some("otto"))]);
        node.write(&format!("{HAND}/on-restart"), &format!("echo {reason} >\"$NODE/blocker\"\n"));

        let output = node.roll_out();
        assert_eq!(output.status.success(), succeeds, "{output:?}");
    }
}

#[test]
fn a_rollout_starts_nothing_that_was_stopped() {
    let node = Node::new();
    std::fs::remove_file(node.path().join(AGENTS[0]).join("pid")).unwrap();
    let output = node.roll_out();
    assert!(output.status.success(), "{output:?}");
    assert_eq!(node.restarted(), [AGENTS[1], HAND, WARDEN, WRAPPERS[0], WRAPPERS[1]]);
}

#[test]
fn a_rollout_waits_for_a_running_repair_step() {
    for endless in [false, true] {
        let node = Node::new();
        node.write("rung", "zeta-bft-rung@k3s-1.service loaded activating start a step\n");
        if endless {
            node.write("endless", "");
        }
        let output = node.roll_out();
        assert!(output.status.success(), "{output:?}");
        assert!(String::from_utf8_lossy(&output.stdout).contains("a repair step is running"), "{output:?}");
        let log = node.restarted();
        let hand = log.iter().position(|line| line == HAND).unwrap();
        assert_eq!(log[hand - 1], "waited", "it was looked for before the hand was restarted");
        assert_eq!(log.into_iter().filter(|line| line != "waited").collect::<Vec<_>>(), ALL);
    }
}

#[test]
fn a_daemon_that_does_not_come_back_ends_the_rollout() {
    let node = Node::new();
    node.write(&format!("{}/broken", AGENTS[0]), "");
    ended(&node.roll_out(), "failed to restart");
    assert_eq!(node.restarted(), [AGENTS[0]], "otto's agent keeps running as it was");
}

#[test]
fn a_committee_that_gets_worse_ends_the_rollout() {
    for unheard in ["lior", "otto"] {
        let node = Node::new();
        let silence = format!("mkdir \"$NODE/unheard\"; touch \"$NODE/unheard/{unheard}\"\n");
        node.write(&format!("{}/on-restart", AGENTS[0]), &silence);
        ended(&node.roll_out(), "an agent stopped reporting");
        // The first rollout failed after restarting lior's agent. A second one must fail too. If lior's agent is the
        // silent one, it must restart nothing more. If otto's is, it restarts that agent and then fails.
        ended(
            &node.roll_out(),
            if unheard == "lior" { "does not report to the warden" } else { "an agent stopped reporting" },
        );
        assert_eq!(node.restarted()[0], AGENTS[0]);
        assert_eq!(node.restarted().len(), if unheard == "lior" { 1 } else { 2 });
    }
}

/// During the rollout some agents already have the new policy, so the old warden does not count their votes.
#[test]
fn a_rollout_that_loses_the_quorum_continues_to_the_warden() {
    let node = Node::new();
    let silence = "mkdir \"$NODE/unheard\"; touch \"$NODE/unheard/otto\"; echo 2 >\"$NODE/quorum\"\n";
    node.write(&format!("{}/on-restart", AGENTS[1]), silence);
    node.set_problems_after(WARDEN, &[problem("no_quorum", "error", None)]);
    ended(&node.roll_out(), "less healthy than before: no_quorum");
    assert_eq!(node.restarted()[..4], [AGENTS[0], AGENTS[1], HAND, WARDEN]);
}

#[test]
fn a_silent_warden_ends_the_rollout_before_any_agent() {
    let node = Node::new();
    node.write("quorum", "3");
    node.write("proc/102/environ", "ZETA_BFT_GENERATION=new\0");
    node.write("proc/103/environ", "ZETA_BFT_GENERATION=new\0");
    ended(&node.roll_out(), "the warden does not answer");
    assert_eq!(node.restarted(), [""; 0]);
}

#[test]
fn a_failed_configuration_check_restarts_nothing() {
    let node = Node::new();
    node.write("check-config", "1");
    ended(&node.roll_out(), "Fix the error above");
    assert_eq!(node.restarted(), [""; 0]);

    let failure = node.path().join("failure");
    assert!(std::fs::read_to_string(&failure).unwrap().starts_with("nothing was restarted."));
    node.write("check-config", "0");
    assert!(node.roll_out().status.success() && !failure.exists());
}

/// The old warden would refuse agents that have the new roster.
#[test]
fn with_a_new_roster_the_warden_restarts_before_the_agents() {
    let node = Node::new();
    node.write("config/roster.7", "");
    let output = node.roll_out();
    assert!(output.status.success(), "{output:?}");
    assert_eq!(node.restarted()[..3], [HAND, WARDEN, AGENTS[0]]);
}

#[test]
fn the_agent_of_a_removed_persona_is_stopped() {
    let node = Node::new();
    node.write("zeta-bft-agent@riven.service/pid", "1");
    // The warden still hears the stopped agent for a moment.
    node.write(&format!("{}/on-restart", AGENTS[0]), "mkdir \"$NODE/unheard\"; touch \"$NODE/unheard/riven\"\n");

    let output = node.roll_out();
    assert!(output.status.success(), "{output:?}");
    assert_eq!(node.restarted()[0], "stopped zeta-bft-agent@riven.service");
}

/// A new build can change the policy without any config edit, by changing a default. The votes of restarted agents then
/// don't count until the warden restarts too.
#[test]
fn a_rollout_tolerates_lost_votes_during_a_policy_change() {
    let node = Node::new();
    for (unit, quorum) in [(AGENTS[0], 1), (AGENTS[1], 2), (WARDEN, 0)] {
        node.write(&format!("{unit}/on-restart"), &format!("echo {quorum} >\"$NODE/quorum\"\n"));
    }
    let output = node.roll_out();
    assert!(output.status.success(), "{output:?}");
    assert_eq!(node.restarted(), ALL);
}

#[test]
fn a_wrapper_is_restarted_between_two_ticks_only() {
    let node = Node::new();
    node.write(OTTO, &scrape("otto", true));
    node.write(&format!("{OTTO}.then"), &scrape("otto", false));
    let output = node.roll_out();
    assert!(output.status.success(), "{output:?}");
    let order = [AGENTS[0], AGENTS[1], HAND, WARDEN, WRAPPERS[1], WRAPPERS[0]];
    assert_eq!(node.restarted(), order, "whoever is between two ticks is next");
}

/// The rollout script finds the wrapper idle, checks the committee's health, and then restarts the wrapper. A tick can
/// start during the health check, which is slow if the committee is degraded, for example by an exhausted quota.
#[test]
fn a_tick_that_starts_after_the_first_check_is_not_interrupted() {
    let node = Node::new();
    node.write("quorum", "1");
    node.write(&format!("{OTTO}.then"), &scrape("otto", true));
    let output = node.roll_out_at(OTTO, 1);
    assert!(String::from_utf8_lossy(&output.stderr).contains("SKIPPED zeta-otto.service"), "{output:?}");
    assert_eq!(node.restarted(), [AGENTS[0], AGENTS[1], HAND, WARDEN, WRAPPERS[1]]);
}

#[test]
fn another_personas_metrics_do_not_allow_a_wrappers_restart() {
    let node = Node::new();
    node.write(OTTO, &scrape("lior", false));
    let output = node.roll_out_at(OTTO, 0);
    assert!(String::from_utf8_lossy(&output.stderr).contains("SKIPPED zeta-otto.service"), "{output:?}");
    assert_eq!(node.restarted(), [AGENTS[0], AGENTS[1], HAND, WARDEN, WRAPPERS[1]]);
}

#[test]
fn a_wrapper_is_found_on_its_previous_port() {
    let before = "127.0.0.1:9474";
    for ticking in [false, true] {
        let node = Node::new();
        node.write(OTTO, &scrape("lior", !ticking));
        node.write(before, &scrape("otto", ticking));
        node.roll_out_at("0.0.0.0:9474", 0);
        assert_eq!(node.restarted().contains(&WRAPPERS[0].to_owned()), !ticking, "its own word counts");
    }
}

#[test]
fn an_endless_tick_does_not_block_other_wrappers_restarts() {
    let idle = scrape("otto", false);
    let unclear = idle.replace("zeta_bft_tick_running 0\n", "zeta_bft_tick_running 0.5\n");
    assert_ne!(unclear, idle);
    for forever in [scrape("otto", true), String::new(), unclear] {
        let node = Node::new();
        node.write(OTTO, &forever);
        let output = node.roll_out_at(OTTO, 1);
        let error = String::from_utf8_lossy(&output.stderr);
        assert!(!output.status.success(), "{output:?}");
        assert!(error.starts_with("SKIPPED zeta-otto.service: "), "{error}");
        assert!(error.contains("stopped: still outdated: zeta-otto.service."), "{error}");
        assert_eq!(node.restarted(), [AGENTS[0], AGENTS[1], HAND, WARDEN, WRAPPERS[1]]);
    }
}

#[test]
fn a_unit_that_fails_during_the_rollout_is_left_alone() {
    let node = Node::new();
    // Make otto's wrapper fail midway: the rollout script has already seen it running, and is waiting for the
    // committee.
    let fails = "if [ -e \"$NODE/curl-log\" ]; then rm -f \"$NODE/zeta-otto.service/pid\"; fi\n";
    node.program("zeta-bft", &ZETA.replace("case $1", &format!("{fails}case $1")));
    let output = node.roll_out();
    assert!(output.status.success(), "{output:?}");
    assert!(String::from_utf8_lossy(&output.stdout).contains("zeta-otto.service is not running"), "{output:?}");
    assert_eq!(node.restarted(), [AGENTS[0], AGENTS[1], HAND, WARDEN, WRAPPERS[1]]);
}

/// A persona controls the file `metrics` in its runtime directory, so the rollout script, which runs as root, must
/// never open that file.
#[test]
fn a_hostile_metrics_file_is_neither_read_nor_waited_for() {
    let node = Node::new();
    let directory = node.path().join("run/wrap-otto");
    std::fs::create_dir_all(&directory).unwrap();
    let metrics = directory.join("metrics");
    node.write("secret", "this-is-a-key");

    for hostile in ["symlink", "fifo"] {
        match hostile {
            "symlink" => std::os::unix::fs::symlink(node.path().join("secret"), &metrics).unwrap(),
            _ => {
                std::fs::remove_file(&metrics).unwrap();
                let made = Command::new("mkfifo").arg(&metrics).status().unwrap();
                assert!(made.success());
            }
        }

        let output = node.roll_out();
        assert!(output.status.success(), "{hostile}: {output:?}");
        let asked = std::fs::read_to_string(node.path().join("curl-log")).unwrap();
        assert!(!format!("{asked}{output:?}").contains("this-is-a-key"), "{hostile}: {asked}");
        node.make_old(WRAPPERS[0]);
    }

    assert_eq!(node.restarted().len(), 7, "both times it was rolled out to the end");
    let asked = std::fs::read_to_string(node.path().join("curl-log")).unwrap();
    for line in asked.lines() {
        assert!([OTTO, VERA].iter().any(|address| line.ends_with(&format!(" http://{address}/metrics"))), "{line}");
        for word in ["--disable", "--noproxy *", "--proto =http", "--max-redirs 0", "--max-time 5", "--max-filesize "] {
            assert!(line.contains(word), "{line}");
        }
        assert!(!line.contains("--location"), "{line}");
    }

    let script = std::fs::read_to_string(repository().join("deploy/nixos/rollout.sh")).unwrap();
    assert!(!script.contains("/run/"), "the script has no business below /run");
}

#[test]
fn an_endless_metrics_response_is_cut_off() {
    let node = Node::new();
    let endless =
        "#!/usr/bin/env bash\ncase $* in *9475*) exec cat /dev/zero ;; *) cat \"$NODE/127.0.0.1:9476\" ;; esac\n";
    node.program("curl", endless);
    let output = node.roll_out_at(OTTO, 0);
    assert!(String::from_utf8_lossy(&output.stderr).contains("SKIPPED zeta-otto.service"), "{output:?}");
    assert_eq!(node.restarted(), [AGENTS[0], AGENTS[1], HAND, WARDEN, WRAPPERS[1]]);
}

#[test]
fn a_wrapper_without_a_metrics_port_is_restarted_when_it_has_no_child() {
    for children in ["", "4711 "] {
        let node = Node::new();
        node.write("proc/104/task/104/children", "");
        node.write("proc/104/task/110/children", children);

        node.roll_out_at("", 0);
        assert_eq!(node.restarted().contains(&WRAPPERS[0].to_owned()), children.is_empty());
    }
}

#[test]
fn a_shell_loop_is_replaced_while_it_sleeps() {
    for (is_loop, child, is_restarted) in [(true, "sleep", true), (true, "claude", false), (false, "sleep", false)] {
        let node = Node::new();
        node.set_ottos_child(child);
        if is_loop {
            node.make_otto_a_loop();
        }

        node.roll_out_at("", 0);
        assert_eq!(node.restarted().contains(&WRAPPERS[0].to_owned()), is_restarted, "{is_loop}, {child}");
    }
}

#[test]
fn a_shell_loop_whose_tick_never_ends_is_replaced_too() {
    let node = Node::new();
    node.make_otto_a_loop();
    node.set_ottos_child("claude");

    let output = node.roll_out_at("", 60);
    assert!(output.status.success(), "{output:?}");
    assert_eq!(node.restarted()[4..], [WRAPPERS[1], WRAPPERS[0]]);
}

#[test]
fn the_first_wrapper_that_fails_in_place_of_a_loop_ends_the_rollout() {
    for kind in ["no_good_tick", "blocked", "unknown"] {
        let node = Node::new();
        node.make_both_loops();
        node.set_problems_after(WRAPPERS[0], &[problem(kind, "warning", Some("otto"))]);
        node.set_problems_after(WRAPPERS[1], &[problem(kind, "warning", Some("vera"))]);

        ended(&node.roll_out(), "otto does not work since its wrapper replaced its loop");
        assert_eq!(node.restarted(), ALL[..5], "{kind}: vera's loop still runs");

        ended(&node.roll_out(), "vera does not work since its wrapper replaced its loop");
        assert_eq!(node.restarted(), ALL, "{kind}: a second rollout goes on, and checks the last loop too");
    }
}

#[test]
fn a_loop_that_was_logged_out_does_not_hold_up_the_others() {
    for (reason, goes_on) in [("auth", true), ("quota", true), ("setup", false)] {
        let node = Node::new();
        node.make_both_loops();
        let blocked = json!([problem("blocked", "warning", Some("otto"))]);
        let block = format!("echo {reason} >\"$NODE/blocker\"; echo '{blocked}' >\"$NODE/problems\"");
        node.write(&format!("{}/on-restart", WRAPPERS[0]), &block);

        let output = node.roll_out();
        assert_eq!(output.status.success(), goes_on, "{reason}: {output:?}");
        assert_eq!(node.restarted(), ALL[..if goes_on { 6 } else { 5 }], "{reason}");
    }
}

#[test]
fn a_move_that_logs_every_persona_out_ends_at_the_second() {
    let node = Node::new();
    node.make_both_loops();
    node.write(&format!("{}/on-restart", WRAPPERS[0]), "echo auth >\"$NODE/blocker\"");
    node.write(&format!("{}/on-restart", WRAPPERS[1]), ": >\"$NODE/blocks-vera\"");

    ended(&node.roll_out(), "vera does not work since its wrapper replaced its loop");
}

#[test]
fn the_last_check_counts_a_former_loop_as_having_worked() {
    let starting = problem("starting", "notice", Some("otto"));
    let failed = problem("no_good_tick", "error", Some("otto"));

    for (at_the_end, is_failure) in [(starting.clone(), false), (failed, true)] {
        let node = Node::new();
        node.make_both_loops();
        node.set_problems_after(WRAPPERS[0], &[starting.clone(), problem("unknown", "warning", Some("vera"))]);
        node.set_problems_after(WRAPPERS[1], &[at_the_end]);

        let output = node.roll_out();
        if is_failure {
            ended(&output, "than before: no_good_tick.");
        } else {
            assert!(output.status.success(), "{output:?}");
        }
        assert_eq!(node.restarted(), ALL);
    }
}

#[test]
fn the_rollout_waits_as_long_as_the_largest_tick_limit() {
    for (limit, for_loops, for_wrappers) in [("500ms", "1800", "7200"), ("090m", "5400", "10800")] {
        let node =
            nix::node(&format!(r#"{{ zeta.bft = {{ active = true; personas.otto.tickLimit = "{limit}"; }}; }}"#));
        let environment = &node.service("zeta-bft-rollout")["environment"];

        assert_eq!(environment["ZETA_BFT_ROLLOUT_LOOP"], for_loops);
        assert_eq!(environment["ZETA_BFT_ROLLOUT_TICK"], for_wrappers);
    }
}

#[test]
fn only_loopback_addresses_are_scraped() {
    for address in
        ["10.1.2.3:9475", "example.org:9475", "127.0.0.1:9475@example.org:80", "127.0.0.1.example.org:80", ""]
    {
        let node = Node::new();
        let output = node.roll_out_at(address, 0);
        assert!(String::from_utf8_lossy(&output.stderr).contains("SKIPPED zeta-otto.service"), "{output:?}");
        let asked = std::fs::read_to_string(node.path().join("curl-log")).unwrap();
        assert!(asked.lines().all(|line| line.ends_with(&format!("http://{VERA}/metrics"))), "{address}: {asked}");
    }
}
