//! Writes a command's output. A closed pipe is not an error.

use crate::error::Failure;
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
    match out.write_all(text.as_bytes()).and_then(|()| out.flush()) {
        Ok(()) => Ok(true),
        Err(error) if error.kind() == std::io::ErrorKind::BrokenPipe => Ok(false),
        Err(error) => Err(error.into()),
    }
}

/// Prints a progress line. Write errors are ignored, so that the work continues.
pub fn say(mut writer: impl std::io::Write, line: std::fmt::Arguments<'_>) {
    let _ = writer.write_fmt(format_args!("{line}\n"));
}

/// Serialises a value as one line of JSON that is safe to print on a terminal.
pub fn json_line(value: &impl serde::Serialize) -> Result<String, Failure> {
    let mut line = String::new();
    for c in serde_json::to_string(value)?.chars() {
        // Escape characters that JSON allows unescaped but a terminal would interpret. The JSON stays valid, because
        // such characters occur only inside strings.
        if c.is_control() || zeta_bft_untrusted::is_invisible(c) {
            line += &format!("\\u{:04x}", u32::from(c));
        } else {
            line.push(c);
        }
    }
    Ok(line + "\n")
}

/// Replaces control characters, so that untrusted text is safe to print on a terminal.
pub fn replace_controls(text: &str) -> String {
    text.chars().map(|c| if c.is_control() { '\u{fffd}' } else { c }).collect()
}
