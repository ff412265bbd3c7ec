//! Sets up the parts of a node that are outside /etc/zeta-bft: the polkit rule, and the units that systemd starts.
//!
//! * The polkit rule file is rewritten whenever it differs from the expected text. Without polkit, none is written.
//! * The units of the committee and of the configured personas are enabled. When a persona is removed from the
//!   configuration, only its agent and wrapper units are disabled.

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};
use zeta_bft_config::polkit;
use zeta_bft_core::protocol::policy::{Policy, SubjectKind};
use zeta_bft_core::protocol::types::PersonaId;
use zeta_bft_host::files;
use zeta_bft_posts::layout;

/// polkit's directory for local rules.
pub const POLKIT_RULES: &str = "/etc/polkit-1/rules.d";
const RULE_FILE_NAME: &str = "49-zeta-bft.rules";
/// A directory that exists only if systemd is the service manager (`sd_booted(3)`).
pub(crate) const SYSTEMD_RUNTIME_DIRECTORY: &str = "/run/systemd/system";

/// The directory in which `systemctl enable` creates a link for each unit that `zeta-bft.target` wants.
pub(crate) const TARGET_WANTS_DIRECTORY: &str = "/etc/systemd/system/zeta-bft.target.wants";

/// What [`write_polkit_rule`] did.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PolkitRuleFile {
    Written(PathBuf),
    Unchanged(PathBuf),
    NoPolkit,
}

/// Writes the polkit rule into `directory` unless it is up to date. An error includes the file's path.
pub fn write_polkit_rule(directory: &Path) -> Result<PolkitRuleFile, (PathBuf, io::Error)> {
    if !directory.is_dir() {
        return Ok(PolkitRuleFile::NoPolkit);
    }
    let path = directory.join(RULE_FILE_NAME);
    let text = polkit::rule();
    if files::read_regular(&path, files::SMALL_FILE).is_ok_and(|existing| existing == text.as_bytes()) {
        return Ok(PolkitRuleFile::Unchanged(path));
    }
    match files::replace(&path, text.as_bytes(), 0o644) {
        Ok(()) => Ok(PolkitRuleFile::Written(path)),
        Err(error) => Err((path, error)),
    }
}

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
    use std::sync::Arc;
    use zeta_bft_config::{default_up_toml, parse};
    use zeta_bft_host::paths::Paths;

    fn policy(text: &str) -> Arc<Policy> {
        parse(text, "node.toml", &Paths::below(Path::new("/tmp/x"))).unwrap().policy
    }

    #[test]
    fn the_polkit_rule_is_written_only_if_it_differs_and_polkit_is_installed() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("49-zeta-bft.rules");
        assert_eq!(write_polkit_rule(dir.path()).unwrap(), PolkitRuleFile::Written(path.clone()));
        assert_eq!(write_polkit_rule(dir.path()).unwrap(), PolkitRuleFile::Unchanged(path.clone()));
        std::fs::write(&path, "// an older one\n").unwrap();
        assert_eq!(write_polkit_rule(dir.path()).unwrap(), PolkitRuleFile::Written(path.clone()));
        assert_eq!(std::fs::read_to_string(&path).unwrap(), polkit::rule());
        assert_eq!(write_polkit_rule(&dir.path().join("none")).unwrap(), PolkitRuleFile::NoPolkit);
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
