//! Tests scraping from another machine: `metrics.allowFrom`, and the resources for the Prometheus Operator.

use crate::nix::{Node, evaluate, node, strings};
use serde::Deserialize as _;
use serde_json::json;
use serde_norway::Value as Yaml;
use std::process::{Command, Output};
use testkit::repository;

const RESOURCES: &str = "deploy/prometheus/zeta-bft.operator.yml";

fn open_to(networks: &str, others: &str) -> Node {
    node(&format!("{{ zeta.bft = {{ active = true; metrics.allowFrom = [ {networks} ]; }}; {others} }}"))
}

#[test]
fn the_metrics_stay_on_loopback_by_default() {
    let node = open_to("", "");

    assert_eq!(node.0["settings"]["metrics"]["wrappers"], "127.0.0.1:9475");
    assert_eq!(node.0["firewall"], json!({ "enable": true, "extraCommands": "", "extraInputRules": "" }));
}

#[test]
fn one_option_sets_the_addresses_the_ip_filter_and_the_firewall() {
    let node = open_to(r#""10.42.0.0/16""#, r#"zeta.bft.fleet.endpoints = [ "https://a:2479" ];"#);

    let addresses = json!({ "warden": "0.0.0.0:9464", "agents": "0.0.0.0:9465", "wrappers": "0.0.0.0:9475" });
    assert_eq!(node.0["settings"]["metrics"], addresses);
    assert_eq!(node.0["settings"]["fleet"]["metrics"], "0.0.0.0:9463");

    let socket = &node.0["sockets"]["zeta-bft-warden"];
    assert_eq!(strings(&socket["listenStreams"]), ["0.0.0.0:9464"]);
    for filter in [&socket["socketConfig"], &node.service("zeta-bft-agent@")["serviceConfig"]] {
        assert_eq!(filter["IPAddressDeny"], "any");
        assert_eq!(strings(&filter["IPAddressAllow"]), ["localhost", "10.42.0.0/16"]);
    }

    let rules = ["9464", "9465:9474", "9475:9484", "9463"]
        .map(|ports| format!("iptables -w -A nixos-fw -p tcp -s 10.42.0.0/16 --dport {ports} -j nixos-fw-accept"));
    assert_eq!(node.0["firewall"]["extraCommands"], rules.join("\n"));

    let error = evaluate(r#"{ zeta.bft = { active = true; metrics.allowFrom = [ "prometheus.lan" ]; }; }"#).err();
    assert!(error.expect("a host name is refused").contains("is not of type"));
}

#[test]
fn the_rules_suit_the_firewall_that_the_node_has() {
    let nftables =
        open_to(r#""fd00::/8""#, r#"networking.nftables.enable = true; zeta.bft.metrics.agents = "[::]:9600";"#);
    let rules = ["9464", "9600-9609", "9475-9484"].map(|ports| format!("ip6 saddr fd00::/8 tcp dport {ports} accept"));
    assert_eq!(nftables.0["firewall"]["extraInputRules"], rules.join("\n"));
    assert_eq!(nftables.0["firewall"]["extraCommands"], "", "NixOS refuses these with nftables");
    assert_eq!(nftables.0["settings"]["metrics"]["warden"], "[::]:9464");

    let warns = |node: &Node| node.0["warnings"].to_string().contains("firewall is off");
    assert!(!warns(&nftables));
    assert!(warns(&open_to(r#""10.0.0.1""#, "networking.firewall.enable = false;")));
}

#[test]
fn no_port_is_opened_for_a_loopback_address() {
    let addresses = r#"zeta.bft.metrics.agents = "[::1]:9465"; zeta.bft.metrics.wrappers = "127.0.0.1:9475";"#;
    let node = open_to(r#""10.42.0.0/16""#, addresses);

    let rule = "iptables -w -A nixos-fw -p tcp -s 10.42.0.0/16 --dport 9464 -j nixos-fw-accept";
    assert_eq!(node.0["firewall"]["extraCommands"], rule);
}

#[test]
fn only_valid_networks_are_accepted() {
    let valid = ["0.0.0.0/0", "192.0.2.255/32", "::/0", "fd00::1/128", "1:2:3:4:5:6:7:8", "::ffff:192.0.2.1"];
    let invalid = ["10.42.0.0/99", "300.1.1.1", "010.0.0.1", "fd00::/129", "fd00:1", "1::2::3", "fd000::", ":::"];
    let networks = [valid.join(r#"" ""#), invalid.join(r#"" ""#)].join(r#"" ""#);

    let node = evaluate(&format!(r#"{{ zeta.bft = {{ active = true; metrics.allowFrom = [ "{networks}" ]; }}; }}"#));
    let node = node.unwrap();
    let refused: Vec<_> = node.failed().into_iter().map(|message| message.split('"').nth(1).unwrap()).collect();
    assert_eq!(refused, invalid);
}

/// Runs `operator.sh` on the targets of a node that imports the example.
fn generate(arguments: &[&str]) -> Output {
    let directory = tempfile::tempdir().unwrap();
    std::fs::create_dir(directory.path().join("etc")).unwrap();
    std::fs::write(directory.path().join("etc/node.toml"), crate::examples::server().node_toml()).unwrap();

    let mut command = Command::new("bash");
    command.args(["-c", r#""$0" targets | bash deploy/prometheus/operator.sh "$@""#, testkit::program()]);
    command.args(arguments).env("ZETA_BFT_DIR", directory.path()).current_dir(repository()).output().unwrap()
}

fn documents(text: &[u8]) -> Vec<Yaml> {
    serde_norway::Deserializer::from_slice(text).map(|document| Yaml::deserialize(document).unwrap()).collect()
}

#[test]
fn the_operators_resources_match_the_rules_file_and_the_examples_ports() {
    let shipped = std::fs::read(repository().join(RESOURCES)).unwrap();
    let generated = generate(&[]);
    assert!(generated.status.success(), "{generated:?}");
    assert!(
        generated.stdout == shipped,
        "{RESOURCES} is outdated. With a default configuration, run: zeta-bft targets | bash deploy/prometheus/operator.sh"
    );

    let resources = documents(&shipped);
    let (alerts, scrapes) = resources.split_last().unwrap();
    let rules = documents(&std::fs::read(repository().join("deploy/prometheus/zeta-bft.rules.yml")).unwrap());
    let mut expected = rules[0].clone();
    for group in expected["groups"].as_sequence_mut().unwrap() {
        for rule in group["rules"].as_sequence_mut().unwrap() {
            rule["labels"]["namespace"] = "monitoring".into();
        }
    }
    assert_eq!(alerts["spec"], expected, "an AlertmanagerConfig routes only alerts with its namespace");

    let replacement = |scrape: &Yaml| scrape["spec"]["relabelings"][0]["replacement"].as_str().unwrap().to_owned();
    let addresses: Vec<_> = scrapes.iter().map(replacement).collect();
    assert_eq!(addresses, [9464, 9465, 9475, 9466, 9476, 9467, 9477].map(|port| format!("${{1}}:{port}")));
}

#[test]
fn the_operators_resources_can_be_made_for_another_cluster() {
    let generated = generate(&["--release", "kps", "--manual", "https://git.example/a&b/", "--personas-on-workers"]);
    let resources = documents(&generated.stdout);

    assert!(resources.iter().all(|resource| resource["metadata"]["labels"]["release"].as_str() == Some("kps")));
    let link = &resources[7]["spec"]["groups"][0]["rules"][0]["annotations"]["runbook_url"];
    assert_eq!(link.as_str(), Some("https://git.example/a&b/docs/operations.md#zetabftsubjectfailing"));
    assert!(!String::from_utf8_lossy(&generated.stdout).contains("control_plane"));

    let elsewhere = documents(&generate(&["--namespace", "2026"]).stdout);
    assert_eq!(elsewhere[7]["spec"]["groups"][0]["rules"][0]["labels"]["namespace"].as_str(), Some("2026"));

    let refused = generate(&["--manual"]);
    assert_eq!((refused.status.code(), refused.stdout.len()), (Some(2), 0));
}
