//! Tests the bad releases that take minutes, with default timings and real npm. It runs only with `ZETA_BFT_ALL_DAMAGE=1`.

use super::{CLIS, Cli, Fault, await_explained, await_health, poll, start_under};
use std::fs;
use std::time::Duration;
use testkit::system::lab::{Unavailable, await_true};
use testkit::system::node::Node;
use testkit::system::stage::Stage;
use testkit::system::vendors::{self, MODULES};

crate::cases::tests! {
    a_persona_survives_silent_releases_rewritten_files_and_a_killed_npm,
}

const CONFIG: &str = "page.webhook = 'http://127.0.0.1:8998/page'\n";
const INSTALL: &str =
    "npm install --global --prefix ~/.local --registry http://127.0.0.1:8998 --no-audit @openai/codex@9.9.0";
const SILENT_ROLLBACK: Duration = Duration::from_mins(8);

fn a_persona_survives_silent_releases_rewritten_files_and_a_killed_npm(
    stage: &'static Stage,
) -> Result<(), Unavailable> {
    let node = start_under(stage, &[&vendors::npm_layer(&stage.lab)?, &vendors::layer(&stage.lab)?], CONFIG)?;
    let [claude, codex] = &CLIS;
    start_servers(&node)?;

    // gemini belongs to root, and so has no trial.
    let waits = format!(
        "#!/bin/sh\nuntil [ \"$1\" = --version ] || [ -e /run/speak ]; do sleep 1; done\n{}",
        r#"echo '{"type":"init","session_id":"s"}'; [ "$1" = --version ] || sleep 3600"#
    );
    node.ask(&["sh", "-c", r#"rm /usr/bin/gemini; echo "$0" >/usr/bin/gemini; chmod 755 /usr/bin/gemini"#, &waits]);
    node.ask(&["systemctl", "restart", "zeta-lior"]);
    node.ask(&["systemd-run", "--unit=npm", "--uid=zeta-vera", "sh", "-c", INSTALL]);
    claude.update(&node, "9.0.0", Some(Fault::Silent));

    let began = uptime(&node);
    let is_rolled_back = await_true(SILENT_ROLLBACK, || {
        std::thread::sleep(Duration::from_secs(2));
        log(&node, claude).contains("a rollback replaced 9.0.0")
    });
    assert!(is_rolled_back, "{}", log(&node, claude));
    println!("a silent release was rolled back after {:.0} s", uptime(&node) - began);
    assert!(log(&node, claude).contains("the CLI printed no event within 120 s"));
    await_health(&node, claude, "ok");

    await_warning(&node, "lior's CLI has printed no event");
    node.ask(&["touch", "/run/speak"]);
    poll("the warning ends", || !node.exec(&["zeta-bft", "status"]).out.contains("lior's CLI has printed no event"));
    await_warning(&node, "npm is still installing the CLI");
    assert_eq!([node.intents("lior"), node.intents("vera")], [0, 0]);

    node.ask(&["systemctl", "kill", "--signal=KILL", "npm"]);
    await_explained(&node, codex, "a rollback replaced an incomplete installation");
    await_health(&node, codex, "ok");
    node.ask(&["touch", "/run/download"]);
    codex.sh(&node, INSTALL);

    claude.update(&node, "9.0.1", Some(Fault::RewritesAndCrashes));
    await_explained(&node, claude, "a rollback replaced 9.0.1");
    poll("the trial ends", || log(&node, codex).matches("saved a last-known-good copy").count() == 2);
    poll("vera is quiet", || node.ask(&["cat", "/run/zeta-bft/wrap-vera/notes.json"]).contains("quiet_interval"));
    node.verify();
    Ok(())
}

/// The registry's release writes a file of its own in each run, and then runs the real codex.
fn start_servers(node: &Node) -> Result<(), Unavailable> {
    let package = node.file("/srv/package");
    let program = format!(
        "#!/bin/sh\ndate +%s%N >{}/cache\nexec {MODULES}/@openai/codex/bin/codex.js \"$@\"\n",
        CLIS[1].package_dir()
    );
    fs::create_dir_all(&package)?;
    fs::write(package.join("codex"), program)?;
    fs::write(package.join("package.json"), r#"{"name":"@openai/codex","version":"9.9.0","bin":{"codex":"codex"}}"#)?;
    fs::write(node.file("/srv/servers.mjs"), include_str!("servers.mjs"))?;

    node.sh("tar -czf /run/codex.tgz -C /srv package && touch /run/pages && systemd-run node /srv/servers.mjs")
        .expect_ok();
    poll("the registry listens", || !node.ask(&["ss", "-Hltn", "sport = 8998"]).is_empty());
    Ok(())
}

fn await_warning(node: &Node, text: &str) {
    poll(text, || node.ask(&["cat", "/run/pages"]).contains(text));
    let page = node.ask(&["grep", "-Fm1", text, "/run/pages"]);
    assert!(page.contains(r#""severity":"warning""#) && !page.contains("needs a change"), "{page}");
    println!("{page}");
}

fn log(node: &Node, cli: &Cli) -> String {
    node.ask(&["journalctl", "-o", "cat", "-u", &format!("zeta-{}", cli.persona)])
}

fn uptime(node: &Node) -> f64 {
    node.ask(&["cut", "-d", " ", "-f1", "/proc/uptime"]).trim().parse().expect("a number of seconds")
}
