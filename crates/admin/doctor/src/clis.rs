//! Checks the personas' choice of CLIs and models. `doctor` and `check-config` both report this.

use std::collections::BTreeMap;
use zeta_bft_config::Settings;
use zeta_bft_core::protocol::types::PersonaId;
use zeta_bft_harness::settings::PersonaSettings;
use zeta_bft_harness::{default_model_vendor, model_vendor, preset, selected_model};
use zeta_bft_untrusted as untrusted;

pub const SHARED_FAMILY_FIX: &str = "set `model` so that each member runs a different vendor's model";

/// Finds the model families that more than one persona runs. Returns each family's name with a warning for the
/// operator.
pub fn shared_model_family_warnings(settings: &Settings) -> Vec<(String, String)> {
    let mut families = BTreeMap::<&str, BTreeMap<&PersonaId, Option<String>>>::new();
    for (id, persona) in &settings.personas {
        for (family, source) in model_families(persona, settings) {
            families.entry(family).or_default().entry(id).or_insert(source);
        }
    }

    let mut warnings = Vec::new();
    // Warn when several personas run models of the same family. At least one of them must use a known AI CLI, because
    // any other command may not run a model at all.
    for (family, members) in families.iter().filter(|(_, all)| all.len() > 1 && all.values().any(Option::is_some)) {
        let describe = |(id, source): (&&PersonaId, &Option<String>)| {
            format!("{id} ({})", source.as_deref().unwrap_or("by its vendor"))
        };
        let text = format!(
            "{} run models of one vendor, so an outage or a bad model update can stop them together",
            members.iter().map(describe).collect::<Vec<_>>().join(" and ")
        );
        warnings.push(((*family).to_owned(), text));
    }
    warnings
}

/// The model families that a persona can run, each with a description of the CLI or model that it was inferred from.
/// The description is `None` if only the persona's vendor is known.
fn model_families<'a>(persona: &'a PersonaSettings, settings: &Settings) -> Vec<(&'a str, Option<String>)> {
    let vendor = persona.vendor.as_str();
    let Some(cli) = persona.cli() else { return vec![(vendor, None)] };
    let family_of_model = |model: &str| {
        let family = model_vendor(model).unwrap_or(vendor);
        (family, Some(format!("{} with {}", cli.name(), untrusted::safe_line(model))))
    };

    let main_family = match selected_model(&persona.command).filter(|model| !model.eq_ignore_ascii_case("auto")) {
        Some(model) => family_of_model(model),
        None => {
            let choice = cli.adapter().foreign_default.map(|model| format!(", which can choose {}", model.name));
            (default_model_vendor(cli), Some(format!("{}{}", cli.name(), choice.unwrap_or_default())))
        }
    };

    // With guard posts, a tick may also run any model that the catalogue lists for the persona's vendor.
    let tiers = settings.posts.iter().filter_map(|posts| posts.catalogue.models.get(vendor));
    let tier_families = tiers.flat_map(BTreeMap::values).map(|model| family_of_model(model));
    [main_family].into_iter().chain(tier_families).collect()
}

/// Set-up notes for each configured CLI. They cover requirements that cannot be checked from the configuration, such as
/// the kind of login.
pub fn cli_setup_notes(settings: &Settings) -> Vec<String> {
    let note = |(id, persona): (&PersonaId, &PersonaSettings)| {
        let cli = persona.cli()?;
        let adapter = cli.adapter();
        let text = match adapter.note {
            Some(note) => note.to_owned(),
            None if adapter.stops_at_denial && !preset::grants_shell(cli, &persona.command) => format!(
                "{} ends a tick at the first tool that needs approval; a prompt that needs shell commands also needs \
                 permissions = \"full\" or allow rules in the CLI's settings",
                cli.name()
            ),
            None => return None,
        };
        Some(format!("{id}: {text}"))
    };
    settings.personas.iter().filter_map(note).collect()
}
