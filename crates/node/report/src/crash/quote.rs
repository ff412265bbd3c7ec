//! Chooses the lines of a run's log that say why it ended.
//!
//! A program that refuses its configuration names the option first, and then sums up: "Aborting". So the quote begins
//! with the first of the errors that end the log.

use zeta_bft_untrusted as untrusted;

const MAX_LINES: usize = 3;
/// An error with more lines than this before the next one belongs to an earlier event.
const MAX_GAP: usize = 10;
const SEPARATOR: &str = " / ";

/// In lower case, as are the next two lists.
const ERROR_WORDS: [&str; 16] = [
    "error",
    "fatal",
    "panic",
    "exception",
    "failed",
    "[emerg]",
    "[alert]",
    "[crit]",
    "unknown ",
    "unrecognized ",
    "invalid ",
    "bad ",
    "cannot ",
    "could not ",
    "denied",
    "no such ",
];
/// A line with one of these is no error, whatever else it says.
const MINOR_LEVELS: [&str; 9] =
    ["[warn", "[note]", "[notice]", "[info]", "[debug]", "level=warn", "level=info", "warning:", " info "];
/// systemd reports its own time limits with these.
const TIME_OUT_WORDS: [&str; 2] = ["timed out", "timeout"];

/// Up to three lines of a service's `log`, as one line. `None` if it has no error.
pub(super) fn first_errors(log: &str) -> Option<String> {
    // Mask the whole log, because a line of a private key is recognised only beside the others.
    let log = untrusted::mask::mask_lines(log);
    let lines: Vec<_> = without_frames(&log).collect();

    let mut errors: Vec<_> = (0..lines.len()).filter(|at| is_error(lines[*at])).collect();
    let last_gap = errors.windows(2).rposition(|pair| pair[1] - pair[0] > MAX_GAP);
    errors.drain(..last_gap.map_or(0, |before| before + 1));
    let (first, last) = errors.first().copied().zip(errors.last().copied())?;

    let chosen: Vec<_> = if is_heading(lines[first]) && first + 1 < lines.len() {
        (first + 1..lines.len()).take(MAX_LINES).collect()
    } else {
        // A service may log errors all day, so keep the one with which it ended.
        errors.iter().copied().take_while(|at| *at < last).take(MAX_LINES - 1).chain([last]).collect()
    };
    let chosen: Vec<_> = chosen.into_iter().map(|at| lines[at]).collect();
    Some(untrusted::line(&chosen.join(SEPARATOR)))
}

/// The last error in `log`.
pub(super) fn last_error(log: &str) -> Option<String> {
    without_frames(&untrusted::mask::mask_lines(log)).rfind(|line| is_error(line)).map(untrusted::line)
}

pub(super) fn last_line(log: &str) -> Option<String> {
    without_frames(&untrusted::mask::mask_lines(log)).next_back().map(untrusted::line)
}

/// The first of systemd's `warnings` about a run that says why the run failed.
pub(super) fn reason_of_systemd(warnings: &[String]) -> Option<String> {
    let is_reason =
        |line: &&String| (is_error(line) || has_any(line, &TIME_OUT_WORDS)) && !has_any(line, &["ignoring"]);
    warnings.iter().find(is_reason).map(|line| untrusted::line(line))
}

/// The lines of `log` that are neither empty nor stack frames.
fn without_frames(log: &str) -> impl DoubleEndedIterator<Item = &str> {
    let is_go_frame =
        |line: &str| line.ends_with(')') && line.split_once('(').is_some_and(|(name, _)| !name.contains(' '));
    log.lines().filter(move |line| line.starts_with(|c: char| !c.is_whitespace()) && !is_go_frame(line))
}

fn is_error(line: &str) -> bool {
    has_any(line, &ERROR_WORDS) && !has_any(line, &MINOR_LEVELS)
}

/// Whether the line only announces the error that follows it.
fn is_heading(line: &str) -> bool {
    [":", "***"].iter().any(|end| line.trim_end().ends_with(end))
}

fn has_any(line: &str, words: &[&str]) -> bool {
    let line = line.to_ascii_lowercase();
    words.iter().any(|word| line.contains(word))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The logs are constructed after those of Debian 12's programs.
    #[test]
    fn a_refused_configuration_is_quoted_with_the_line_that_names_the_option() {
        for (log, expected) in [
            (
                "[Warning] Could not increase number of max_open_files\n[Note] InnoDB: started\n\
                 [ERROR] mariadbd: unknown variable 'max_conections=500'\n[ERROR] Aborting\n",
                "[ERROR] mariadbd: unknown variable 'max_conections=500' / [ERROR] Aborting",
            ),
            (
                "nginx: [emerg] unknown directive \"lsten\" in nginx.conf:3\nnginx: configuration file test failed\n",
                "nginx: [emerg] unknown directive \"lsten\" in nginx.conf:3 / nginx: configuration file test failed",
            ),
            (
                "*** FATAL CONFIG FILE ERROR (Redis 7.0.15) ***\nReading the configuration file, at line 9\n\
                 >>> 'maxmemroy 1gb'\nBad directive\n",
                "Reading the configuration file, at line 9 / >>> 'maxmemroy 1gb' / Bad directive",
            ),
            (
                "Error: pg_ctl start exited with status 1: \nLOG:  unrecognized configuration parameter \"prot\"\n\
                 FATAL:  the file contains errors\npg_ctl: could not start server\nExamine the log output.\n",
                "LOG: unrecognized configuration parameter \"prot\" / FATAL: the file contains errors / pg_ctl: could \
                 not start server",
            ),
        ] {
            assert_eq!(first_errors(log).as_deref(), Some(expected));
        }
    }

    #[test]
    fn earlier_errors_do_not_hide_the_one_that_ended_the_run() {
        let calm = "error: client went away\n".to_owned() + &"served a request\n".repeat(20) + "panic: bad page\n";
        assert_eq!(first_errors(&calm).as_deref(), Some("panic: bad page"));

        let noisy = "error: a\nerror: b\nerror: c\npanic: bad page\n";
        assert_eq!(first_errors(noisy).as_deref(), Some("error: a / error: b / panic: bad page"));
        assert_eq!(last_error(noisy).as_deref(), Some("panic: bad page"));
    }

    #[test]
    fn stack_frames_and_trailing_lines_are_skipped() {
        let log = "starting\nError: Cannot find module 'x'\n    at onError (a.js:1)\n\nNode.js v22.1.0\n";
        assert_eq!(first_errors(log).as_deref(), Some("Error: Cannot find module 'x'"));
        assert_eq!(first_errors("panic: bad page\nlog.(*L).Panicf(0xc0, 1)\n").as_deref(), Some("panic: bad page"));
        assert_eq!(first_errors("starting\nport 80 is in use\n"), None);
        assert_eq!(last_line("\n"), None);
    }

    #[test]
    fn systemds_reason_is_no_warning_that_it_ignores() {
        let warnings = [
            "a.service: Failed to kill control group, ignoring: Invalid argument",
            "a.service: Start request repeated too quickly.",
            "a.service: Failed to load environment files: No such file or directory",
        ]
        .map(str::to_owned);
        assert_eq!(reason_of_systemd(&warnings).as_ref(), Some(&warnings[2]));
        assert_eq!(reason_of_systemd(&warnings[..2]), None);
    }
}
