//! Tests how the NixOS module uses the rest of the host's configuration: the host name, the installed CLIs and the
//! users' privileges.

use crate::configuration::settings;
use crate::nix::{Node, evaluate, node, strings};
use serde_json::json;
use std::process::Command;
use testkit::repository;

fn host(configuration: &str) -> String {
    format!("{{ pkgs, ... }}: {{ zeta.bft.active = true; {configuration} }}")
}

/// The NixOS settings for this host name. `networking.hostName` accepts only a single label, so any other name is set
/// through a sysctl.
fn named(name: &str) -> String {
    if name.contains('.') || name.starts_with('_') {
        format!(r#"networking.hostName = ""; boot.kernel.sysctl."kernel.hostname" = "{name}";"#)
    } else {
        format!(r#"networking.hostName = "{name}";"#)
    }
}

/// Checks the node name that the real `init` writes on a host called `host_name`. `None` means that `init` must refuse
/// the host name. Skips the check if no host name can be set in a UTS namespace.
fn assert_init_names(host_name: &str, expected: Option<&str>) {
    let in_namespace = || {
        let mut command = Command::new("unshare");
        command.args(["--uts", "sh", "-ec", r#"echo "$0" >/proc/sys/kernel/hostname; exec "$@""#, host_name]);
        command
    };
    if !in_namespace().arg("true").output().is_ok_and(|output| output.status.success()) {
        return println!("not compared with `init`: cannot set a host name in a UTS namespace");
    }
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path().join("node");
    let mut init = in_namespace();
    let output = init.arg(testkit::program()).arg("--dir").arg(&dir).arg("init").output().unwrap();
    let written = std::fs::read_to_string(zeta_bft_host::paths::Paths::below(&dir).node_toml()).ok();
    assert_eq!(written.map(|toml| settings(&toml).node.to_string()).as_deref(), expected, "{output:?}");
}

#[test]
fn the_module_derives_the_same_node_name_as_init() {
    let long = "N".repeat(63);
    let long_lower = "n".repeat(63);
    for (host_name, expected) in [
        ("Zeta-1", "zeta-1"),
        ("node-1", "node-1"),
        ("My_Box", "my_box"),
        ("9LIVES", "9lives"),
        ("Zeta-1.Example.ORG", "zeta-1"),
        ("zeta.", "zeta"),
        (&long, &long_lower),
    ] {
        let node = node(&host(&named(host_name)));
        assert_eq!(settings(&node.node_toml()).node.as_str(), expected);
        let init = node.service("zeta-bft-setup")["serviceConfig"]["ExecStart"].as_str().unwrap();
        assert!(init.ends_with(&format!(" --node {expected}")), "{init}");
        assert_init_names(host_name, Some(expected));
    }
}

#[test]
fn a_name_that_init_would_refuse_fails_with_advice() {
    let fails = |configuration: &str, says: &str| {
        let node = evaluate(&host(configuration)).unwrap();
        assert!(matches!(node.failed()[..], [message] if message.starts_with(says)), "{:?}", node.failed());
    };
    for host_name in ["", ".lan", "_a", "my box.lan", "büro.lan"] {
        fails(&named(host_name), "zeta.bft.node is ");
        assert_init_names(host_name, None);
    }
    fails(r#"zeta.bft.node = "Zeta-1";"#, r#"zeta.bft.node is "Zeta-1""#);
    fails(r#"zeta.bft.cluster = "Home";"#, r#"zeta.bft.cluster is "Home""#);
}

#[test]
fn k3s_keeps_the_domain_of_the_host_name() {
    let names = |configuration: &str| {
        let node = node(&host(&format!("zeta.bft.k3s.enable = true; {configuration}")));
        json!([node.0["settings"]["node"], node.0["settings"]["subjects"]["k3s"]["node_name"]])
    };
    assert_eq!(names(&named("Zeta-1.Lan")), json!(["zeta-1", "zeta-1.lan"]));
    // Set the host name through both `networking.hostName` and the sysctl. zeta-bft's node name must follow
    // `networking.hostName`, because an existing roster is signed for that name. The k3s node name must follow the
    // sysctl.
    let both = r#"networking.hostName = "old"; boot.kernel.sysctl."kernel.hostname" = "new.lan";"#;
    assert_eq!(names(both), json!(["old", "new.lan"]));
    // If the host name comes from DHCP, the module leaves the k3s node name unset, and zeta-bft finds it at run time.
    assert_eq!(names(r#"networking.hostName = ""; zeta.bft.node = "n1";"#), json!(["n1", null]));
}

fn warnings<'a>(node: &'a Node, word: &str) -> Vec<&'a str> {
    strings(&node.0["warnings"]).into_iter().filter(|warning| warning.contains(word)).collect()
}

#[test]
fn a_persona_without_a_cli_gets_a_warning() {
    for (configuration, advice) in [
        ("", Some("personas.vera.path = [ pkgs.codex ]")),
        ("zeta.bft.personas.vera.path = [ pkgs.git ];", Some("pkgs.codex")),
        (r#"zeta.bft.personas.vera.harness = "kiro";"#, Some("pkgs.kiro-cli")),
        ("zeta.bft.personas.vera.path = [ pkgs.codex ];", None),
        ("environment.systemPackages = [ pkgs.codex ];", None),
        (r#"zeta.bft.personas.vera = { harness = "codex"; program = "/opt/codex"; };"#, None),
        (r#"zeta.bft.personas.vera.user = "zeta";"#, None),
        ("programs.nix-ld.enable = true;", None),
    ] {
        let node = node(&host(configuration));
        match (&warnings(&node, "vera will be BROKEN")[..], advice) {
            ([], None) => {}
            ([warning], Some(advice)) if warning.contains(advice) => {}
            other => panic!("{configuration}: {other:?}"),
        }
    }
}

#[test]
fn each_way_for_a_persona_to_become_root_gets_a_warning() {
    let k3s = |flags: &str| format!(r#"services.k3s = {{ enable = true; extraFlags = "{flags}"; }};"#);
    let sudo = |rule: &str| format!("security.sudo.extraRules = [ {{ {rule} }} ];");

    for (configuration, way) in [
        (r#"users.users.zeta.extraGroups = [ "wheel" ];"#, Some("the group wheel")),
        (r#"users.groups.docker.members = [ "zeta" ];"#, Some("the group docker")),
        (r#"zeta.bft.group = "wheel";"#, Some("the group wheel")),
        (&sudo(r#"users = [ "zeta" ]; commands = [ "ALL" ];"#), Some("sudo")),
        (&sudo(r#"groups = [ 100 ]; commands = [ { command = "ALL"; } ];"#), Some("sudo")),
        (&sudo(r#"users = [ "zeta" ]; runAs = "postgres"; commands = [ "ALL" ];"#), None),
        (&sudo(r#"groups = [ "wheel" ]; commands = [ "ALL" ];"#), None),
        (&k3s("--write-kubeconfig-mode 644"), Some("k3s's admin kubeconfig")),
        (&k3s("--write-kubeconfig-mode=0640 --write-kubeconfig-group=users"), Some("k3s's admin kubeconfig")),
        (&k3s("--write-kubeconfig-mode=0640 --write-kubeconfig-group=wheel"), None),
        (&k3s("--write-kubeconfig-mode=0600 --write-kubeconfig-group=users"), None),
        (r#"nix.settings.trusted-users = [ "root" "zeta" ];"#, Some("nix.settings.trusted-users")),
        (r#"nix.settings.extra-trusted-users = "ann @users";"#, Some("nix.settings.trusted-users")),
        (r#"nix.settings.trusted-users = [ "root" "@wheel" ];"#, None),
    ] {
        let node = node(&host(&format!(
            r#"zeta.bft.user = "zeta"; zeta.bft.allowSharedUid = true;
               users.users.zeta.group = "users"; users.groups.users.gid = 100; {configuration}"#
        )));
        match (&warnings(&node, "voids the quorum's guarantee")[..], way) {
            ([], None) => {}
            ([warning], Some(way)) if warning.contains(&format!("zeta can become root through {way}")) => {}
            other => panic!("{configuration}: {other:?}"),
        }
    }
}

#[test]
fn the_module_and_doctor_list_the_same_root_equivalent_groups() {
    let quoted = |file: &str, start: &str| -> Vec<String> {
        let text = std::fs::read_to_string(repository().join(file)).unwrap();
        let list = text.split_once(start).unwrap().1.split_once("];").unwrap().0;
        list.split('"').skip(1).step_by(2).filter(|word| !word.contains(' ')).map(str::to_owned).collect()
    };
    let ours = quoted("deploy/nixos/root-access.nix", "rootGroups = [");
    assert!(ours.contains(&"wheel".to_owned()));
    assert_eq!(ours, quoted("crates/admin/doctor/src/rights.rs", "const ROOT_GROUPS"));
}
