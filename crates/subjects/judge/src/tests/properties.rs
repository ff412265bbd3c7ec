//! Checks the judge's promises over random histories, which include restarts of the wrapper.

use super::*;
use sha2::Sha256;

const CASES: u64 = 3000;
const EVENTS: [Event; 21] = [
    CallWorks,
    NoCall,
    CommandFails,
    NotFound,
    Denied,
    OnlyReads,
    ShellExits,
    Http400,
    LoggedOut,
    Quota,
    NoNetwork,
    Crash,
    Restart,
    Update,
    RollBack,
    OwnEdit,
    OperatorEdit,
    ShellTurnedOff,
    Restore,
    NewPrompt,
    HourPasses,
];

/// Calls `check` with random series of `allowed` events. An event often repeats, as a fault does.
fn for_random_series(allowed: &[Event], check: impl Fn(&[Event])) {
    let given = std::env::var("ZETA_BFT_SEED").ok().map(|seed| seed.parse().unwrap());
    let first: u64 = given.unwrap_or_else(|| getrandom::u32().unwrap().into());
    println!("ZETA_BFT_SEED={first}");

    for seed in first..first + CASES {
        let bytes = <Sha256 as sha2::Digest>::digest(seed.to_le_bytes());
        let repeated = |pair: &[u8]| vec![allowed[usize::from(pair[0]) % allowed.len()]; 1 + usize::from(pair[1] % 3)];
        check(&bytes.chunks(2).flat_map(repeated).collect::<Vec<_>>());
    }
}

#[test]
fn every_verdict_keeps_the_rules() {
    for_random_series(&EVENTS, |events| {
        let mut wrapper = Wrapper::new();
        let mut withheld_since = None;

        for &event in events {
            let before = wrapper.clone();
            let Some(verdict) = wrapper.step(event) else { continue };
            let has_failed = verdict.classification.fault.is_some();
            let is_update = before.history.cli.as_ref().is_some_and(|cli| cli.is_update);
            let is_unconfirmed = verdict.weight == FailureWeight::Unconfirmed;
            let may_be_logging_in = |since_ms: u64| event == LoggedOut && wrapper.now_ms - since_ms < 45_000;

            let rules = [
                ("a failure is never good", has_failed || run(event).classification.fault.is_none()),
                ("a call that ran is good", !has_failed || !matches!(event, CallWorks | CommandFails)),
                (
                    "a rollback needs a change",
                    !verdict.asks_for_rollback || is_update || before.settings.has_own_change,
                ),
                (
                    "a quota or a login repairs nothing",
                    !matches!(event, Quota | LoggedOut) || !verdict.asks_for_rollback,
                ),
                ("only a crash restarts", wrapper.show(&verdict) != Broken || event == Crash),
                (
                    "a failure saves nothing",
                    !has_failed || !(verdict.should_save_cli_copy || verdict.should_save_settings_copy),
                ),
                ("a failure has an error line", has_failed == verdict.error_line.is_some()),
                (
                    "a failure names changes",
                    verdict.error_names_changed_files == (has_failed && before.settings.changes.is_some()),
                ),
                (
                    "only one failure in a row is withheld, or a logout for 45 s",
                    !is_unconfirmed || withheld_since.is_none_or(may_be_logging_in),
                ),
            ];
            for (rule, holds) in rules {
                assert!(holds, "{rule}: {verdict:?} for {event:?} in {events:?}");
            }
            withheld_since = is_unconfirmed.then(|| withheld_since.unwrap_or(wrapper.now_ms));
        }
    });
}

#[test]
fn a_persona_without_a_fault_never_fails_whatever_changes() {
    let harmless = [CallWorks, NoCall, CommandFails, Restart, Update, OwnEdit, OperatorEdit, NewPrompt, HourPasses];
    for_random_series(&harmless, |events| {
        let shown = Wrapper::new().play(events);
        assert!(shown.iter().all(|shown| matches!(shown, Good | Warning)), "{shown:?} for {events:?}");
    });
}

#[test]
fn after_any_history_three_ticks_whose_calls_cannot_run_are_reported_despite_restarts() {
    for_random_series(&EVENTS, |events| {
        let mut wrapper = Wrapper::new();
        wrapper.play(events);

        let shown = wrapper.play(&[NotFound, Restart, NotFound, Restart, NotFound]);
        assert_ne!(shown[2], Good, "{events:?}");
        assert_eq!(wrapper.play(&[CallWorks]), [Good], "{events:?}");
    });
}

#[test]
fn at_most_three_ticks_of_a_lasting_fault_are_brought_forward() {
    for_random_series(&EVENTS, |events| {
        let mut wrapper = Wrapper::new();
        wrapper.play(events);

        for fault in [Crash, Http400, NotFound, NoNetwork] {
            let mut wrapper = wrapper.clone();
            let brought_forward = (0..8).filter(|_| wrapper.tick(fault).next_tick_in.is_some()).count();
            assert!(brought_forward <= 3, "{fault:?} after {events:?}");
        }
    });
}
