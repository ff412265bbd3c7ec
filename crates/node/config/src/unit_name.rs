//! Completes a unit's name, as `systemctl` does.

/// The types of unit in systemd.unit(5).
const TYPES: [&str; 11] =
    ["automount", "device", "mount", "path", "scope", "service", "slice", "socket", "swap", "target", "timer"];

/// Adds `.service` to a name without a type, such as `nginx` or `php8.2-fpm`.
pub fn full_unit_name(name: &str) -> String {
    let has_type = name.rsplit_once('.').is_some_and(|(_, suffix)| TYPES.contains(&suffix));
    if has_type || name.is_empty() { name.to_owned() } else { format!("{name}.service") }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_name_without_a_type_becomes_a_service() {
        let names = ["nginx", "nginx.service", "php8.2-fpm", "ssh.socket", ""];
        assert_eq!(
            names.map(full_unit_name),
            ["nginx.service", "nginx.service", "php8.2-fpm.service", "ssh.socket", ""]
        );
    }
}
