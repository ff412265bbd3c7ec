//! Formats a command's failure for the terminal: the error, its causes and a hint. Typed errors from lower layers are
//! wrapped in [`Failure`].

use super::escape;
use super::terminal::{Terminal, Tone};
use std::fmt;
use std::io::Write as _;
use std::process::ExitCode;
use zeta_bft_host::log;

/// A failed command: its error, an optional hint, and its exit code.
#[derive(Debug)]
pub struct Failure {
    source: Box<dyn std::error::Error + Send + Sync>,
    hint: Option<String>,
    code: u8,
}

impl Failure {
    /// Wraps any error, with exit code 1.
    pub fn new(source: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> Self {
        Self { source: source.into(), hint: None, code: 1 }
    }

    #[must_use]
    pub fn hint(mut self, hint: impl Into<String>) -> Self {
        self.hint = Some(hint.into());
        self
    }

    #[must_use]
    pub fn code(mut self, code: u8) -> Self {
        self.code = code;
        self
    }

    /// Prints the failure to standard error and returns its exit code.
    pub fn report(&self) -> ExitCode {
        log::flush();
        if log::report_fatal(&self.to_string()) {
            return ExitCode::from(self.code);
        }

        let terminal = Terminal::stderr();
        let text = escape::for_terminal(&self.to_string(), Terminal::PIPE).replacen(
            "error",
            &terminal.paint(Tone::Bad, "error"),
            1,
        );
        // A line with ` | ` is part of a file excerpt. Do not wrap it, because it must stay aligned with the error
        // marker below it.
        let fit = |line: &str| if line.contains(" | ") { line.to_owned() } else { terminal.wrap_lines(line) };
        // Ignore a write error, because there is nowhere left to report it.
        let _ = writeln!(std::io::stderr(), "{}", text.split('\n').map(fit).collect::<Vec<_>>().join("\n"));
        ExitCode::from(self.code)
    }
}

/// Adds a hint unless there is one already.
pub fn with_default_hint(mut failure: Failure, hint: &str) -> Failure {
    failure.hint.get_or_insert_with(|| hint.to_owned());
    failure
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut previous = self.source.to_string();
        write!(f, "error: {previous}")?;

        let mut cause = self.source.source();
        while let Some(error) = cause {
            // Skip a cause that the previous message already quotes.
            let text = error.to_string();
            if !previous.contains(&text) {
                write!(f, "\n  because: {text}")?;
                previous = text;
            }
            cause = error.source();
        }

        if let Some(hint) = &self.hint {
            write!(f, "\n  hint: {hint}")?;
        }
        Ok(())
    }
}

impl<E: std::error::Error + Send + Sync + 'static> From<E> for Failure {
    fn from(error: E) -> Self {
        Self::new(error)
    }
}
