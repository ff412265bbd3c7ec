//! A persona's CLI repeats a token from its environment. The CLI is constructed.

use super::full_disk::pages;
use std::fs;
use testkit::system::lab::Unavailable;
use testkit::system::node::Node;
use testkit::system::outcomes::setup;
use testkit::system::stage::Stage;

super::tests! {
    a_personas_secret_is_masked_on_every_way_out_and_its_day_is_private,
}

/// No pattern recognises it.
const SECRET: &str = "plum-and-pear-jam";
const DAY: &str = "/run/zeta-bft/wrap-otto/day.json";

/// Its second line is split where the log cuts a long line, in the middle of the token.
const CLAUDE: &str = r#"#!/bin/sh
case $* in --version) exec echo "1.0.0 $GATEWAY_TOKEN" ;; '--print --no-session-persistence') exit 1 ;; esac
[ ! -e /opt/fails ] || { echo "Invalid API key · Please run /login, not $GATEWAY_TOKEN"; exit 1; }
printf '%8184s%s\n' '' "$GATEWAY_TOKEN" >&2
echo '{"type":"system","subtype":"init","session_id":"s"}'
echo '{"type":"assistant","session_id":"s","message":{"content":[{"type":"text","text":"I use '$GATEWAY_TOKEN' here."}]}}'
echo '{"type":"result","subtype":"success","is_error":false,"num_turns":1,"result":"I use '$GATEWAY_TOKEN' here."}'
"#;

fn a_personas_secret_is_masked_on_every_way_out_and_its_day_is_private(
    stage: &'static Stage,
) -> Result<(), Unavailable> {
    let machine = stage.with_committee()?;
    machine.boot()?;
    let node = Node::on(machine);
    node.ask(&["sh", "-c", r#"printf %s "$0" >/usr/bin/claude; chmod 755 /usr/bin/claude"#, CLAUDE]);
    fs::write(node.file("/etc/zeta-bft/env/otto"), format!("GATEWAY_TOKEN={SECRET}\n"))?;

    let webhook = setup::listen_in(&node)?;
    let config = format!(
        "page = {{ webhook = '{}', webhook_digest = true }}\n\
         personas.otto = {{ tick_interval = '2s', quiet_interval = '0s' }}\n\
         personas.lior.command = ['/bin/date']\npersonas.vera.command = ['/bin/date']\n",
        webhook.url("/")
    );
    fs::write(node.file("/etc/zeta-bft/conf.d/60-node.toml"), config)?;
    node.ask(&["systemctl", "start", "zeta-bft.target"]);
    node.await_healthy();

    node.await_until("the report", || node.exec(&["cat", DAY]).out.contains("I use [masked] here."));
    node.ask(&["zeta-bft", "test-page", "--digest"]);
    assert!(format!("{:?}", webhook.accepted()).contains("I use [masked] here."), "{:?}", webhook.accepted());
    for (user, may_read) in [("zeta-bft-page", true), ("zeta-lior", false), ("nobody", false)] {
        let read = node.exec(&["runuser", "-u", user, "--", "cat", DAY]);
        assert_eq!(read.ok(), may_read, "{user}: {read}");
    }

    node.ask(&["touch", "/opt/fails"]);
    node.await_lasting("otto's page", || pages(&webhook).iter().any(|page| page.contains("/login, not [masked]")));

    let ways_out = [
        "zeta-bft explain otto",
        "zeta-bft explain otto --json",
        "zeta-bft explain otto --evidence",
        "zeta-bft status",
        "zeta-bft doctor",
        "zeta-bft test-page --digest",
        "curl --silent http://127.0.0.1:9465/status.json",
        "journalctl --all --output=cat | tr -d '\\n'",
        "cat /run/zeta-bft/*/*.json",
        "find /var/lib/zeta-bft* /var/lib/zeta/otto -name '*.json' -exec cat {} +",
    ];
    for command in ways_out {
        let done = node.sh(command);
        assert!(!done.out.is_empty() && !done.out.contains(&SECRET[..8]), "{command}: {done}");
    }
    assert!(!format!("{:?}", webhook.accepted()).contains(&SECRET[..8]));
    Ok(())
}
