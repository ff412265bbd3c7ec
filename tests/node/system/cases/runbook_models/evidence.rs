//! Tests the evidence document that the sandboxed collector adds to a question with `[diagnosis]`.

use crate::cases::diagnosis::{assert_is_full, chatter};
use std::fs;
use testkit::system::node::Node;

const SERVICE: &str = "[Service]\nUser=daemon\nStateDirectory=%N\nEnvironment=DB_PASSWORD=PLANTED-1 OTHER=PLANTED-2\n\
    ExecStart=/bin/sh -c 'test ! -e /var/lib/%N/lock && exec sleep infinity; \
    cat /srv/chatter; echo PRIVATE-line $$DB_PASSWORD; echo cannot create /var/lib/%N/lock token=PLANTED-3; sleep 1; exit 3'\n";
/// lior saves the question about `leaky`, and its ticks print an answer and tool output.
const CONFIG: &str = r#"
[diagnosis]
[subjects.leaky]
kind = "unit"
unit = "leaky.service"
ladder = [{ action = "page" }]
[personas.lior]
command = ["/bin/sh", "-c", '''
    test "$ZETA_BFT_QUESTION" && grep -q unlock-leaky "$ZETA_BFT_QUESTION" &&
        cp "$ZETA_BFT_QUESTION" ~/new && mv ~/new ~/"$ZETA_BFT_QUESTION_KIND.json"
    echo PLANTED-tool-output >&2; echo PLANTED-answer $(date)''']
"#;
/// Asks the collector about a question that does not exist, and prints the reply.
const FETCH: &str = r#"use IO::Socket::UNIX;
    my $socket = IO::Socket::UNIX->new("/run/zeta-bft/checks/evidence.sock") or die;
    print $socket '{"runbook":{"digest":"none"}}'; shutdown $socket, 1; print <$socket>"#;

pub(super) fn check(node: &Node, runbook: &str) -> std::io::Result<()> {
    fs::write(node.file("/etc/systemd/system/leaky.service"), SERVICE)?;
    fs::write(node.file("/srv/chatter"), chatter())?;
    fs::write(node.file("/etc/zeta-bft/conf.d/70-evidence.toml"), [CONFIG, runbook].concat())?;
    node.sh("mkdir /srv/full && mount -t tmpfs -o size=4k none /srv/full && echo >/srv/full/file").expect_ok();
    node.sh("systemctl daemon-reload && systemctl start leaky && zeta-bft apply").expect_ok();
    node.await_until("the personas and the service are healthy", || {
        let quorum = node.quorum();
        testkit::system::node::PERSONAS.iter().chain(&["leaky"]).all(|name| quorum.subject(name)["health"] == "ok")
    });

    node.sh("touch /var/lib/leaky/lock && systemctl restart leaky").expect_ok();
    let question = node.file("/var/lib/zeta/lior/runbook.json");
    node.await_until("lior is asked", || question.exists());

    let printed = node.ask(&["zeta-bft", "explain", "leaky", "--evidence"]);
    let question: serde_json::Value = serde_json::from_slice(&fs::read(question)?)?;
    assert_is_full(question["evidence"].as_str().unwrap_or_default());
    for text in [question.to_string(), printed] {
        println!("{text}");
        for wanted in [
            "PRIVATE-line [masked]",
            "named in an error: /var/lib/leaky/lock (0 bytes",
            "ExecMainStatus=3",
            "environment OTHER: [not shown]",
            "/srv/full (tmpfs): 100% of space used",
            "default routes: none",
            "zeta-bft-agent@otto.service)",
        ] {
            assert!(text.contains(wanted), "{wanted}");
        }
        assert!(!text.contains("PLANTED"));
    }

    check_privacy(node);
    Ok(())
}

fn check_privacy(node: &Node) {
    node.await_until("lior's answer is logged", || node.sh("journalctl -qu zeta-lior -g PLANTED-answer").ok());
    let of_persona = node.ask(&["zeta-bft", "explain", "lior", "--evidence"]);
    assert!(of_persona.contains("Started ") && !of_persona.contains("PLANTED"), "{of_persona}");

    let stranger = |command: &[&str]| node.exec_as("daemon", command);
    assert!(stranger(&["zeta-bft", "explain", "leaky", "--evidence"]).to_string().contains("only root may read"));
    assert_eq!(stranger(&["grep", "-rlsa", "PRIVATE-line", "/run/zeta-bft", "/var/lib/zeta-bft", "/tmp"]).out, "");
    assert!(!node.sh("journalctl -qu 'zeta-*' -g PRIVATE-line").ok());
    assert!(!node.sh("grep -aq PRIVATE-line /var/lib/zeta-bft/warden/warden.journal").ok());

    let reply = |user| node.exec_as(user, &["perl", "-e", FETCH]).out;
    assert!(reply("zeta-bft-otto").contains("no such open question"));
    assert_eq!(["daemon", "zeta-otto", "zeta-bft-warden"].map(reply), ["", "", ""]);
}
