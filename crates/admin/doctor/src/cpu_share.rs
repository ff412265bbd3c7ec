//! Checks that k3s cannot starve the committee of CPU time: `zetabft.slice` needs the weight of `system.slice`.

use super::finding::Section;
use super::tools;
use zeta_bft_host::ownership::Unread;
use zeta_bft_host::tools::systemctl::Properties;
use zeta_bft_settings::platform::platform;

const ID: &str = "cpu-weight";
const OURS: &str = "zetabft.slice";
const SYSTEM: &str = "system.slice";
/// The weight of a unit that sets none (systemd.resource-control(5)).
const DEFAULT_WEIGHT: u16 = 100;

pub(super) async fn ask() -> Result<Properties, Unread> {
    tools::show(&[OURS, SYSTEM], "Id,CPUWeight").await
}

pub(super) fn check(answer: Result<Properties, Unread>, section: &mut Section) {
    let Some(answer) = section.or_skipped(ID, OURS, answer) else { return };
    let slices = answer.by_unit();
    let weight = |slice| Some(slices.get(slice)?.get("CPUWeight")?.parse().unwrap_or(DEFAULT_WEIGHT));

    match weight(OURS).zip(weight(SYSTEM)) {
        None => section.skipped(ID, OURS, "systemd did not report CPUWeight"),
        Some((ours, system)) if ours < system => {
            let text = format!(
                "its CPU weight is {ours} and that of {SYSTEM} is {system}, so a busy k3s or persona can delay repairs"
            );
            section.warning(ID, OURS, text, platform().edit_unit(OURS, &format!("CPUWeight={system}")));
        }
        Some(_) => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::finding::{Group, Level};

    fn checked(answer: &str) -> Section {
        let mut section = Section::new(Group::Units);
        check(Ok(answer.into()), &mut section);
        section
    }

    #[test]
    fn only_a_lower_weight_than_that_of_the_system_slice_is_a_warning() {
        for (ours, system, expected) in [
            ("100", "[not set]", Level::Ok),
            ("1000", "1000", Level::Ok),
            ("100", "50", Level::Ok),
            ("100", "1000", Level::Warning),
            ("50", "[not set]", Level::Warning),
        ] {
            let section = checked(&format!("CPUWeight={ours}\nId={OURS}\n\nCPUWeight={system}\nId={SYSTEM}\n"));
            assert_eq!(section.level(), expected, "{section:?}");
        }
        assert_eq!(checked("").level(), Level::Skipped);
    }
}
