//! Plays constructed series of ticks through the judge.

mod properties;

use super::*;
use zeta_bft_harness::{CallCounts, TickClassification, ToolUse};

/// A tick, or something that happens between two.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Event {
    CallWorks,
    NoCall,
    /// Its only command runs and fails, as `git commit` does with nothing to commit.
    CommandFails,
    NotFound,
    Denied,
    /// Its command is denied, and a read works.
    OnlyReads,
    /// Its command fails, a read works, and the test of the shell fails.
    ShellExits,
    Http400,
    LoggedOut,
    Quota,
    NoNetwork,
    Crash,
    /// The CLI exits with an uncaught exception before its first event, but its probe works.
    Throws,
    /// The CLI stops a model that repeats a working call.
    Loop,
    CostLimit,

    Restart,
    Update,
    /// The step puts the saved CLI back.
    RollBack,
    OwnEdit,
    OperatorEdit,
    ShellTurnedOff,
    /// The step puts the good settings back.
    Restore,
    NewPrompt,
    HourPasses,
}
use Event::*;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Shown {
    Good,
    Warning,
    Unconfirmed,
    Blocked,
    Broken,
    Rollback,
}
use Shown::*;

/// A wrapper with a saved CLI. It does with each verdict what the keepers do.
#[derive(Clone, Debug)]
struct Wrapper {
    history: JudgeHistory,
    task: PersonaTask,
    settings: CliSettingsState,
    saved: String,
    updates: u32,
    is_installing: bool,
    now_ms: u64,
}

impl Wrapper {
    fn new() -> Self {
        let cli = CliHistory { installed: "0".into(), ..CliHistory::default() };
        Self {
            history: JudgeHistory { cli: Some(cli), ..JudgeHistory::default() },
            task: PersonaTask { digest: "work".into(), ..PersonaTask::default() },
            settings: CliSettingsState::default(),
            saved: "0".into(),
            updates: 0,
            is_installing: false,
            now_ms: 0,
        }
    }

    fn cli(&mut self) -> &mut CliHistory {
        self.history.cli.as_mut().unwrap()
    }

    fn install(&mut self, installed: String, rollback: Option<RepairAttempt>) {
        let is_update = installed != self.saved;
        let CliHistory { earlier_failure, update_failure, .. } = self.cli().clone();
        *self.cli() =
            CliHistory { installed, is_update, rollback, earlier_failure, update_failure, ..CliHistory::default() };
    }

    /// `None` if the event is no tick.
    fn step(&mut self, event: Event) -> Option<TickVerdict> {
        match event {
            Restart => {
                let stored = serde_json::to_string(&self.history.persona).unwrap();
                self.history.persona = serde_json::from_str(&stored).unwrap();
                self.cli().good_ticks = 0;
            }
            Update => {
                self.updates += 1;
                self.install(self.updates.to_string(), None);
            }
            RollBack => self.install(self.saved.clone(), Some(RepairAttempt::default())),
            OwnEdit | ShellTurnedOff | OperatorEdit => {
                let is_own = event != OperatorEdit;
                self.settings = CliSettingsState {
                    has_changed: true,
                    has_own_change: is_own,
                    own_change_remedy: is_own.then_some(SettingsRemedy::Restorable),
                    turns_shell_off: event == ShellTurnedOff,
                    changes: Some("changed: settings.json (env.KEY)".into()),
                    ..CliSettingsState::default()
                };
            }
            Restore => {
                self.settings = CliSettingsState::default();
                self.history.restore = Some(RepairAttempt::default());
            }
            NewPrompt => self.task.digest.push('+'),
            HourPasses => self.now_ms += 3600 * 1000,
            tick => return Some(self.tick(tick)),
        }
        None
    }

    fn tick(&mut self, event: Event) -> TickVerdict {
        let observed = TickObservation {
            run: Some(run(event)),
            task: self.task.clone(),
            settings: self.settings.clone(),
            now_ms: self.now_ms,
            is_installing: self.is_installing,
            ..TickObservation::default()
        };
        let (verdict, history) = judge_tick(&self.history, &observed);
        self.history = JudgeHistory { cli: history.cli.or(self.history.cli.take()), ..history };

        if verdict.should_save_cli_copy {
            self.saved = self.cli().installed.clone();
            self.cli().is_update = false;
        }
        if verdict.should_save_settings_copy {
            self.settings = CliSettingsState::default();
        }
        verdict
    }

    fn show(&self, verdict: &TickVerdict) -> Shown {
        match verdict.classification.fault {
            None if self.history.persona.failed_calls_warning().is_some() => Warning,
            None => Good,
            _ if verdict.weight == FailureWeight::Unconfirmed => Unconfirmed,
            _ if verdict.asks_for_rollback => Rollback,
            Some(FaultClass::Broken) => Broken,
            Some(_) => Blocked,
        }
    }

    fn play(&mut self, events: &[Event]) -> Vec<Shown> {
        events.iter().filter_map(|event| self.step(*event).map(|verdict| self.show(&verdict))).collect()
    }

    /// A wrapper whose first tick has worked.
    fn working() -> Self {
        let mut wrapper = Self::new();
        assert_eq!(wrapper.play(&[CallWorks]), [Good]);
        wrapper
    }
}

fn run(event: Event) -> CliRun<'static> {
    let one = CallCounts { total: 1, ..CallCounts::default() };
    let shell = match event {
        CallWorks | Loop | CostLimit => one,
        CommandFails | ShellExits => CallCounts { failed: 1, ..one },
        NotFound => CallCounts { failed: 1, not_started: 1, ..one },
        Denied | OnlyReads => CallCounts { failed: 1, denied: 1, ..one },
        _ => CallCounts::default(),
    };
    let reads = u32::from(matches!(event, OnlyReads | ShellExits));
    let reading: TickClassification = match event {
        Http400 => reading::environment(Reason::Setup),
        LoggedOut => reading::environment(Reason::Auth),
        Quota => reading::environment(Reason::Quota),
        NoNetwork => reading::environment(Reason::NetworkDown),
        Loop => reading::environment(Reason::TickHollow),
        Crash => reading::broken(Reason::CliBroken),
        Throws => reading::broken(Reason::TickFailed),
        _ => reading::GOOD,
    };

    CliRun {
        classification: reading,
        process_end: ProcessEnd::Exited(reading.fault.is_some().into()),
        duration: Duration::from_secs(3),
        error_line: reading.fault.map(|_| reading.reason.as_str()),
        obstacle: None,
        login_fault: None,
        has_known_cause: false,
        is_vendor_cli: true,
        keeps_ending_wrapper: false,
        has_crashed_at_start: event == Throws,
        is_silent: false,
        has_disk_space_again: false,
        ends_at_cost_limit: event == CostLimit,
        tools: ToolUse { all: CallCounts { total: shell.total + reads, ..shell }, shell, ..ToolUse::default() },
        failed_call: (shell.failed > 0).then_some("Bash `git pull`"),
        shell_error: (event == ShellExits).then_some("it exits"),
        program: None,
    }
}

/// Plays each series after a tick that worked.
#[track_caller]
fn check(cases: &[(&[Event], &[Shown])]) {
    for (events, expected) in cases {
        assert_eq!(Wrapper::working().play(events), *expected, "{events:?}");
    }
}

#[test]
fn a_persona_is_blocked_after_three_ticks_whose_calls_cannot_run() {
    check(&[
        (&[NotFound, NotFound, NotFound, NoCall, CallWorks], &[Good, Good, Blocked, Blocked, Good]),
        (&[Denied, NoCall, Denied, Denied], &[Good, Good, Good, Blocked]),
        (&[NotFound, NotFound, CommandFails, NotFound], &[Good; 4]),
        (&[ShellExits, ShellExits, ShellExits], &[Good, Good, Blocked]),
        (&[OperatorEdit, OnlyReads, OnlyReads, OnlyReads], &[Good; 3]),
        (&[OperatorEdit, Denied, Denied, Denied], &[Good, Good, Blocked]),
        (&[Quota, NotFound, CommandFails], &[Blocked, Blocked, Good]),
        (&[Denied, Denied, Denied, Restart, NoCall, Denied], &[Good, Good, Blocked, Good, Blocked]),
        (&[Denied, Denied, Denied, NewPrompt, Denied], &[Good, Good, Blocked, Good]),
    ]);
}

#[test]
fn a_command_that_runs_and_fails_is_only_a_warning_after_an_hour() {
    let failures = [CommandFails; 4];
    check(&[
        (&failures, &[Good; 4]),
        (&[&[OwnEdit][..], &failures].concat(), &[Good; 4]),
        (&[&[Update][..], &failures].concat(), &[Good; 4]),
        (&[CommandFails, HourPasses, CommandFails, CommandFails, CallWorks], &[Good, Good, Warning, Good]),
        (&[CommandFails, CommandFails, HourPasses, Restart, CommandFails], &[Good, Good, Warning]),
        (&[CommandFails, CommandFails, NoCall, NoCall, NoCall, HourPasses, CommandFails], &[Good; 6]),
    ]);
}

#[test]
fn calls_that_are_denied_from_the_first_tick_are_a_warning_about_permissions() {
    let mut wrapper = Wrapper::new();
    assert_eq!(wrapper.play(&[Denied, Denied, Denied, Restart, NoCall]), [Good, Good, Warning, Warning]);

    let warning = wrapper.history.persona.failed_calls_warning().unwrap();
    assert_eq!((warning.call.as_str(), warning.lacks_permission), ("Bash `git pull`", true));
    assert_eq!(wrapper.play(&[NewPrompt, NoCall]), [Good]);
}

#[test]
fn a_persona_that_only_reports_needs_no_calls() {
    let mut wrapper = Wrapper::new();
    wrapper.task.is_report = true;
    assert_eq!(wrapper.play(&[Denied; 4]), [Good; 4]);

    let shown = wrapper.play(&[CallWorks, Denied, Denied, Denied, NoCall, NoCall, NoCall]);
    assert_eq!(shown, [Good, Good, Good, Blocked, Blocked, Blocked, Good]);
}

#[test]
fn tools_that_the_wrapper_has_turned_off_are_not_lost() {
    let mut wrapper = Wrapper::new();
    assert_eq!(wrapper.play(&[CallWorks]), [Good]);

    wrapper.task.has_tools_off = true;
    assert_eq!(wrapper.play(&[Denied; 4]), [Good; 4]);
}

#[test]
fn one_refusal_after_a_good_tick_needs_a_second() {
    check(&[
        (&[Http400, CallWorks, Http400, Http400], &[Unconfirmed, Good, Unconfirmed, Blocked]),
        (&[LoggedOut, Restart, LoggedOut], &[Unconfirmed, Blocked]),
        (&[Quota], &[Blocked]),
    ]);
    assert_eq!(Wrapper::new().play(&[Http400]), [Blocked]);
    assert_eq!(Wrapper::working().tick(Http400).next_tick_in, Some(Duration::from_secs(12)));
}

#[test]
fn an_update_is_blamed_only_for_a_new_failure_that_a_release_can_cause() {
    check(&[
        (&[Update, Crash, Http400, NotFound, OnlyReads], &[Rollback; 4]),
        (&[Update, Quota, NoNetwork, LoggedOut], &[Blocked; 3]),
        (&[Update, CallWorks, Restart, NotFound], &[Good, Good]),
        (&[Update, NoCall, NoCall, NoCall, Crash], &[Good, Good, Good, Broken]),
        (&[Http400, Update, Restart, Http400, Crash], &[Unconfirmed, Blocked, Rollback]),
        (&[NotFound, Update, NotFound, NotFound], &[Good, Good, Blocked]),
        (&[Update, CallWorks, NotFound, Update, NotFound, NotFound], &[Good, Good, Good, Blocked]),
        (&[Update, NotFound, Update, NotFound], &[Rollback, Rollback]),
        (
            &[Update, NotFound, NoCall, NoCall, NoCall, Restart, NoCall, NotFound],
            &[Rollback, Good, Good, Good, Good, Rollback],
        ),
    ]);
}

#[test]
fn the_personas_own_change_is_suspected_if_nothing_else_explains_a_failure() {
    check(&[
        (&[OwnEdit, NoNetwork, Http400, Quota, LoggedOut], &[Rollback, Rollback, Blocked, Blocked]),
        (&[OwnEdit, OnlyReads, OnlyReads, OnlyReads], &[Good, Good, Rollback]),
        (&[ShellTurnedOff, NoCall, NoCall, NoCall], &[Good, Good, Rollback]),
        (&[OwnEdit, CallWorks, NoNetwork], &[Good, Blocked]),
        (&[OperatorEdit, NoNetwork], &[Blocked]),
    ]);
}

#[test]
fn only_a_call_that_runs_shows_that_a_repair_has_brought_calls_back() {
    for (change, repair) in [(Update, RollBack), (OwnEdit, Restore)] {
        for (after, expected) in [
            (&[NoCall, NoCall][..], RepairAttempt::default()),
            (&[NoCall, CommandFails], RepairAttempt { failures: 0, helped: true }),
            (&[NotFound, NotFound], RepairAttempt { failures: 2, helped: false }),
        ] {
            let mut wrapper = Wrapper::working();
            assert_eq!(wrapper.play(&[change, NotFound, NotFound, NotFound, repair]).pop(), Some(Rollback));
            assert!(!wrapper.play(after).contains(&Rollback));

            let attempt = wrapper.cli().rollback.or(wrapper.history.restore);
            assert_eq!(attempt, Some(expected), "{repair:?} {after:?}");
        }
    }
}

#[test]
fn a_rollback_has_failed_if_the_settings_are_then_suspected_of_the_same_failure() {
    for (update_fails, old_fails, has_failed) in
        [(NotFound, NotFound, true), (Http400, Http400, true), (Crash, Http400, false)]
    {
        let mut wrapper = Wrapper::working();
        wrapper.play(&[OwnEdit, Update, update_fails, update_fails, update_fails, RollBack]);

        assert!(wrapper.tick(old_fails).suspects_settings);
        assert_eq!(wrapper.cli().rollback.unwrap().has_failed(), has_failed, "{update_fails:?}, then {old_fails:?}");
    }
}

#[test]
fn only_a_working_call_saves_the_settings_once_calls_have_run() {
    for (event, saves) in [(CallWorks, true), (NoCall, false), (CommandFails, false), (OnlyReads, false)] {
        let mut wrapper = Wrapper::working();
        wrapper.step(OwnEdit);
        assert_eq!(wrapper.tick(event).should_save_settings_copy, saves, "{event:?}");
    }
    assert!(Wrapper::new().tick(NoCall).should_save_settings_copy);
}

#[test]
fn settings_that_the_cli_may_be_ignoring_do_not_become_the_copy() {
    let mut wrapper = Wrapper::working();
    wrapper.settings.lacks_validation = true;
    assert!(!wrapper.tick(CallWorks).should_save_settings_copy);
}

#[test]
fn two_ticks_are_brought_forward_after_a_change_and_only_those_after_a_crash_are_not_spaced_out() {
    for (change, tick, expected) in [
        (Update, Crash, [Some(1), Some(1), None]),
        (Update, Throws, [Some(1), Some(1), None]),
        (HourPasses, Throws, [None; 3]),
        (Update, Http400, [Some(12), Some(12), None]),
        (OwnEdit, NotFound, [Some(12), Some(12), None]),
        (OwnEdit, CommandFails, [None; 3]),
        (HourPasses, Crash, [None; 3]),
    ] {
        let mut wrapper = Wrapper::working();
        wrapper.step(change);
        let waits = [tick; 3].map(|tick| wrapper.tick(tick).next_tick_in.map(|wait| wait.as_secs()));
        assert_eq!(waits, expected, "{change:?} {tick:?}");
    }
}

#[test]
fn certain_damage_is_reported_without_a_run_and_only_act_mode_halts_the_model() {
    for is_halted in [true, false] {
        let note = Some("settings.json has a syntax error".to_owned());
        let settings = CliSettingsState {
            damage: Some(SettingsRemedy::Restorable),
            weakens_restrictions: true,
            blocks_model_start: is_halted,
            damage_description: note,
            ..Default::default()
        };
        let history = Wrapper::working().history;
        assert!(!may_start_model(&history.persona, &settings));

        let checked = TickObservation { settings: settings.clone(), ..TickObservation::default() };
        let (verdict, history) = judge_tick(&history, &checked);
        assert_eq!((verdict.weight, verdict.asks_for_rollback), (FailureWeight::Conclusive, true));
        assert_eq!((&verdict.error_line, verdict.next_tick_in), (&settings.damage_description, None));
        assert_eq!(may_start_model(&history.persona, &settings), !is_halted);

        let (verdict, _) = judge_tick(&history, &TickObservation { run: Some(run(CallWorks)), ..checked });
        assert_eq!((verdict.asks_for_rollback, verdict.next_tick_in), (true, None));
    }
}

#[test]
fn a_late_scan_does_not_mean_that_the_cli_is_unchanged() {
    let history = JudgeHistory { cli: None, ..Wrapper::working().history };
    for (event, asks_for_rollback) in [(Crash, true), (Quota, false), (CallWorks, false)] {
        let (verdict, _) = judge_tick(
            &history,
            &TickObservation { run: Some(run(event)), is_scan_late: true, ..TickObservation::default() },
        );
        assert_eq!((verdict.asks_for_rollback, verdict.should_save_cli_copy), (asks_for_rollback, false), "{event:?}");
    }
}

#[test]
fn a_hang_counts_against_an_update_but_an_outside_cause_does_not() {
    let evidence = |reason, ended| {
        CliRun { classification: reading::environment(reason), process_end: ended, ..run(NoCall) }.evidence()
    };
    assert_eq!(evidence(Reason::VendorSilent, ProcessEnd::TimedOut), RunEvidence::Suspect(Reason::TickTimeout));
    for reason in ["quota", "auth", "vendor_down", "vendor_silent", "network_down", "disk_full", "out_of_memory"] {
        assert_eq!(
            evidence(Reason::from_word(reason).unwrap(), ProcessEnd::Exited(1)),
            RunEvidence::Unrelated,
            "{reason}"
        );
    }
}

#[test]
fn the_tools_that_an_earlier_release_saw_working_are_still_expected() {
    let mut wrapper = Wrapper::new();
    wrapper.history.persona.import_legacy_tool_state(true, true);
    assert_eq!(wrapper.play(&[NotFound; 3]), [Good, Good, Blocked]);
}

#[test]
fn a_failure_during_an_installation_asks_for_no_repair_and_blocks_only_if_it_lasts() {
    let mut wrapper = Wrapper { is_installing: true, ..Wrapper::working() };
    assert_eq!(wrapper.play(&[Update, Crash, Crash, Http400, NotFound]), [Unconfirmed; 4]);
    assert_eq!(wrapper.tick(Crash).next_tick_in, Some(Duration::from_secs(7)));
    assert_eq!(wrapper.play(&[HourPasses, Crash, Update, Crash]), [Blocked; 2]);
    assert!((0..4).all(|_| !wrapper.tick(CallWorks).should_save_cli_copy));

    assert_eq!(wrapper.play(&[Update, Crash]), [Unconfirmed]);
    wrapper.is_installing = false;
    assert_eq!(wrapper.play(&[Crash]), [Rollback]);
}

#[test]
fn a_missing_login_is_reported_only_once_a_new_login_would_be_over() {
    let mut wrapper = Wrapper::working();
    let shown = [0, 15, 30, 45, 60].map(|seconds| {
        wrapper.now_ms = seconds * 1000;
        wrapper.play(&[LoggedOut])[0]
    });
    assert_eq!(shown, [Unconfirmed, Unconfirmed, Unconfirmed, Blocked, Blocked]);
    assert_eq!(wrapper.play(&[CallWorks, LoggedOut, LoggedOut]), [Good, Unconfirmed, Unconfirmed]);
}

#[test]
fn a_new_persona_gets_the_same_time_for_its_login_once_its_cli_is_installed() {
    for is_installing in [false, true] {
        let mut wrapper = Wrapper { is_installing, ..Wrapper::new() };
        wrapper.play(&[Crash]);
        wrapper.is_installing = false;

        let shown = [100, 115, 130, 145, 160].map(|seconds| {
            wrapper.now_ms = seconds * 1000;
            wrapper.play(&[LoggedOut])[0]
        });
        assert_eq!(shown, [Unconfirmed, Unconfirmed, Unconfirmed, Blocked, Blocked], "{is_installing}");
    }

    // Without an earlier result, the agents would take it for healthy.
    assert_eq!(Wrapper::new().play(&[LoggedOut]), [Blocked]);
}

#[test]
fn failed_calls_explain_a_stall_if_none_has_succeeded_in_its_last_ticks() {
    for (events, stalled_for, is_explained) in [
        (&[CommandFails; 6][..], 6, true),
        (&[CallWorks, CommandFails, CommandFails, CommandFails], 4, true),
        (&[CommandFails], 1, true),
        (&[CallWorks, CommandFails, CommandFails], 3, false),
        (&[CommandFails, CommandFails, CommandFails, CallWorks], 4, false),
        (&[CommandFails, CommandFails, CommandFails, NoCall, NoCall, NoCall], 6, false),
    ] {
        let mut wrapper = Wrapper::working();
        wrapper.play(events);

        let call = wrapper.history.persona.failed_calls_behind_stall(stalled_for).map(|note| note.call);
        assert_eq!(call.as_deref(), is_explained.then_some("Bash `git pull`"), "{events:?}");
    }
}

#[test]
fn runs_that_ended_the_wrapper_need_no_further_failure() {
    let mut wrapper = Wrapper::working();
    wrapper.step(Update);
    let fatal = TickObservation {
        run: Some(CliRun { keeps_ending_wrapper: true, ..run(Crash) }),
        ..TickObservation::default()
    };

    let (verdict, _) = judge_tick(&wrapper.history, &fatal);
    assert_eq!((verdict.weight, verdict.asks_for_rollback), (FailureWeight::Conclusive, true));
}

#[test]
fn damage_that_a_good_tick_leaves_is_reported_at_once() {
    for (damage, wait) in [(Some(SettingsRemedy::Restorable), Some(AT_ONCE)), (None, None)] {
        let mut wrapper = Wrapper::working();
        let verdict = wrapper.tick(CallWorks);
        let left = CliSettingsState { damage, ..CliSettingsState::default() };
        assert_eq!(schedule_now_if_settings_damaged(verdict, &wrapper.history.persona, &left).next_tick_in, wait);
    }
}

#[test]
fn a_loop_blocks_only_if_it_repeats_and_blames_no_change() {
    check(&[
        (&[Loop, CallWorks, Loop], &[Unconfirmed, Good, Unconfirmed]),
        (&[Update, Loop, Loop, Loop], &[Unconfirmed, Blocked, Blocked]),
        (&[OwnEdit, Loop, Loop, Loop], &[Unconfirmed, Blocked, Blocked]),
    ]);
    assert_eq!(Wrapper::new().play(&[Loop]), [Unconfirmed]);
}

#[test]
fn a_tick_that_ends_at_the_cost_limit_neither_fails_nor_passes_a_trial() {
    check(&[(&[Update, CostLimit, CostLimit, CostLimit, Crash], &[Good, Good, Good, Rollback])]);
}

#[test]
fn a_long_npm_install_is_reported_as_a_wait_for_the_cli() {
    let tick = TickObservation {
        run: Some(run(Crash)),
        is_installing: true,
        has_installer: true,
        ..TickObservation::default()
    };
    let (first, history) = judge_tick(&Wrapper::working().history, &tick);
    let (late, _) = judge_tick(&history, &TickObservation { now_ms: 180_000, ..tick });

    assert_eq!([first.weight, late.weight], [FailureWeight::Unconfirmed, FailureWeight::Usual]);
    assert_eq!(late.classification, reading::environment(Reason::TickNotStarted));
    assert_eq!(late.error_line.as_deref(), Some("npm is still installing the CLI"));
}

#[test]
fn a_tick_that_hung_on_a_full_disk_starts_again_at_once_and_blocks_only_the_second_time() {
    let mut wrapper = Wrapper::working();
    wrapper.step(Update);
    let reading = reading::environment(Reason::DiskFull);
    let duration = Duration::from_mins(5);
    let run = CliRun {
        classification: reading,
        process_end: ProcessEnd::TimedOut,
        duration,
        has_disk_space_again: true,
        ..run(NoCall)
    };
    let tick = TickObservation { run: Some(run), task: wrapper.task.clone(), ..TickObservation::default() };

    let (first, history) = judge_tick(&wrapper.history, &tick);
    let (second, history) = judge_tick(&history, &tick);
    assert_eq!([wrapper.show(&first), wrapper.show(&second)], [Unconfirmed, Blocked]);
    assert_eq!([first.next_tick_in, second.next_tick_in], [Some(AT_ONCE); 2]);
    assert_eq!(history.cli, wrapper.history.cli, "the trial is as it was");
}

#[test]
fn two_silent_ticks_of_an_update_are_enough_for_a_vote() {
    let mut wrapper = Wrapper::working();
    wrapper.step(Update);
    let reading = reading::environment(Reason::VendorSilent);
    let run = CliRun { classification: reading, process_end: ProcessEnd::TimedOut, is_silent: true, ..run(NoCall) };
    let tick = TickObservation { run: Some(run), task: wrapper.task, ..TickObservation::default() };

    let (first, history) = judge_tick(&wrapper.history, &tick);
    let (second, _) = judge_tick(&history, &tick);
    assert_eq!([first.weight, second.weight], [FailureWeight::Usual, FailureWeight::Conclusive]);
    assert!(first.next_tick_in.is_some() && second.asks_for_rollback);
}
