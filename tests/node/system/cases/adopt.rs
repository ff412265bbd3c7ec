//! Tests `adopt` and `init` on nodes that already run personas as shell loops, or that have units that the operator has
//! stopped, disabled or masked.
//!
//! The units and loops were written for these tests. The CLIs are fakes that log how they were called.

use testkit::system::lab::{Done, Unavailable};
use testkit::system::node::{Node, PATIENCE, PERSONAS, WATCH};
use testkit::system::stage::{self, PACKAGE, Stage};

super::tests! {
    shell_loops_are_left_alone_until_adopted_and_come_back_exactly_on_undo,
    adopt_before_init_keeps_unit_states_survives_interruption_and_is_undone_by_removal,
    init_adopt_and_package_scripts_keep_stop_disable_and_mask,
    an_adopted_persona_fails_over_with_its_own_prompt,
    the_plan_names_each_way_in_which_the_kept_user_can_become_root,
}

const SECRET: &str = "hunter2";
const OTTO: &str = "zeta-otto.service";
const LIOR: &str = "zeta-lior.service";
const VERA: &str = "zeta-vera.service";

/// A script that sets up three personas as shell loops under one user. otto's loop is inline in its unit, lior's is a
/// private script that contains a key, and vera's is in a drop-in with an environment file.
const EXISTING_NODE: &str = r#"set -e
useradd --create-home --gid users zeta
mkdir -p /home/zeta/Zeta /home/zeta/.bun/bin
for cli in claude gemini codex; do
    printf '#!/bin/sh\necho "$(id -un):$(id -gn) $PWD key=$API_KEY $#:$*" >>"$HOME/%s.log"; echo ok\n' $cli >/home/zeta/.bun/bin/$cli
    chmod 755 /home/zeta/.bun/bin/$cli
done
cat >/home/zeta/lior-loop <<'END'
#!/usr/bin/env bash
set -uo pipefail
export API_KEY=hunter2-lior
while true; do
    gemini -p "<<autonomous-loop>>" 2>&1 || true
    sleep 1
done
END
chmod 700 /home/zeta/lior-loop
chown -R zeta:users /home/zeta
(umask 077; printf 'API_KEY=hunter2-vera\nTICK=1\n' >/etc/vera.env)
cd /etc/systemd/system
unit() {
    printf '[Install]\nWantedBy=multi-user.target\n[Service]\nUser=zeta\nGroup=users\nWorkingDirectory=/home/zeta/Zeta\nRestart=always\n'
    printf 'RestartSec=10min\nUMask=0077\nEnvironment=PATH=/home/zeta/.bun/bin:/usr/bin:/bin\n'
    cat
}
unit >zeta-otto.service <<'END'
Environment=API_KEY=hunter2-otto
ExecStart=/bin/bash -c 'while true; do ${HOME}/.bun/bin/claude --print "<<autonomous-loop>> %N" || true; sleep 1; done'
END
echo ExecStart=/home/zeta/lior-loop | unit >zeta-lior.service
echo ExecStart=/bin/false | unit >zeta-vera.service
mkdir zeta-vera.service.d
cat >zeta-vera.service.d/override.conf <<'END'
[Service]
EnvironmentFile=/etc/vera.env
ExecStart=
ExecStart=/bin/sh -c 'while :; do codex exec "<<autonomous-loop>>"; sleep $$TICK; done'
END
echo ExecStart=/bin/sleep infinity | unit >zeta-bft-backup.service
systemctl enable --now zeta-otto zeta-lior zeta-vera zeta-bft-backup
"#;

const CALLS: [(&str, &str); 3] = [
    ("claude", "zeta:users /home/zeta/Zeta key=hunter2-otto 2:--print <<autonomous-loop>> zeta-otto"),
    ("gemini", "zeta:users /home/zeta/Zeta key=hunter2-lior 2:-p <<autonomous-loop>>"),
    ("codex", "zeta:users /home/zeta/Zeta key=hunter2-vera 2:exec <<autonomous-loop>>"),
];

fn existing_node(stage: &'static Stage) -> Result<Node, Unavailable> {
    let node = Node::on(stage.with_package()?);
    node.sh(EXISTING_NODE).expect_ok();
    Ok(node)
}

/// Lists the name, mode, owner, link target and checksum of every file below these directories.
fn files(node: &Node, directories: &str) -> String {
    let list = format!("find {directories} -printf '%p %M %u %l\\n' -type f -exec sha256sum {{}} + | sort");
    node.sh(&list).expect_ok().to_owned()
}

fn states(node: &Node, units: &[&str]) -> Vec<String> {
    let state = |name: &&str| {
        let unit = node.unit(name);
        format!("{name} {} {} {}", unit.get("UnitFileState"), unit.get("ActiveState"), unit.run())
    };
    units.iter().map(state).collect()
}

fn runs_wrapper(node: &Node, unit: &str) -> bool {
    node.exec(&["cat", &format!("/proc/{}/comm", node.unit(unit).pid())]).out == "zeta-bft\n"
}

#[track_caller]
fn adopt(node: &Node, args: &[&str]) -> Done {
    let done = node.exec_within(PATIENCE * 3, &[&["zeta-bft", "adopt"], args].concat());
    assert!(!done.to_string().contains(SECRET), "{done}");
    done
}

/// Removes the flags with which a wrapper turns session logs off. Returns the rest, and the number of those flags.
pub(super) fn without_session_flags(calls: &str) -> (String, usize) {
    let flag = regex::Regex::new(" --(no-session-persistence|ephemeral|session-id=[0-9a-f-]{36})").unwrap();
    (flag.replace_all(calls, "").into_owned(), flag.find_iter(calls).count())
}

/// Waits until each CLI is called again, and checks that the call is that of the original shell loop. A wrapper adds only
/// the flags for session logs, and none to lior's script.
#[track_caller]
fn await_calls(node: &Node) {
    node.sh("rm -f /home/zeta/*.log").expect_ok();
    for ((cli, call), (unit, flags)) in CALLS.into_iter().zip([(OTTO, 2), (LIOR, 0), (VERA, 1)]) {
        let logged = || node.exec(&["head", "-n1", &format!("/home/zeta/{cli}.log")]).out;
        node.await_until(cli, || !logged().is_empty());

        let added = if runs_wrapper(node, unit) { flags } else { 0 };
        let expected = call.replace(" 2:", &format!(" {}:", 2 + added));
        assert_eq!(without_session_flags(logged().trim_end()), (expected, added));
    }
}

#[track_caller]
fn await_misconfigured(node: &Node) {
    let all = || node.exec(&["zeta-bft", "quorum"]).out.matches(": misconfigured: ").count() == PERSONAS.len();
    node.await_until("three misconfigured personas", all);
}

fn shell_loops_are_left_alone_until_adopted_and_come_back_exactly_on_undo(
    stage: &'static Stage,
) -> Result<(), Unavailable> {
    let node = existing_node(stage)?;
    let own = [OTTO, LIOR, VERA, "zeta-bft-backup.service"];
    let untouched = states(&node, &own);
    stage::install(&node)?;
    node.sh("echo 'mode = \"act\"' >/etc/zeta-bft/conf.d/10-act.toml").expect_ok();
    assert!(node.ask(&["zeta-bft", "init"]).contains("zeta-otto.service is your own unit"));
    await_misconfigured(&node);
    node.holds_for(WATCH, "the loops are untouched", || states(&node, &own) == untouched);
    let quorum = node.quorum();
    assert!(quorum.code == 1 && quorum.subject("otto")["health"] == "unknown", "{quorum:?}");
    assert!(node.ask(&["zeta-bft", "explain", "otto"]).contains("Next step: `zeta-bft adopt`"));
    await_calls(&node);

    // Before adoption, the committee must not restart a persona's shell loop, even after a crash.
    node.signal(OTTO, "KILL");
    node.holds_for(WATCH, "no repair", || node.receipts().is_empty());
    node.ask(&["systemctl", "restart", OTTO]);

    let before = files(&node, "/etc/systemd/system /etc/zeta-bft");
    let plan = adopt(&node, &[]);
    println!("{plan}");
    for shown in ["group        users", "/home/zeta/Zeta", "API_KEY", "/etc/vera.env", "Shared user: zeta runs"] {
        assert!(plan.expect_ok().contains(shown), "{plan}");
    }
    assert!(plan.out.contains("killed after 30m"), "a loop does not get init's limit for a report: {plan}");
    assert_eq!(files(&node, "/etc/systemd/system /etc/zeta-bft"), before);
    adopt(&node, &["--apply"]).expect_ok();
    node.await_healthy();
    assert_eq!(node.quorum().view["isolation"], false);
    await_calls(&node);
    node.ask(&["touch", "/tmp/claim"]);
    for unit in [OTTO, LIOR, VERA] {
        node.ask(&["test", "-e", &format!("/proc/{}/root/tmp/claim", node.unit(unit).pid())]);
    }
    let doctor = node.exec(&["zeta-bft", "doctor"]);
    assert!(doctor.code < 2 && !doctor.out.contains("not a separate file system"), "{doctor}");
    let readable = format!("grep -rls {SECRET} /etc/zeta-bft /etc/systemd/system/*.d /run/zeta-bft");
    assert_eq!(node.exec_as("zeta-otto", &["sh", "-c", &readable]).out, "");
    let adopted = states(&node, &[OTTO, LIOR, VERA, "zeta-bft-warden.service"]);
    adopt(&node, &["--apply"]).expect_ok();
    node.ask(&["zeta-bft", "init", "--refresh"]);
    assert_eq!(states(&node, &[OTTO, LIOR, VERA, "zeta-bft-warden.service"]), adopted);
    assert!(node.receipts().is_empty());

    // Make lior's wrapper hang once, right after its start. The committee must repair this like any other hang.
    let once = "[Service]\nExecStartPost=/bin/sh -c 'if mkdir /tmp/hung; then kill -STOP $MAINPID; fi'";
    let hang = "/run/systemd/system/zeta-lior.service.d";
    node.sh(&format!("mkdir {hang}; cat >{hang}/hang.conf <<'END'\n{once}\nEND\nsystemctl daemon-reload")).expect_ok();
    node.ask(&["systemctl", "restart", LIOR]);
    node.await_until("the repair of lior", || node.intents("lior") == 1);
    node.await_healthy();
    node.sh(&format!("rm -r {hang}")).expect_ok();

    adopt(&node, &["--undo"]).expect_ok();
    assert_eq!(files(&node, "/etc/systemd/system /etc/zeta-bft"), before);
    assert!(own.iter().all(|unit| node.unit(unit).runs() && !runs_wrapper(&node, unit)));
    await_calls(&node);
    await_misconfigured(&node);

    let untouched = states(&node, &own);
    node.exec_within(PATIENCE, &["dpkg", "--purge", "zeta-bft"]).expect_ok();
    assert_eq!(states(&node, &own), untouched);
    assert_eq!(node.exec(&["pgrep", "^zeta-bft"]).out, "");
    Ok(())
}

fn adopt_before_init_keeps_unit_states_survives_interruption_and_is_undone_by_removal(
    stage: &'static Stage,
) -> Result<(), Unavailable> {
    let node = existing_node(stage)?;
    node.sh("systemctl stop zeta-lior && systemctl disable --now zeta-vera").expect_ok();
    let units = files(&node, "/etc/systemd/system");
    let idle = states(&node, &[LIOR, VERA]);
    stage::install(&node)?;
    let before = files(&node, "/etc/systemd/system /etc/zeta-bft");
    let is_restored = || {
        assert_eq!(files(&node, "/etc/systemd/system /etc/zeta-bft"), before);
        assert!(node.unit(OTTO).runs() && !runs_wrapper(&node, OTTO));
        assert_eq!(states(&node, &[LIOR, VERA]), idle);
    };

    // Add `git push` to lior's loop, so that `adopt` cannot convert the loop. `adopt` must refuse and change nothing,
    // unless the operator supplies lior's tick command.
    node.sh("cp /home/zeta/lior-loop /root/ && sed -i 's/sleep 1/git push; &/' /home/zeta/lior-loop").expect_ok();
    let refused = adopt(&node, &["--apply"]);
    assert!(refused.code == 1 && refused.out.contains("lior-loop: line 6: `git` runs after the CLI"), "{refused}");
    assert!(adopt(&node, &["lior", "--", "gemini", "-p", "go"]).expect_ok().contains("gemini -p go"));
    node.sh("cat /root/lior-loop >/home/zeta/lior-loop").expect_ok();
    is_restored();

    // Make otto's wrapper fail to start. `adopt` must then restore the original shell loop.
    let broken = "/run/systemd/system/zeta-otto.service.d";
    let fail = "[Service]\\nExecStartPre=/usr/bin/test ! -e /etc/zeta-bft/conf.d/90-adopt-otto.toml\\n";
    node.sh(&format!("mkdir {broken}; printf '{fail}' >{broken}/x.conf; systemctl daemon-reload")).expect_ok();
    let failed = adopt(&node, &["--apply", "otto"]);
    assert!(failed.code == 1 && failed.err.contains("its own loop was restored"), "{failed}");
    node.sh(&format!("rm -r {broken}; systemctl daemon-reload")).expect_ok();
    is_restored();

    // Interrupt `adopt` by killing it when it calls systemctl. Running `adopt` again must finish the job.
    let killer = "#!/bin/sh\\n[ \"$1\" != \"$KILL_AT\" ] || exec kill -KILL $PPID\\nexec /bin/systemctl \"$@\"\\n";
    node.sh(&format!("mkdir /root/bin; printf '{killer}' >/root/bin/systemctl; chmod 755 /root/bin/systemctl"))
        .expect_ok();
    for verb in ["daemon-reload", "try-restart"] {
        for action in ["--apply", "--undo"] {
            assert!(!node.sh(&format!("KILL_AT={verb} PATH=/root/bin:$PATH zeta-bft adopt {action}")).ok());
            adopt(&node, &[action]).expect_ok();
            assert_eq!(runs_wrapper(&node, OTTO), action == "--apply", "{verb} {action}");
            assert_eq!(states(&node, &[LIOR, VERA]), idle);
        }
        is_restored();
    }

    adopt(&node, &["--apply"]).expect_ok();
    node.ask(&["zeta-bft", "init"]);
    node.await_until("otto is healthy", || {
        let quorum = node.quorum();
        quorum.view["vendors_live"] == 3 && quorum.subject("otto")["health"] == "ok"
    });
    assert_eq!(states(&node, &[LIOR, VERA]), idle);

    node.sh("echo '# mine' >>/etc/zeta-bft/conf.d/90-adopt-otto.toml").expect_ok();
    node.exec_within(PATIENCE, &["dpkg", "--remove", "zeta-bft"]).expect_ok();
    node.ask(&["grep", "# mine", "/etc/zeta-bft/conf.d/90-adopt-otto.toml.saved"]);
    assert!(node.unit(OTTO).runs() && !runs_wrapper(&node, OTTO));
    node.exec_within(PATIENCE, &["dpkg", "--purge", "zeta-bft"]).expect_ok();
    assert_eq!(states(&node, &[LIOR, VERA]), idle);
    // Ignore `sockets.target.wants`, because `systemctl enable` may leave that directory behind.
    let without_sockets =
        |list: &str| list.lines().filter(|line| !line.contains("sockets.target.wants d")).collect::<String>();
    assert_eq!(without_sockets(&files(&node, "/etc/systemd/system")), without_sockets(&units));
    Ok(())
}

fn init_adopt_and_package_scripts_keep_stop_disable_and_mask(stage: &'static Stage) -> Result<(), Unavailable> {
    let node = Node::on(stage.with_package()?);
    stage::install(&node)?;
    node.ask(&["systemctl", "mask", VERA]);
    node.ask(&["zeta-bft", "init"]);
    assert!(node.unit(OTTO).runs() && node.unit(LIOR).runs());
    node.sh("systemctl stop zeta-otto zeta-bft-warden.socket && systemctl disable --now zeta-lior").expect_ok();
    let kept = [OTTO, LIOR, VERA, "zeta-bft-warden.socket"];
    let wanted = states(&node, &kept);
    let warden = node.unit("zeta-bft-warden.service");
    for command in [
        "zeta-bft init --refresh",
        "zeta-bft adopt --apply && zeta-bft adopt --undo",
        // Imitate a node set up by release 0.1.0, which did not record the units that it had enabled in `known-units`.
        "rm /var/lib/zeta-bft/known-units && zeta-bft init --refresh",
        &format!("dpkg --install {PACKAGE}"),
    ] {
        node.exec_within(PATIENCE * 4, &["sh", "-c", command]).expect_ok();
        assert_eq!(states(&node, &kept), wanted, "{command}");
    }
    assert_ne!(node.unit("zeta-bft-warden.service").run(), warden.run(), "the upgrade restarts the warden");

    // Add a persona. `init --refresh` must start the new persona and leave the stopped units stopped.
    let alexa = "[personas.alexa]\\nvendor = \"alibaba-qwen\"\\ncommand = [\"date\"]\\n";
    let add = "zeta-bft keygen /etc/zeta-bft/keys/alexa.pem && zeta-bft roster sign && zeta-bft init --refresh";
    node.sh(&format!("printf '{alexa}' >/etc/zeta-bft/conf.d/alexa.toml && {add}")).expect_ok();
    assert!(node.unit("zeta-alexa.service").runs() && node.unit("zeta-bft-agent@alexa.service").runs());
    assert_eq!(node.ask(&["cat", "/run/zeta-bft/wrap-alexa/metrics"]), "127.0.0.1:9478");
    assert_eq!(states(&node, &kept), wanted);

    node.ask(&["systemctl", "disable", "--now", "zeta-bft.target"]);
    node.await_until("the daemons have stopped", || node.exec(&["pgrep", "^zeta-bft"]).out.is_empty());
    let enablement = || node.exec(&["systemctl", "is-enabled", OTTO, LIOR, VERA, "zeta-bft.target"]).out;
    for command in [
        "zeta-bft init --refresh",
        "rm /etc/zeta-bft/roster /var/lib/zeta-bft/warden/warden.journal && zeta-bft init",
        &format!("dpkg --remove zeta-bft && dpkg --install {PACKAGE}"),
    ] {
        node.exec_within(PATIENCE, &["sh", "-c", command]).expect_ok();
        assert_eq!(enablement(), "enabled\ndisabled\nmasked\ndisabled\n", "{command}");
        assert_eq!(node.exec(&["pgrep", "^zeta-bft"]).out, "", "{command}");
    }
    node.exec_within(PATIENCE, &["dpkg", "--purge", "zeta-bft"]).expect_ok();
    assert_eq!(node.unit(VERA).get("LoadState"), "masked");
    Ok(())
}

fn an_adopted_persona_fails_over_with_its_own_prompt(stage: &'static Stage) -> Result<(), Unavailable> {
    let node = existing_node(stage)?;
    stage::install(&node)?;
    let plan = adopt(&node, &["--apply"]);
    assert!(plan.expect_ok().contains("claude; guard posts can move its prompt"), "{plan}");
    let posts = "personas.otto.preferences.model_lines = ['anthropic', 'google-gemini', 'openai']\n[posts]\n";
    std::fs::write(node.file("/etc/zeta-bft/conf.d/95-posts.toml"), posts)?;
    node.sh(&format!("zeta-bft init && systemctl restart {OTTO} {LIOR} {VERA}")).expect_ok();
    for command in ["check-config", "status"] {
        let refusal = "otto cannot run on member lior: it would do lior's job";
        node.await_until(command, || node.exec(&["zeta-bft", command]).out.contains(refusal));
    }
    await_calls(&node);

    node.sh(
        "echo 'echo API Error: 529 Overloaded; exit 1' >/tmp/down; sed -i '1r /tmp/down' /home/zeta/.bun/bin/claude",
    )
    .expect_ok();
    let log = |cli: &str| node.exec(&["cat", &format!("/home/zeta/{cli}.log")]).out;
    node.await_until("codex gets otto's prompt", || log("codex").contains(" -- <<autonomous-loop>> zeta-otto\n"));
    assert!(log("codex").contains("You are otto.") && !log("gemini").contains("otto"));

    node.ask(&["systemctl", "stop", "zeta-bft.target"]);
    let status = || node.ask(&["systemctl", "show", "--value", "--property=StatusText", OTTO]);
    node.await_until("the wrapper says that it gets no ticks", || status().contains("no guard post is running"));
    Ok(())
}

fn the_plan_names_each_way_in_which_the_kept_user_can_become_root(stage: &'static Stage) -> Result<(), Unavailable> {
    let node = existing_node(stage)?;
    stage::install(&node)?;
    let plan = adopt(&node, &[]);
    assert!(!plan.expect_ok().contains("Root access"), "{plan}");

    let privileges = "set -e
        groupadd wheel; usermod --append --groups wheel zeta
        mkdir -p /etc/rancher/k3s /etc/nix /etc/systemd/system/zeta-lior.service.d
        install -m 640 -g wheel /dev/null /etc/rancher/k3s/k3s.yaml
        echo 'trusted-users = root @wheel' >/etc/nix/nix.conf
        printf '[Service]\\nSupplementaryGroups=disk\\n' >/etc/systemd/system/zeta-lior.service.d/disk.conf
        echo KUBECONFIG=/srv/admin.yaml >>/etc/vera.env
        systemctl daemon-reload";
    node.sh(privileges).expect_ok();
    let mut admin = rcgen::CertificateParams::new([]).unwrap();
    admin.distinguished_name.push(rcgen::DnType::OrganizationName, "system:masters");
    let pem = admin.self_signed(&rcgen::KeyPair::generate().unwrap()).unwrap().pem();
    node.sh(&format!(
        "set -e; echo client-certificate-data: $(echo '{pem}' | base64 -w0) >/srv/admin.yaml; chmod 644 /srv/admin.yaml
         install -D -o zeta -m 600 /srv/admin.yaml /home/zeta/.kube/config"
    ))
    .expect_ok();
    let plan = adopt(&node, &[]);
    println!("{plan}");
    for shown in [
        "Root access: zeta can become root. This voids the quorum's guarantee",
        "is in group wheel",
        "/etc/rancher/k3s/k3s.yaml: zeta can read the cluster admin credentials",
        "/home/zeta/.kube/config: zeta can read",
        "/srv/admin.yaml: zeta can read",
        "Nix trusts zeta (`@wheel` in trusted-users)",
        "lior's wrapper is in group disk",
        "SupplementaryGroups= of zeta-lior.service",
    ] {
        assert_eq!(plan.expect_ok().matches(shown).count(), 1, "{shown}: {plan}");
    }
    let unprivileged = node.exec_as("zeta-otto", &["zeta-bft", "adopt", "otto"]);
    assert!(unprivileged.out.contains("Root access: zeta can become root"), "{unprivileged}");

    node.sh(
        "printf '[Service]\\nUser=root\\n' >/etc/systemd/system/zeta-vera.service.d/root.conf; systemctl daemon-reload",
    )
    .expect_ok();
    assert!(adopt(&node, &["vera"]).expect_ok().contains("Root access: a persona runs as root. This voids"));
    Ok(())
}
