//! Builds the policy (unit, user, ladder and budget) of each persona's wrapper and agent, and of each
//! `[subjects.NAME]`.

use super::{COMMAND_LIMIT, command_limit};
use crate::Inputs;
use crate::fragments::{ExitWord, Fragment, KindWord};
use crate::unit_name::full_unit_name;
use crate::users;
use crate::{ConfigError, k3s};
use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::path::Path;
use std::time::Duration;
use toml::Spanned;
use zeta_bft_core::protocol::evidence::ExitZero;
use zeta_bft_core::protocol::policy::{
    Action, BudgetPolicy, Consent, Policy, RepairRules, RungPolicy, SubjectKind, SubjectPolicy,
};
use zeta_bft_core::protocol::types::{PersonaId, SubjectName};
use zeta_bft_harness::settings::PersonaSettings;
use zeta_bft_host::paths::Paths;
use zeta_bft_host::users::Users;
use zeta_bft_policy::never;
use zeta_bft_policy::never::AllowedDirectories;
use zeta_bft_policy::steps::has_rollback;
use zeta_bft_settings::merged::{Located, LocatedList, count_in_range, duration_in_range};
use zeta_bft_settings::repairs::{ActionWord, BudgetFragment, ConsentWord, RungFragment};
use zeta_bft_settings::toml_source::SourceLocation;

const MAX_STEPS: usize = 16;
const PROBE_GRACE: Duration = Duration::from_secs(60);
const WAIT_RANGE: RangeInclusive<Duration> = Duration::ZERO..=Duration::from_hours(24);
const ROLLBACK_LIMIT: Duration = Duration::from_mins(5);

/// Builds every subject's policy. `users` is `None` under `--dir`, where one user runs everything.
pub(super) fn from_inputs(
    inputs: &Inputs,
    paths: &Paths,
    users: Option<&Users>,
    personas: &BTreeMap<PersonaId, PersonaSettings>,
) -> Result<BTreeMap<SubjectName, SubjectPolicy>, ConfigError> {
    let mut builder = SubjectBuilder { inputs, paths, users, subjects_by_unit: BTreeMap::new() };
    let mut subjects = BTreeMap::new();
    let persona_places = inputs.keys_with_locations(|file| &file.personas);

    for (id, persona) in personas {
        let header = &persona_places[id.as_str()];
        let wrapper = builder.wrapper_policy(id, persona, header)?;
        subjects.insert(SubjectName::wrapper(id), wrapper);

        let default = SubjectPolicy {
            kind: SubjectKind::Agent(id.clone()),
            vendor: Some(persona.vendor.clone()),
            unit: format!("zeta-bft-agent@{id}.service"),
            ladder: quorum_ladder([Action::Restart, Action::Page]),
            ..default_unit_policy()
        };
        subjects.insert(SubjectName::agent(id), builder.apply_subject_table(&SubjectName::agent(id), header, default)?);
    }

    for (name, place) in inputs.keys_with_locations(|file| &file.subjects) {
        let subject = SubjectName::new(name).map_err(|error| place.error(error.to_string()))?;
        let known = personas.keys().map(PersonaId::as_str).collect::<Vec<_>>();
        if let Some(persona) = name.strip_suffix("/agent") {
            place.check_known("persona", persona, &known)?;
            continue;
        }
        if known.contains(&name) {
            return place.refuse(format!("`{name}` is a persona: configure it in [personas.{name}]"));
        }

        let policy = builder.named_subject_policy(&subject, name, &place)?;
        subjects.insert(subject, policy);
    }

    Ok(subjects)
}

/// Builds the subjects one by one, and checks that no two share a unit.
struct SubjectBuilder<'a> {
    inputs: &'a Inputs,
    paths: &'a Paths,
    users: Option<&'a Users>,
    subjects_by_unit: BTreeMap<String, SubjectName>,
}

impl SubjectBuilder<'_> {
    /// Builds the policy of a persona's wrapper from `[personas.NAME]`.
    fn wrapper_policy(
        &mut self,
        id: &PersonaId,
        persona: &PersonaSettings,
        header: &SourceLocation,
    ) -> Result<SubjectPolicy, ConfigError> {
        let inputs = self.inputs;
        let name = id.as_str();
        let table = inputs.subtable(|file| file.personas.get(name));
        let unit = table.get(|p| &p.unit);
        let user = table.get(|p| &p.user);
        let uid = table.get(|p| &p.uid);

        let rollback = Action::Rollback { limit: ROLLBACK_LIMIT };
        let ladder = match table.last_list(|p| p.ladder.as_ref()) {
            Some(list) => self.read_ladder(&list, header, None, Some(id))?,
            None if persona.cli().is_some() => {
                quorum_ladder([Action::Restart, Action::ResetFailed, rollback, Action::Page])
            }
            None => Policy::persona_ladder(),
        };

        let install_paths = table.get(|p| &p.install_paths);
        let settings_files = table.get(|p| &p.settings_files);
        for (key, paths) in [("install_paths", install_paths), ("settings_files", settings_files)] {
            if let Some(at) = paths
                && !at.value.is_empty()
                && !has_rollback(&ladder)
            {
                return at.refuse(format!("`{key}` has no effect: the ladder of {id} has no `rollback` step"));
            }
        }

        let is_wrapper_or_agent = true;
        Ok(SubjectPolicy {
            kind: SubjectKind::Wrapper(id.clone()),
            vendor: Some(persona.vendor.clone()),
            unit: self.reserve_unit_name(
                &SubjectName::wrapper(id),
                unit,
                format!("zeta-{id}.service"),
                header,
                is_wrapper_or_agent,
            )?,
            uid: users::resolve_uid(self.users, user, uid, Some(users::default_wrapper_user(name)), header)?,
            exit_zero: ExitZero::Operator,
            ladder,
            budget: read_budget(inputs, Policy::PERSONA_BUDGET, |file| file.personas.get(name).map(|p| &p.budget))?,
            rules: RepairRules::default(),
        })
    }

    /// Builds the policy of a `[subjects.NAME]` that is not an agent, starting from the defaults for its `kind`.
    fn named_subject_policy(
        &mut self,
        subject: &SubjectName,
        name: &str,
        place: &SourceLocation,
    ) -> Result<SubjectPolicy, ConfigError> {
        let Some(kind) = self.inputs.last_value(|file| file.subjects.get(name)?.kind.as_ref()) else {
            return place.refuse(format!("subject {name} has no `kind`: write kind = \"unit\" or kind = \"k3s\""));
        };

        let mut default = default_unit_policy();
        if *kind.value == KindWord::K3s {
            let role = zeta_bft_k3s::settings::keys::configured_role(&k3s::subject_keys(self.inputs, name));
            let data_dir = k3s::data_dir(self.inputs, name)?;
            let directories = self.allowed_directories(data_dir.as_deref());
            let ladder =
                zeta_bft_k3s::settings::keys::default_ladder(role, &directories.agent(), &directories.datastore());
            let unit = zeta_bft_k3s::settings::keys::default_unit(role).to_owned();
            default = SubjectPolicy { kind: SubjectKind::K3s, unit, ladder, budget: Policy::K3S_BUDGET, ..default };
        }
        self.apply_subject_table(subject, place, default)
    }

    /// Applies `[subjects.NAME]` on top of `default`.
    fn apply_subject_table(
        &mut self,
        subject: &SubjectName,
        header: &SourceLocation,
        default: SubjectPolicy,
    ) -> Result<SubjectPolicy, ConfigError> {
        let inputs = self.inputs;
        let name = subject.as_str();
        let is_agent = default.kind.persona().is_some();
        if is_agent && let Some(at) = inputs.last_value(|file| file.subjects.get(name)?.kind.as_ref()) {
            return at.refuse(format!("{subject} is a persona's agent: remove `kind`"));
        }

        let table = inputs.subtable(|file| file.subjects.get(name));
        let unit = table.get(|s| &s.unit);
        let user = table.get(|s| &s.user);
        let uid = table.get(|s| &s.uid);
        let ladder = table.last_list(|s| s.ladder.as_ref());
        let exit0 = table.get(|s| &s.exit0);

        let default_user = default.kind.persona().map(|persona| users::default_agent_user(persona.as_str()));
        let data_dir = k3s::data_dir(inputs, name)?;
        Ok(SubjectPolicy {
            unit: self.reserve_unit_name(subject, unit, default.unit, header, is_agent)?,
            uid: users::resolve_uid(self.users, user, uid, default_user, header)?,
            exit_zero: match exit0.map(|at| *at.value) {
                Some(ExitWord::Fault) => ExitZero::Fault,
                Some(ExitWord::Operator) => ExitZero::Operator,
                None => default.exit_zero,
            },
            ladder: match ladder {
                Some(list) => self.read_ladder(&list, header, data_dir.as_deref(), None)?,
                None => default.ladder,
            },
            budget: read_budget(inputs, default.budget, |file| file.subjects.get(name).map(|s| &s.budget))?,
            rules: read_rules(inputs, name, &default.kind)?,
            ..default
        })
    }

    /// Validates the subject's unit name, which is `written` or else `default`, and reserves it for this subject.
    fn reserve_unit_name(
        &mut self,
        subject: &SubjectName,
        written: Option<Located<'_, String>>,
        default: String,
        header: &SourceLocation,
        is_wrapper_or_agent: bool,
    ) -> Result<String, ConfigError> {
        let (unit, place) = match &written {
            Some(at) => (full_unit_name(at.value), &at.location),
            None => (default, header),
        };
        if unit.is_empty() {
            return place.refuse(format!("subject {subject} has no `unit`: add unit = \"NAME.service\""));
        }

        let is_allowed = |c: char| c.is_ascii_alphanumeric() || ":_.\\@-".contains(c);
        let stem = unit.strip_suffix(".service").unwrap_or_default();
        // Reject a template name such as `foo@.service`, because only its instances have a state to watch.
        let is_template = stem.starts_with('@') || stem.ends_with('@');
        let is_valid_stem = !stem.is_empty() && stem.chars().all(is_allowed) && !stem.starts_with(['-', '.']);
        if is_template || !is_valid_stem || unit.len() > 255 {
            let message = format!("`{unit}` is not a valid service name: expected a name such as `zeta-otto.service`");
            return place.refuse(message);
        }

        if is_wrapper_or_agent && unit.starts_with("k3s") {
            return place
                .refuse(format!("`{unit}` starts with `k3s`, so k3s-killall.sh would stop it: rename the unit"));
        }
        if let Some(first) = self.subjects_by_unit.insert(unit.clone(), subject.clone()) {
            return place.refuse(format!("{first} and {subject} both use unit {unit}: give each its own"));
        }
        Ok(unit)
    }

    /// The directories in which steps may move or copy files aside.
    fn allowed_directories<'b>(&'b self, k3s_data_dir: Option<&'b Path>) -> AllowedDirectories<'b> {
        AllowedDirectories {
            state: self.paths.state(),
            k3s: zeta_bft_k3s::settings::config::data_dir_or_default(k3s_data_dir),
        }
    }

    /// Reads a subject's list of repair steps. `persona` is set if the subject is that persona's wrapper.
    fn read_ladder(
        &self,
        list: &LocatedList<'_, Spanned<RungFragment>>,
        header: &SourceLocation,
        k3s_data_dir: Option<&Path>,
        persona: Option<&PersonaId>,
    ) -> Result<Vec<RungPolicy>, ConfigError> {
        if list.items.is_empty() || list.items.len() > MAX_STEPS {
            return header
                .refuse(format!("a ladder must have 1 to {MAX_STEPS} steps; this one has {}", list.items.len()));
        }
        list.items
            .iter()
            .map(|rung| self.read_step(list, rung, self.allowed_directories(k3s_data_dir), persona))
            .collect()
    }

    /// Reads one step of a ladder, and rejects it if it is forbidden. `persona` is set if the ladder is a wrapper's.
    fn read_step(
        &self,
        list: &LocatedList<'_, Spanned<RungFragment>>,
        rung: &Spanned<RungFragment>,
        allowed_directories: AllowedDirectories<'_>,
        persona: Option<&PersonaId>,
    ) -> Result<RungPolicy, ConfigError> {
        use ActionWord as Word;
        let rung = rung.get_ref();
        let Located { value: word, location: place } = list.locate(&rung.action);
        let consent = match list.locate_optional(&rung.consent).map(|at| *at.value) {
            Some(ConsentWord::QuorumAndOperator) => Consent::QuorumAndOperator,
            Some(ConsentWord::Quorum) | None => Consent::Quorum,
        };

        let argv = list.locate_optional(&rung.argv);
        let limit = list.locate_optional(&rung.limit);
        let path = list.locate_optional(&rung.path);
        let user = list.locate_optional(&rung.user);

        let is_run = *word == Word::Run;
        let is_aside = matches!(word, Word::MoveAside | Word::CopyAside);
        for (key, written, is_allowed, owners) in [
            ("argv", argv.as_ref().map(|at| &at.location), is_run, "`run`"),
            ("user", user.as_ref().map(|at| &at.location), is_run, "`run`"),
            ("limit", limit.as_ref().map(|at| &at.location), is_run || *word == Word::Rollback, "`run` and `rollback`"),
            ("path", path.as_ref().map(|at| &at.location), is_aside, "`move-aside` and `copy-aside`"),
        ] {
            if let Some(place) = written
                && !is_allowed
            {
                return place.refuse(format!("`{key}` belongs to {owners}, not to this action"));
            }
        }

        let required_path = || match &path {
            None => place.refuse("this action needs a `path`"),
            Some(at) => Ok(at.value.clone()),
        };
        let action = match word {
            Word::Restart => Action::Restart,
            Word::ResetFailed => Action::ResetFailed,
            Word::Stop => Action::Stop,
            Word::Page => Action::Page,
            Word::MoveAside => Action::MoveAside { path: required_path()? },
            Word::CopyAside => Action::CopyAside { path: required_path()? },
            Word::Run => {
                let Some(at) = &argv else { return place.refuse("this action needs an `argv`") };
                let argv = at.to_absolute_argv()?;
                let limit = command_limit(limit, COMMAND_LIMIT)?;
                if runs_as_persona(user, persona)? {
                    Action::RunAsPersona { program: argv[0].clone(), args: argv[1..].to_vec(), limit }
                } else {
                    Action::Run { argv, limit }
                }
            }
            Word::Rollback if persona.is_none() => {
                return place.refuse("`rollback` restores a persona's CLI: use it in [personas.NAME]");
            }
            Word::Rollback => Action::Rollback { limit: command_limit(limit, ROLLBACK_LIMIT)? },
        };

        let rung = RungPolicy { action, consent };
        let place = match (argv, path) {
            (Some(argv), _) => argv.location,
            (None, Some(path)) => path.location,
            (None, None) => place,
        };
        never::check_step(&rung, allowed_directories).map_err(|error| place.error(error.to_string()))?;
        Ok(rung)
    }
}

/// Returns whether a `run` step's `user` is the persona rather than root. Only the persona that owns the ladder is
/// allowed, so that votes about one subject never run a command as another persona.
fn runs_as_persona(user: Option<Located<'_, String>>, persona: Option<&PersonaId>) -> Result<bool, ConfigError> {
    let Some(Located { value, location: place }) = user else { return Ok(false) };
    if persona.is_some_and(|id| value == "persona" || value == id.as_str()) {
        return Ok(true);
    }
    if value == "root" {
        return Ok(false);
    }

    let remark = match persona {
        Some(id) => format!("expected `persona`, `{id}` or `root`"),
        None => "only steps in [personas.NAME] can run as a persona".to_owned(),
    };
    place.refuse_with_remark(format!("this step cannot run as `{value}`"), remark)
}

/// The default policy of a `kind = "unit"` subject, with an empty unit name. The ladder has several attempts, because a
/// dependency may be down for a minute. It uses `reset-failed`, because systemd refuses to start a unit that has hit
/// its start limit.
pub(super) fn default_unit_policy() -> SubjectPolicy {
    use Action::{Page, ResetFailed, Restart};
    SubjectPolicy {
        kind: SubjectKind::Unit,
        vendor: None,
        unit: String::new(),
        uid: None,
        exit_zero: ExitZero::Operator,
        ladder: quorum_ladder([Restart, ResetFailed, ResetFailed, ResetFailed, Page]),
        budget: Policy::PERSONA_BUDGET,
        rules: RepairRules::default(),
    }
}

/// Reads the keys of `[subjects.NAME]` and of its probe that say how patient repairs are.
fn read_rules(inputs: &Inputs, name: &str, kind: &SubjectKind) -> Result<RepairRules, ConfigError> {
    let table = inputs.subtable(|file| file.subjects.get(name));
    let probe = inputs.subtable(|file| file.subjects.get(name)?.probe.as_ref());
    let has_probe = probe.any_file(|_| true);
    let default = RepairRules::default();

    let grace = if *kind == SubjectKind::K3s {
        duration_in_range(table.get(|s| &s.grace), zeta_bft_k3s::settings::config::DEFAULT_GRACE, WAIT_RANGE)?
    } else if has_probe {
        duration_in_range(probe.get(|p| &p.grace), PROBE_GRACE, WAIT_RANGE)?
    } else {
        default.grace
    };

    Ok(RepairRules {
        has_exit_zero_rule: table.get(|s| &s.exit0).is_some(),
        reruns_failed_job: table.get(|s| &s.rerun_failed_job).is_some_and(|at| *at.value),
        has_probe,
        restarts_on_error: probe.get(|p| &p.restart_on_error).is_some_and(|at| *at.value),
        max_silence: duration_in_range(probe.get(|p| &p.silence), default.max_silence, WAIT_RANGE)?,
        slow_start: duration_in_range(probe.get(|p| &p.slow_start), default.slow_start.max(grace), WAIT_RANGE)?,
        grace,
    })
}

/// A ladder whose steps each need only the quorum's consent.
fn quorum_ladder<const N: usize>(actions: [Action; N]) -> Vec<RungPolicy> {
    actions.map(|action| RungPolicy { action, consent: Consent::Quorum }).into()
}

/// Reads a subject's repair budget from the table that `table` selects in each file. Missing keys keep their `default`.
fn read_budget<'a>(
    inputs: &'a Inputs,
    default: BudgetPolicy,
    table: impl Fn(&'a Fragment) -> Option<&'a BudgetFragment>,
) -> Result<BudgetPolicy, ConfigError> {
    let table = inputs.subtable(table);
    let refills = Duration::from_secs(1)..=Duration::from_hours(30 * 24);
    let budget = BudgetPolicy {
        refill: duration_in_range(table.get(|budget| &budget.refill), default.refill, refills)?,
        capacity: count_in_range("capacity", table.get(|budget| &budget.capacity), default.capacity, 1000)?,
        per_day: count_in_range("per_day", table.get(|budget| &budget.per_day), default.per_day, 1000)?,
        ..default
    };

    // An operator who has chosen a limit expects it to cover every repair.
    let is_hard_by_default = default.is_hard_cap || budget != default;
    let is_hard_cap = table.get(|budget| &budget.hard_cap).map_or(is_hard_by_default, |at| *at.value);
    let budget = BudgetPolicy { is_hard_cap, ..budget };
    Ok(BudgetPolicy { counts_preventive_runs: budget != default, ..budget })
}
