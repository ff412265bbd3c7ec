//! Tests a node with the largest configuration that is allowed.

use testkit::system::lab::Unavailable;
use testkit::system::node::{Config, Node};
use testkit::system::stage::Stage;
use zeta_bft_core::protocol::statement::ReceiptKind;

super::tests! {
    sixty_four_subjects_with_sixteen_steps_each_are_watched_and_repaired,
}

/// The number of extra units. Together with three personas and their agents, the node has 64 subjects.
const UNITS: usize = 58;

fn sixty_four_subjects_with_sixteen_steps_each_are_watched_and_repaired(
    stage: &'static Stage,
) -> Result<(), Unavailable> {
    let unit = "[Unit]\nStartLimitIntervalSec=0\n[Service]\nExecStart=/bin/sh -c 'test ! -e /run/%N.broken && exec sleep infinity'\n";
    let ladder = |steps: usize| format!("ladder = [{}]", "{ action = 'run', argv = ['/bin/true'] },".repeat(steps));
    let config = (0..UNITS).fold(Config::drilling(), |config, n| config.service(&format!("u{n}"), unit, &ladder(16)));
    let node = Node::healthy_with(stage, &config)?;
    assert_eq!(node.quorum().view["subjects"].as_array().map(Vec::len), Some(64));
    assert_eq!(node.receipts(), []);

    let old = node.unit("u57.service");
    node.signal("u57.service", "KILL");
    node.await_replaced("u57.service", &old);
    node.sh("touch /run/u0.broken").expect_ok();
    node.signal("u0.service", "KILL");
    node.await_state("u0", "held");
    // Do not count aborted attempts. A request that arrives while the executor is still loading its 64 units is aborted
    // and retried.
    let aborts =
        |subject| node.receipts_of(subject).iter().filter(|receipt| receipt.kind == ReceiptKind::Abort).count();
    assert_eq!(["u57", "u0"].map(|subject| node.intents(subject) - aborts(subject)), [1, 16]);
    node.verify();
    a_report_reads_only_its_own_unit(&node);

    for (more, error) in [
        (
            "[subjects.extra]\nkind = 'unit'\nunit = 'extra.service'".to_owned(),
            "too many subjects: 65; the limit is 64",
        ),
        (format!("[subjects.u1]\n{}", ladder(17)), "a ladder must have 1 to 16 steps; this one has 17"),
    ] {
        std::fs::write(node.file("/etc/zeta-bft/conf.d/60-more.toml"), more)?;
        let checked = node.exec(&["zeta-bft", "check-config"]);
        assert!(!checked.ok() && checked.err.contains(error), "{checked}");
    }
    Ok(())
}

/// `status` and the pages make a report for each subject that is down. If each one read all units, a wide outage would
/// keep systemd so busy that its pages came late.
fn a_report_reads_only_its_own_unit(node: &Node) {
    let calls = || std::fs::read_to_string(node.file("/run/calls")).unwrap_or_default();
    node.sh("systemd-run --unit=calls -p StandardOutput=file:/run/calls busctl monitor --match member=GetAll")
        .expect_ok();
    let await_marker = |unit: &str| {
        node.await_until("the monitor sees a call", || {
            node.sh(&format!(
                "busctl call org.freedesktop.systemd1 /org/freedesktop/systemd1/unit/{unit} \
                 org.freedesktop.DBus.Properties GetAll s org.freedesktop.systemd1.Unit"
            ));
            calls().contains(unit)
        });
    };

    await_marker("before_2eservice");
    let explained = node.exec(&["zeta-bft", "explain", "u0"]);
    await_marker("after_2eservice");
    node.ask(&["systemctl", "stop", "calls"]);

    let calls = calls();
    let read: Vec<_> = (0..UNITS).filter(|n| calls.contains(&format!("/u{n}_2eservice"))).collect();
    assert_eq!(read, [0]);
    assert!(explained.out.contains("status 1"), "{explained}");
}
