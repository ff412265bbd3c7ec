//! Checks that a probe's port belongs to the unit that the probe is meant to check.

use super::finding::ReportSection;
use super::tools;
use std::path::Path;
use zeta_bft_config::Settings;
use zeta_bft_config::probe::target_address;
use zeta_bft_report::listeners::{self, other_unit_listening_on};
use zeta_bft_settings::platform::current_platform;
use zeta_bft_untrusted as untrusted;

/// Warns of each `http` or `tcp` probe that another unit answers. The holder of a port is visible only to root.
pub(super) async fn check(settings: &Settings, section: &mut ReportSection) {
    let probed = settings.probes.iter().filter_map(|(subject, probe)| Some((subject, target_address(&probe.target)?)));
    let probed: Vec<_> = probed.collect();
    if probed.is_empty() {
        return;
    }

    let listeners = match listeners::read(Path::new("/proc")) {
        Ok(listeners) => listeners,
        Err(why) => return section.skipped("probe-port-unread", "probes", format!("cannot list the listeners: {why}")),
    };
    for (subject, address) in probed {
        let unit = &settings.policy.subjects[subject].unit;
        let Ok(shown) = tools::systemctl_show(&[unit], "Id,ConsistsOf").await else { continue };
        let own_units: Vec<_> =
            ["Id", "ConsistsOf"].iter().filter_map(|name| shown.get(name)).flat_map(str::split_whitespace).collect();
        let Some(other) = other_unit_listening_on(&listeners, address, &own_units).map(untrusted::safe_line) else {
            continue;
        };

        let text = format!(
            "the probe's address {address} belongs to {other}, so {unit} is restarted whenever {other} is down"
        );
        let table = current_platform().table_name(&format!("subjects.{subject}.probe"));
        section.warning("probe-port", subject.as_str(), text, format!("in {table}, probe {unit} directly"));
    }
}
