//! Tests `zeta-bft targets`, `deploy/prometheus` and `deploy/grafana` against Debian's Prometheus.

use crate::stage::{full_committee, http};
use regex::Regex;
use serde_json::{Value, json};
use serde_norway::Value as Yaml;
use std::collections::BTreeSet;
use std::path::PathBuf;
use std::process::Command;
use testkit::debian;
use testkit::etcd::Etcd;
use testkit::local::{Node, Process, wait_until};
use testkit::ports::free_ports;
use testkit::servers::Server;
use testkit::webhook::Webhook;

/// Debian 13 has promtool in a separate package.
fn command(program: &str) -> Command {
    Command::new(debian::program(program, &["prometheus", "promtool"]))
}

fn repository(path: &str) -> PathBuf {
    testkit::repository().join(path)
}

fn read(path: &str) -> String {
    std::fs::read_to_string(repository(path)).unwrap()
}

fn yaml(path: &str) -> Yaml {
    serde_norway::from_str(&read(path)).unwrap()
}

/// The items of a list. A missing list has none.
fn items(list: &Yaml) -> Vec<Yaml> {
    list.as_sequence().cloned().unwrap_or_default()
}

fn rules() -> Vec<Yaml> {
    let groups = items(&yaml("deploy/prometheus/zeta-bft.rules.yml")["groups"]);
    groups.iter().flat_map(|group| items(&group["rules"])).collect()
}

#[test]
fn targets_follow_the_configuration() {
    let node = Node::new("node-1", "");
    let failure = |args: &[&str]| Some(node.run(args)).filter(|ran| ran.code == 1).expect("exit code 1").text;
    assert!(failure(&["targets"]).contains("warden has port 0 and is not running"));

    let listen_on = |ip: &str| {
        std::fs::create_dir_all(node.paths.conf_d()).unwrap();
        let text = format!("[metrics]\nwarden = '{ip}:9464'\nagents = '{ip}:9465'\nwrappers = '{ip}:9475'\n");
        std::fs::write(node.paths.conf_d().join("ports.toml"), text).unwrap();
    };
    let targets = |args: &[&str]| serde_json::from_str::<Vec<Value>>(&node.ask(args)).unwrap();
    listen_on("127.0.0.1");
    let local = targets(&["targets"]);
    assert_eq!(local.len(), 7);
    assert_eq!(local[0], json!({ "targets": ["127.0.0.1:9464"], "labels": { "daemon": "warden", "node": "node-1" } }));
    let labels = json!({ "daemon": "wrapper", "member": "otto", "node": "node-1" });
    assert_eq!(local[4], json!({ "targets": ["127.0.0.1:9476"], "labels": labels }));
    assert!(failure(&["targets", "--host", "node-1.example"]).contains("cannot be reached as node-1.example"));

    listen_on("0.0.0.0");
    assert_eq!(targets(&["targets"]), local);
    assert_eq!(targets(&["targets", "--host", "2001:db8::1"])[1]["targets"][0], "[2001:db8::1]:9465");
}

#[test]
fn every_alert_has_a_firing_test_a_quiet_test_and_a_runbook_entry() {
    for args in [
        &["check", "config", "prometheus.yml"][..],
        &["check", "rules", "zeta-bft.rules.yml"],
        &["test", "rules", "zeta-bft.rules.test.yml"],
    ] {
        let mut promtool = command("promtool");
        let done = promtool.current_dir(repository("deploy/prometheus")).args(args).output().unwrap();
        assert!(done.status.success(), "{args:?}: {}", String::from_utf8_lossy(&[done.stdout, done.stderr].concat()));
    }
    let tests = items(&yaml("deploy/prometheus/zeta-bft.rules.test.yml")["tests"]);
    let cases: Vec<_> = tests.iter().flat_map(|test| items(&test["alert_rule_test"])).collect();
    let mut names = BTreeSet::new();
    for rule in rules() {
        let name = rule["alert"].as_str().unwrap();
        let own = cases.iter().filter(|case| case["alertname"] == rule["alert"]);
        let quiet: BTreeSet<_> = own.map(|case| items(&case["exp_alerts"]).is_empty()).collect();
        assert_eq!(quiet.len(), 2, "{name} needs a case in which it fires and one in which it does not");
        let link = format!("docs/operations.md#{}", name.to_lowercase());
        assert_eq!(rule["annotations"]["runbook_url"].as_str(), Some(link.as_str()));
        names.insert(name.to_owned());
    }
    let runbook = read("docs/operations.md");
    assert_eq!(names, runbook.lines().filter_map(|line| line.strip_prefix("### ")).map(str::to_owned).collect());
}

/// Prometheus with the shipped configuration, except for its intervals and the address of Alertmanager.
struct Prometheus {
    address: String,
    _process: Process,
}

impl Prometheus {
    /// Starts Prometheus, with `wait` in place of the rules' `for: 2m`.
    fn scraping(node: &Node, alertmanager: &str, wait: &str) -> Self {
        std::fs::create_dir(node.file("zeta-bft")).unwrap();
        std::fs::write(node.file("zeta-bft/node-1.json"), node.ask(&["targets"])).unwrap();
        let rules = read("deploy/prometheus/zeta-bft.rules.yml").replace("for: 2m", &format!("for: {wait}"));
        std::fs::write(node.file("zeta-bft.rules.yml"), rules).unwrap();
        let config = read("deploy/prometheus/prometheus.yml");
        assert!(config.contains("\"localhost:9093\""), "Debian's Alertmanager listens there");
        std::fs::write(
            node.file("prometheus.yml"),
            config.replace("15s", "1s").replace("localhost:9093", alertmanager),
        )
        .unwrap();
        let address = format!("127.0.0.1:{}", free_ports());
        let mut command = command("prometheus");
        command.arg("--config.file").arg(node.file("prometheus.yml")).arg("--storage.tsdb.path").arg(node.file("tsdb"));
        command.args(["--web.listen-address", &address]);
        let this = Self { address, _process: Process::spawn(&mut command, &node.file("prometheus.log")) };
        wait_until("Prometheus is ready", || {
            http(&this.address, "GET /-/ready", &["localhost"]).is_ok_and(|r| r.status == 200)
        });
        this
    }

    fn query(&self, expression: &str) -> Vec<Value> {
        let encoded: String = expression.bytes().map(|byte| format!("%{byte:02X}")).collect();
        let response = http(&self.address, &format!("GET /api/v1/query?query={encoded}"), &["localhost"]).unwrap();
        assert_eq!(response.status, 200, "{expression}: {}", response.body);
        serde_json::from_str::<Value>(&response.body).unwrap()["data"]["result"].as_array().unwrap().clone()
    }

    fn await_series(&self, expression: &str) -> Vec<Value> {
        wait_until(&format!("there is a result for {expression}"), || !self.query(expression).is_empty());
        self.query(expression)
    }
}

#[test]
fn a_dead_warden_reaches_the_receiver_through_prometheus_and_alertmanager() {
    let receiver = Webhook::new(None);
    let alertmanager = Server::alertmanager(&receiver.url("/"));
    let mut node = Node::up("node-1", "");
    let prometheus = Prometheus::scraping(&node, &alertmanager.address, "5s");
    prometheus.await_series("up{daemon='warden'} == 1");
    let silent =
        || receiver.accepted().into_iter().find(|body| body["commonLabels"]["alertname"] == "ZetaBftWardenSilent");
    assert_eq!(silent(), None);
    node.process = None;
    wait_until("the receiver is notified", || silent().is_some());
    let alert = silent().unwrap();
    assert_eq!((&alert["status"], &alert["commonLabels"]["node"]), (&json!("firing"), &json!("node-1")));
}

#[test]
fn every_query_and_rule_finds_series_of_a_real_committee() {
    let etcd = Etcd::started();
    let node = full_committee(&etcd);
    wait_until("the fleet process listens", || node.paths.metrics_address("fleet").exists());
    let alertmanager = Webhook::new(None);
    let prometheus = Prometheus::scraping(&node, &format!("127.0.0.1:{}", alertmanager.port), "2m");
    prometheus.await_series("sum(up) == 8");
    prometheus.await_series("zeta_bft_mode{mode='act'} == 1 and ignoring(mode) zeta_bft_mode{mode='observe'} == 0");
    assert_eq!(
        prometheus.query("{exported_node!=''} or {exported_member!=''} or {exported_daemon!=''}"),
        [Value::Null; 0]
    );

    let selector = Regex::new(r"\b(zeta_bft_\w+|up)\b(\{[^}]*\})?").unwrap();
    let template = Regex::new(r"\{\{ ?(?:\$labels\.)?(\w+) ?\}\}").unwrap();
    for rule in rules() {
        let expression = rule["expr"].as_str().unwrap();
        assert!(selector.is_match(expression), "{expression}");
        selector.find_iter(expression).for_each(|found| drop(prometheus.await_series(found.as_str())));
        wait_until(&format!("a healthy node does not match {expression}"), || prometheus.query(expression).is_empty());
    }

    let dashboard: Value = serde_json::from_str(&read("deploy/grafana/zeta-bft.json")).unwrap();
    let nodes = dashboard["templating"]["list"][1]["query"].as_str().unwrap();
    let nodes = nodes.strip_prefix("label_values(").and_then(|rest| rest.strip_suffix(", node)")).unwrap();
    assert_eq!(prometheus.await_series(nodes)[0]["metric"]["node"], "node-1");
    let panels = dashboard["panels"].as_array().unwrap().iter().filter(|panel| panel["type"] != "row");
    let targets: Vec<_> = panels.flat_map(|panel| panel["targets"].as_array().unwrap()).collect();
    assert_eq!(targets.len(), dashboard.to_string().matches("\"expr\"").count());
    for target in targets {
        let expression = target["expr"].as_str().unwrap().replace("$node", "node-1");
        let expression = expression.replace("$__rate_interval", "1m").replace("$__range", "1h");
        selector.find_iter(&expression).for_each(|found| drop(prometheus.await_series(found.as_str())));
        let series = prometheus.await_series(&expression);
        for label in template.captures_iter(target["legendFormat"].as_str().unwrap()) {
            assert!(series[0]["metric"][&label[1]].is_string(), "{expression} has no label {}", &label[1]);
        }
    }

    node.ask(&["hold", "otto", "--reason", "test"]);
    prometheus.await_series("ALERTS{alertname='ZetaBftRepairsPaused', node='node-1', subject='otto'}");
}
