use super::*;
use proptest::prelude::*;

const NARROW: Terminal = Terminal::without_colour(40);

fn rows(lines: &[&str]) -> Vec<Vec<String>> {
    lines.iter().map(|line| line.split('|').map(str::to_owned).collect()).collect()
}

#[test]
fn a_command_is_not_broken_across_lines() {
    let line = "Fix the cause, then run `zeta-bft release lior`. Done.";
    assert_eq!(NARROW.wrap_lines(line), "Fix the cause, then run\n  `zeta-bft release lior`. Done.");
    assert_eq!(Terminal::PIPE.wrap_lines(line), line);
}

#[test]
fn a_command_that_is_wider_than_the_terminal_has_a_line_of_its_own() {
    let command = "`install -d -m 700 /var/lib/a && install -m 600 /proc/7/fd/9 /var/lib/a/b`,";
    for before in ["Run", "Bad `x' here. Run"] {
        let wanted = format!("{before}\n{command}\n  then restart it.");
        assert_eq!(NARROW.wrap_lines(&format!("{before} {command} then restart it.")), wanted);
    }
}

#[test]
fn a_wide_table_is_split_and_repeats_its_first_column() {
    let rows = rows(&["NAME|HEALTH|A|SECOND-LONG-NAME|THIRD-LONG-NAME", "lior|ok|up|up|CRASH"]);
    let wanted = "\
NAME  HEALTH
lior  ok

NAME  A   SECOND-LONG-NAME
lior  up  up

NAME  THIRD-LONG-NAME
lior  CRASH
";
    assert_eq!(NARROW.table_split_at(&rows, Some(2)), wanted);
    assert_eq!(Terminal::PIPE.table(&rows).lines().count(), 2);
}

#[test]
fn colour_does_not_change_column_alignment() {
    let rows = rows(&["NAME|HEALTH|PID", "ok|failing|1", "otto|ok|2"]);
    let coloured = Terminal { colour: true, ..NARROW }.table(&rows);
    assert!(coloured.contains("\nok    \x1b[1;31mfailing\x1b[0m  1\n"), "{coloured:?}");
    assert_eq!(console::strip_ansi_codes(&coloured), NARROW.table(&rows));
}

proptest! {
    #[test]
    fn wrapping_keeps_every_word_and_respects_the_width(line in "( {1,3}[a-z`é漢]{1,20}){0,30}", indent in 0..60usize) {
        let wrapped = NARROW.wrap(&line, indent);
        prop_assert!(wrapped.split_whitespace().eq(line.split_whitespace()));
        prop_assert!(wrapped.lines().all(|line| width_of(line) <= 40 || line.matches('`').count() > 1), "{}", wrapped);
    }
}
