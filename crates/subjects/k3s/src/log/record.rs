//! Recognises one log line of k3s: logrus (k3s, kine), klog (Kubernetes), zap and capnslog (etcd), and Go's panics.

use super::fatal::{is_fatal, is_shutdown_request, reports_child_exit};
use super::klog::{is_continuation, is_klog};
use regex::{Regex, RegexBuilder};
use std::sync::LazyLock;

fn case_insensitive_regex(text: &str) -> Regex {
    RegexBuilder::new(text).unicode(false).case_insensitive(true).build().expect("a fixed, valid pattern")
}

/// Matches words that indicate a failure in a line below error level.
static FAILURE_WORDS: LazyLock<Regex> = LazyLock::new(|| {
    case_insensitive_regex(concat!(
        r"\b(fail(ed|s|ure|ing)?|errors?|err|unable|cannot|can't|could not|couldn't|refused|rejected|denied|invalid|",
        r"timed out|exceeded|mismatch|alarm|corrupt(ed)?|malformed|unauthorized|not (ready|authorized|found)|no (such|space))\b"
    ))
});

/// Matches log lines that are never shown: those about single pods, and those of the unit's helper commands.
static DROPPED_LINES: LazyLock<Regex> = LazyLock::new(|| {
    case_insensitive_regex(concat!(
        r"\bpod(UID|Name)?=|\b(pod_workers|prober|kuberuntime_\w+|remote_image|nestedpendingoperations)\.go:|",
        // An event can repeat a pod's error, and settings such as `--fail-swap-on` report nothing.
        r#""Event occurred"|\bEvent\(v1\.|\bFLAG: |\bnodeConfig=|"#,
        r"PullImage|nm-cloud-setup|^modprobe: |load kernel module|",
        // The agents' own health probe causes this message.
        r"cannot exclude some health checks|",
        // Also drop these container runtime errors, because they can quote a container's command with the values of
        // Secrets filled in.
        r"(StartContainer|CreateContainer in sandbox|ExecSync cmd) from runtime service"
    ))
});

/// Matches errors that a healthy k3s logs constantly if a client or an add-on is broken.
static NOISE: LazyLock<Regex> = LazyLock::new(|| {
    case_insensitive_regex(concat!(
        r"\bavailable_controller\.go:|failed calling webhook|TLS handshake error|metrics\.k8s\.io|",
        r"createTransport failed [ -~]*operation was canceled|",
        // A server logs this whenever a worker goes away.
        r"error in remotedialer server"
    ))
});

/// Text that marks an error as one of k3s's own work on its Node, whichever add-on it names.
const NODE_ERROR_PHRASES: [&str; 3] = [" node ", " node:", " role label"];

/// Matches exit messages without a log level: containerd's exit, a rejected flag, a chain of errors, and Go's report of
/// a signal.
static EXIT_MESSAGE: LazyLock<Regex> = LazyLock::new(|| {
    case_insensitive_regex(
        r"^(containerd: (exit status|signal:) |Incorrect Usage[:.] |Error starting load balancer: |(?-i:failed to [a-z ]+: failed to )|SIG(SEGV|ILL|BUS|ABRT): )",
    )
});

/// Messages that show that k3s got past its earlier errors.
const PROGRESS_MESSAGES: [&str; 8] = [
    "k3s is up and running",
    "k3s agent is up and running",
    "Running kubelet ",
    "Kube API server is now running",
    "ETCD server is now running",
    "etcd data store connection OK",
    "NOSPACE disarmed successfully",
    "Alarm NOSPACE disarmed successfully",
];

/// The prefixes of the messages with which kine and etcd report a slow datastore.
const SLOW_DATASTORE_PREFIXES: [&str; 3] = ["Slow SQL", "slow fdatasync", "wal: sync duration of"];

/// Errors that the kubelet and kube-proxy log during a normal start. They must not be taken for the reason for an exit.
const STARTUP_ERRORS: [&str; 8] = [
    "Error getting node",
    "failed to get node info",
    "Failed to retrieve node info",
    "Failed to get node when trying to set owner ref",
    "container runtime status check may not have completed yet",
    "pleg has yet to be successful",
    "Image garbage collection failed once",
    "unable to find data in memory cache",
];

/// How strongly a line indicates a fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Severity {
    Routine,
    /// k3s logs that it is waiting for something or is slow, but reports no failure.
    Waiting,
    /// A failure that is logged below error level.
    Failure,
    Error,
    Fatal,
}

/// Why a line that reports a failure still counts as routine. Later variants are more likely to matter.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum MinorKind {
    Noise,
    /// A component logged it at info level.
    Info,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum LogLineFormat {
    Logrus,
    /// The log format of a Kubernetes or etcd component: klog, zap or capnslog. Info lines in these formats are
    /// at most minor failures ([`MinorKind`]), because they often mention harmless ones.
    Component,
    Plain,
}

/// One parsed log line.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LogRecord<'a> {
    pub(crate) severity: Severity,
    pub(crate) minor: Option<MinorKind>,
    /// Whether the line has the header of a logging library.
    pub(crate) is_structured: bool,
    /// The line without the logging library's header.
    pub(crate) body: &'a str,
    format: LogLineFormat,
}

impl<'a> LogRecord<'a> {
    /// Parses one log line and judges its severity, by its level and its wording. Returns `None` for an empty or
    /// indented line, which continues an earlier record.
    pub(crate) fn parse(line: &'a str) -> Option<Self> {
        if is_continuation(line) {
            return None;
        }

        let (format, level, body) = split_header(line).unwrap_or((LogLineFormat::Plain, b'I', line));
        let is_component_info = format == LogLineFormat::Component && matches!(level, b'I' | b'N');
        let severity = if is_fatal(line) {
            Severity::Fatal
        } else if reports_child_exit(line) {
            Severity::Failure
        } else if is_component_info && !FAILURE_WORDS.is_match(without_fields(line, body)) {
            Severity::Routine
        } else {
            match level {
                b'D' | b'T' => Severity::Routine,
                b'E' if STARTUP_ERRORS.iter().any(|phrase| body.contains(phrase)) => Severity::Waiting,
                b'E' | b'F' | b'P' | b'C' => Severity::Error,
                _ => severity_from_wording(line, format, body),
            }
        };

        // Failures of single pods, and those that a healthy k3s logs too, are demoted to routine.
        let is_about_node = || NODE_ERROR_PHRASES.iter().any(|text| body.contains(text));
        let (severity, minor) = if matches!(severity, Severity::Routine | Severity::Fatal) || is_shutdown_request(line)
        {
            (severity, None)
        } else if DROPPED_LINES.is_match(line) {
            (Severity::Routine, None)
        } else if NOISE.is_match(line) && !is_about_node() {
            (Severity::Routine, Some(MinorKind::Noise))
        } else if is_component_info {
            (Severity::Routine, Some(MinorKind::Info))
        } else {
            (severity, None)
        };
        Some(Self { severity, minor, is_structured: format != LogLineFormat::Plain, body, format })
    }

    /// Whether this is the `Starting k3s VERSION` line, which marks a new invocation of k3s.
    pub(crate) fn starts_run(&self) -> bool {
        self.version_word().is_some()
    }

    /// What follows `prefix` in a logrus line. `None` for another format or another beginning.
    fn strip_logrus_prefix(&self, prefix: &str) -> Option<&'a str> {
        if self.format == LogLineFormat::Logrus { self.body.strip_prefix(prefix) } else { None }
    }

    /// The word after `Starting k3s`, if it looks like a version. Some NixOS builds leave out the leading `v`.
    fn version_word(&self) -> Option<&'a str> {
        let rest = self.strip_logrus_prefix("Starting k3s ")?;
        let word = rest.trim_start_matches("agent ").split([' ', '"']).next()?;
        word.starts_with(|first: char| first == 'v' || first.is_ascii_digit()).then_some(word)
    }

    /// The k3s version, if this is the `Starting k3s VERSION` line.
    pub(crate) fn version(&self) -> Option<&'a str> {
        let is_version =
            |word: &&str| word.len() <= 40 && word.bytes().all(|b| b.is_ascii_alphanumeric() || b"+-.".contains(&b));
        self.version_word().filter(is_version)
    }

    /// The key of `config.yaml` that k3s reports as unknown (`stripInvalidFlags` in its `pkg/configfilearg`).
    pub(crate) fn unknown_config_key(&self) -> Option<&'a str> {
        let rest = self.strip_logrus_prefix("Unknown flag -")?;
        let (key, _) = rest.trim_start_matches('-').split_once(" found in config.yaml, skipping")?;

        // Accept only a plain name, because a mistake in the file can make a secret part of the key.
        let is_name = key.len() <= 48 && key.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte));
        is_name.then_some(key)
    }

    /// Whether k3s reports that it has started.
    pub(crate) fn reports_k3s_up(&self) -> bool {
        self.is_progress() && self.body.contains(" is up and running")
    }

    /// Whether the datastore compaction succeeded; `None` if the line is not a compaction result from kine (k3s's SQL
    /// layer).
    pub(crate) fn compaction_succeeded(&self) -> Option<bool> {
        if self.format != LogLineFormat::Logrus {
            return None;
        }

        if self.body.starts_with("COMPACT ") && !self.body.starts_with("COMPACT compactRev=") {
            Some(true)
        } else if self.body.starts_with("Compact failed: ") {
            Some(false)
        } else {
            None
        }
    }

    /// Whether this line shows that k3s got past its earlier errors. It is then safe to forget them, because an error
    /// that persists is logged again within seconds.
    pub(crate) fn is_progress(&self) -> bool {
        self.format == LogLineFormat::Logrus && PROGRESS_MESSAGES.iter().any(|start| self.body.starts_with(start))
    }
}

/// Judges a line that is logged below error level, or without a level, by what it says. `body` is `line` without its
/// header.
fn severity_from_wording(line: &str, format: LogLineFormat, body: &str) -> Severity {
    let is_plain = format == LogLineFormat::Plain;
    if is_plain && EXIT_MESSAGE.is_match(line) {
        Severity::Error
    } else if body.starts_with("Running ") || (is_plain && is_stack_or_usage(line)) {
        // Flag lists and stack traces can contain words such as "error" without reporting one.
        Severity::Routine
    } else if SLOW_DATASTORE_PREFIXES.iter().any(|start| body.starts_with(start)) {
        Severity::Waiting
    } else if FAILURE_WORDS.is_match(body) {
        Severity::Failure
    } else if format == LogLineFormat::Logrus && body.starts_with("Waiting ") {
        Severity::Waiting
    } else {
        Severity::Routine
    }
}

/// Removes the SQL statement from kine's `Slow SQL` line, because the statement's arguments can contain a Kubernetes
/// Secret.
pub(crate) fn without_sql_query(line: &str) -> &str {
    const START: &str = "Slow SQL";
    let Some(start) = line.find(START) else { return line };

    // Keep the timings in parentheses that precede the statement.
    let kept = match line[start..].find("): ") {
        Some(length) if length < 160 => length + 1,
        _ => START.len(),
    };
    &line[..start + kept]
}

/// Cuts the fields off the `body` of a JSON line, because etcd has field names such as `initial-corrupt-check`.
fn without_fields<'a>(line: &str, body: &'a str) -> &'a str {
    if line.starts_with('{') { body.split('"').next().unwrap_or(body) } else { body }
}

/// Whether `line` is part of a Go stack trace, of a request trace, or of a command's notes on its flags.
fn is_stack_or_usage(line: &str) -> bool {
    let is_stack_frame = line.ends_with(')') && !line.contains(": ");
    is_stack_frame || ["goroutine ", "created by ", "Trace[", "Flag --"].iter().any(|start| line.starts_with(start))
}

/// Splits a line into its log format, the upper-case first letter of its level, and the remaining text.
fn split_header(line: &str) -> Option<(LogLineFormat, u8, &str)> {
    let initial = |level: &str| level.bytes().next().map(|byte| byte.to_ascii_uppercase());
    let bytes = line.as_bytes();
    if line.starts_with("time=") || line.starts_with("level=") {
        let (level, rest) = line.split_once("level=")?.1.split_once(' ')?;
        let body = rest.strip_prefix("msg=").unwrap_or(rest);
        return Some((LogLineFormat::Logrus, initial(level)?, body.strip_prefix('"').unwrap_or(body)));
    }

    if ["TRAC[", "DEBU[", "INFO[", "WARN[", "ERRO[", "FATA[", "PANI["].iter().any(|start| line.starts_with(start)) {
        return Some((LogLineFormat::Logrus, bytes[0], line.split_once(']')?.1.trim_start()));
    }
    if is_klog(line, b"IWEF") {
        return Some((LogLineFormat::Component, bytes[0], line.split_once("] ").map_or(line, |(_, body)| body)));
    }

    if line.starts_with('{') {
        let body = line.split_once(r#""msg":"#)?.1.trim_start();
        return Some(match line.split_once(r#""level":"#) {
            // zap's JSON has a `caller` field. Without that field, the line comes from logrus's JSON formatter.
            Some((_, level)) => {
                let format =
                    if line.contains(r#""caller":"#) { LogLineFormat::Component } else { LogLineFormat::Logrus };
                (format, initial(level.trim_start_matches([' ', '"']))?, body.trim_start_matches('"'))
            }
            // A line without a `level` field is klog's JSON, where info lines have a verbosity (`v`) and errors do not.
            None => (
                LogLineFormat::Component,
                if line.contains(r#""v":"#) { b'I' } else { b'E' },
                body.trim_start_matches('"'),
            ),
        });
    }

    // Otherwise try capnslog, the log format of older etcd versions: `2020-06-01 07:52:36.626128 W | etcdserver: ...`
    let (head, body) = line.split_once(" | ")?;
    let (time, level) = head.rsplit_once(' ')?;
    let is_time = time.len() >= 19 && time.bytes().all(|b| b.is_ascii_digit() || b"-:. ".contains(&b));
    if !is_time || level.len() != 1 {
        return None;
    }
    Some((LogLineFormat::Component, initial(level)?, body))
}

/// Strips the timestamp, level and quotes from a log line, so that it is readable in a page.
pub(crate) fn readable_message(line: &str) -> String {
    let Some((_, _, body)) = split_header(line) else { return line.to_owned() };
    let body = if line.starts_with('{') {
        body.split(r#","stacktrace":"#)
            .next()
            .unwrap_or(body)
            .trim_end_matches('}')
            .replace(r#"",""#, "; ")
            .replace(r#"":""#, ": ")
    } else {
        body.to_owned()
    };
    // Unescape twice, because a quoted error may itself quote one.
    body.replace("\\\"", "\"").replace("\\\"", "\"").replace('"', "").trim().to_owned()
}
