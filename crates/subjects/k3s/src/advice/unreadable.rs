//! Warns about a source of facts that cannot be read. The rules that depend on it match nothing, which looks like
//! health.

use super::warning;
use crate::probes::FactSource;
use std::collections::BTreeMap;
use std::time::Duration;
use zeta_bft_core::protocol::types::Timestamp;
use zeta_bft_published::debounce::Debounce;
use zeta_bft_published::warnings::Warning;

/// How long a source must fail before it is listed. Its page waits longer.
const WARN_AFTER: Duration = Duration::from_secs(60);

impl FactSource {
    const fn name(self) -> &'static str {
        match self {
            Self::Report => "the collector's report",
            Self::Log => "k3s's log",
            Self::Files => "k3s's files",
        }
    }
}

/// Tracks since when each source has been unreadable.
#[derive(Debug)]
pub(crate) struct UnreadableSources {
    warn_after: Duration,
    failures: Debounce<FactSource>,
}

impl UnreadableSources {
    pub(crate) fn new(grace: Duration) -> Self {
        Self { warn_after: grace.min(WARN_AFTER), failures: Debounce::default() }
    }

    /// Records the sources that fail now, in `errors`. Returns a warning for each that has failed for long enough, and
    /// the keys of the others.
    pub(crate) fn warnings(
        &mut self,
        now: Timestamp,
        errors: &BTreeMap<FactSource, String>,
    ) -> (Vec<Warning>, Vec<String>) {
        self.failures.sample(now, errors.keys().copied());
        let mut warnings = Vec::new();
        let mut undecided = Vec::new();

        for (source, error) in errors {
            let key = source.name().to_owned();
            if !self.failures.has_lasted(source, self.warn_after) {
                undecided.push(key);
                continue;
            }

            let text = format!("{key} cannot be read, so some faults of k3s would go unnoticed");
            let next_step = "Fix what the error names. After a time-out, look for load on the CPU or the disk with \
                             `top` and `/proc/pressure`.";
            warnings.push(Warning { error: Some(error.clone()), ..warning::paging(key, text, next_step) });
        }
        (warnings, undecided)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_source_warns_after_a_minute_without_one_successful_read() {
        let mut unreadable = UnreadableSources::new(Duration::from_secs(120));
        let mut counts = |second, fails: bool| {
            let errors = fails.then(|| (FactSource::Log, "journalctl timed out".to_owned())).into_iter().collect();
            let (warnings, undecided) = unreadable.warnings(Timestamp::ZERO + Duration::from_secs(second), &errors);
            (warnings.len(), undecided.len())
        };

        assert_eq!([counts(0, true), counts(55, false), counts(60, true)], [(0, 1), (0, 0), (0, 1)]);
        assert_eq!([counts(120, true), counts(86_400, true), counts(86_405, false)], [(1, 0), (1, 0), (0, 0)]);
    }
}
