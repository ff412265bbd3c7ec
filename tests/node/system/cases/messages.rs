//! What pages say about real units: forgotten failures, hidden crashes, and the lines of their journal.

mod quotes;

use quotes::{
    a_failed_start_is_quoted_instead_of_its_probe_and_only_root_sees_its_last_lines,
    a_run_is_quoted_however_it_ended_and_no_cause_is_guessed,
    postgres_on_a_full_volume_and_curl_are_quoted_with_their_errors,
};
use std::time::Duration;
use testkit::system::lab::Unavailable;
use testkit::system::node::{Config, Node};
use testkit::system::stage::Stage;

super::tests! {
    a_failed_job_stays_paged_across_a_reboot_until_it_has_run,
    reset_failed_does_not_end_a_jobs_page,
    a_good_run_ends_a_jobs_page,
    pages_and_resolved_notices_give_the_times_of_their_faults,
    pages_report_hidden_crashes_and_quote_only_new_errors,
    postgres_on_a_full_volume_and_curl_are_quoted_with_their_errors,
    a_run_is_quoted_however_it_ended_and_no_cause_is_guessed,
    a_failed_start_is_quoted_instead_of_its_probe_and_only_root_sees_its_last_lines,
}

const PAGE: &str = r#"[page]
command = ["/bin/sh", "-c", 'printf "%s\n" "$ZETA_BFT_PAGE_TEXT" >>/var/lib/zeta-bft-page/sent']
command_resolved = true
"#;

/// Warns at every start. It exits without a word if `/srv/typo` exists, and logs an error once `/srv/ok` is gone.
const SERVER: &str = r#"[Service]
ExecStart=/bin/sh -c 'echo "Could not determine my name"; sleep 0.3; test -e /srv/typo && exit 1; \
    while test -e /srv/ok; do sleep 0.2; done; echo "fatal: no alias table"; exec sleep infinity'
"#;

fn sent(node: &Node, part: &str) -> Option<String> {
    node.sh("cat /var/lib/zeta-bft-page/sent").out.lines().find(|line| line.contains(part)).map(str::to_owned)
}

fn await_sent(node: &Node, part: &str) -> String {
    node.await_until(&format!("a message says `{part}`"), || sent(node, part).is_some());
    sent(node, part).inspect(|message| println!("{message}")).expect("it was just there")
}

fn with_failed_job(stage: &'static Stage) -> Result<Node, Unavailable> {
    let machine = stage.with_committee()?;
    machine.prepare("/etc/systemd/system/backup.service", "[Service]\nType=oneshot\nExecStart=test -e /srv/ok\n")?;
    machine
        .prepare("/etc/systemd/system/backup.timer", "[Timer]\nOnActiveSec=1d\n[Install]\nWantedBy=timers.target\n")?;
    let config = Config::acting().with(PAGE).with("[subjects.backup]\nkind = 'unit'\nunit = 'backup.service'\n");
    let node = Node::set_up(machine, &config)?;
    node.sh("systemctl enable --now backup.timer").expect_ok();
    node.await_healthy();

    node.sh("systemctl start backup");
    let page = await_sent(&node, "backup is down");
    assert!(page.contains("`systemctl start backup.service`. Only a successful run"), "{page}");
    Ok(node)
}

fn await_forgotten_failure(node: &Node) {
    node.await_lasting("status lists the job", || node.sh("zeta-bft status").out.contains("job has not succeeded"));
    let explained = node.sh("zeta-bft explain backup").out;
    assert!(explained.starts_with("backup's job has not succeeded"), "{explained}");
}

fn a_good_run_ends_a_jobs_page(stage: &'static Stage) -> Result<(), Unavailable> {
    let node = with_failed_job(stage)?;
    node.sh("touch /srv/ok && systemctl start backup").expect_ok();
    await_sent(&node, "backup works again");
    node.await_healthy();
    Ok(())
}

fn reset_failed_does_not_end_a_jobs_page(stage: &'static Stage) -> Result<(), Unavailable> {
    let node = with_failed_job(stage)?;
    node.sh("systemctl reset-failed backup && systemctl restart zeta-bft-warden").expect_ok();
    await_forgotten_failure(&node);
    node.holds_for(Duration::from_secs(25), "the page stays open", || sent(&node, "resolved").is_none());
    Ok(())
}

fn a_failed_job_stays_paged_across_a_reboot_until_it_has_run(stage: &'static Stage) -> Result<(), Unavailable> {
    let node = with_failed_job(stage)?;
    node.off()?;
    node.boot()?;
    await_forgotten_failure(&node);
    node.holds_for(Duration::from_secs(25), "the page stays open", || sent(&node, "resolved").is_none());

    node.sh("touch /srv/ok && systemctl start backup").expect_ok();
    await_sent(&node, "backup works again");
    node.await_healthy();
    Ok(())
}

fn pages_report_hidden_crashes_and_quote_only_new_errors(stage: &'static Stage) -> Result<(), Unavailable> {
    let machine = stage.with_committee()?;
    machine.prepare("/srv/ok", "")?;
    machine
        .prepare("/etc/systemd/system/zeta-bft-agent@.service.d/probe.conf", "[Service]\nExecPaths=/usr/bin/test\n")?;
    let probe = "probe = { exec = ['/usr/bin/test', '-e', '/srv/ok'], interval = '1s', failures = 2, grace = '0s', slow_start = '0s' }";
    let config = Config::observing()
        .with(PAGE)
        .service("cache", "[Service]\nExecStart=/bin/sh -c 'echo warm; exec sleep infinity'\nRestart=always\n", "")
        .service("web", SERVER, "")
        .service("mail", SERVER, probe);
    let node = Node::set_up(machine, &config)?;
    node.await_healthy();

    for _ in 0..5 {
        node.holds_for(Duration::from_secs(11), "nothing is paged", || sent(&node, "").is_none());
        let old = node.unit("cache.service");
        node.signal("cache.service", "KILL");
        node.await_replaced("cache.service", &old);
    }
    let page = await_sent(&node, "cache has crashed at least 5 times");
    assert!(page.contains("| Last crash: killed by signal 9 |"), "{page}");

    node.sh("touch /srv/typo && systemctl restart web");
    let page = await_sent(&node, "web is down");
    assert!(page.contains(r#"exit status 1, last line "Could not determine my name" |"#), "{page}");
    assert!(page.contains("a log file of its own"), "{page}");

    node.sh("rm /srv/ok").expect_ok();
    let page = await_sent(&node, "mail is failing");
    assert!(page.contains(r#"| Log: "fatal: no alias table" |"#), "{page}");
    Ok(())
}

fn pages_and_resolved_notices_give_the_times_of_their_faults(stage: &'static Stage) -> Result<(), Unavailable> {
    const UNSEEN: Duration = Duration::from_secs(30);
    const SLEEPER: &str = "[Service]\nExecStart=/bin/sleep infinity\n";

    let machine = stage.with_committee()?;
    machine.prepare("/srv/ok", "")?;
    machine.prepare("/etc/systemd/system/other.service", SLEEPER)?;
    machine
        .prepare("/etc/systemd/system/zeta-bft-agent@.service.d/probe.conf", "[Service]\nExecPaths=/usr/bin/test\n")?;
    let probe = "probe = { exec = ['/usr/bin/test', '-e', '/srv/ok'], interval = '1s', failures = 2, grace = '0s', slow_start = '0s' }";
    let config = Config::observing().with(PAGE).with("[policy]\npage_interval = '60s'\n");
    let node = Node::set_up(machine, &config.service("shop", SLEEPER, "").service("mail", SLEEPER, probe))?;
    node.await_healthy();

    node.sh("systemctl start other && systemctl stop zeta-bft.target 'zeta-bft-agent@*' zeta-bft-warden").expect_ok();
    node.sh("systemctl kill -s KILL shop other && rm /srv/ok").expect_ok();
    let failed_at = zeta_bft_host::clock::now();
    node.holds_for(UNSEEN, "nothing is paged", || sent(&node, "").is_none());
    node.sh("systemctl start zeta-bft.target").expect_ok();

    for (part, label) in
        [("shop is down", "Since"), ("other.service has failed", "Since"), ("mail is failing", "Noticed")]
    {
        let page = await_sent(&node, part);
        assert!(page.contains(&format!("| {label}: ")), "{page}");
    }

    node.sh("systemctl start shop other && touch /srv/ok").expect_ok();
    let lasted = zeta_bft_host::clock::now().saturating_since(failed_at).as_secs();
    for ending in ["shop works again after ", "no unit is left to report after "] {
        let notice = await_sent(&node, ending);
        let seconds = notice.split_once(ending).and_then(|(_, rest)| rest.split_once(" s")?.0.parse::<u64>().ok());
        assert!(seconds.is_some_and(|seconds| (lasted - 2..lasted + 25).contains(&seconds)), "{lasted} s: {notice}");
    }
    assert!(await_sent(&node, "mail works again").ends_with("mail works again"));
    Ok(())
}
