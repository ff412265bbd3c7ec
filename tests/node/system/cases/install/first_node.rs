//! Pastes the README's installation, and the manual's reverse proxy for the status page.
//!
//! The node has no route out, so Debian's packages are installed beforehand, and nginx stands in for the ntfy server.

use crate::operator_key::move_operator_key;
use crate::packages;
use serde_json::Value;
use testkit::system::lab::{Unavailable, await_lasting};
use testkit::system::node::{Node, PATIENCE, WATCH};
use testkit::system::outcomes::setup;
use testkit::system::stage::{self, Stage};

const README: &str = include_str!("../../../../../README.md");
const MONITORING: &str = include_str!("../../../../../docs/monitoring.md");
const PACKAGES: &str = "nginx ssl-cert apache2-utils curl sudo";
const NTFY: &str = "echo 'server { listen 127.0.0.1:8998; return 200; }' >/etc/nginx/conf.d/ntfy.conf";

/// A node with the package and nginx, on which `init` has not run.
fn fresh_node(stage: &'static Stage) -> Result<Node, Unavailable> {
    let machine = stage.with_package_under(&[&packages::layer(stage, "first-node", PACKAGES)?])?;
    stage::install(&machine)?;
    let node = Node::on(machine);
    node.sh(&format!("{NTFY} && systemctl restart nginx")).expect_ok();
    Ok(node)
}

fn paste_readme(node: &Node, ntfy: &str) {
    let steps = block(README, "init --no-personas").replace("https://ntfy.example.org", ntfy);
    let pasted = node.exec_within(PATIENCE * 3, &["bash", "-ec", &steps]);
    assert!(pasted.ok() && pasted.out.contains("ntfy: delivered"), "{pasted}");

    move_operator_key(node, block(README, "sudo cat"), block(README, "sudo cmp"));

    // The exit code of `doctor` depends on the host's clock and disk.
    let checked = node.exec_within(PATIENCE * 3, &["bash", "-ec", block(README, "zeta-bft doctor")]);
    assert!(checked.out.contains("heartbeat") && !checked.out.contains("still on this node"), "{checked}");
}

pub(super) fn the_readmes_node_repairs_and_pages_although_tmp_has_no_inodes(
    stage: &'static Stage,
) -> Result<(), Unavailable> {
    let node = fresh_node(stage)?;
    node.sh("mount -t tmpfs -o nr_inodes=64,mode=1777 tmpfs /tmp && while mktemp; do :; done").expect_ok();
    let ntfy = setup::listen_in(&node)?;
    paste_readme(&node, &ntfy.url(""));
    node.ask(&["zeta-bft", "mode", "act"]);
    node.await_lasting("nginx works", || node.quorum().subject("nginx")["health"] == "ok");

    let old = node.unit("nginx.service");
    node.signal("nginx.service", "KILL");
    node.await_replaced("nginx.service", &old);
    assert_eq!(node.intents("nginx"), 1);

    node.sh("echo 'bad directive;' >>/etc/nginx/nginx.conf").expect_ok();
    node.signal("nginx.service", "KILL");
    let has_paged = |text: &str| ntfy.requests().iter().any(|request| request.ntfy_text().contains(text));
    assert!(await_lasting(PATIENCE * 5, || has_paged("unknown directive")), "{:?}", ntfy.requests());
    assert!(has_paged("the disk at /tmp is full (0 inodes free)") && !has_paged("resolved"), "{:?}", ntfy.requests());
    Ok(())
}

pub(super) fn the_readme_leads_to_a_healthy_node_whose_status_page_can_be_shared(
    stage: &'static Stage,
) -> Result<(), Unavailable> {
    let node = fresh_node(stage)?;
    paste_readme(&node, "http://127.0.0.1:8998");
    node.await_until("the node is healthy", || node.exec(&["zeta-bft", "status"]).ok());
    node.await_state("nginx", "healthy");
    assert_eq!(complaints(&node), ["no-heartbeat"]);

    let proxy = block(MONITORING, "proxy_pass");
    node.ask(&["sh", "-c", "printf 'secret\\nsecret\\n' | setsid --wait bash -ec \"$0\"", proxy]);
    let answer = |login: &str, path: &str| {
        let curl = "curl -sk -o /dev/null -w '%{http_code}' -H 'Host: node-1.lan'";
        node.sh(&format!("{curl} {login} https://127.0.0.1:8443/{path}")).out
    };
    for path in ["", "status.js", "status.json"] {
        node.await_until(path, || answer("-u admin:secret", path) == "200");
        assert_eq!([answer("", path), answer("-u admin:wrong", path)], ["401", "401"], "{path}");
    }
    Ok(())
}

fn block(page: &'static str, text: &str) -> &'static str {
    let mut blocks = page.split("```").filter_map(|block| block.strip_prefix("sh\n"));
    blocks.find(|block| block.contains(text)).expect("a block in the page")
}

/// The IDs of `doctor`'s errors and warnings, except those about the host's kernel, clock and disk.
fn complaints(node: &Node) -> Vec<Value> {
    let report: Value = serde_json::from_str(&node.exec(&["zeta-bft", "doctor", "--json"]).out).expect("a report");
    let findings = report["findings"].as_array().expect("findings").iter();

    findings
        .filter(|found| found["level"] == "error" || found["level"] == "warning")
        .filter(|found| !["kernel", "clock", "disk"].iter().any(|group| found["group"] == *group))
        .map(|found| found["id"].clone())
        .collect()
}

pub(super) fn an_nginx_that_drops_the_probed_port_pages_and_is_restarted_only_on_request(
    stage: &'static Stage,
) -> Result<(), Unavailable> {
    let node = fresh_node(stage)?;
    node.sh("set -e; cd /etc/nginx; rm conf.d/ntfy.conf
        echo 'server { listen 443 ssl; include snippets/snakeoil.conf; }' >conf.d/tls.conf; systemctl restart nginx")
        .expect_ok();
    let ntfy = setup::listen_in(&node)?;
    paste_readme(&node, &ntfy.url(""));
    let set_probe_key = |key: &str| {
        let edit = format!("sed -i '/^.subjects.nginx.probe/a {key}' /etc/zeta-bft/node.toml && zeta-bft mode act");
        node.exec_within(PATIENCE * 3, &["sh", "-c", &edit]).expect_ok();
    };
    set_probe_key(r#"interval = "1s"\ngrace = "0s"\nslow_start = "0s""#);
    node.await_lasting("nginx works", || node.quorum().subject("nginx")["health"] == "ok");

    node.sh("rm /etc/nginx/sites-enabled/default && nginx -s reload").expect_ok();
    let page = || {
        ntfy.requests()
            .into_iter()
            .map(|request| request.ntfy_text())
            .find(|text| text.contains("closed the probed port"))
    };
    node.await_until("the page", || page().is_some());
    let page = page().unwrap();
    assert!(page.contains(":80: refused, but the service listens on 0.0.0[.]0:443"), "{page}");

    // No agent has seen this run of nginx pass its probe.
    node.ask(&["systemctl", "restart", "nginx", "zeta-bft.target"]);
    node.await_until("the finding", || node.sh("zeta-bft explain nginx").out.contains("closed the probed port"));
    node.holds_for(WATCH, "nginx is not restarted", || node.intents("nginx") == 0);

    set_probe_key("restart_on_error = true");
    node.await_until("nginx is restarted", || node.intents("nginx") > 0);
    Ok(())
}
