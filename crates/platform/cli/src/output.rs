//! Writes a command's output, [escaped](escape) for a terminal. A closed pipe is not an error.

pub use crate::escape::one_line as replace_controls;

use crate::error::Failure;
use crate::escape;
use crate::terminal::Terminal;
use std::io::Write as _;

/// Prints a line to standard output; see [`say()`].
#[macro_export]
macro_rules! say {
    ($($text:tt)*) => { $crate::output::say(std::io::stdout(), format_args!($($text)*)) };
}

/// Prints a line to standard error; see [`say()`].
#[macro_export]
macro_rules! complain {
    ($($text:tt)*) => { $crate::output::say(std::io::stderr(), format_args!($($text)*)) };
}

/// Prints to standard output. A closed pipe is not an error.
pub fn print(text: &str) -> Result<(), Failure> {
    print_if_open(text).map(drop)
}

/// Prints to standard output. Returns false if the reader has closed the pipe.
pub fn print_if_open(text: &str) -> Result<bool, Failure> {
    let mut out = std::io::stdout().lock();
    match out.write_all(escape::for_terminal(text, Terminal::stdout()).as_bytes()).and_then(|()| out.flush()) {
        Ok(()) => Ok(true),
        Err(error) if error.kind() == std::io::ErrorKind::BrokenPipe => Ok(false),
        Err(error) => Err(error.into()),
    }
}

/// Prints a progress line, without colour. Write errors are ignored, so that the work continues.
pub fn say(mut writer: impl std::io::Write, line: std::fmt::Arguments<'_>) {
    let _ = writer.write_all(escape::for_terminal(&format!("{line}\n"), Terminal::PIPE).as_bytes());
}

/// Serialises a value as one line of JSON that is safe to print on a terminal.
pub fn json_line(value: &impl serde::Serialize) -> Result<String, Failure> {
    Ok(escape::one_line(&serde_json::to_string(value)?) + "\n")
}
