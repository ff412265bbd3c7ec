use super::*;

const WAIT: Duration = Duration::from_mins(10);

fn at(minute: u64) -> Timestamp {
    Timestamp::ZERO + Duration::from_mins(1000 + minute)
}

/// One sample a minute: `F` failed, `a` awaits a restart after a crash, `z` the same after a clean exit, `c` changing,
/// `r` running, `R` running after a further restart, `n` restarted while it was sampled, and `-` stopped.
/// `X` and `Z` are as `R`, after a crash or a clean exit that was heard between the samples.
fn checks(samples: &str, has_timer: bool) -> Vec<CheckedWarnings> {
    let mut failures = UnitFailureTracker::new(at(0), WAIT);
    let subjects = BTreeMap::from([("postgresql.service".to_owned(), "db".to_owned())]);
    let mut restarts = 0;

    let check = |(minute, letter): (u64, char)| {
        restarts += u32::from("RXZ".contains(letter));
        if "XZ".contains(letter) {
            let result = if letter == 'X' { "exit-code" } else { "success" };
            let exit = (letter == 'X').then_some(LastExit::Code(3));
            let end = UnwatchedUnitDetails { result: result.into(), exit, ..UnwatchedUnitDetails::default() };
            failures.record_run_ends(failures.restarting_units().into_iter().map(|unit| (unit, end.clone())).collect());
        }

        let (phase, result) = match letter {
            'F' => (UnwatchedUnitPhase::Failed, "exit-code"),
            'a' => (UnwatchedUnitPhase::AwaitsRestart, "exit-code"),
            'z' | 'n' => (UnwatchedUnitPhase::AwaitsRestart, "success"),
            'c' => (UnwatchedUnitPhase::Changing, "success"),
            'r' | 'R' | 'X' | 'Z' => (UnwatchedUnitPhase::Running, "success"),
            _ => return failures.check_for_warnings(at(minute), minute * 60_000, Vec::new(), &subjects),
        };

        let details = UnwatchedUnitDetails {
            changed_at: at(minute),
            result: result.into(),
            exit: (result != "success").then_some(LastExit::Code(3)),
            has_exited: "Faz".contains(letter),
            has_timer,
            linked: vec!["postgresql.service".into(), "dbus.socket".into()],
        };
        let unit = UnwatchedUnit { name: "x.service".into(), phase, restarts, details: Some(details) };
        failures.check_for_warnings(at(minute), minute * 60_000, vec![unit], &subjects)
    };
    (0..).zip(samples.chars()).map(check).collect()
}

fn warned(samples: &str, has_timer: bool) -> String {
    checks(samples, has_timer).iter().map(|checked| if checked.warnings.is_empty() { '.' } else { 'W' }).collect()
}

#[test]
fn a_unit_is_reported_after_ten_minutes_of_trouble_until_it_works() {
    for (case, samples, expected) in [
        ("it stays failed, and is reset", "FFFFFFFFFFFF-", "..........WW."),
        ("a oneshot keeps failing", "FcFcccFcFccc-", "..........WW."),
        ("a oneshot has a good run", "FFFFFF-FFFFFF", "............."),
        ("it is fixed just in time", "FFFFFFFFFrrrrrrr", "................"),
        ("it is fixed later", "FFFFFFFFFFFrrrrrr", "..........WWWWW.."),
        ("a crash loop", "aRaRaRaRaRaR", "..........WW"),
        ("a loop that is only seen running", "RrrXrrXrrXrrXrrrrr", "............WWWWW."),
        ("a worker that is only seen running", "RrZrZrZrZrZrZr", ".............."),
        ("restarts of which no end is known", "RRRRRRRRRRRRRR", ".............."),
        ("a worker that once crashed", "RXZZZZZZZZZZZZ", ".............."),
        ("a restart is no clean exit", "aRRRRnRRRRRR", "..........WW"),
        ("it crashes now and then", "RrrrrrRrrrrrRrrrrrR", "..................."),
        ("it restarts after clean exits", "zRRRRRRRRRRRRzR", "..............."),
        ("such a unit begins to fail", "zRRRRaaaaaaaaaaaz", "...............W."),
    ] {
        assert_eq!(warned(samples, false), expected, "{case}");
    }
}

#[test]
fn a_long_run_of_a_timers_job_is_no_good_run_yet() {
    assert_eq!(warned("Frrrrrrrrrrr-", true), "..........WW.");
    assert_eq!(warned("Rrrrrrrrrrrr-", true), ".............", "a daemon that a timer starts");
}

#[test]
fn a_warning_has_the_last_result_that_was_seen_and_the_linked_subjects() {
    let last = |samples| checks(samples, false).pop().unwrap().warnings.remove(0);

    assert_eq!(last("FFFFFFFFFFc").text.to_safe_line(), "x.service has failed (exit-code, exit status 3)");
    assert_eq!(
        last("aRRRRRRRRRR").text.to_safe_line(),
        "x.service does not stay up after 10 restart(s) (exit-code, exit status 3)"
    );
    assert_eq!(
        last("RXXXXXXXXXX").text.to_safe_line(),
        "x.service does not stay up after 11 restart(s) (exit-code, exit status 3)"
    );
    assert_eq!(last("FFFFFFFFFFF").related, ["db"]);
}

#[test]
fn a_warning_is_dated_from_the_first_failure_and_says_when_the_unit_runs_again() {
    for (samples, is_ending) in [("--FFFFFFFFFFF", false), ("--FFFFFFFFFFFr", true), ("--aRRRRRRRRRRR", false)] {
        let warning = checks(samples, false).pop().unwrap().warnings.remove(0);
        assert_eq!((warning.since_ms, warning.is_ending), (Some(120_000), is_ending), "{samples}");
    }
}

#[test]
fn a_new_agent_reports_an_old_failure_at_once_but_no_old_restart() {
    let old = |name: &str, phase| {
        let details = UnwatchedUnitDetails { result: "signal".into(), ..UnwatchedUnitDetails::default() };
        UnwatchedUnit { name: name.into(), phase, restarts: 5, details: Some(details) }
    };
    let sample =
        vec![old("failed.service", UnwatchedUnitPhase::Failed), old("recovered.service", UnwatchedUnitPhase::Running)];

    let checked = UnitFailureTracker::new(at(0), WAIT).check_for_warnings(at(0), 0, sample, &BTreeMap::new());
    assert_eq!(Vec::from_iter(checked.warnings.iter().map(|it| it.key.as_str())), ["failed.service"]);
    assert_eq!(checked.undecided, [""; 0]);
    assert_eq!(checked.warnings[0].since_ms, None, "it was restarted, so it may have failed before that");
}

#[test]
fn a_new_agent_does_not_rule_out_a_job_that_runs_or_has_just_failed() {
    let undecided: Vec<_> = checks("cF-r", false).iter().map(|checked| checked.undecided.len()).collect();
    assert_eq!(undecided, [1, 1, 0, 0]);
}
