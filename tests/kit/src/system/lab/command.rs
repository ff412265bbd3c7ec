//! Runs programs on the host, with a time limit.

use super::Unavailable;
use std::ffi::OsStr;
use std::fmt;
use std::process::{Command, Stdio};
use std::time::Duration;

/// The exit status and output of a finished program.
#[derive(Clone, Debug)]
pub struct Done {
    /// The exit status: 128 + n after signal n, and 124 on timeout.
    pub code: i32,
    pub out: String,
    pub err: String,
    words: String,
}

impl Done {
    pub fn ok(&self) -> bool {
        self.code == 0
    }

    /// Returns stdout without trailing whitespace. Panics if the program failed.
    #[track_caller]
    pub fn expect_ok(&self) -> &str {
        assert!(self.ok(), "{self}");
        self.out.trim_end()
    }

    /// The last non-blank line of stderr, or else of stdout, for a one-line report.
    fn last_line(&self) -> &str {
        let mut lines = self.err.lines().rev().chain(self.out.lines().rev());
        lines.find(|line| !line.trim().is_empty()).unwrap_or("no output")
    }
}

impl fmt::Display for Done {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "`{}` ended with {}\n{}{}", self.words, self.code, self.out, self.err)
    }
}

/// Runs a program on the host and waits for it to exit.
pub fn run(limit: Duration, words: &[&str]) -> Done {
    run_command(Command::new("timeout").arg("--kill-after=5").arg(limit.as_secs_f64().to_string()).args(words), words)
}

pub(super) fn run_command(command: &mut Command, words: &[impl AsRef<OsStr>]) -> Done {
    use std::os::unix::process::ExitStatusExt as _;
    let words: Vec<_> = words.iter().map(|word| word.as_ref().to_string_lossy().into_owned()).collect();
    let words = words.join(" ");
    match command.stdin(Stdio::null()).output() {
        Ok(output) => Done {
            code: output.status.code().or_else(|| output.status.signal().map(|n| 128 + n)).unwrap_or(-1),
            out: String::from_utf8_lossy(&output.stdout).into_owned(),
            err: String::from_utf8_lossy(&output.stderr).into_owned(),
            words,
        },
        Err(error) => Done { code: 127, out: String::new(), err: error.to_string(), words },
    }
}

/// Runs a program for at most a minute and returns its stdout.
pub(super) fn must(words: &[&str]) -> Result<String, Unavailable> {
    let done = run(Duration::from_secs(60), words);
    if done.ok() { Ok(done.out) } else { Err(Unavailable(done.to_string())) }
}

/// Runs a program that downloads something.
pub(super) fn fetch(limit: Duration, words: &[&str]) -> Result<(), Unavailable> {
    let done = run(limit, words);
    if done.ok() {
        return Ok(());
    }
    Err(Unavailable(format!("`{}` failed: {}", words[..words.len().min(2)].join(" "), done.last_line())))
}

/// The pause between polls. Most polls start a process on a node, so polling without a pause would occupy a CPU.
const PAUSE: Duration = Duration::from_millis(50);

/// Polls until a condition is true, sleeping for at least [`PAUSE`] between polls. Returns false on timeout.
pub fn await_true(limit: Duration, holds: impl FnMut() -> bool) -> bool {
    crate::poll::until(limit, PAUSE, holds)
}

/// Like [`await_true`], for a condition that stays true for seconds. After three seconds it polls only once a second.
pub fn await_lasting(limit: Duration, mut holds: impl FnMut() -> bool) -> bool {
    let prompt = limit.min(Duration::from_secs(3));
    await_true(prompt, &mut holds) || crate::poll::until(limit - prompt, Duration::from_secs(1), holds)
}
