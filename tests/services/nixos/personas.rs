//! Tests the user, group, directories and environment in which ticks, pages and repair steps run.

use crate::nix::{Node, node, strings};
use serde_json::{Value, json};

fn with(ours: &str, others: &str) -> Node {
    node(&format!("{{ pkgs, ... }}: {{ {others} zeta.bft = {{ active = true; {ours} }}; }}"))
}

fn setting<'a>(node: &'a Node, persona: &str, key: &str) -> &'a Value {
    &node.service(&format!("zeta-{persona}"))["serviceConfig"][key]
}

#[test]
fn per_persona_settings_override_the_shared_ones() {
    let node = with(
        r#"group = "users"; workingDir = "/srv/all"; environment = { A = "all"; B = "all"; };
           personas.otto = {
             group = "ops"; workingDir = "/srv/otto"; environment = { B = "otto"; PATH = "/opt/bin"; };
             environmentFile = "/run/secrets/otto";
           };"#,
        "",
    );
    for (persona, group, directory, b) in [("otto", "ops", "/srv/otto", "otto"), ("lior", "users", "/srv/all", "all")] {
        assert_eq!(setting(&node, persona, "Group"), group);
        assert_eq!(setting(&node, persona, "WorkingDirectory"), directory);
        assert_eq!(node.0["settings"]["personas"][persona]["working_dir"], directory);
        assert_eq!(["A", "B"].map(|name| node.environment(&format!("zeta-{persona}"), name)), ["all", b]);
    }
    assert_eq!(node.environment("zeta-otto", "PATH"), "/opt/bin");
    assert_eq!(setting(&node, "otto", "EnvironmentFile"), &json!(["-/etc/zeta-bft/env/otto", "/run/secrets/otto"]));
    assert_eq!(setting(&node, "lior", "EnvironmentFile"), "-/etc/zeta-bft/env/lior");
}

#[test]
fn environment_values_are_quoted_for_systemd() {
    let node = with(r#"environment = { A = "two words"; B = "5%h"; C = "\"x\\\nUser=root"; D = ""; };"#, "");
    let assignments = strings(setting(&node, "otto", "Environment"));
    assert_eq!(assignments[..4], [r#""A=two words""#, "B=5%%h", r#""C=\"x\\\nUser=root""#, "D="]);
}

#[test]
fn a_shared_user_always_has_a_working_directory() {
    let shared = r#"user = "zeta"; allowSharedUid = true;"#;
    let declared = with(shared, r#"users.users.zeta.home = "/home/zeta";"#);
    assert_eq!(setting(&declared, "otto", "WorkingDirectory"), "/home/zeta");
    assert_eq!(declared.environment("zeta-otto", "HOME"), "/home/zeta");
    assert!(!declared.0["tmpfiles"].to_string().contains("/home/zeta"), "an existing home keeps its owner and mode");
    for user in ["", "users.users.zeta.isSystemUser = true;"] {
        let node = with(shared, user);
        assert_eq!(setting(&node, "otto", "WorkingDirectory"), "/var/lib/zeta/otto");
        assert!(strings(&node.0["tmpfiles"]).contains(&"d /var/lib/zeta/otto 0700 zeta - -"), "{user}");
    }
}

#[test]
fn only_personas_that_share_a_user_share_tmp() {
    let node = with(r#"allowSharedUid = true; personas.otto.user = "zeta"; personas.vera.user = "zeta";"#, "");
    assert_eq!(["otto", "vera", "lior"].map(|persona| setting(&node, persona, "PrivateTmp")), ["no", "no", "yes"]);
}

#[test]
fn options_accept_store_paths() {
    let ours = r#"
        environment.TOOL = PROGRAM; rungWritePaths = [ PROGRAM ];
        personas.otto = {
          harness = "claude"; program = PROGRAM; prompt = PROGRAM; extraArgs = [ PROGRAM ]; installPaths = [ PROGRAM ];
          probe = [ PROGRAM ]; when = [ PROGRAM ]; progress.command = [ PROGRAM ]; environmentFile = PROGRAM;
        };
        personas.lior = { command = [ PROGRAM ]; workingDir = pkgs.git; ladder = [ { action = "run"; argv = [ PROGRAM ]; } ]; };
        personas.vera = { path = [ pkgs.codex ]; environment.QUOTED = "a ${pkgs.jq}"; };
        subjects.web = { kind = "unit"; unit = "web.service"; probe.exec = [ PROGRAM ]; };
        subjects.k3s.ca = PROGRAM; k3s.enable = true;
        runbooks.fix = { subject = "web"; description = "Fix."; check = [ PROGRAM ]; run = [ PROGRAM ]; undo = [ PROGRAM ]; };
        page = { command = [ PROGRAM ]; ca = PROGRAM; secrets.command-token = PROGRAM; };"#;
    let others = r#"
        services.k3s = { enable = true; configPath = pkgs.writeText "k3s.yaml" ""; extraFlags = [ "--resolv-conf" PROGRAM ]; };
        systemd.services.zeta-otto.serviceConfig.ExecStartPre = PROGRAM;
        zeta.guardPosts.count = 3; zeta.guardPostScheduler.personas.nova.prompt = PROGRAM;"#;

    let [ours, others] = [ours, others].map(|text| text.replace("PROGRAM", r#""${pkgs.curl}/bin/curl""#));
    let node = with(&ours, &others);

    assert_eq!(node.0["settings"]["personas"]["otto"]["program"], format!("{}/bin/curl", node.package("curl")));
    assert_eq!(node.0["warnings"], json!([]));
}

#[test]
fn an_unquoted_home_is_not_copied_to_the_store() {
    let quoted = with(r#"personas.otto.home = "/home/otto"; rungWritePaths = [ "/srv/tools" ];"#, "");
    let unquoted = with("personas.otto.home = /home/otto; rungWritePaths = [ /srv/tools ];", "");
    assert_eq!(unquoted.0, quoted.0);
}

#[test]
fn a_stopped_persona_is_masked_but_stays_in_the_committee() {
    let node = with("personas.vera.stopped = true;", "");
    assert_eq!(node.service("zeta-vera")["enable"], false);
    assert_eq!(node.0["settings"], with("", "").0["settings"]);

    let rollout = node.exec_start("zeta-bft-rollout");
    assert!(rollout.contains("zeta-bft-agent@vera.service") && !rollout.contains("zeta-vera.service"), "{rollout}");
}

#[test]
fn pages_and_root_steps_can_extend_their_path() {
    let node = with(
        r#"page = { command = [ "/bin/page" ]; path = [ pkgs.curl ]; };
           rungPath = [ pkgs.openssl ]; personas.otto.ladder = [ { action = "run"; argv = [ "/bin/true" ]; } ];"#,
        "",
    );
    assert_eq!(strings(&node.service("zeta-bft-pager")["path"]), [node.package("curl")]);
    for unit in ["zeta-bft-rung@", "zeta-bft-rung@otto-0"] {
        assert_eq!(strings(&node.service(unit)["path"]), [node.package("openssl")], "{unit}");
    }
    assert_eq!(node.0["settings"]["page"], json!({ "command": ["/bin/page"] }));
}

#[test]
fn a_page_secret_comes_from_the_named_file() {
    let node = with(r#"page = { webhook = "secret"; secrets.webhook-url = "/run/secrets/hook"; };"#, "");
    let credentials = node.service("zeta-bft-pager-secrets@")["serviceConfig"]["LoadCredential"].to_string();
    for line in ["page-webhook-url:/run/secrets/hook", "page-webhook-token:/etc/zeta-bft/keys/page-webhook-token"] {
        assert!(credentials.contains(line), "{credentials}");
    }
    assert_eq!(node.0["settings"]["page"], json!({ "webhook": "secret" }));

    let node = with(
        r#"page = { alertmanager = [ "http://a" "http://b" ]; slack = "secret"; heartbeat = "secret"; heartbeatInterval = "5m";
                    secrets.heartbeat-url = "/run/secrets/beat"; };"#,
        "",
    );
    let credentials = node.service("zeta-bft-pager-secrets@")["serviceConfig"]["LoadCredential"].to_string();
    assert!(credentials.contains("page-heartbeat-url:/run/secrets/beat"), "{credentials}");
    let page = json!({ "alertmanager": ["http://a", "http://b"], "slack": "secret", "heartbeat": "secret", "heartbeat_interval": "5m" });
    assert_eq!(node.0["settings"]["page"], page);
}

#[test]
fn the_guides_rules_are_mounted_into_each_personas_unit() {
    let guide = include_str!("../../../docs/personas.md");
    let example = guide.split("```").find_map(|block| block.strip_prefix("nix\n")).unwrap();
    let node = with("", example);

    for (persona, dir) in [("otto", ":/etc/claude-code"), ("vera", ":/etc/codex"), ("lior", ":/etc/gemini-cli")] {
        let mounts = strings(setting(&node, persona, "BindReadOnlyPaths"));
        assert!(mounts.len() == 1 && mounts[0].ends_with(dir), "{mounts:?}");
        assert_eq!(setting(&node, persona, "User"), &format!("zeta-{persona}"));
    }
}
