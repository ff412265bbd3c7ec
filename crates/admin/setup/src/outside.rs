//! Says which units systemd starts: those of the committee and of the configured personas. When a persona is removed
//! from the configuration, only its agent and wrapper units are disabled.

use std::collections::BTreeSet;
use zeta_bft_core::protocol::policy::{Policy, SubjectKind};
use zeta_bft_core::protocol::types::PersonaId;
use zeta_bft_posts::layout;

/// A directory that exists only if systemd is the service manager (`sd_booted(3)`).
pub(crate) const SYSTEMD_RUNTIME_DIRECTORY: &str = "/run/systemd/system";

/// The directory in which `systemctl enable` creates a link for each unit that `zeta-bft.target` wants.
pub(crate) const TARGET_WANTS_DIRECTORY: &str = "/etc/systemd/system/zeta-bft.target.wants";

/// The units that are enabled for `zeta-bft.target`, read from its `.wants` directory.
pub fn enabled_units() -> Vec<String> {
    let links = std::fs::read_dir(TARGET_WANTS_DIRECTORY).into_iter().flatten().flatten();
    links.filter_map(|link| link.file_name().into_string().ok()).collect()
}

/// The units to enable and start. The systemd `.target` unit comes last.
pub fn wanted_units(policy: &Policy) -> Vec<String> {
    let fixed = ["zeta-bft-hand.socket", "zeta-bft-hand.service", "zeta-bft-warden.socket", "zeta-bft-warden.service"];
    // The collector is needed only for k3s.
    let watches_k3s = policy.subjects.values().any(|subject| subject.kind == SubjectKind::K3s);
    let collector = watches_k3s.then_some("zeta-bft-lookout.service");
    let shared = fixed.into_iter().chain(collector).map(str::to_owned);

    let personas = policy
        .subjects
        .values()
        .filter(|subject| matches!(subject.kind, SubjectKind::Agent(_) | SubjectKind::Wrapper(_)));
    let target = "zeta-bft.target".to_owned();
    let posts = (1..=layout::count_posts(policy)).map(layout::post_unit);
    shared.chain(personas.map(|subject| subject.unit.clone())).chain(posts).chain([target]).collect()
}

/// The units that are still enabled although their persona or guard post is no longer configured. `enabled_units` are
/// the units that `zeta-bft.target` wants.
pub(crate) fn stale_units<'a>(enabled_units: impl IntoIterator<Item = &'a str>, policy: &Policy) -> Vec<String> {
    let wanted = wanted_units(policy);
    let names = enabled_units.into_iter().collect::<BTreeSet<_>>();
    let personas = names.iter().filter_map(|name| {
        let persona = name.strip_prefix("zeta-bft-agent@")?.strip_suffix(".service")?;
        PersonaId::new(persona).ok()
    });

    let persona_units =
        personas.flat_map(|persona| [format!("zeta-bft-agent@{persona}.service"), format!("zeta-{persona}.service")]);
    let candidates = persona_units.chain((1..=layout::MAX_POSTS).map(layout::post_unit));
    candidates.filter(|unit| names.contains(unit.as_str()) && !wanted.contains(unit)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::path::Path;
    use std::sync::Arc;
    use zeta_bft_config::{default_up_toml, parse};
    use zeta_bft_host::paths::Paths;

    fn policy(text: &str) -> Arc<Policy> {
        parse(text, "node.toml", &Paths::below(Path::new("/tmp/x"))).unwrap().policy
    }

    #[test]
    fn init_enables_only_zeta_bft_units_and_the_collector_only_if_k3s_is_watched() {
        let with_k3s = policy(&(default_up_toml(false) + "[subjects.k3s]\nkind = \"k3s\"\n"));
        assert_eq!(
            wanted_units(&with_k3s),
            [
                "zeta-bft-hand.socket",
                "zeta-bft-hand.service",
                "zeta-bft-warden.socket",
                "zeta-bft-warden.service",
                "zeta-bft-lookout.service",
                "zeta-lior.service",
                "zeta-bft-agent@lior.service",
                "zeta-otto.service",
                "zeta-bft-agent@otto.service",
                "zeta-vera.service",
                "zeta-bft-agent@vera.service",
                "zeta-bft.target",
            ]
        );
        let without = wanted_units(&policy(&default_up_toml(false)));
        assert!(!without.contains(&"zeta-bft-lookout.service".to_owned()), "{without:?}");
    }

    #[test]
    fn only_units_of_removed_personas_are_stale() {
        let links = [
            "zeta-bft-agent@alexa.service",
            "zeta-alexa.service",
            "zeta-bft-agent@otto.service",
            "zeta-otto.service",
            "zeta-bft-agent@.service",
            "zeta-backup.service",
            "zeta-bft-agent@riven.service",
        ];
        assert_eq!(
            stale_units(links, &policy(&default_up_toml(false))),
            ["zeta-bft-agent@alexa.service", "zeta-alexa.service", "zeta-bft-agent@riven.service"]
        );
    }
}
