//! Installing, upgrading and removing the Debian package.

mod first_node;

use first_node::{
    an_nginx_that_drops_the_probed_port_pages_and_is_restarted_only_on_request,
    the_readme_leads_to_a_healthy_node_whose_status_page_can_be_shared,
    the_readmes_node_repairs_and_pages_although_tmp_has_no_inodes,
};
use testkit::system::lab::Unavailable;
use testkit::system::node::{Config, Node, PATIENCE, PERSONAS, WATCH};
use testkit::system::stage::{self, Stage};
use zeta_bft_core::protocol::statement::ReceiptKind;

super::tests! {
    installing_the_package_and_running_init_starts_a_committee,
    the_readme_leads_to_a_healthy_node_whose_status_page_can_be_shared,
    the_readmes_node_repairs_and_pages_although_tmp_has_no_inodes,
    an_nginx_that_drops_the_probed_port_pages_and_is_restarted_only_on_request,
    the_command_that_init_and_doctor_print_turns_the_personas_off,
    turning_a_persona_off_resolves_its_page,
    an_upgrade_stops_at_the_first_broken_agent_and_a_downgrade_restores_it,
    removing_the_package_leaves_no_unit_or_file,
}

fn installing_the_package_and_running_init_starts_a_committee(stage: &'static Stage) -> Result<(), Unavailable> {
    let machine = stage.with_package()?;
    stage::install(&machine)?;
    let node = Node::on(machine);
    assert!(!node.exec(&["systemctl", "is-active", "zeta-bft.target"]).ok(), "it runs before `init`");
    let printed = node.ask(&["zeta-bft", "init"]);
    assert!(!printed.contains("6 of 6 subjects ok"), "no persona has a CLI: {printed}");
    assert_eq!(node.quorum().view["vendors_live"], 3, "init waits for the agents");
    node.await_until("the missing CLIs are reported", || {
        let status = node.exec(&["zeta-bft", "status"]);
        status.code == 1 && status.out.contains("3 of 6 subjects ok") && status.out.contains("otto: waits for its CLI")
    });
    let doctor = node.exec(&["zeta-bft", "doctor", "--json"]);
    assert!(doctor.code == 2 && !doctor.out.contains("no-persona-works"), "{doctor}");
    for unit in ["zeta-bft.target", "zeta-bft-warden.service"] {
        node.await_until(unit, || node.exec(&["systemctl", "is-active", unit]).ok());
    }
    for persona in PERSONAS {
        for unit in [format!("zeta-{persona}.service"), format!("zeta-bft-agent@{persona}.service")] {
            node.await_until(&unit, || node.unit(&unit).runs());
        }
    }
    node.await_until("three vendors", || node.quorum().view["vendors_live"] == 3);
    let quorum = node.quorum();
    assert_eq!((&quorum.view["mode"], &quorum.view["isolation"]), (&"observe".into(), &true.into()), "{quorum:?}");
    assert_eq!(node.ask(&["systemctl", "is-enabled", "zeta-bft.target"]), "enabled");

    // In observe mode the repair is recorded but not run.
    let lior = node.unit("zeta-lior.service");
    node.signal("zeta-lior.service", "KILL");
    let would = |node: &Node| node.receipts_of("lior").iter().any(|receipt| receipt.kind == ReceiptKind::WouldAct);
    node.await_until("WOULD_ACT", || would(&node));
    node.holds_for(WATCH, "lior waits for systemd's own restart", || !node.unit("zeta-lior.service").runs());
    assert_eq!(node.intents("lior"), 0);
    let history = node.history();
    assert_eq!((&history[0]["subject"], &history[0]["outcome"]), (&"lior".into(), &"would_act".into()), "{history:?}");
    let doctor = node.exec(&["zeta-bft", "doctor"]);
    assert!(doctor.out.contains("observe"), "{doctor}");
    node.await_replaced("zeta-lior.service", &lior);

    // Switch to act mode by changing one line of the configuration.
    node.sh("sed -i 's/^mode = \"observe\"/mode = \"act\"/' /etc/zeta-bft/node.toml").expect_ok();
    node.ask(&["systemctl", "restart", "zeta-bft.target"]);
    node.await_until("it acts", || {
        let quorum = node.quorum();
        quorum.view["mode"] == "act" && quorum.view["vendors_live"] == 3 && node.unit("zeta-lior.service").runs()
    });
    let lior = node.unit("zeta-lior.service");
    node.await_until("lior is healthy", || node.state("lior") == "healthy");
    node.signal("zeta-lior.service", "KILL");
    node.await_replaced("zeta-lior.service", &lior);
    assert_eq!(node.intents("lior"), 1);
    node.await_until("its receipt", || node.history().iter().any(|entry| entry["outcome"] == "ok"));
    node.verify();
    Ok(())
}

fn the_command_that_init_and_doctor_print_turns_the_personas_off(stage: &'static Stage) -> Result<(), Unavailable> {
    let machine = stage.with_package()?;
    stage::install(&machine)?;
    let node = Node::on(machine);
    let printed = node.ask(&["zeta-bft", "init"]);
    assert!(printed.contains("status page: http://127.0.0.1:9465/") && printed.contains("test-page"), "{printed}");
    node.await_until("no persona has a CLI", || {
        let status = node.exec(&["zeta-bft", "status"]).out;
        PERSONAS.iter().all(|persona| status.contains(&format!("{persona}: waits for its CLI")))
    });

    let refusal = node.exec(&["zeta-bft", "init", "--no-personas"]);
    assert!(!refusal.ok(), "{refusal}");
    let command = refusal.err.split('`').find(|part| part.starts_with("sh -c")).expect("a command");
    let doctor = node.exec(&["zeta-bft", "doctor"]).out;
    assert_eq!(doctor.matches(command).count(), 1, "{doctor}");
    assert_eq!(doctor.matches("was not found").count(), PERSONAS.len(), "{doctor}");
    assert!(!doctor.contains("waits for its CLI") && doctor.contains("http://127.0.0.1:9465/"), "{doctor}");

    node.sh(&format!("umask 077; {command}")).expect_ok();
    node.await_until("the node is healthy", || node.exec(&["zeta-bft", "status"]).ok());
    let doctor = node.exec(&["zeta-bft", "doctor"]).out;
    assert!(!doctor.contains("was not found") && !doctor.contains("is disabled"), "{doctor}");

    // systemd has unloaded the units by now, so a new warden reads no invocation ID, while the agents remember one.
    node.ask(&["systemctl", "restart", "zeta-bft-warden.service"]);
    node.await_until("the node is healthy again", || node.exec(&["zeta-bft", "status"]).ok());
    Ok(())
}

fn turning_a_persona_off_resolves_its_page(stage: &'static Stage) -> Result<(), Unavailable> {
    let pages = r#"[page]
        command = ["/bin/sh", "-c", 'printf "%s\n" "$ZETA_BFT_PAGE_TEXT" >>/var/lib/zeta-bft-page/sent']
        command_resolved = true"#;
    let node = Node::healthy_with(stage, &Config::observing().with(pages))?;
    let sent = || node.sh("cat /var/lib/zeta-bft-page/sent").out;
    node.signal("zeta-otto.service", "STOP");
    node.await_lasting("otto's page", || sent().contains("otto"));

    let refusal = node.exec(&["zeta-bft", "init", "--no-personas"]);
    node.sh(refusal.err.split('`').find(|part| part.starts_with("sh -c")).expect("a command")).expect_ok();
    node.await_lasting("its resolved notice", || sent().contains("resolved: otto is turned off"));
    Ok(())
}

fn an_upgrade_stops_at_the_first_broken_agent_and_a_downgrade_restores_it(
    stage: &'static Stage,
) -> Result<(), Unavailable> {
    let node = Node::healthy_with(stage, &Config::acting())?;
    let agents = PERSONAS.map(|persona| format!("zeta-bft-agent@{persona}.service"));
    let runs = || agents.each_ref().map(|agent| node.unit(agent).run().to_owned());
    let upgrade = || node.exec_within(PATIENCE * 3, &["/var/lib/dpkg/info/zeta-bft.postinst", "configure", "0.0.1"]);
    let before = runs();
    let build = "#!/bin/sh\n[ \"$1\" != agent ] || exit 1\nexec /usr/lib/zeta-bft.former \"$@\"\n";
    node.sh(&format!(
        "mv /usr/bin/zeta-bft /usr/lib/zeta-bft.former && printf '{build}' >/usr/bin/zeta-bft && chmod 755 /usr/bin/zeta-bft"
    ))
    .expect_ok();
    let bad = upgrade();
    let away: Vec<_> = (0..3).filter(|at| runs()[*at] != before[*at]).collect();
    let [away] = away[..] else { panic!("restarted: {away:?}; {bad}") };
    assert!(bad.ok() && bad.err.contains(&format!("{} did not come back", agents[away])), "{bad}");
    for (at, agent) in agents.iter().enumerate().filter(|(at, _)| *at != away) {
        assert!(bad.err.contains(&format!("systemctl restart {agent}\n")), "{bad}");
        assert_eq!(node.unit(agent).run(), before[at], "{agent}");
    }
    assert_eq!(node.quorum().view["vendors_live"], 2);

    node.sh("mv /usr/lib/zeta-bft.former /usr/bin/zeta-bft").expect_ok();
    let good = upgrade();
    assert!(good.ok() && !good.err.contains("old build"), "{good}");
    assert!(runs().iter().zip(&before).all(|(now, then)| now != then), "not all are new");
    node.await_healthy();
    Ok(())
}

fn removing_the_package_leaves_no_unit_or_file(stage: &'static Stage) -> Result<(), Unavailable> {
    let machine = stage.with_committee()?;
    machine.boot()?;
    let node = Node::on(machine);
    node.ask(&["systemctl", "enable", "--now", "zeta-bft.target"]);
    node.await_until("the warden", || node.unit("zeta-bft-warden.service").runs());
    // Keep one of the package's mount points busy with a process. The purge must succeed without killing that process.
    let room = "/run/zeta-bft/wrap-otto";
    node.await_until(room, || node.exec(&["mountpoint", "-q", room]).ok());
    let there = format!("--working-directory={room}");
    node.ask(&["systemd-run", "--quiet", "--unit=shell", &there, "sleep", "infinity"]);
    node.exec_within(PATIENCE, &["dpkg", "--purge", "zeta-bft"]).expect_ok();
    assert!(node.unit("shell.service").runs(), "the purge killed the process, or it never ran");
    let left = node.sh("ls -d /etc/zeta-bft /var/lib/zeta-bft /run/zeta-bft 2>/dev/null");
    assert_eq!(left.out, "");
    assert_eq!(node.exec(&["pgrep", "^zeta-bft"]).out, "", "something still runs");
    Ok(())
}
