//! Tests how a persona is classified when its ticks are broken, when it is out of quota, and between ticks.

use rustix::process::Signal;
use std::time::Duration;
use testkit::committee::{Config, PATIENCE, TestDir, lines_in, tick};
use testkit::process::kill;

#[test]
fn failing_ticks_use_up_the_repair_steps_and_page_without_blocking_other_repairs() {
    let directory = TestDir::new();
    let broken = directory.file("broken");
    let ran = directory.file("ran");
    let paged = directory.file("paged");
    let ladder = format!(
        "[[personas.lior.ladder]]\naction = \"restart\"\n\
         [[personas.lior.ladder]]\naction = \"run\"\nargv = [\"/bin/sh\", \"-c\", \"echo ran >> {ran}\"]\nlimit = \"5s\"\n"
    );
    let config = Config::default()
        .persona("lior", tick(&format!("test ! -e {broken} && date"), "200ms"))
        .with(&format!("{ladder}[policy]\ncool_down = \"100ms\"\ncool_down_max = \"500ms\"\n"))
        .paging(&paged);
    let node = directory.up(&config, &[]);
    std::fs::write(&broken, "").unwrap();
    node.wait_until(PATIENCE, "lior's ladder begins", || !node.intents("lior").is_empty());
    let old = node.unit("vera");
    kill(node.pid("vera"), Signal::KILL);
    node.wait_replaced("vera", &old);
    node.wait_until(PATIENCE * 2, "lior is held for its ladder", || {
        let quorum = node.quorum();
        let lior = quorum.subject("lior");
        lior["state"] == "held" && lior["held_by"] == "ladder"
    });
    let rungs: Vec<_> = node.intents("lior").iter().map(|intent| (intent.rung.0, intent.action.to_string())).collect();
    assert_eq!(rungs, [(0, "restart".to_owned()), (1, "run".to_owned())]);
    assert!(node.intents("lior").iter().all(|intent| intent.class.to_string() == "BROKEN"));
    assert_eq!(lines_in(&ran), 1);
    node.wait_until(PATIENCE, "a page is sent", || lines_in(&paged) > 0);
    assert!(node.log().contains("page: "), "a page is a log event");
    assert!(node.metric("zeta_bft_pages_total", &["ladder"]) >= 1.0);

    let run = node.unit("lior").incarnation;
    let starts = node.starts("lior");
    node.holds_for(Duration::from_secs(5), "lior stays held", || node.quorum().subject("lior")["held_by"] == "ladder");
    assert_eq!((node.unit("lior").incarnation, node.starts("lior")), (run, starts));
    assert_eq!(lines_in(&paged), 1, "{}", std::fs::read_to_string(&paged).unwrap());
    let old = node.unit("otto");
    kill(node.pid("otto"), Signal::KILL);
    node.wait_replaced("otto", &old);
    node.verify();
}

#[test]
fn ticks_that_failed_before_a_repair_command_ran_do_not_trigger_another_repair() {
    let directory = TestDir::new();
    let broken = directory.file("broken");
    let ladder = format!(
        "[[personas.lior.ladder]]\naction = \"run\"\nargv = [\"/bin/rm\", \"{broken}\"]\nlimit = \"5s\"\n\
         [[personas.lior.ladder]]\naction = \"restart\"\n"
    );
    let config = Config::default().persona("lior", tick(&format!("test ! -e {broken} && date"), "500ms")).with(&ladder);
    let node = directory.up(&config, &[]);
    let old = node.unit("lior").incarnation;
    std::fs::write(&broken, "").unwrap();
    node.wait_until(PATIENCE, "the command has run", || !node.history().is_empty());
    node.wait_healthy();
    let rungs: Vec<_> = node.intents("lior").iter().map(|intent| (intent.rung.0, intent.action.to_string())).collect();
    assert_eq!(rungs, [(0, "run".to_owned())]);
    assert_eq!(node.unit("lior").incarnation, old);
    node.verify();
}

#[test]
fn a_persona_out_of_quota_shows_its_resume_time_and_is_not_restarted() {
    let directory = TestDir::new();
    let empty = directory.file("empty");
    let ticks = directory.file("ticks");
    let script = format!(
        "echo tick >> {ticks}; if test -e {empty}; then echo 'quota exceeded, try again at 3pm'; exit 1; fi; date"
    );
    let node = directory
        .up(&Config::default().persona("lior", tick(&script, "100ms") + "blocked_retry_max = \"150ms\"\n"), &[]);
    let old = node.unit("lior").incarnation;

    std::fs::write(&empty, "").unwrap();
    node.wait_until(PATIENCE, "lior's quota shows", || {
        let quorum = node.quorum();
        let lior = quorum.subject("lior");
        lior["fault_class"] == "ENVIRONMENT" && lior["resume_at"].is_string()
    });

    let begun = lines_in(&ticks);
    node.wait_until(PATIENCE, "thirty more ticks fail", || lines_in(&ticks) >= begun + 30);
    let quorum = node.quorum();
    let lior = quorum.subject("lior");
    assert_eq!(lior["fault_class"], "ENVIRONMENT", "{quorum}");
    // Don't check the hour, which depends on the host's time zone: the quota error says 3pm local time, and `resume_at`
    // is in UTC.
    assert!(lior["resume_at"].as_str().unwrap().contains(":00:00"), "{quorum}");
    assert_eq!(node.unit("lior").incarnation, old);
    assert!(node.receipts().is_empty());

    std::fs::remove_file(&empty).unwrap();
    node.wait_healthy();
}

#[test]
fn a_persona_asleep_between_two_ticks_is_healthy() {
    let directory = TestDir::new();
    let ticks = directory.file("ticks");
    let node = directory.up(&Config::default().all_personas(&tick(&format!("date | tee -a {ticks}"), "10m")), &[]);
    // A long pause between ticks is not a fault. Check that the committee stays healthy for 15 s, which is sixty
    // heartbeats.
    node.holds_for(Duration::from_secs(15), "everything is healthy", || node.quorum().code == 0);
    assert_eq!(lines_in(&ticks), 3);
    assert!(node.receipts().is_empty());
    assert_eq!(node.log().matches("started unit=").count(), 8);
}

#[test]
fn two_failures_in_every_three_ticks_are_an_error_until_the_ticks_work_again() {
    for tables in ["", "[posts]\n"] {
        let directory = TestDir::new();
        let flaky = directory.file("flaky");
        let ticks = directory.file("ticks");
        let script = format!(
            "echo >>{ticks}; if test -e {flaky} -a $(($(wc -l <{ticks}) % 3)) -ne 0; then echo bad luck >&2; exit 1; fi; date"
        );
        let node = directory.up(&Config::default().persona("lior", tick(&script, "100ms")).with(tables), &[]);
        let problem = || {
            let status: serde_json::Value = serde_json::from_slice(&node.run(&["status", "--json"]).stdout).ok()?;
            status["problems"].as_array()?.iter().find(|problem| problem["kind"] == "ticks_fail").cloned()
        };

        std::fs::write(&flaky, "").unwrap();
        node.wait_until(PATIENCE, "the failures are listed", || {
            problem()
                .is_some_and(|it| it["subject"] == "lior" && it["severity"] == "error" && it["error"] == "bad luck")
        });

        std::fs::remove_file(&flaky).unwrap();
        node.wait_healthy();
        assert!(node.intents("lior").is_empty());
    }
}

#[test]
fn a_loop_that_gemini_stops_in_every_other_tick_is_only_a_warning() {
    const GEMINI: &str = r#"echo >>"$0.ticks"
echo '{"type":"message","role":"assistant","content":"ok"}'
[ $(($(wc -l <"$0.ticks") % 2)) = 1 ] || echo '{"type":"error","severity":"warning","message":"Loop detected"}'
echo '{"type":"result","status":"success"}'
"#;
    for tables in ["", "[posts]\n"] {
        let dir = TestDir::new();
        let script = dir.file("script");
        let pages = dir.file("pages");
        std::fs::write(&script, GEMINI).unwrap();
        let lior = format!("harness = 'gemini'\ncommand = ['sh', '{script}']\ntick_interval = '100ms'\n");
        let node = dir.up_unchecked(&Config::default().persona("lior", lior).paging(&pages).with(tables), &[]);

        node.wait_until(PATIENCE * 2, "the warning is sent", || {
            std::fs::read_to_string(&pages).is_ok_and(|text| text.contains("why the CLI stopped the model"))
        });
        assert!(!String::from_utf8_lossy(&node.run(&["status", "--json"]).stdout).contains("ticks_fail"));
        assert!(node.intents("lior").is_empty());
    }
}
