//! Builds the usual kind of warning.

use zeta_bft_published::sentence::Sentence;
use zeta_bft_published::warnings::Warning;

/// A warning that pages, and quotes no error.
pub(super) fn paging(key: impl Into<String>, text: impl Into<Sentence>, next_step: impl Into<String>) -> Warning {
    Warning { key: key.into(), text: text.into(), next_step: next_step.into(), page: true, ..Warning::default() }
}
