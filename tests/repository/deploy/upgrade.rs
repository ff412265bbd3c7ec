//! Tests the package's `postinst` on an upgrade, with shell scripts as stand-ins for systemd and the committee.

use crate::shipped::{read, text};
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::process::{Command, Output};
use zeta_bft_net::v1::{PersonaView, QuorumView};

const AGENTS: [&str; 3] = ["zeta-bft-agent@lior.service", "zeta-bft-agent@otto.service", "zeta-bft-agent@vera.service"];
const HAND: &str = "zeta-bft-hand.service";
const WARDEN: &str = "zeta-bft-warden.service";
const RUNG: &str = "zeta-bft-rung@k3s-1.service";

/// A stub `systemctl`. Each unit's state is in the file `units/NAME`.
const SYSTEMCTL: &str = r#"#!/bin/sh
for last; do :; done
case "$*" in
*is-active*) [ "$(cat "$NODE/units/$last" 2>/dev/null)" = active ] ;;
*ExecMainStatus*) cat "$NODE/exit-status/$last" 2>/dev/null ;;
start\ *) echo "$last" >>"$NODE/started" ;;
*list-units*)
    states=${*#*--state=}
    cd "$NODE/units"
    for unit in *; do
        state=$(cat "$unit")
        for pattern; do
            case ,${states%% *}, in *,$state,*) case $unit in $pattern) echo "$unit loaded $state x" ;; esac ;; esac
        done
    done
    ;;
esac
"#;

/// A stub `deb-systemd-invoke` that logs each restart. A unit fails to start if `broken/UNIT` exists. `after/UNIT`, if
/// it exists, is run after the restart.
const INVOKE: &str = r#"#!/bin/sh
echo "$2" >>"$NODE/log"
if [ -e "$NODE/broken/$2" ]; then
    echo activating >"$NODE/units/$2"
    exit 1
fi
echo active >"$NODE/units/$2"
if [ -e "$NODE/after/$2" ]; then . "$NODE/after/$2"; fi
"#;

/// A stub `zeta-bft`. Its `quorum` command shows each running agent as live, unless `unheard/UNIT` exists. The exit
/// code comes from the file `quorum` if it exists, and is otherwise the number of stopped agents.
const ZETA: &str = r#"#!/bin/sh
[ ! -e "$NODE/fails/$1" ] || exit 1
[ "$1" = quorum ] || exit 0
cd "$NODE/units"
view=$(cat "$NODE/view")
for unit in $(grep -Lx active zeta-bft-agent@*) $(ls "$NODE/unheard"); do
    name=${unit#*@}
    view=$(printf '%s' "$view" | sed "s/\(\"${name%.service}\",\"vendor\":\"[a-z]*\",\"live\":\)true/\1false/")
done
printf '%s\n' "$view"
[ ! -e "$NODE/quorum" ] || exit "$(cat "$NODE/quorum")"
exit "$(grep -Lx active zeta-bft-agent@* | wc -l)"
"#;

struct Node(tempfile::TempDir);

impl Node {
    /// A healthy committee of three on the old build.
    fn new() -> Self {
        let node = Self(tempfile::tempdir().unwrap());
        for unit in AGENTS.iter().chain(&[HAND, WARDEN]) {
            node.write(&format!("units/{unit}"), "active\n");
        }
        let personas = ["lior", "otto", "vera"].map(|name| PersonaView {
            persona: name.into(),
            vendor: "vendor".into(),
            live: true,
            ..PersonaView::default()
        });
        let view = QuorumView { personas: personas.into(), ..QuorumView::default() };
        node.write("view", &serde_json::to_string(&view).unwrap());
        std::fs::create_dir(node.path().join("unheard")).unwrap();
        node.write("etc/zeta-bft/roster", "");
        node.write("run/systemd/system/x", "");
        for (name, program) in [("systemctl", SYSTEMCTL), ("deb-systemd-invoke", INVOKE), ("zeta-bft", ZETA)] {
            node.program(name, program);
        }
        for name in ["systemd-sysusers", "systemd-tmpfiles", "sleep"] {
            node.program(name, "#!/bin/sh\n");
        }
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

    /// Runs `postinst configure OLD-VERSION` with its paths moved into this node's directory.
    fn upgrade(&self) -> Output {
        let root = self.path().display();
        let mut script = read("debian/postinst");
        for place in [" /run/systemd/system", " /etc/zeta-bft/roster", "/etc/polkit-1/rules.d"] {
            assert!(script.contains(place), "{place}");
            let (space, path) = place.split_at(place.find('/').unwrap());
            script = script.replace(place, &format!("{space}{root}{path}"));
        }
        self.write("postinst", &script);
        let path = format!("{root}/bin:{}", std::env::var("PATH").unwrap());
        let mut shell = Command::new("sh");
        shell.arg(self.path().join("postinst")).args(["configure", "0.0.1"]);
        shell.env("PATH", path).env("NODE", self.path()).output().unwrap()
    }

    fn restarted(&self) -> Vec<String> {
        let log = std::fs::read_to_string(self.path().join("log")).unwrap_or_default();
        log.lines().map(str::to_owned).collect()
    }
}

/// Asserts that the upgrade stopped at the unit `at` and printed how to restart the units in `left`. The script must
/// still exit 0, or apt would retry it later.
#[track_caller]
fn stopped(output: &Output, at: &str, left: &[&str]) {
    let said = text(&output.stderr);
    assert!(output.status.success(), "{output:?}");
    assert!(said.contains(at), "{said}");
    for unit in left {
        assert!(said.contains(&format!("systemctl restart {unit}\n")), "how to go on with {unit}: {said}");
    }
}

#[test]
fn an_upgrade_restarts_the_agents_then_the_executor_and_the_warden() {
    let node = Node::new();
    let output = node.upgrade();
    assert!(output.status.success(), "{output:?}");
    assert_eq!(node.restarted(), [&AGENTS[..], &[HAND, WARDEN]].concat());
    assert!(!text(&output.stderr).contains("old build"), "{output:?}");
}

/// During the upgrade some agents already have the new policy, so the old warden does not count their votes.
#[test]
fn an_upgrade_still_restarts_the_warden_if_restarting_the_agents_loses_the_quorum() {
    let node = Node::new();
    node.write(&format!("after/{}", AGENTS[1]), "touch \"$NODE/unheard/$2\"; echo 2 >\"$NODE/quorum\"\n");
    let output = node.upgrade();
    assert!(text(&output.stderr).contains("did not come back"), "{output:?}");
    assert_eq!(node.restarted(), [&AGENTS[..], &[HAND, WARDEN]].concat());
}

#[test]
fn an_upgrade_waits_for_a_running_repair_step() {
    let node = Node::new();
    node.write(&format!("units/{RUNG}"), "activating\n");
    node.program(
        "sleep",
        &format!(
            "#!/bin/sh\n[ $1 = 10 ] || exit 0\necho waited >>\"$NODE/log\"\necho inactive >\"$NODE/units/{RUNG}\"\n"
        ),
    );
    let output = node.upgrade();
    assert!(output.status.success() && text(&output.stdout).contains(RUNG), "{output:?}");
    assert_eq!(node.restarted(), [&AGENTS[..], &["waited", HAND, WARDEN]].concat());
    // The upgrade must not wait forever for a repair step that never ends.
    let node = Node::new();
    node.write(&format!("units/{RUNG}"), "activating\n");
    assert!(node.upgrade().status.success());
    assert_eq!(node.restarted(), [&AGENTS[..], &[HAND, WARDEN]].concat());
}

/// An operator may stop the executor to prevent a repair.
#[test]
fn an_executor_stopped_during_the_upgrade_stays_stopped() {
    let node = Node::new();
    node.write(&format!("units/{RUNG}"), "activating\n");
    let stop = format!("#!/bin/sh\n[ $1 = 10 ] || exit 0\ncd \"$NODE/units\"\necho inactive | tee {HAND} >{RUNG}\n");
    node.program("sleep", &stop);
    let output = node.upgrade();
    assert!(output.status.success(), "{output:?}");
    assert_eq!(node.restarted(), [&AGENTS[..], &[WARDEN]].concat());
}

#[test]
fn an_upgrade_stops_at_an_agent_that_fails_to_start() {
    let node = Node::new();
    for agent in AGENTS {
        node.write(&format!("broken/{agent}"), "");
    }
    stopped(&node.upgrade(), AGENTS[0], &[AGENTS[1], AGENTS[2], HAND, WARDEN]);
    assert_eq!(node.restarted(), [AGENTS[0]]);
    // A second attempt starts with the agent that is down, and stops there too.
    stopped(&node.upgrade(), AGENTS[0], &[AGENTS[1], AGENTS[2], HAND, WARDEN]);
    assert_eq!(node.restarted(), [AGENTS[0], AGENTS[0]]);
}

#[test]
fn an_upgrade_starts_with_the_agent_that_is_down() {
    let node = Node::new();
    node.write(&format!("units/{}", AGENTS[2]), "activating\n");
    for agent in AGENTS {
        node.write(&format!("broken/{agent}"), "");
    }
    stopped(&node.upgrade(), AGENTS[2], &[AGENTS[0], AGENTS[1], HAND, WARDEN]);
    assert_eq!(node.restarted(), [AGENTS[2]]);
}

#[test]
fn an_upgrade_stops_at_an_executor_that_fails_to_start() {
    let node = Node::new();
    node.write(&format!("broken/{HAND}"), "");
    stopped(&node.upgrade(), HAND, &[WARDEN]);
    assert_eq!(node.restarted(), [&AGENTS[..], &[HAND]].concat());
}

/// The upgrade must check that each agent is live. The exit code of `quorum` does not reveal a silent agent if the
/// committee was already degraded, for example by a quota.
#[test]
fn an_upgrade_stops_at_an_agent_that_runs_but_does_not_report() {
    let node = Node::new();
    node.write("quorum", "1");
    for agent in AGENTS {
        node.write(&format!("after/{agent}"), &format!(": >\"$NODE/unheard/{agent}\""));
    }
    stopped(&node.upgrade(), AGENTS[0], &[AGENTS[1], AGENTS[2], HAND, WARDEN]);
    assert_eq!(node.restarted(), [AGENTS[0]]);
    // A second upgrade attempt must stop at the same agent.
    stopped(&node.upgrade(), AGENTS[0], &[AGENTS[1], AGENTS[2], HAND, WARDEN]);
    assert_eq!(node.restarted(), [AGENTS[0], AGENTS[0]]);
}

#[test]
fn an_upgrade_stops_if_another_agent_stops_reporting() {
    let node = Node::new();
    node.write(&format!("after/{}", AGENTS[1]), &format!(": >\"$NODE/unheard/{}\"", AGENTS[0]));
    node.write("quorum", "1");
    stopped(&node.upgrade(), AGENTS[1], &[AGENTS[2], HAND, WARDEN]);
    assert_eq!(node.restarted(), AGENTS[..2]);
}

/// Agents that already have the new policy do not vote until the warden has it too. The upgrade must not wait for their
/// votes.
#[test]
fn an_upgrade_still_restarts_the_warden_if_the_new_agents_have_a_different_policy() {
    let node = Node::new();
    for (agent, code) in AGENTS.iter().zip([1, 2, 2]) {
        node.write(&format!("after/{agent}"), &format!("echo {code} >\"$NODE/quorum\""));
    }
    node.write(&format!("after/{WARDEN}"), "rm \"$NODE/quorum\"");
    let output = node.upgrade();
    assert!(output.status.success() && !text(&output.stderr).contains("old build"), "{output:?}");
    assert_eq!(node.restarted(), [&AGENTS[..], &[HAND, WARDEN]].concat());
}

/// A quarantined agent has no vote and is never shown as live, so the upgrade must not wait for it.
#[test]
fn a_quarantined_agent_does_not_block_an_upgrade() {
    let node = Node::new();
    let view = std::fs::read_to_string(node.path().join("view")).unwrap();
    node.write("view", &view.replacen(r#""live":true,"quarantined":false"#, r#""live":false,"quarantined":true"#, 1));
    node.write("quorum", "1");
    let output = node.upgrade();
    assert!(output.status.success() && !text(&output.stderr).contains("old build"), "{output:?}");
    assert_eq!(node.restarted(), [&AGENTS[..], &[HAND, WARDEN]].concat());
}

#[test]
fn a_degraded_committee_is_still_upgraded() {
    let node = Node::new();
    node.write("quorum", "1");
    let output = node.upgrade();
    assert!(output.status.success(), "{output:?}");
    assert_eq!(node.restarted(), [&AGENTS[..], &[HAND, WARDEN]].concat());
}

#[test]
fn an_upgrade_leaves_a_stopped_committee_stopped() {
    let node = Node::new();
    for unit in AGENTS.iter().chain(&[HAND, WARDEN]) {
        node.write(&format!("units/{unit}"), "inactive\n");
    }
    node.write("quorum", "3");
    let output = node.upgrade();
    assert!(output.status.success() && !text(&output.stderr).contains("quorum"), "{output:?}");
    assert_eq!(node.restarted(), [""; 0]);
}

#[test]
fn an_upgrade_restarts_nothing_while_the_warden_does_not_answer() {
    let node = Node::new();
    node.write("quorum", "3");
    stopped(&node.upgrade(), "quorum", &[AGENTS[0], AGENTS[1], AGENTS[2], HAND, WARDEN]);
    assert_eq!(node.restarted(), [""; 0]);
}

#[test]
fn no_daemon_is_restarted_into_an_invalid_configuration() {
    let node = Node::new();
    node.write("fails/save-config", "");
    let output = node.upgrade();
    assert!(output.status.success() && text(&output.stderr).contains("no daemon was restarted"), "{output:?}");
    assert_eq!(node.restarted(), [""; 0]);
}

#[test]
fn an_evidence_service_that_had_no_work_is_started_but_a_stopped_one_is_not() {
    for (exit_status, started) in [("77", "zeta-bft-checks.service\n"), ("0", "")] {
        let node = Node::new();
        node.write("exit-status/zeta-bft-checks.service", exit_status);
        node.write("started", "");

        assert!(node.upgrade().status.success());
        assert_eq!(std::fs::read_to_string(node.path().join("started")).unwrap(), started);
    }
}
