//! Reads properties with `systemctl show`, for commands and reports. Repairs rely only on [`crate::systemd`].

use super::ToolError;
use jiff::civil::DateTime;
use jiff::tz::Offset;
use std::collections::BTreeMap;
use std::time::Duration;

/// Reads the comma-separated `properties` of `units`. Without a unit, it reads those of systemd itself.
pub async fn show(units: &[&str], properties: &str, limit: Duration) -> Result<ShownProperties, ToolError> {
    let mut command = super::command("systemctl");
    command.args(["show", "--property", properties, "--"]).args(units);
    super::capture_text(&mut command, limit).await.map(ShownProperties)
}

/// The output of `systemctl show`: `NAME=VALUE` lines, with an empty line between units.
#[derive(Clone, Debug, Default)]
pub struct ShownProperties(String);

impl From<&str> for ShownProperties {
    fn from(text: &str) -> Self {
        Self(text.to_owned())
    }
}

impl ShownProperties {
    /// A property of the only unit. Its last value wins: an inline script in `ExecStart=` can contain lines that look
    /// like properties, but the real ones come later.
    pub fn get(&self, name: &str) -> Option<&str> {
        self.0.lines().rev().find_map(|line| line.strip_prefix(name)?.strip_prefix('='))
    }

    /// A timestamp, in Unix milliseconds. `None` if the event has not happened.
    pub fn unix_ms(&self, name: &str) -> Option<u64> {
        let time = DateTime::strptime("%a %Y-%m-%d %H:%M:%S UTC", self.get(name)?).ok()?;
        Offset::UTC.to_timestamp(time).ok()?.as_millisecond().try_into().ok()
    }

    /// The properties of each unit, by its `Id`, which must be among them.
    pub fn by_unit(&self) -> BTreeMap<String, BTreeMap<String, String>> {
        let mut units = BTreeMap::new();
        let mut current = BTreeMap::<String, String>::new();
        for line in self.0.lines().chain([""]) {
            if line.is_empty() {
                let properties = std::mem::take(&mut current);
                if let Some(id) = properties.get("Id").cloned() {
                    units.insert(id, properties);
                }
            } else if let Some((key, value)) = line.split_once('=') {
                match current.get_mut(key) {
                    // systemctl prints these properties once per item, so join the lines.
                    Some(earlier_lines) if matches!(key, "EnvironmentFiles" | "ExecStart") => {
                        *earlier_lines = format!("{earlier_lines}\n{value}")
                    }
                    _ => {
                        current.insert(key.to_owned(), value.to_owned());
                    }
                }
            }
        }
        units
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_property_is_not_taken_from_an_inline_script_or_a_longer_name() {
        let unit = ShownProperties::from("ExecStart={ sh -c\nJob=1\n\n}\nJob=2\nJobTimeoutUSec=3\n");
        assert_eq!(unit.get("Job"), Some("2"));
        assert_eq!(unit.get("Exec"), None);
    }

    #[test]
    fn a_timestamp_is_read_as_utc_and_may_be_unset() {
        let unit = ShownProperties::from("A=Tue 2026-12-29 05:33:39 UTC\nB=\nC=n/a\n");
        assert_eq!(["A", "B", "C"].map(|name| unit.unix_ms(name)), [Some(1_798_522_419_000), None, None]);
    }
}
