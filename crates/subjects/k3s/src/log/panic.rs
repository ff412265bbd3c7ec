//! Completes the first line of a Go panic, which often does not show the cause.
//!
//! * etcd logs a record with the error, and then panics with only the record's message. The record is used instead.
//! * Damaged data makes storage code fail in many ways, such as `fatal error: fault`. The line then gets the name of
//!   the function from the stack, so that a rule can match where the panic happened, whatever it says.

/// How many unindented lines after a panic are examined.
pub(crate) const MAX_STACK_LINES: usize = 32;

/// The packages whose frames only report a panic.
const REPORTING_PACKAGES: [&str; 5] = ["runtime.", "panic(", "log.", "go.uber.org/zap", "internal/"];
/// The parts of etcd that decode its files.
const ETCD_STORAGE_CODE: [&str; 6] = ["/bbolt", "/wal.", "/walpb.", "/snap.", "/pbutil.MustUnmarshal", ".newRaft"];
/// Panics that a bug or the host can cause in storage code, with intact data.
const PANICS_WITHOUT_DAMAGE: [&str; 9] = [
    "nil pointer",
    "concurrent map",
    "closed",
    "out of memory",
    "cannot allocate",
    "no space left",
    "permission denied",
    "read-only file system",
    "too many open files",
];

pub(crate) fn is_panic(line: &str) -> bool {
    line.starts_with("panic: ") || line.starts_with("fatal error: ")
}

/// Returns `earlier_line` without its stack trace, if it is the log record that announced `panic_line`.
pub(crate) fn announcing_record(panic_line: &str, earlier_line: &str) -> Option<String> {
    let message = panic_line.strip_prefix("panic: ")?.split(" [recovered").next()?;
    if !earlier_line.starts_with(r#"{"level":"panic""#) || !earlier_line.contains(&format!(r#""msg":"{message}""#)) {
        return None;
    }

    match earlier_line.split_once(r#","stacktrace":"#) {
        Some((record, _)) => Some(format!("{record}}}")),
        None => Some(earlier_line.to_owned()),
    }
}

/// Appends to `line` the function that panicked, if it decodes etcd's files. `stack` has the lines that follow.
pub(crate) fn with_storage_function(line: &str, stack: &[String]) -> String {
    match storage_function(stack) {
        Some(function) if is_panic(line) && !PANICS_WITHOUT_DAMAGE.iter().any(|text| line.contains(text)) => {
            format!("{line} [{function}]")
        }
        _ => line.to_owned(),
    }
}

/// The function that panicked, according to the first goroutine in `stack`, if it is part of etcd's storage code.
fn storage_function(stack: &[String]) -> Option<&str> {
    let is_heading = |line: &&String| line.starts_with("goroutine ");
    let frames = stack.iter().skip_while(|line| !is_heading(line)).skip(1).take_while(|line| !is_heading(line));

    // containerd uses bbolt too, but its panics say nothing about etcd's files.
    if frames.clone().any(|frame| frame.contains("github.com/containerd/")) {
        return None;
    }

    let mut callers = frames.filter(|frame| frame.ends_with(')'));
    let top = callers.find(|frame| !REPORTING_PACKAGES.iter().any(|package| frame.starts_with(package)))?;
    let (function, _arguments) = top.rsplit_once('(')?;
    let function = &function[function.find("go.etcd.io/")?..];
    ETCD_STORAGE_CODE.iter().any(|part| function.contains(part)).then_some(function)
}
