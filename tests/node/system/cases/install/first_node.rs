//! Pastes the README's installation, and the manual's reverse proxy for the status page.
//!
//! The node has no route out, so Debian's packages are installed beforehand, and nginx stands in for the ntfy server.

use crate::packages;
use serde_json::Value;
use testkit::system::lab::Unavailable;
use testkit::system::node::{Node, PATIENCE};
use testkit::system::stage::{self, Stage};

const README: &str = include_str!("../../../../../README.md");
const MONITORING: &str = include_str!("../../../../../docs/monitoring.md");
const PACKAGES: &str = "nginx ssl-cert apache2-utils curl sudo";
const NTFY: &str = "echo 'server { listen 127.0.0.1:8998; return 200; }' >/etc/nginx/conf.d/ntfy.conf";

pub(super) fn the_readme_leads_to_a_healthy_node_whose_status_page_can_be_shared(
    stage: &'static Stage,
) -> Result<(), Unavailable> {
    let machine = stage.with_package_under(&[&packages::layer(stage, "first-node", PACKAGES)?])?;
    stage::install(&machine)?;
    let node = Node::on(machine);
    node.sh(&format!("mkdir -p /media/safe && {NTFY} && systemctl restart nginx")).expect_ok();

    let steps = block(README, "init --no-personas").replace("https://ntfy.example.org", "http://127.0.0.1:8998");
    // The exit code of `doctor`, which comes last, depends on the host's clock and disk.
    let pasted = node.exec_within(PATIENCE * 3, &["bash", "-ec", &steps.replace("doctor", "doctor || true")]);
    assert!(pasted.ok() && pasted.out.contains("ntfy: delivered"), "{pasted}");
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
