//! The fixed sets of metric label values for refused repairs.

use zeta_bft_core::protocol::warden::Refusal;

/// The names of all variants of a closed set, as a constant.
macro_rules! names {
    ($set:ident) => {{
        let mut names = [OTHER; $set::ALL.len()];
        let mut index = 0;
        while index < names.len() {
            names[index] = $set::ALL[index].as_str();
            index += 1;
        }
        names
    }};
}

/// The reasons that `zeta_bft_repairs_refused_total` uses as label values. Any other reason is counted as `other`.
pub(crate) const REFUSAL_LABELS: &[&str] = &names!(Refusal);

const OTHER: &str = "other";

/// Returns `label` if it is in `known_labels`, otherwise the label value `"other"`.
pub(super) fn label_or_other(known_labels: &[&'static str], label: &str) -> &'static str {
    known_labels.iter().copied().find(|member| *member == label).unwrap_or(OTHER)
}
