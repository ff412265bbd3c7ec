//! Repair steps other than a restart, and page delivery.

use crate::packages;
use std::time::Duration;
use testkit::system::lab::{Unavailable, await_lasting};
use testkit::system::node::{Config, Node, PATIENCE};
use testkit::system::stage::Stage;

super::tests! {
    a_page_is_sent_by_a_separate_unit_and_user_and_says_why_a_unit_crashed,
    status_names_the_cause_of_a_failure_and_a_restart_that_hangs,
    a_page_whose_command_fails_is_sent_again,
    a_page_whose_webhook_is_down_survives_a_reboot_and_carries_its_secrets,
    a_run_step_runs_as_root_in_its_own_unit_and_then_the_crashed_unit_starts,
    a_step_runs_after_a_boot_on_which_the_policy_cannot_be_saved,
    a_move_aside_step_renames_the_file,
    a_step_for_one_persona_cannot_write_to_another_home,
    a_damaged_cli_in_a_home_is_rolled_back_as_the_personas_user,
    a_persona_step_has_only_the_personas_rights,
}

const DESTINATIONS: &str = "tests/node/system/cases/destinations";
const PAGING_GUIDE: &str = "docs/paging.md";
const SLEEPER: &str = "[Service]\nExecStart=/bin/sleep infinity\n";

/// Configures two repair steps: `first`, then a restart.
fn ladder(first: &str) -> String {
    format!("[[subjects.worker.ladder]]\n{first}\n[[subjects.worker.ladder]]\naction = \"restart\"\n")
}

fn status_names_the_cause_of_a_failure_and_a_restart_that_hangs(stage: &'static Stage) -> Result<(), Unavailable> {
    let typo = "[Install]\nAlias=mysql.service\nWantedBy=multi-user.target\n[Service]\nExecStart=/bin/sh -c 'test -e /run/typo || exec sleep infinity; \
                echo ERROR unknown variable max_conections; echo ERROR Aborting; sleep 1; exit 7'\n";
    let unset = "[Service]\nEnvironmentFile=/etc/debian_version\nExecStart=/bin/sleep infinity\n";
    let stuck = "[Service]\nExecStart=/bin/sleep infinity\nExecStop=/bin/sleep infinity\nTimeoutStopSec=infinity\n";
    let probe = "[subjects.stuck.probe]\nexec = ['/usr/lib/probe', '!', '-e', '/run/wedged']\ninterval = '1s'\ngrace = '0s'\nslow_start = '0s'";
    let node = Node::with(stage, &Config::acting().service("unset", unset, "").service("stuck", stuck, probe))?;
    std::fs::write(node.file("/etc/systemd/system/mariadb.service"), typo)?;
    std::fs::write(
        node.file("/etc/zeta-bft/conf.d/db.toml"),
        "[subjects.db]\nkind = 'unit'\nunit = 'mysql.service'\n",
    )?;
    node.sh("cp /usr/bin/test /usr/lib/probe && systemctl enable --now mariadb.service && zeta-bft apply").expect_ok();
    node.await_healthy();

    node.sh("touch /run/typo /run/wedged; rm /etc/debian_version; systemctl kill -s KILL unset mariadb").expect_ok();
    let output = |command: &str| node.exec(&["zeta-bft", command]).out;
    for (command, text) in [
        ("status", "ERROR unknown variable max_conections / ERROR Aborting"),
        ("status", "Failed to load environment files: No such file or directory"),
        ("status", "zeta-bft's restart is still running, and waits for its ExecStop= command"),
        ("status", "restart (still running)"),
        ("history", "restart of stuck after BROKEN: still running"),
    ] {
        node.await_until(text, || output(command).contains(text));
    }
    node.sh("systemctl kill -s KILL stuck").expect_ok();
    Ok(())
}

fn a_page_is_sent_by_a_separate_unit_and_user_and_says_why_a_unit_crashed(
    stage: &'static Stage,
) -> Result<(), Unavailable> {
    // Use a page command that logs its own user name.
    let page = "[page]\ncommand = [\"/bin/sh\", \"-c\", \"echo $(id -un) $ZETA_BFT_PAGE_TEXT | systemd-cat -t paged\", \"page\"]\n";
    let error = "listen tcp :8997: bind: address already in use, token=hunter2hunter2";
    let unit = &format!("[Service]\nExecStart=/bin/sh -c 'echo {error}; sleep 1; exit 3'\n");
    let rival = "[Service]\nDynamicUser=yes\nExecStart=/usr/bin/systemd-socket-activate -l 8997 /bin/true\n";
    let looping = "StartLimitIntervalSec=0\n[Service]\nRestart=always\n\
                   ExecStart=/bin/sh -c 'sleep 2; cat /etc/looping-error 2>/dev/null || echo no database; sleep 1; exit 4'\n";
    let ladder = "[[subjects.worker.ladder]]\naction = \"restart\"\n[[subjects.worker.ladder]]\naction = \"page\"\n";
    let config = Config::drilling().service("rival", rival, "").service("worker", unit, ladder);
    let config = config.service("looping", &format!("[Unit]\n{looping}"), "").with(page);
    let node = Node::with(stage, &config.with("[policy]\npage_interval = '20s'\n"))?;
    let pages = || node.ask(&["journalctl", "-t", "paged", "--no-pager", "-o", "cat"]);
    node.await_lasting("a page", || pages().contains("worker"));
    let about = |subject: &str| pages().lines().find(|page| page.contains(subject)).map(str::to_owned);
    let first = about("worker").unwrap_or_default();
    assert!(first.starts_with("zeta-bft-page "), "{first}");

    let headline = first.split(" | ").next().unwrap_or_default();
    let why = format!(": exit status 3, \"{}\"", error.replace("hunter2hunter2", "[masked]"));
    assert!(headline.contains(": worker is down") && headline.ends_with(&why), "{first}");
    let holder = format!("| Port: 8997 is held by systemd-socket- (pid {}, rival.service)", node.unit("rival").pid());
    assert!(first.contains(&holder), "{first}");

    node.await_lasting("a page about the loop", || about("looping").is_some());
    assert!(
        about("looping").is_some_and(|page| page.contains("exit status 4, last line \"no database\"")),
        "{}",
        pages()
    );

    // The cause changes, and the exit status stays. The label tells this page from a repeat.
    node.sh("echo bad configuration >/etc/looping-error").expect_ok();

    let updates = || Vec::from_iter(pages().lines().filter(|page| page.contains("| Update: ")).map(str::to_owned));
    node.await_lasting("a page about the new cause", || !updates().is_empty());
    let updates = updates();
    assert!(updates.len() == 1 && updates[0].contains("exit status 4, \"bad configuration\""), "{updates:?}");

    let log = node.ask(&["journalctl", "-u", "zeta-bft-warden", "--no-pager", "-o", "cat"]);
    assert!(!log.contains("bad configuration"), "the warden got log text: {log}");
    assert!(!log.lines().any(|line| line.contains("page resolved") && line.contains("looping")), "{log}");
    Ok(())
}

fn a_page_whose_command_fails_is_sent_again(stage: &'static Stage) -> Result<(), Unavailable> {
    let send = "test ! -e /etc/pager-is-away && echo $ZETA_BFT_PAGE_TEXT | systemd-cat -t paged";
    let page = format!("[page]\ncommand = [\"/bin/sh\", \"-c\", \"{send}\", \"page\"]\n");
    let config = Config::drilling().service("worker", SLEEPER, "[[subjects.worker.ladder]]\naction = \"page\"\n");
    let node = Node::healthy_with(stage, &config.with(&page))?;
    node.sh("touch /etc/pager-is-away").expect_ok();
    node.signal("worker.service", "KILL");
    let log = || node.ask(&["journalctl", "-u", "zeta-bft-pager", "--no-pager", "-o", "cat"]);
    node.await_until("a page that failed", || log().contains("page delivery failed"));
    let sent = || node.ask(&["journalctl", "-t", "paged", "--no-pager", "-o", "cat"]);
    assert!(!sent().contains("worker"), "{}", sent());
    node.sh("rm /etc/pager-is-away").expect_ok();
    node.await_until("the page", || sent().contains("worker"));
    Ok(())
}

/// A webhook server that appends each request to /var/hook.log.
pub(super) const WEBHOOK: &str = r#"
cat >/usr/local/bin/hook <<'END'
while read -r line && [ ${#line} -gt 1 ]; do
    echo "$line" >>/var/hook.log
    case $line in Content-Length:*) length=$(echo "$line" | tr -dc 0-9) ;; esac
done
head -c "${length:-0}" >>/var/hook.log
printf 'HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n'
END
printf '[Socket]\nListenStream=127.0.0.1:8998\nAccept=yes\n' >/etc/systemd/system/hook.socket
printf '[Service]\nExecStart=/bin/sh /usr/local/bin/hook\nStandardInput=socket\n' >/etc/systemd/system/hook@.service
systemctl daemon-reload && systemctl start hook.socket
"#;

fn a_page_whose_webhook_is_down_survives_a_reboot_and_carries_its_secrets(
    stage: &'static Stage,
) -> Result<(), Unavailable> {
    let ladder = "[[subjects.worker.ladder]]\naction = \"page\"\n[[subjects.worker.ladder]]\naction = \"restart\"\n";
    let machine = stage.with_committee_under(&[&packages::layer(stage, "mail", "apprise python3-aiosmtpd")?])?;
    let node = Node::set_up(machine, &Config::drilling().service("worker", SLEEPER, ladder))?;
    node.await_until("the worker", || node.unit("worker.service").runs());
    node.await_healthy();
    node.sh("umask 022; printf '[page]\\nwebhook = \"secret\"\\ncommand = [\"/bin/true\"]\\n' >/etc/zeta-bft/conf.d/page.toml").expect_ok();
    let test = || node.sh("zeta-bft test-page").out;
    // A new warden takes the request before the pager has connected.
    let output = node.sh("systemctl restart zeta-bft-warden; zeta-bft test-page").out;
    node.await_healthy();
    assert!(
        output.contains("/etc/zeta-bft/keys/page-webhook-url is missing") && output.contains("command: delivered"),
        "{output}"
    );
    node.sh("umask 077; cd /etc/zeta-bft/keys; echo http://127.0.0.1:8998/hunter2 >page-webhook-url; echo hunter2 >page-webhook-token").expect_ok();
    let output = test();
    assert!(output.contains("Connection refused"), "{output}");

    node.sh("mountpoint /run/zeta-bft/page").expect_ok();

    node.signal("worker.service", "KILL");
    node.await_until("the failure is saved", || {
        node.sh("cat /var/lib/zeta-bft-page/pages.json").out.contains("Connection refused")
    });
    let log = || node.ask(&["journalctl", "--no-pager", "-o", "cat"]);
    node.await_until("the failure is logged", || log().contains("page delivery failed"));
    assert!(!log().contains("hunter2"));
    node.off()?;
    node.boot()?;
    node.await_until("three vendors after the reboot", || node.quorum().view["vendors_live"] == 3);
    node.sh(WEBHOOK).expect_ok();
    assert_eq!(test().trim(), "webhook: delivered\ncommand: delivered");
    let received = || node.sh("cat /var/hook.log").out;
    node.await_until("the page from before the reboot", || received().contains("\"cause\":\"ladder_page\""));
    assert!(received().contains("POST /hunter2 ") && received().contains("Bearer hunter2"), "{}", received());

    node.sh("umask 077; echo http://127.0.0.1:8998/beat >/etc/zeta-bft/keys/page-heartbeat-url").expect_ok();
    node.sh("printf 'heartbeat = \"secret\"\nheartbeat_interval = \"2s\"\n' >>/etc/zeta-bft/conf.d/page.toml")
        .expect_ok();
    node.await_until("test-page sends a heartbeat", || test().contains("heartbeat: delivered"));
    let beats = || received().matches("GET /beat ").count();
    let before = beats();
    node.await_until("the pager sends more", || beats() >= before + 2);

    heartbeats_follow_their_secret(&node);

    packages::copy_into(&node, &testkit::in_repository(DESTINATIONS), "/opt");
    packages::copy_into(&node, &testkit::in_repository(PAGING_GUIDE), "/opt/destinations");
    for script in ["broken-ipv6.sh", "apprise.sh"] {
        node.exec_within(PATIENCE * 5, &["bash", &format!("/opt/destinations/{script}")]).expect_ok();
    }
    Ok(())
}

fn heartbeats_follow_their_secret(node: &Node) {
    let await_beats = |path: &str, more| {
        let beats = || node.sh("cat /var/hook.log").out.matches(&format!("GET /{path} ")).count();
        let before = beats();
        node.await_until(&format!("heartbeats to /{path}"), || beats() >= before + more);
    };
    let edits = [
        ("beat", "edited", "echo http://127.0.0.1:8998/edited >page-heartbeat-url"),
        ("edited", "replaced", "echo http://127.0.0.1:8998/replaced >new && mv new page-heartbeat-url"),
        (
            "replaced",
            "moved",
            "cd .. && cp -a keys new && sed -i s/replaced/moved/ new/page-heartbeat-url && mv keys old && mv new keys",
        ),
    ];

    for (old, new, edit) in edits {
        await_beats(old, 1);
        node.sh(&format!("umask 077; cd /etc/zeta-bft/keys && {edit}")).expect_ok();
        await_beats(new, 1);
    }
}

fn a_run_step_runs_as_root_in_its_own_unit_and_then_the_crashed_unit_starts(
    stage: &'static Stage,
) -> Result<(), Unavailable> {
    let run = "action = \"run\"\nargv = [\"/bin/sh\", \"-c\", \"id -un; cat /proc/self/cgroup; echo mended\"]\nlimit = \"20s\"";
    let config = Config::drilling().service("worker", SLEEPER, &ladder(run)).with("[policy.crash]\nsettle = \"2s\"\n");
    let node = Node::healthy_with(stage, &config)?;
    let old = node.unit("worker.service");
    node.signal("worker.service", "KILL");
    node.await_replaced("worker.service", &old);
    node.await_healthy();
    let history = node.history();
    let detail = history[0]["detail"].as_str().unwrap_or_default();
    assert_eq!((history.len(), &history[0]["action"]), (1, &"run".into()), "{history:?}");
    assert!(
        detail.contains("root") && detail.contains("zeta-bft-rung@worker-0") && detail.contains("mended"),
        "{detail}"
    );
    node.verify();
    Ok(())
}

/// Boots a node with these extra files and repairs a crash with a `run` step. Checks that `zeta-bft-root`
/// runs both the executor and the step.
fn repair_with(stage: &'static Stage, files: &[(&str, &str)]) -> Result<Node, Unavailable> {
    let program = "/usr/bin/zeta-bft-root";
    let run = "action = 'run'\nargv = ['/bin/sh', '-c', 'readlink /proc/$PPID/exe']";
    let machine = stage.with_committee()?;
    files.iter().try_for_each(|(path, text)| machine.prepare(path, text))?;
    let node = Node::set_up(machine, &Config::drilling().service("worker", SLEEPER, &ladder(run)))?;
    node.await_healthy();
    let executor = format!("/proc/{}/exe", node.unit("zeta-bft-hand.service").pid());
    assert_eq!(node.ask(&["readlink", &executor]), program);
    let old = node.unit("worker.service");
    node.signal("worker.service", "KILL");
    node.await_replaced("worker.service", &old);
    assert_eq!(node.ask(&["cat", "/run/zeta-bft/rung/worker-0"]), program);
    Ok(node)
}

fn a_step_runs_after_a_boot_on_which_the_policy_cannot_be_saved(stage: &'static Stage) -> Result<(), Unavailable> {
    let full_disk = [
        ("/etc/fstab", "tmpfs /var/lib/zeta-bft-config tmpfs size=4k,mode=755 0 0\n"),
        ("/etc/tmpfiles.d/filler.conf", "f /var/lib/zeta-bft-config/filler - - - - x\n"),
    ];
    let node = repair_with(stage, &full_disk)?;
    let files = || node.ask(&["sh", "-c", "cd /var/lib/zeta-bft-config && stat -c '%n %U %a' *.json || true"]);
    assert_eq!(files(), "");
    node.ask(&["mount", "-o", "remount,size=1m", "/var/lib/zeta-bft-config"]);
    node.await_until("both files are saved", || files() == "last-valid.json root 644\nroot-policy.json root 600");
    Ok(())
}

fn a_move_aside_step_renames_the_file(stage: &'static Stage) -> Result<(), Unavailable> {
    let aside = "action = \"move-aside\"\npath = \"/var/lib/zeta-bft/broken.cache\"";
    let config =
        Config::drilling().service("worker", SLEEPER, &ladder(aside)).with("[policy.crash]\nsettle = \"2s\"\n");
    let node = Node::healthy_with(stage, &config)?;
    node.sh("echo bad >/var/lib/zeta-bft/broken.cache").expect_ok();
    let old = node.unit("worker.service");
    node.signal("worker.service", "KILL");
    node.await_replaced("worker.service", &old);
    node.await_healthy();
    assert!(!node.exec(&["test", "-e", "/var/lib/zeta-bft/broken.cache"]).ok(), "it is still there");
    let found = node.ask(&["sh", "-c", "cat $(find /var/lib/zeta-bft -name 'broken.cache*')"]);
    assert_eq!(found, "bad");
    Ok(())
}

fn a_step_for_one_persona_cannot_write_to_another_home(stage: &'static Stage) -> Result<(), Unavailable> {
    // Each step runs as root and writes through a path in lior's home. Two of the paths are symlinks that lead
    // elsewhere.
    let place = |name: &str| format!("/var/lib/zeta/lior/{name}/mark");
    let rung = |name: &str| {
        let argv = format!("[\"/bin/sh\", \"-c\", \"echo mine >{}\"]", place(name));
        format!("[[personas.lior.ladder]]\naction = \"run\"\nargv = {argv}\n")
    };
    let names = ["own", "ottos", "roots"];
    let machine = stage.with_committee()?;
    machine.prepare("/etc/zeta-bft/conf.d/50-test.toml", &names.map(rung).concat())?;
    machine.boot()?;
    let node = Node::on(machine);
    node.sh("cd /var/lib/zeta/lior && mkdir own && ln -s ../otto ottos && ln -s /usr/lib roots").expect_ok();
    let run = |at: usize| node.exec(&["systemctl", "start", &format!("zeta-bft-rung@lior-{at}.service")]).ok();
    let wrote = |name: &str| node.exec(&["test", "-e", &place(name)]).ok();

    // By default, a repair step cannot write to any home directory. `run(2)` is left out here, because it writes to
    // /usr/lib through the `roots` symlink.
    assert!(!run(0) && !wrote("own"), "its own home");
    assert!(!run(1) && !wrote("ottos"), "otto's home");

    // Make lior's home writable for repair steps, with the commands that the manual gives for a CLI installed there.
    let page = include_str!("../../../../docs/configuration.md");
    let lines = page.lines().skip_while(|line| !line.starts_with("mkdir /etc/systemd/system/zeta-bft-rung@"));
    let commands: Vec<_> = lines.take_while(|line| *line != "```").collect();
    assert_eq!(commands.len(), 3, "{commands:?}");
    for at in 0..names.len() {
        node.sh(&commands.join("\n").replace("lior-1", &format!("lior-{at}"))).expect_ok();
    }
    assert!(run(0) && wrote("own"), "{}", node.sh("journalctl -u zeta-bft-rung@lior-0").out);
    assert!(!run(1) && !wrote("ottos"), "otto's home");
    assert!(!run(2) && !wrote("roots"), "/usr");
    let why = || node.ask(&["journalctl", "-o", "cat", "-u", "zeta-bft-rung@lior-2.service"]);
    assert!(await_lasting(PATIENCE, || why().contains("Read-only file system")), "{}", why());
    Ok(())
}

fn a_damaged_cli_in_a_home_is_rolled_back_as_the_personas_user(stage: &'static Stage) -> Result<(), Unavailable> {
    // Only a known CLI gets this ladder by default.
    let ladder = |persona| {
        let steps = ["restart", "reset-failed", "rollback", "page"];
        steps.map(|action| format!("[[personas.{persona}.ladder]]\naction = '{action}'\n")).concat()
    };
    let node = Node::healthy_with(stage, &Config::drilling().with(&ladder("lior")).with(&ladder("otto")))?;
    let as_lior = |script: &str| node.exec_as("zeta-lior", &["sh", "-ec", &format!("cd /var/lib/zeta/lior; {script}")]);
    let package = ".bun/install/global/node_modules/fake";
    as_lior(&format!(
        "mkdir -p .bun/bin {package}; echo {{}} >{package}/package.json; ln -s ../../{package}/cli .bun/bin/fake; \
         printf '#!/bin/sh\\ndate | tee ticked\\n' >{package}/cli; chmod +x {package}/cli"
    ))
    .expect_ok();
    node.sh(
        r#"printf '[personas.lior]\ncommand = ["fake"]\ntick_interval = "300ms"\n' >/etc/zeta-bft/conf.d/60-cli.toml"#,
    )
    .expect_ok();
    node.ask(&["systemctl", "restart", "zeta-lior"]);
    node.await_until("a copy", || as_lior("test -e .zeta-bft-rollback/lior/manifest.json").ok());
    let checked = node.sh("zeta-bft check-config 2>&1");
    assert!(
        checked.ok() && checked.out.contains("step 3 of otto") && !checked.out.contains("step 3 of lior"),
        "{}",
        checked.out
    );
    let by_root = node.sh("zeta-bft restore-cli lior 2>&1");
    assert!(!by_root.ok() && by_root.out.contains("only the user of lior"), "{}", by_root.out);

    as_lior("rm -r .bun").expect_ok();
    let is_restore =
        |entry: &serde_json::Value| entry["detail"].as_str().is_some_and(|text| text.starts_with("restored"));
    // A missing program counts as an installation in progress, which is promised its rollback within 3 minutes.
    assert!(await_lasting(Duration::from_mins(3), || node.history().iter().any(is_restore)), "no rollback");
    as_lior("rm ticked").expect_ok();
    node.await_until("a tick", || as_lior("test -e ticked").ok());
    node.await_healthy();
    assert_eq!(node.ask(&["find", "/var/lib/zeta/lior", "!", "-user", "zeta-lior"]), "");
    node.verify();
    Ok(())
}

fn a_persona_step_has_only_the_personas_rights(stage: &'static Stage) -> Result<(), Unavailable> {
    let ladder = r#"[personas.lior]
        ladder = [
            { action = "run", user = "persona", argv = ["/var/lib/zeta/lior/sh", "-c", "id -un; id -Gn; echo $HOME; grep CapPrm /proc/self/status; touch own"] },
            { action = "run", user = "persona", argv = ["/bin/touch", "/var/lib/zeta/otto/mark"] },
            { action = "run", user = "persona", argv = ["/bin/sleep", "600"], limit = "200ms" },
            { action = "run", argv = ["/var/lib/zeta/lior/sh"] },
            { action = "run", argv = ["/bin/true"] },
        ]"#;
    let machine = stage.with_committee()?;
    machine.prepare("/etc/zeta-bft/conf.d/50-steps.toml", ladder)?;
    machine.boot()?;
    let node = Node::on(machine);
    node.exec_as("zeta-lior", &["cp", "/bin/sh", "/var/lib/zeta/lior/sh"]).expect_ok();
    let run = |at: usize| node.exec(&["systemctl", "start", &format!("zeta-bft-user-rung@lior-{at}.service")]).ok();
    let output = |at: usize| node.ask(&["cat", &format!("/run/zeta-bft/rung/lior-{at}")]);
    assert!(run(0), "{}", node.sh("journalctl -u zeta-bft-user-rung@lior-0").out);
    assert_eq!(output(0), "zeta-lior\nzeta-lior\n/var/lib/zeta/lior\nCapPrm:\t0000000000000000");
    assert_eq!(node.ask(&["stat", "-c", "%U", "/var/lib/zeta/lior/own"]), "zeta-lior");
    assert!(!run(1) && output(1).contains("Permission denied"), "{}", output(1));
    assert!(!run(2) && output(2).contains("was killed after"), "{}", output(2));
    assert!(!run(4), "a root step does not run in this unit");

    let checked = node.sh("zeta-bft check-config 2>&1");
    let about_lior: Vec<_> = checked.out.lines().filter(|line| line.contains(" of lior")).collect();
    assert!(!checked.ok() && about_lior.len() == 1, "{}", checked.out);
    assert!(about_lior[0].starts_with("error: step 4 of lior would be refused"), "{}", checked.out);
    Ok(())
}
