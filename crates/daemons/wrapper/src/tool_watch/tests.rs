use super::*;
use zeta_bft_harness::Calls;

/// One letter for each kind of tick:
///
/// | Letter | Tick |
/// |---|---|
/// | `W` | A command works. |
/// | `F` | The only command fails with an error of its own. |
/// | `.` | No call. |
/// | `r` | No call, and the prompt asks only for a report. |
/// | `D` | The shell is dead, and a read works. |
/// | `R` | The shell is not offered, and a read works. |
/// | `Q` | The vendor refuses the tick. |
fn observed(letter: char) -> Observed<'static> {
    let calls = |total, failed| Calls { total, failed };
    let (all, commands, shell) = match letter {
        'W' => (calls(1, 0), calls(1, 0), ShellState::Usable),
        'F' => (calls(1, 1), calls(1, 1), ShellState::Usable),
        'D' => (calls(2, 1), calls(1, 1), ShellState::Dead),
        'R' => (calls(1, 0), calls(0, 0), ShellState::Refused),
        _ => (calls(0, 0), calls(0, 0), ShellState::Usable),
    };

    let tools = ToolUse { all, shell: commands };
    Observed {
        tools,
        shell,
        failed_call: Some("call"),
        is_good: letter != 'Q',
        is_report: letter == 'r',
        program: None,
    }
}

/// Has an `x` for each tick after which the persona is not working.
fn play(watch: &mut ToolWatch, ticks: &str) -> String {
    let step = |letter| {
        watch.count(observed(letter));
        if watch.lasting_failure().is_some() { 'x' } else { '-' }
    };
    ticks.chars().map(step).collect()
}

#[test]
fn three_failed_ticks_in_a_row_count_once_tools_have_worked() {
    for (ticks, expected) in [
        ("WFFFFW", "---xx-"),
        ("FFFFFF", "------"),
        ("WFFWFF", "------"),
        ("WF.FQF..W", "-----xxx-"),
        ("WDDDW", "---x-"),
        ("WRRRR", "-----"),
    ] {
        assert_eq!(play(&mut ToolWatch::default(), ticks), expected, "{ticks}");
    }
}

#[test]
fn a_refused_shell_counts_only_after_the_personas_own_edit() {
    for (differed_before_the_tick, expected) in [(false, "--x"), (true, "---")] {
        let mut watch = ToolWatch::default();
        play(&mut watch, "W");
        watch.note_settings(differed_before_the_tick, true);
        assert_eq!(play(&mut watch, "RRR"), expected);
    }
}

#[test]
fn a_restart_hides_no_failing_call_but_frees_a_persona_that_makes_none() {
    let mut watch = ToolWatch::default();
    play(&mut watch, "WFFF");
    assert_eq!(play(&mut ToolWatch::new(watch.history), "..F."), "--xx");
}

#[test]
fn another_task_or_three_reports_without_calls_end_the_series() {
    let mut watch = ToolWatch::default();
    assert_eq!(play(&mut watch, "WFrFrrrFFF"), "---------x");
    assert_eq!(play(&mut watch, "rrr"), "xx-");

    watch.set_task("another".into());
    assert_eq!(play(&mut watch, "FFFF"), "----");
}

#[test]
fn a_forgotten_failure_returns_with_the_next_failed_call() {
    let mut watch = ToolWatch::default();
    play(&mut watch, "WFFF");
    watch.forget_failure();
    assert_eq!(play(&mut watch, "..F"), "--x");
}
