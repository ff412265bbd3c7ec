//! Tests a return to a configuration from before the newest roster, as a NixOS rollback makes it.

use super::change;
use testkit::system::lab::Unavailable;
use testkit::system::node::{Config, Node};
use testkit::system::stage::Stage;

const GO_BACK: &str = "set -e
rm /etc/zeta-bft/keys/operator.pem
systemctl disable --now zeta-nova.service zeta-bft-agent@nova.service
userdel zeta-nova
userdel zeta-bft-nova
mv /etc/sysusers.d /root/
mkdir /root/newer
cp -r /etc/zeta-bft/node.toml /etc/zeta-bft/conf.d /root/newer
cp -r /root/node.toml /root/conf.d /etc/zeta-bft
touch /etc/NIXOS";

const GO_FORWARD: &str = "set -e
systemd-sysusers /root/sysusers.d/*
cp -r /root/newer/* /etc/zeta-bft
systemctl start zeta-bft-agent@nova.service";

/// Leaves no configuration that agrees with the roster on otto's vendor.
const CONFLICT: &str = "set -e
systemctl stop zeta-bft.target zeta-bft-hand.service
sed -i s/anthropic/cohere/ /etc/zeta-bft/node.toml
rm /var/lib/zeta-bft-config/last-valid.json
systemctl start --no-block zeta-bft.target";

pub fn an_earlier_configuration_boots_with_the_newest_roster(stage: &'static Stage) -> Result<(), Unavailable> {
    let node = Node::healthy_with(stage, &Config::acting())?;
    let status = || node.sh("zeta-bft status --json").out;

    node.ask(&["cp", "-r", "/etc/zeta-bft/node.toml", "/etc/zeta-bft/conf.d", "/root"]);
    change(&node, "member add nova --vendor mistral --quorum 3 -- /bin/date");
    node.sh(GO_BACK).expect_ok();
    node.off()?;
    node.boot()?;

    node.await_until("three vendors", || node.quorum().view["vendors_live"] == 3);
    node.await_until("nova is listed", || status().contains("nova is an absent voter"));
    assert_eq!(node.quorum().view["threshold"], 3, "the roster's quorum applies, not node.toml's");
    assert!(change(&node, "check-config").contains("absent voter"));
    assert_advice_suits_nixos(&node);

    node.await_until("the files become the last valid copy", || {
        !node.ask(&["cat", "/var/lib/zeta-bft-config/last-valid.json"]).contains("personas.nova")
    });

    node.sh(GO_FORWARD).expect_ok();
    change(&node, "apply");
    node.await_until("four vendors", || node.quorum().view["vendors_live"] == 4);

    node.sh(CONFLICT).expect_ok();
    node.await_until("the warden reports the conflict", || {
        node.sh("journalctl -b -u zeta-bft-warden").out.contains("agents cannot start")
    });
    node.await_until("it answers, and has no votes", || node.quorum().view["vendors_live"] == 0);
    Ok(())
}

fn assert_advice_suits_nixos(node: &Node) {
    node.ask(&["systemctl", "mask", "--now", "zeta-vera.service"]);

    let script =
        "for command in doctor status init 'init --refresh' runbooks posts test-page; do zeta-bft $command; done 2>&1";
    // The mask reloads systemd, and the agents then need a moment to read the units again.
    let mut advice = String::new();
    node.await_until("the advice names the option that stops vera", || {
        advice = node.sh(script).out;
        advice.contains("zeta.bft.personas.vera.stopped")
    });
    assert!(!advice.contains("zeta-bft-agent@nova"), "{advice}");
    for unfit in ["/usr/share", "apt-get", "node.toml", "systemctl enable", "systemctl unmask", "is disabled"] {
        assert!(!advice.contains(unfit), "{unfit}: {advice}");
    }
}
