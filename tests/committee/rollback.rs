//! Rollback of a constructed CLI under `up`.

use super::node::{Config, Folder, PATIENCE, lines_in};
use std::fs;
use std::os::unix::fs::{PermissionsExt as _, symlink};

#[test]
fn a_cli_that_breaks_itself_during_a_good_tick_is_rolled_back() {
    let folder = Folder::new();
    let [cli, v1, v2, update, ticks, ran] = ["cli", "v1", "v2", "update", "ticks", "ran"].map(|name| folder.file(name));
    let good = format!("if [ -e {update} ]; then ln -sf {v2} {cli}; rm {update} {v1}; fi; date | tee -a {ticks}");
    for (path, script) in [(&v1, good.as_str()), (&v2, "echo 'Cannot find module' >&2; exit 1")] {
        fs::write(path, format!("#!/bin/sh\n{script}\n")).unwrap();
        fs::set_permissions(path, fs::Permissions::from_mode(0o755)).unwrap();
    }
    symlink(&v1, &cli).unwrap();
    let options = format!(
        r#"command = ["{cli}"]
        tick_interval = "200ms"
        ladder = [{{ action = "run", user = "persona", argv = ["/bin/sh", "-c", "echo >>{ran}"] }}, {{ action = "rollback" }}]
        "#
    );
    let node = folder.up(&Config::default().persona("lior", options), &["--drill"]);
    node.wait_until(PATIENCE, "a copy", || node.log().contains("saved a last-known-good copy"));

    fs::write(&update, "").unwrap();
    node.wait_until(PATIENCE * 2, "a rollback", || {
        node.history().iter().any(|entry| entry["detail"].as_str().is_some_and(|text| text.starts_with("restored")))
    });
    let before = lines_in(&ticks);
    node.wait_until(PATIENCE, "a good tick", || lines_in(&ticks) > before);
    node.wait_healthy();
    assert_eq!(fs::read_link(&cli).unwrap().to_str(), Some(v1.as_str()));
    assert_eq!((lines_in(&ran), node.intents("lior").len()), (1, 2));
    let history = node.ask(&["history"]);
    assert!(history.contains("run of lior") && history.contains("rollback of lior"), "{history}");
    assert_eq!(node.history()[1]["action"], "run");
    assert!(node.ask(&["quorum"]).contains("last repair: rollback"));
    node.verify();
}
