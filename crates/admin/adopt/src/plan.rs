//! Plans how `zeta-bft adopt` takes over each persona's existing systemd unit.

use super::generated::{self, NewFile};
use super::root_access::UnitPrivileges;
use super::script::ShellScript;
use super::service::ServiceProperties;
use super::tick::{AdoptedTick, TickProgram};
use super::{AdoptError, AdoptionRefusal};
use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::time::Duration;
use zeta_bft_config::{self as config, ConfigError, Settings};
use zeta_bft_core::protocol::types::{PersonaId, SubjectName};
use zeta_bft_harness::brief::{REPORT_PROMPT, REPORT_TICK_LIMIT};
use zeta_bft_harness::checks::TICK_LIMIT;
use zeta_bft_harness::settings::PersonaSettings;
use zeta_bft_host::files;
use zeta_bft_host::paths::Paths;
use zeta_bft_host::users::{PasswdEntry, Users};
use zeta_bft_posts::command_line::ParsedCliCommand;
use zeta_bft_setup::activation::adoption_drop_in;
use zeta_bft_setup::systemctl::UnitStatus;

pub use generated::INSTALLED_PROGRAM;

/// The arguments of `zeta-bft adopt`.
#[derive(Debug, Default)]
pub struct AdoptRequest {
    /// The personas to adopt. Empty means all of them.
    pub personas: Vec<PersonaId>,
    /// If not empty, the command to use instead of the one found in the adopted shell loop.
    pub command: Vec<String>,
    /// If set, the time between ticks, used instead of the `sleep` in the shell loop that is being adopted.
    pub interval: Option<Duration>,
}

/// What `zeta-bft adopt --apply` would do on this node.
pub struct AdoptionPlan {
    pub personas: Vec<PersonaPlan>,
    /// The text of node.toml, if the node has none yet.
    pub new_node_toml: Option<String>,
    /// Maps a user to the personas that run as that user. Lists only root and users that run more than one persona.
    pub shared_users: BTreeMap<String, Vec<String>>,
    /// The units to adopt, grouped by the user that they will keep running as.
    pub units_by_user: BTreeMap<String, Vec<UnitPrivileges>>,
}

/// What `adopt` would do for one persona.
pub struct PersonaPlan {
    pub persona: PersonaId,
    pub unit: String,
    pub decision: UnitDecision,
}

/// What `adopt` does with one persona's unit.
pub enum UnitDecision {
    Adopt(Adoption),
    /// The unit already has the drop-in from `adopt`. If that adoption was interrupted, it may still need finishing.
    AlreadyAdopted,
    /// The unit needs no adoption, for the given reason.
    Skip(&'static str),
    Refuse(AdoptionRefusal),
}

/// The files that adopt one unit, and their description.
pub struct Adoption {
    /// A description of the adoption for the operator, as (label, text) pairs. It contains no secrets.
    pub details: Vec<(&'static str, String)>,
    pub files: Vec<NewFile>,
}

/// The configuration files as text, so that an adoption can be checked before it is written.
struct ConfigTexts<'a> {
    paths: &'a Paths,
    node_toml: String,
    fragments: BTreeMap<PathBuf, String>,
}

impl ConfigTexts<'_> {
    /// Parses the configuration as it would be with the fragment `added`, if one is given.
    fn parse_with_fragment(&self, added: Option<&NewFile>) -> Result<Settings, ConfigError> {
        let mut fragments: BTreeMap<_, _> = self.fragments.iter().collect();
        fragments.extend(added.map(|file| (&file.path, &file.text)));
        let node_toml = self.paths.node_toml();
        let files = [(&node_toml, &self.node_toml)].into_iter().chain(fragments);
        let files: Vec<_> = files.map(|(path, text)| (path.to_str().unwrap_or("conf.d"), text.as_str())).collect();
        config::parse_files(&files, self.paths, &Users::OfThisMachine)
    }
}

/// Decides for each requested persona whether its unit is adopted, skipped or refused. Changes nothing.
/// `default_node_toml` is used if node.toml is missing.
pub fn build(paths: &Paths, default_node_toml: String, request: &AdoptRequest) -> Result<AdoptionPlan, AdoptError> {
    let read = |path: &PathBuf| files::read_text(path, config::files::MAX_BYTES).map_err(AdoptError::io(path));
    let new_node_toml = if paths.node_toml().exists() { None } else { Some(default_node_toml) };
    let node_toml = match &new_node_toml {
        Some(text) => text.clone(),
        None => {
            config::load(paths)?;
            read(&paths.node_toml())?
        }
    };
    let found = std::fs::read_dir(paths.conf_d()).into_iter().flatten().flatten().map(|entry| entry.path());
    let fragments = found.filter(|path| config::is_fragment(path)).map(|path| read(&path).map(|text| (path, text)));
    let configuration = ConfigTexts { paths, node_toml, fragments: fragments.collect::<Result<_, _>>()? };

    let settings = configuration.parse_with_fragment(None)?;
    if let Some(name) = request.personas.iter().find(|name| !settings.personas.contains_key(name)) {
        let known = settings.personas.keys().map(PersonaId::as_str).collect::<Vec<_>>().join(", ");
        return Err(AdoptError::UnknownPersona { name: name.to_string(), known });
    }

    let mut services = Vec::new();
    let mut personas_by_user = BTreeMap::<_, Vec<_>>::new();
    for persona in settings.personas.keys() {
        let unit = &settings.policy.subjects[&SubjectName::wrapper(persona)].unit;
        let service = ServiceProperties::read(unit)?;
        if let (Ok(login), "loaded") = (service.passwd_entry(), service.text_property("LoadState")) {
            let uid_and_name = (login.uid, login.name.to_string_lossy().into_owned());
            personas_by_user.entry(uid_and_name).or_default().push(persona.to_string());
        }
        services.push((persona, unit, service));
    }
    // Keep only the users that do not isolate a persona: root, and any user that runs several.
    personas_by_user.retain(|(uid, _), personas| *uid == 0 || personas.len() > 1);
    let shared_uids: BTreeSet<_> = personas_by_user.keys().map(|(uid, _)| *uid).collect();

    let mut personas = Vec::new();
    let mut kept_users = BTreeMap::<_, Vec<_>>::new();
    for (persona, unit, service) in services {
        if !request.personas.is_empty() && !request.personas.contains(persona) {
            continue;
        }
        let status = UnitStatus::read(unit)?;
        let step = if status.is_masked() {
            UnitDecision::Skip("it is masked")
        } else if status.is_missing() {
            UnitDecision::Skip("it does not exist")
        } else if adoption_drop_in(unit).exists() {
            UnitDecision::AlreadyAdopted
        } else if service.bool_property("NeedDaemonReload") {
            UnitDecision::Refuse(AdoptionRefusal(
                "its files changed after systemd loaded them; run `systemctl daemon-reload`".into(),
            ))
        } else if status.exec_start_names_wrapper(persona.as_str()) || status.runs_wrapper() == Some(true) {
            UnitDecision::Skip("it already runs the wrapper")
        } else {
            let candidate = CandidateUnit { persona, unit, service: &service, status: &status };
            match candidate.plan_adoption(&configuration, &shared_uids, request) {
                Ok(adoption) => UnitDecision::Adopt(adoption),
                Err(refusal) => UnitDecision::Refuse(refusal),
            }
        };
        if let (UnitDecision::Adopt(_), Ok(login)) = (&step, service.passwd_entry()) {
            let privileges = UnitPrivileges::new(persona, unit, &service, &login);
            kept_users.entry(login.name.to_string_lossy().into_owned()).or_default().push(privileges);
        }
        personas.push(PersonaPlan { persona: persona.clone(), unit: unit.clone(), decision: step });
    }
    let shared_users = personas_by_user.into_iter().map(|((_, name), personas)| (name, personas)).collect();
    Ok(AdoptionPlan { personas, new_node_toml, shared_users, units_by_user: kept_users })
}

/// Whether the persona has the `tick_limit` that `init` writes for a report, which would cut a loop's real work short.
fn has_report_tick_limit(persona: &PersonaSettings) -> bool {
    persona.tick_limit == REPORT_TICK_LIMIT && persona.command.last().is_some_and(|last| last.ends_with(REPORT_PROMPT))
}

/// A persona's unit that may be adopted, because it does not run the wrapper yet.
struct CandidateUnit<'a> {
    persona: &'a PersonaId,
    unit: &'a str,
    service: &'a ServiceProperties,
    status: &'a UnitStatus,
}

impl CandidateUnit<'_> {
    /// Builds the files that adopt this unit, checks the resulting configuration, and describes the change.
    fn plan_adoption(
        &self,
        config: &ConfigTexts<'_>,
        shared_uids: &BTreeSet<u32>,
        request: &AdoptRequest,
    ) -> Result<Adoption, AdoptionRefusal> {
        let service = self.service;
        let name = self.persona.as_str();
        let paths = config.paths;
        if service.text_property("LoadState") != "loaded" {
            return Err(AdoptionRefusal(format!("systemd cannot load it; see `systemctl status {}`", self.unit)));
        }
        service.check_adoptable()?;
        let login = service.passwd_entry()?;

        let mut tick = if request.command.is_empty() {
            AdoptedTick::from_loop(
                &ShellScript::from_exec_start(&service.exec_start_argv(), login.uid)?,
                &service.environment(&login),
                request.interval,
            )?
        } else {
            AdoptedTick::from_command(&request.command, request.interval)?
        };
        if config.parse_with_fragment(None).is_ok_and(|before| has_report_tick_limit(&before.personas[self.persona])) {
            tick.time_limit.get_or_insert(TICK_LIMIT);
        }

        let files = generated::adoption_files(paths, name, self.unit, &login, shared_uids.contains(&login.uid), &tick);
        let fragment = generated::conf_d_file_path(paths, name);
        let settings = config.parse_with_fragment(files.iter().find(|file| file.path == fragment));
        let settings =
            settings.map_err(|error| AdoptionRefusal(format!("the new configuration would be invalid: {error}")))?;
        let uid = settings.policy.subjects[&SubjectName::wrapper(self.persona)].uid;
        let persona = &settings.personas[self.persona];
        if persona.command != generated::tick_command(paths, name, &tick) || uid != Some(login.uid) {
            let fragment = fragment.display();
            return Err(AdoptionRefusal(format!(
                "a file that sorts after {fragment} sets the command or user of {name}"
            )));
        }

        let group = self.group_name(&login);
        let directory = self.working_directory(&tick, persona, &login);
        let interval = humantime::format_duration(persona.tick_interval);
        let limit = humantime::format_duration(persona.tick_limit);
        let mut details = vec![
            ("state", self.describe_state()),
            ("user", login.name.to_string_lossy().into_owned()),
            ("group", group),
            ("directory", directory),
            ("environment", self.describe_environment()),
            ("command", tick.printable_command.clone()),
            ("ticks", format!("{interval} apart; killed after {limit}")),
        ];

        let mut notes = tick.notes;
        match ParsedCliCommand::parse(&persona.command) {
            Ok(line) => {
                details.push(("preset", format!("{}; guard posts can move its prompt", line.preset.harness.name())))
            }
            Err(why) => notes.push(format!("with guard posts it cannot fail over or host a guest: its command {why}")),
        }
        if matches!(tick.program, TickProgram::Script { .. }) {
            notes.push("the lines up to the CLI are copied to a private script and run on every tick".into());
            notes.push("`rollback` needs `install_paths` to find a CLI behind a script".into());
        }
        if let Some(harness) = tick.harness.filter(|harness| harness.vendor() != persona.vendor.as_str()) {
            notes.push(format!("it runs {}, but its configured vendor is {}", harness.program(), persona.vendor));
        }
        for other in service.list_property("After") {
            if other.starts_with("k3s") || other == "network-online.target" {
                notes.push(format!("remove After={other} from the unit, or it may not start when repairs are needed"));
            }
        }

        details.extend(notes.into_iter().map(|note| ("note", note)));
        Ok(Adoption { details, files })
    }

    /// The unit's `Group=`, or else the primary group of its user.
    fn group_name(&self, login: &PasswdEntry) -> String {
        let configured = self.service.text_property("Group");
        if !configured.is_empty() {
            return configured.to_owned();
        }
        match uzers::get_group_by_gid(login.gid) {
            Some(group) => group.name().to_string_lossy().into_owned(),
            None => login.gid.to_string(),
        }
    }

    /// The directory in which ticks will run. The loop's `cd` overrides the persona's setting, and that overrides the
    /// unit's `WorkingDirectory=`.
    fn working_directory(&self, tick: &AdoptedTick, persona: &PersonaSettings, login: &PasswdEntry) -> String {
        if let Some(directory) = &tick.directory {
            return directory.clone();
        }
        if let Some(directory) = &persona.working_dir {
            return directory.display().to_string();
        }
        match self.service.text_property("WorkingDirectory").trim_start_matches(['!', '-']) {
            "" => "/".to_owned(),
            "~" => login.home.display().to_string(),
            directory => directory.to_owned(),
        }
    }

    /// Describes whether the unit is enabled and running, and whether the adoption restarts it.
    fn describe_state(&self) -> String {
        let effect = match (self.status.is_started(), self.status.is_frozen()) {
            (true, false) => "running; will be restarted, which interrupts a tick in progress",
            (true, true) => "frozen; will not be restarted",
            (false, _) => "stopped; stays stopped",
        };
        format!("{}, {effect}", self.service.text_property("UnitFileState"))
    }

    /// Lists the unit's environment variables and files by name, never their values.
    fn describe_environment(&self) -> String {
        let names =
            self.service.list_property("Environment").into_iter().filter_map(|item| Some(item.split_once('=')?.0));
        let sources: Vec<_> = names.chain(self.service.environment_files()).collect();
        if sources.is_empty() { "none".to_owned() } else { format!("{} (kept in the unit)", sources.join(", ")) }
    }
}
