//! Checks that k3s cannot starve the committee of CPU time: `zetabft.slice` needs the weight of `system.slice`.

use super::finding::ReportSection;
use super::tools;
use zeta_bft_host::ownership::FileReadError;
use zeta_bft_host::tools::systemctl::ShownProperties;
use zeta_bft_settings::platform::current_platform;

const FINDING_ID: &str = "cpu-weight";
const OUR_SLICE: &str = "zetabft.slice";
const SYSTEM_SLICE: &str = "system.slice";
/// The weight of a unit that sets none (systemd.resource-control(5)).
const DEFAULT_WEIGHT: u16 = 100;

pub(super) async fn query_slice_weights() -> Result<ShownProperties, FileReadError> {
    tools::systemctl_show(&[OUR_SLICE, SYSTEM_SLICE], "Id,CPUWeight").await
}

/// Warns if zeta-bft's slice has a lower CPU weight than `system.slice`. `slice_properties` is from
/// [`query_slice_weights`].
pub(super) fn check(slice_properties: Result<ShownProperties, FileReadError>, section: &mut ReportSection) {
    let Some(slice_properties) = section.ok_or_record_skip(FINDING_ID, OUR_SLICE, slice_properties) else { return };
    let slices = slice_properties.by_unit();
    let weight = |slice| Some(slices.get(slice)?.get("CPUWeight")?.parse().unwrap_or(DEFAULT_WEIGHT));

    match weight(OUR_SLICE).zip(weight(SYSTEM_SLICE)) {
        None => section.skipped(FINDING_ID, OUR_SLICE, "systemd did not report CPUWeight"),
        Some((ours, system)) if ours < system => {
            let text = format!(
                "its CPU weight is {ours} and that of {SYSTEM_SLICE} is {system}, so a busy k3s or persona can delay repairs"
            );
            section.warning(
                FINDING_ID,
                OUR_SLICE,
                text,
                current_platform().edit_unit_advice(OUR_SLICE, &format!("CPUWeight={system}")),
            );
        }
        Some(_) => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::finding::{CheckGroup, FindingLevel};

    fn checked(answer: &str) -> ReportSection {
        let mut section = ReportSection::new(CheckGroup::Units);
        check(Ok(answer.into()), &mut section);
        section
    }

    #[test]
    fn only_a_lower_weight_than_that_of_the_system_slice_is_a_warning() {
        for (ours, system, expected) in [
            ("100", "[not set]", FindingLevel::Ok),
            ("1000", "1000", FindingLevel::Ok),
            ("100", "50", FindingLevel::Ok),
            ("100", "1000", FindingLevel::Warning),
            ("50", "[not set]", FindingLevel::Warning),
        ] {
            let section =
                checked(&format!("CPUWeight={ours}\nId={OUR_SLICE}\n\nCPUWeight={system}\nId={SYSTEM_SLICE}\n"));
            assert_eq!(section.level(), expected, "{section:?}");
        }
        assert_eq!(checked("").level(), FindingLevel::Skipped);
    }
}
