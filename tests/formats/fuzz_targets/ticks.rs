//! Fuzzes how a tick is classified from its CLI's output and exit status. Covers both classifiers: our parser for that
//! CLI, and the default fault patterns.

use super::{Reader, is_plain};
use std::sync::OnceLock;
use std::time::Duration;

use zeta_bft_core::protocol::evidence::{FaultClass, Reason};
use zeta_bft_harness::{
    Classifier, FaultPattern, FinishedRun, Harness, ProcessEnd, StreamTail, VersionProbeResult, apply_probe_result,
    classify, parse_resume_time, strip_controls, wants_probe,
};

const VENDORS: [&str; 4] = ["anthropic", "google-gemini", "openai", "xai-grok"];
/// The fixed current time for this target, in Unix seconds: 2026-01-05, a Monday.
const NOW: i64 = 1_767_600_000;
/// The longest accepted wait for a quota reset, in seconds: 35 days.
const FURTHEST: u64 = 35 * 24 * 3600;

fn of_vendor(number: u8) -> &'static [FaultPattern] {
    static PATTERNS: OnceLock<Vec<Vec<FaultPattern>>> = OnceLock::new();
    let all = PATTERNS.get_or_init(|| VENDORS.iter().map(|name| zeta_bft_harness::default_patterns(name)).collect());
    &all[usize::from(number) % all.len()]
}

fn zone(name: &str) -> jiff::tz::TimeZone {
    static ZONES: OnceLock<Vec<jiff::tz::TimeZone>> = OnceLock::new();
    let zones = ZONES.get_or_init(|| {
        vec![jiff::tz::TimeZone::UTC, jiff::tz::TimeZone::posix("EST5EDT,M3.2.0,M11.1.0").expect("a zone")]
    });
    zones[usize::from(name == "EST")].clone()
}

/// Fuzzes the tick classifier. The input starts with the vendor, exit kind, exit status, duration (in tenths of a
/// second) and length of stderr. The rest is the CLI's output.
pub(crate) fn ticks(data: &[u8]) {
    let mut data = Reader(data);
    let vendor = data.byte();
    let how = data.byte();
    let status = data.byte();
    let tenths = data.byte();
    let errors = data.u16();

    let ended = match how % 4 {
        0 => ProcessEnd::Exited(i32::from(status)),
        1 => ProcessEnd::Signalled(i32::from(status)),
        2 => ProcessEnd::TimedOut,
        _ => ProcessEnd::NotStarted,
    };
    let now = jiff::Timestamp::from_second(NOW).expect("a time").to_zoned_datetime(zone(if vendor & 0x80 == 0 {
        "UTC"
    } else {
        "EST"
    }));
    let on_stderr = data.take(usize::from(errors));
    let stderr = tail(on_stderr);
    let stdout = tail(data.0);
    let duration = Duration::from_millis(100 * u64::from(tenths));
    let tick = FinishedRun { ended, duration, stdout: &stdout, stderr: &stderr };

    let read = classify(tick, of_vendor(vendor), &now);
    assert_eq!(read, classify(tick, of_vendor(vendor), &now), "classification is deterministic");
    match read.fault {
        None => assert!(ended == ProcessEnd::Exited(0) && read.reason == Reason::TickOk && read.resume_at.is_none()),
        Some(FaultClass::Broken) => assert!(read.resume_at.is_none()),
        Some(FaultClass::Environment) => {
            assert!(
                !matches!(ended, ProcessEnd::Signalled(_) | ProcessEnd::NotStarted),
                "the output of a killed program is ignored"
            );
            soon(read.resume_at);
        }
        Some(class) => panic!("a tick is never {class}"),
    }

    if wants_probe(tick, read) {
        assert_ne!(read.fault, Some(FaultClass::Environment));
        for probe in [
            VersionProbeResult::Starts,
            VersionProbeResult::Fails,
            VersionProbeResult::Late,
            VersionProbeResult::read(tick),
        ] {
            let told = apply_probe_result(read, probe);
            assert!(probe != VersionProbeResult::Fails || told.fault == Some(FaultClass::Broken));
        }
    }

    let harness = Harness::ALL[usize::from(vendor & 0x3f) % Harness::ALL.len()];
    let is_script = vendor & 0x40 != 0;
    let classifier = Classifier::new((!is_script).then_some(harness), &[], harness.vendor(), of_vendor(vendor));
    let [report, from_pieces] = [usize::MAX, 7].map(|size| {
        let mut capture = classifier.capture();
        data.0.chunks(size).for_each(|piece| capture.push_stdout(piece));
        capture.push_stderr(on_stderr);
        classifier.classify(&capture, ended, duration, &now)
    });

    assert_eq!(report, from_pieces);
    assert_eq!(report.classification.fault.is_none(), report.classification.reason == Reason::TickOk);
    assert!(report.classification.resume_at.is_none() || report.classification.fault == Some(FaultClass::Environment));
    assert!(
        report
            .error_line
            .is_none_or(|line| report.classification.fault.is_some() && line.len() <= 3 * StreamTail::KEPT)
    );
    assert!(report.usage.and_then(|usage| usage.cost_usd).is_none_or(|cost| cost.is_finite() && cost >= 0.0));
    soon(report.classification.resume_at);

    for line in stdout.lines().iter().chain(&stderr.lines()) {
        assert!(is_plain(line) && !line.is_empty(), "{line:?}");
        soon(parse_resume_time(line, &now));
    }
}

fn soon(parse_resume_time: Option<u64>) {
    let Some(at) = parse_resume_time else { return };
    let wait = at.checked_sub(NOW.unsigned_abs());
    assert!(wait.is_some_and(|wait| wait <= FURTHEST), "{wait:?}");
}

/// Captures `bytes` in a `Tail`, and asserts that the result is the same whether they arrive at once or in pieces.
fn tail(bytes: &[u8]) -> StreamTail {
    let mut whole = StreamTail::new();
    let mut pieces = StreamTail::new();
    whole.push(bytes);
    bytes.chunks(bytes.len() / 3 + 1).for_each(|piece| pieces.push(piece));
    assert_eq!((whole.total(), whole.lines()), (pieces.total(), pieces.lines()));
    assert_eq!(whole.total(), bytes.len() as u64);
    assert!(whole.lines().iter().map(String::len).sum::<usize>() <= 3 * StreamTail::KEPT);
    let text = String::from_utf8_lossy(bytes);
    let once = strip_controls(&text);
    assert!(once.len() <= text.len() && once.lines().all(|line| line.split('\r').all(is_plain)));
    assert_eq!(strip_controls(&once), once, "sanitising again changes nothing");
    whole
}
