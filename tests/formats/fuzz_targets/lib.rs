//! The bodies of the fuzz targets. `fuzz/` feeds them from libFuzzer, and `tests/formats/recordings/corpus.rs`
//! from the committed corpus.
//!
//! * A target asserts more than the absence of panics. For example, parsed input round-trips, rejected input changes
//!   nothing, and accepted input was signed.
//! * [`run_in_time`] limits the CPU time per input, so superlinear cost counts as a failure.
//! * A target is deterministic and uses no clock, network or file.

mod certificates;
mod collector;
mod config;
mod deed;
mod diagnosis;
mod journal;
mod k3s;
mod lines;
pub mod mutation;
pub mod seeds;
mod statements;
mod ticks;
mod verify;
mod world;

use std::time::Duration;

pub type Body = fn(&[u8]);

/// Every fuzz target's name and body. The name is also that of its corpus directory and its binary.
pub const TARGETS: &[(&str, Body)] = &[
    ("answer", diagnosis::answer),
    ("certificate", certificates::certificate),
    ("config", config::config),
    ("deed", deed::deed),
    ("envelope", statements::envelope),
    ("excerpt", diagnosis::excerpt),
    ("journal", journal::journal),
    ("k3s_http", k3s::http),
    ("k3s_journal", k3s::journal),
    ("k3s_sample", k3s::sample),
    ("collector", collector::collector),
    ("pid1_line", lines::pid1_line),
    ("proof", certificates::proof),
    ("statement", statements::statement),
    ("ticks", ticks::ticks),
    ("verify", verify::verify),
];

/// Runs the named target.
pub fn run(name: &str, data: &[u8]) {
    let (_, body) = TARGETS.iter().find(|(known, _)| *known == name).expect("the name of a target");
    body(data);
}

/// Like [`run`], but also panics if the target uses too much CPU time for an optimised build. Returns that time.
pub fn run_in_time(name: &str, data: &[u8]) -> Duration {
    let begun = cpu_time();
    run(name, data);
    let took = cpu_time().saturating_sub(begun);

    let limit = limit(data.len());
    assert!(took <= limit, "{name}: {} bytes took {took:?}, more than {limit:?}", data.len());
    took
}

/// Repeats an input, apart from its first bytes, until it has about this length.
pub fn lengthened(input: &[u8], length: usize) -> Vec<u8> {
    let (head, body) = input.split_at(input.len().min(6));
    head.iter().chain(body.iter().cycle().take(length)).copied().collect()
}

fn limit(len: usize) -> Duration {
    Duration::from_millis(500) + Duration::from_micros(50) * u32::try_from(len).unwrap_or(u32::MAX)
}

/// This thread's CPU time, which other load on the machine does not affect.
pub fn cpu_time() -> Duration {
    let time = rustix::time::clock_gettime(rustix::time::ClockId::ThreadCPUTime);
    let seconds = u64::try_from(time.tv_sec);
    let nanos = u32::try_from(time.tv_nsec);
    Duration::new(seconds.unwrap_or(0), nanos.unwrap_or(0))
}

/// Whether a text has no control characters, and so is safe to print on one line.
pub(crate) fn is_plain(text: &str) -> bool {
    !text.chars().any(char::is_control)
}

/// Consumes the input from the front. Numbers past its end read as zero.
pub(crate) struct Reader<'a>(pub(crate) &'a [u8]);

impl<'a> Reader<'a> {
    pub(crate) fn byte(&mut self) -> u8 {
        self.take(1).first().copied().unwrap_or(0)
    }

    pub(crate) fn u16(&mut self) -> u16 {
        u16::from_le_bytes([self.byte(), self.byte()])
    }

    pub(crate) fn take(&mut self, most: usize) -> &'a [u8] {
        let (taken, rest) = self.0.split_at(most.min(self.0.len()));
        self.0 = rest;
        taken
    }

    /// Reads a length-prefixed slice, as written by [`framed`].
    pub(crate) fn frame(&mut self) -> &'a [u8] {
        let len = usize::from(self.u16());
        self.take(len)
    }
}

/// Prefixes bytes with their 16-bit length, truncating them if necessary.
pub(crate) fn framed(bytes: &[u8]) -> Vec<u8> {
    let len = u16::try_from(bytes.len()).unwrap_or(u16::MAX);
    [&len.to_le_bytes(), &bytes[..usize::from(len)]].concat()
}
