//! Turns a subject or persona as it was typed (`Lior`, `zeta-lior.service`, `zeta-lior`) into its configured name.
//!
//! An exact name always wins. Any other spelling must match exactly one name. A likely typo is suggested, never
//! accepted.

use super::ask::{ask_view, block_on, replace_controls};
use std::collections::{BTreeMap, BTreeSet};
use zeta_bft_cli::error::Failure;
use zeta_bft_config::{self as config, Settings};
use zeta_bft_core::protocol::policy::KindName;
use zeta_bft_core::protocol::types::{PersonaId, SubjectName};
use zeta_bft_host::paths::Paths;
use zeta_bft_net::v1::QuorumView;
use zeta_bft_posts::plan::PostsPlan;
use zeta_bft_settings::toml_source::closest_candidate;

/// The exit code for text that is not a valid name. Other bad arguments use the same code.
const BAD_USAGE: u8 = 2;

/// Known names, each with its other spellings in lower case.
#[derive(Debug)]
pub(super) struct NameResolver {
    /// The word for these names in error messages: `subject`, `persona` or `runbook`.
    kind: &'static str,
    spellings: BTreeMap<String, BTreeSet<String>>,
}

impl NameResolver {
    fn new(kind: &'static str) -> Self {
        Self { kind, spellings: BTreeMap::new() }
    }

    /// Adds `name`, which may also be spelt as its `unit`, with or without `.service`. Returns the name's spellings.
    fn add(&mut self, name: &str, unit: Option<&str>) -> &mut BTreeSet<String> {
        let spellings = self.spellings.entry(name.to_owned()).or_default();
        spellings.insert(name.to_owned());
        if let Some(unit) = unit.map(str::to_ascii_lowercase) {
            spellings.extend(unit.strip_suffix(".service").map(str::to_owned));
            spellings.insert(unit);
        }
        spellings
    }

    /// The configured subjects; none if the configuration cannot be read.
    pub(super) fn for_subjects(settings: Option<&Settings>) -> Self {
        let mut names = Self::new("subject");
        for (name, subject) in settings.iter().flat_map(|settings| &settings.policy.subjects) {
            names.add(name.as_str(), Some(&subject.unit));
        }
        names
    }

    /// The subjects of another node. Its configuration is not known here, so the default unit names are assumed.
    pub(super) fn for_remote_subjects(view: &QuorumView) -> Self {
        let mut names = Self::new("subject");
        for subject in view.subjects.iter().take(zeta_bft_core::wire::MAX_ATTESTATIONS) {
            let name = &subject.name;
            let unit = match name.strip_suffix("/agent") {
                Some(persona) => format!("zeta-bft-agent@{persona}.service"),
                None if subject.kind == KindName::Persona => format!("zeta-{name}.service"),
                None => format!("{name}.service"),
            };
            names.add(name, Some(&unit));
        }
        names
    }

    /// The names of the personas in the committee. A persona's aliases are its agent's name (`otto/agent`) and the unit
    /// names of its wrapper and agent.
    pub(super) fn for_personas(settings: &Settings) -> Self {
        let mut names = Self::new("persona");
        for (name, subject) in &settings.policy.subjects {
            if let Some(persona) = subject.kind.persona() {
                names.add(persona.as_str(), Some(&subject.unit)).insert(name.to_string());
            }
        }
        names
    }

    pub(super) fn for_runbooks<'a>(known: impl Iterator<Item = &'a str>) -> Self {
        let mut names = Self::new("runbook");
        for name in known {
            names.add(name, None);
        }
        names
    }

    /// Adds the personas that work at guard posts, including those that are not committee members.
    pub(super) fn with_post_personas(mut self, plan: Option<&PostsPlan>) -> Self {
        for persona in plan.iter().flat_map(|plan| &plan.personas) {
            self.add(persona.name.as_str(), None);
        }
        self
    }

    /// Resolves `typed` to its configured name. If that fails, the exit code is `failure_code`, or [`BAD_USAGE`] if
    /// `typed` is not a valid name.
    pub(super) fn resolve(&self, typed: &str, failure_code: u8) -> Result<String, Failure> {
        let code = if SubjectName::new(typed).is_ok() { failure_code } else { BAD_USAGE };
        self.find(typed).map_err(|failure| failure.code(code))
    }

    /// Like [`Self::resolve`], but returns an unknown name unchanged if it is well-formed.
    pub(super) fn resolve_or_keep(&self, typed: &str, failure_code: u8) -> Result<String, Failure> {
        if self.matching_names(typed).is_empty() && SubjectName::new(typed).is_ok() {
            return Ok(typed.to_owned());
        }
        self.resolve(typed, failure_code)
    }

    /// The names that the user may mean by `typed`: it is one of their accepted spellings, ignoring case.
    fn matching_names(&self, typed: &str) -> Vec<&str> {
        let lower = typed.to_ascii_lowercase();
        let fitting = self.spellings.iter().filter(|(_, spellings)| spellings.contains(&lower));
        fitting.map(|(name, _)| name.as_str()).collect()
    }

    /// Finds the one name that `typed` stands for. Fails, with a hint, if it is unknown or ambiguous.
    fn find(&self, typed: &str) -> Result<String, Failure> {
        if self.contains(typed) {
            return Ok(typed.to_owned());
        }

        let kind = self.kind;
        let shown = replace_controls(&typed.chars().take(100).collect::<String>());
        match &self.matching_names(typed)[..] {
            [name] => Ok((*name).to_owned()),
            [] if self.spellings.is_empty() => {
                Err(Failure::new(format!("unknown {kind} `{shown}`: the configuration cannot be read"))
                    .hint("use the exact name, such as `otto`, or run `zeta-bft check-config`"))
            }
            [] => {
                let known = replace_controls(&self.spellings.keys().map(String::as_str).collect::<Vec<_>>().join(", "));
                let failure = Failure::new(format!("unknown {kind} `{shown}`; known {kind}s: {known}"));
                Err(match self.suggestion(&typed.to_ascii_lowercase()) {
                    Some(name) => failure.hint(format!("did you mean `{}`?", replace_controls(name))),
                    None => failure,
                })
            }
            names => {
                Err(Failure::new(format!("`{shown}` is ambiguous: it fits {}", replace_controls(&names.join(" and "))))
                    .hint(format!("use the exact name of the {kind}")))
            }
        }
    }

    pub(super) fn contains(&self, name: &str) -> bool {
        self.spellings.contains_key(name)
    }

    /// The known name closest to `typed`, for a typo hint. `typed` must be in lower case.
    pub(super) fn suggestion(&self, typed: &str) -> Option<&str> {
        // Compare without `.service`, which would make all unit names look alike.
        let stem = typed.strip_suffix(".service").unwrap_or(typed);
        let spellings = self.spellings.values().flatten().filter(|spelling| !spelling.ends_with(".service"));
        let near = closest_candidate(stem, spellings.map(String::as_str))?;
        self.spellings.iter().find(|(_, spellings)| spellings.contains(near)).map(|(name, _)| name.as_str())
    }

    /// Resolves a name that the user typed. Also accepts names that only the running warden knows, because it may still
    /// use an older configuration. The callback `names_in_view` extracts those names from the warden's status.
    fn resolve_with_warden(
        mut self,
        paths: &Paths,
        typed: &str,
        failure_code: u8,
        names_in_view: fn(&QuorumView) -> Vec<&String>,
    ) -> Result<String, Failure> {
        if self.contains(typed) {
            return Ok(typed.to_owned());
        }

        let view = block_on(async { Ok(ask_view(paths).await.ok()) })?;
        // If the warden does not answer, accept an unknown name unchanged. The command itself will report the
        // unreachable warden.
        let Some(view) = view else { return self.resolve_or_keep(typed, failure_code) };
        for name in names_in_view(&view) {
            self.add(name, None);
        }
        self.resolve(typed, failure_code)
    }
}

fn subject_names(view: &QuorumView) -> Vec<&String> {
    view.subjects.iter().map(|subject| &subject.name).collect()
}

/// Resolves the name that the user typed to a subject of this node. An unknown name fails with exit code
/// `failure_code`. This blocks, so do not call it inside a tokio runtime.
pub(super) fn resolve_subject(paths: &Paths, typed: &str, failure_code: u8) -> Result<String, Failure> {
    NameResolver::for_subjects(config::load(paths).ok().as_ref()).resolve_with_warden(
        paths,
        typed,
        failure_code,
        subject_names,
    )
}

/// Resolves the argument of `hold` or `release`: a subject, a removed subject that is still on hold, or a persona
/// listed under `[posts]`. Also returns the guard-post plan, if one is configured.
pub(super) fn resolve_hold_target(
    paths: &Paths,
    typed: Option<String>,
) -> Result<(Option<String>, Option<PostsPlan>), Failure> {
    fn subjects_and_held(view: &QuorumView) -> Vec<&String> {
        subject_names(view).into_iter().chain(view.holds.iter().filter_map(|hold| hold.subject.as_ref())).collect()
    }

    let settings = config::load(paths).ok();
    let names = NameResolver::for_subjects(settings.as_ref());
    let plan = settings.and_then(|settings| Some(settings.posts?.plan));
    let names = names.with_post_personas(plan.as_ref());

    let Some(typed) = typed else { return Ok((None, plan)) };
    let name = names.resolve_with_warden(paths, &typed, 1, subjects_and_held)?;
    Ok((Some(name), plan))
}

/// Resolves the name that the user typed to a persona on the committee. This blocks, so do not call it inside a tokio
/// runtime.
pub(super) fn resolve_persona(paths: &Paths, typed: &str) -> Result<PersonaId, Failure> {
    let names = load_persona_names(paths);
    let name = names.resolve_with_warden(paths, typed, 1, |view| view.personas.iter().map(|p| &p.persona).collect())?;
    PersonaId::new(&name).map_err(|error| Failure::new(error).code(BAD_USAGE))
}

/// Resolves a persona name that the user typed. An unknown name is accepted, because an earlier, interrupted command
/// may already have removed that persona from the configuration.
pub(super) fn resolve_persona_or_former(paths: &Paths, typed: &PersonaId) -> Result<PersonaId, Failure> {
    let name = load_persona_names(paths).resolve_or_keep(typed.as_str(), 1)?;
    PersonaId::new(&name).map_err(|error| Failure::new(error).code(BAD_USAGE))
}

/// The personas that run ticks: the one that the user has `typed`, or else all.
pub(super) fn select_ticking_personas(settings: &Settings, typed: Option<&str>) -> Result<Vec<PersonaId>, Failure> {
    let names =
        NameResolver::for_personas(settings).with_post_personas(settings.posts.as_ref().map(|posts| &posts.plan));
    let selected = match typed {
        Some(typed) => vec![names.resolve(typed, 1)?],
        None => names.spellings.keys().cloned().collect(),
    };
    selected.iter().map(|name| Ok(PersonaId::new(name)?)).collect()
}

/// Loads the names of the configured personas. There are none if the configuration cannot be read.
fn load_persona_names(paths: &Paths) -> NameResolver {
    match config::load(paths) {
        Ok(settings) => NameResolver::for_personas(&settings),
        Err(_) => NameResolver::new("persona"),
    }
}

#[cfg(test)]
mod tests;
