//! Tests that repair steps cannot use forbidden commands and paths, whatever the configuration says.

use std::path::Path;
use zeta_bft_policy::never::{self, AllowedDirectories, AsideMode};

#[test]
fn forbidden_repair_commands_are_rejected_in_any_spelling() {
    let argv = |line: &str| line.split(' ').map(str::to_owned).collect::<Vec<_>>();
    for line in [
        "/usr/local/bin/k3s server --cluster-reset",
        "/usr/local/bin/k3s certificate rotate-ca --path /x",
        "/bin/rm -rf /var/lib/rancher/k3s/server/tls",
        "/bin/rm -rf /var/lib/rancher/k3s//server/./tls",
        "/bin/sh -c 'rm /var/lib/rancher/k3s/server/\"cred\"/passwd'",
        "/bin/mv /var/lib/rancher/k3s/server/db/state.db /tmp",
        "/bin/rm x.db-wal",
        "/usr/local/bin/k3s-uninstall.sh",
        "/usr/bin/kubectl delete node n1",
        "/usr/bin/timedatectl set-time 12:00",
    ] {
        for consent in [false, true] {
            let found = never::check_command(&argv(line), consent);
            assert!(matches!(found, Err(never::ForbiddenStep::Always { .. })), "{line}: {found:?}");
        }
    }

    for line in ["/usr/local/bin/k3s-killall.sh", "/usr/local/bin/k3s certificate rotate", "/sbin/reboot"] {
        let found = never::check_command(&argv(line), false);
        assert!(matches!(found, Err(never::ForbiddenStep::WithoutOperator { .. })), "{line}: {found:?}");
        assert_eq!(never::check_command(&argv(line), true), Ok(()), "{line}");
    }

    assert_eq!(never::check_command(&argv("/usr/bin/npm install --global @openai/codex"), false), Ok(()));
}

#[test]
fn only_files_in_allowed_directories_can_be_moved_or_copied_aside() {
    let grounds = AllowedDirectories { state: Path::new("/var/lib/zeta-bft"), k3s: Path::new("/var/lib/rancher/k3s") };
    let check = |path, how| never::check_aside_path(path, how, grounds);
    assert_eq!(check("/var/lib/rancher/k3s/agent/client-kubelet.key", AsideMode::Move), Ok(()));
    assert_eq!(check("/var/lib/rancher/k3s/server/db", AsideMode::Copy), Ok(()));
    assert_eq!(check("/var/lib/rancher/k3s/server/db/state.db-wal", AsideMode::Copy), Ok(()));
    assert_eq!(check("/var/lib/zeta-bft/agent-otto/last.receipt", AsideMode::Move), Ok(()));

    // A move step may name k3s's whole agent directory, because it then moves only the empty key files in it.
    assert_eq!(check("/var/lib/rancher/k3s/agent", AsideMode::Move), Ok(()));

    for path in [
        "agent/x",
        "/",
        "/var/lib/rancher/k3s/agent/../server/tls",
        "/var/lib/rancher/k3s/agent//x",
        "/var/lib/rancher/k3s/agent/./x",
        "/var/lib/rancher/k3s/agent/",
    ] {
        assert!(matches!(check(path, AsideMode::Copy), Err(never::ForbiddenStep::NotNormal(_))), "{path}");
    }

    for path in ["/var/lib/rancher/k3s/agents/x", "/etc/passwd", "/var/lib/zeta-bft", "/var/lib/rancher/k3s"] {
        for how in [AsideMode::Move, AsideMode::Copy] {
            assert!(matches!(check(path, how), Err(never::ForbiddenStep::Outside { .. })), "{path}");
        }
    }
    let containers_and_all = check("/var/lib/rancher/k3s/agent", AsideMode::Copy);
    assert!(matches!(containers_and_all, Err(never::ForbiddenStep::Outside { .. })), "{containers_and_all:?}");

    for path in
        ["/var/lib/rancher/k3s/server/db", "/var/lib/rancher/k3s/server/tls", "/var/lib/zeta-bft/warden/warden.journal"]
    {
        assert!(matches!(check(path, AsideMode::Move), Err(never::ForbiddenStep::Always { .. })), "{path}");
    }
}
