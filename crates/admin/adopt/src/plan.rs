//! Plans how `zeta-bft adopt` takes over each persona's existing systemd unit.

use super::generated::{self, NewFile};
use super::root_access::KeptUnit;
use super::script::Script;
use super::service::Service;
use super::tick::{Run, Tick};
use super::{AdoptError, Refusal};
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
use zeta_bft_host::users::Users;
use zeta_bft_posts::command_line::CommandLine;
use zeta_bft_setup::activation::adoption_drop_in;
use zeta_bft_setup::systemctl::UnitStatus;

pub use generated::PROGRAM;

/// The arguments of `zeta-bft adopt`.
#[derive(Debug, Default)]
pub struct Request {
    /// The personas to adopt. Empty means all of them.
    pub personas: Vec<PersonaId>,
    /// If not empty, the command to use instead of the one found in the adopted shell loop.
    pub command: Vec<String>,
    /// If set, the time between ticks, used instead of the `sleep` in the shell loop that is being adopted.
    pub interval: Option<Duration>,
}

pub struct Plan {
    pub personas: Vec<PersonaPlan>,
    /// The text of node.toml, if the node has none yet.
    pub new_node_toml: Option<String>,
    /// Maps a user to the personas that run as that user. Lists only root and users that run more than one persona.
    pub shared_users: BTreeMap<String, Vec<String>>,
    /// The units to adopt, grouped by the user that they will keep running as.
    pub kept_users: BTreeMap<String, Vec<KeptUnit>>,
}

pub struct PersonaPlan {
    pub persona: PersonaId,
    pub unit: String,
    pub step: Step,
}

pub enum Step {
    Adopt(Adoption),
    /// The unit already has the drop-in from `adopt`. If that adoption was interrupted, it may still need finishing.
    Adopted,
    /// The unit needs no adoption, for the given reason.
    Skip(&'static str),
    Refuse(Refusal),
}

pub struct Adoption {
    /// A description of the adoption for the operator, as (label, text) pairs. It contains no secrets.
    pub details: Vec<(&'static str, String)>,
    pub files: Vec<NewFile>,
}

/// The configuration files as text, so that an adoption can be checked before it is written.
struct Configuration<'a> {
    paths: &'a Paths,
    node_toml: String,
    fragments: BTreeMap<PathBuf, String>,
}

impl Configuration<'_> {
    fn settings(&self, added: Option<&NewFile>) -> Result<Settings, ConfigError> {
        let mut fragments: BTreeMap<_, _> = self.fragments.iter().collect();
        fragments.extend(added.map(|file| (&file.path, &file.text)));
        let node_toml = self.paths.node_toml();
        let files = [(&node_toml, &self.node_toml)].into_iter().chain(fragments);
        let files: Vec<_> = files.map(|(path, text)| (path.to_str().unwrap_or("conf.d"), text.as_str())).collect();
        config::parse_files(&files, self.paths, &Users::OfThisMachine)
    }
}

/// Inspects the node and builds the plan. `default_node_toml` is used if node.toml is missing.
pub fn make(paths: &Paths, default_node_toml: String, request: &Request) -> Result<Plan, AdoptError> {
    let read = |path: &PathBuf| files::read_text(path, config::files::MAX_BYTES).map_err(AdoptError::io(path));
    let new_node_toml = (!paths.node_toml().exists()).then_some(default_node_toml);
    let node_toml = match &new_node_toml {
        Some(text) => text.clone(),
        None => config::load(paths).map_err(AdoptError::from).and_then(|_| read(&paths.node_toml()))?,
    };
    let found = std::fs::read_dir(paths.conf_d()).into_iter().flatten().flatten().map(|entry| entry.path());
    let fragments = found.filter(|path| config::is_fragment(path)).map(|path| read(&path).map(|text| (path, text)));
    let configuration = Configuration { paths, node_toml, fragments: fragments.collect::<Result<_, _>>()? };
    let settings = configuration.settings(None)?;
    if let Some(name) = request.personas.iter().find(|name| !settings.personas.contains_key(name)) {
        let known = settings.personas.keys().map(PersonaId::as_str).collect::<Vec<_>>().join(", ");
        return Err(AdoptError::UnknownPersona { name: name.to_string(), known });
    }

    let mut services = Vec::new();
    let mut users = BTreeMap::<_, Vec<_>>::new();
    for persona in settings.personas.keys() {
        let unit = &settings.policy.subjects[&SubjectName::wrapper(persona)].unit;
        let service = Service::read(unit)?;
        if let (Ok(login), "loaded") = (service.login(), service.text("LoadState")) {
            users.entry((login.uid, login.name.to_string_lossy().into_owned())).or_default().push(persona.to_string());
        }
        services.push((persona, unit, service));
    }
    users.retain(|(uid, _), personas| *uid == 0 || personas.len() > 1);
    let shared: BTreeSet<_> = users.keys().map(|(uid, _)| *uid).collect();

    let mut personas = Vec::new();
    let mut kept_users = BTreeMap::<_, Vec<_>>::new();
    for (persona, unit, service) in services {
        if !request.personas.is_empty() && !request.personas.contains(persona) {
            continue;
        }
        let status = UnitStatus::read(unit)?;
        let step = if status.is_masked() {
            Step::Skip("it is masked")
        } else if status.is_missing() {
            Step::Skip("it does not exist")
        } else if adoption_drop_in(unit).exists() {
            Step::Adopted
        } else if service.flag("NeedDaemonReload") {
            Step::Refuse(Refusal("its files changed after systemd loaded them; run `systemctl daemon-reload`".into()))
        } else if status.starts_wrapper(persona.as_str()) || status.runs_wrapper() == Some(true) {
            Step::Skip("it already runs the wrapper")
        } else {
            let candidate = Candidate { persona, unit, service: &service, status: &status };
            candidate.adoption(&configuration, &shared, request).map_or_else(Step::Refuse, Step::Adopt)
        };
        if let (Step::Adopt(_), Ok(login)) = (&step, service.login()) {
            let kept = KeptUnit::new(persona, unit, &service, &login);
            kept_users.entry(login.name.to_string_lossy().into_owned()).or_default().push(kept);
        }
        personas.push(PersonaPlan { persona: persona.clone(), unit: unit.clone(), step });
    }
    let shared_users = users.into_iter().map(|((_, name), personas)| (name, personas)).collect();
    Ok(Plan { personas, new_node_toml, shared_users, kept_users })
}

/// Whether the persona has the `tick_limit` that `init` writes for a report, which would cut a loop's real work short.
fn has_limit_for_reports(persona: &PersonaSettings) -> bool {
    persona.tick_limit == REPORT_TICK_LIMIT && persona.command.last().is_some_and(|last| last.ends_with(REPORT_PROMPT))
}

/// A persona's unit that may be adopted, because it does not run the wrapper yet.
struct Candidate<'a> {
    persona: &'a PersonaId,
    unit: &'a str,
    service: &'a Service,
    status: &'a UnitStatus,
}

impl Candidate<'_> {
    fn adoption(
        &self,
        config: &Configuration<'_>,
        shared: &BTreeSet<u32>,
        request: &Request,
    ) -> Result<Adoption, Refusal> {
        let service = self.service;
        let name = self.persona.as_str();
        let paths = config.paths;
        if service.text("LoadState") != "loaded" {
            return Err(Refusal(format!("systemd cannot load it; see `systemctl status {}`", self.unit)));
        }
        service.check()?;
        let login = service.login()?;
        let mut tick = if request.command.is_empty() {
            Tick::of(&Script::find(&service.argv(), login.uid)?, &service.environment(&login), request.interval)?
        } else {
            Tick::given(&request.command, request.interval)?
        };
        if config.settings(None).is_ok_and(|before| has_limit_for_reports(&before.personas[self.persona])) {
            tick.limit.get_or_insert(TICK_LIMIT);
        }
        let files = generated::files(paths, name, self.unit, &login, shared.contains(&login.uid), &tick);
        let fragment = generated::fragment_path(paths, name);
        let settings = config.settings(files.iter().find(|file| file.path == fragment));
        let settings = settings.map_err(|error| Refusal(format!("the new configuration would be invalid: {error}")))?;
        let uid = settings.policy.subjects[&SubjectName::wrapper(self.persona)].uid;
        let own = &settings.personas[self.persona];
        if own.command != generated::command(paths, name, &tick) || uid != Some(login.uid) {
            let fragment = fragment.display();
            return Err(Refusal(format!("a file that sorts after {fragment} sets the command or user of {name}")));
        }

        let group = Some(service.text("Group").to_owned()).filter(|group| !group.is_empty());
        let group = group.or_else(|| Some(uzers::get_group_by_gid(login.gid)?.name().to_string_lossy().into_owned()));
        let directory = tick.directory.clone().or_else(|| Some(own.working_dir.as_ref()?.display().to_string()));
        let directory =
            directory.unwrap_or_else(|| match service.text("WorkingDirectory").trim_start_matches(['!', '-']) {
                "" => "/".to_owned(),
                "~" => login.home.display().to_string(),
                directory => directory.to_owned(),
            });
        let interval = humantime::format_duration(own.tick_interval);
        let limit = humantime::format_duration(own.tick_limit);
        let mut details = vec![
            ("state", self.state()),
            ("user", login.name.to_string_lossy().into_owned()),
            ("group", group.unwrap_or_else(|| login.gid.to_string())),
            ("directory", directory),
            ("environment", self.environment()),
            ("command", tick.shown.clone()),
            ("ticks", format!("{interval} apart; killed after {limit}")),
        ];
        let mut notes = tick.notes;
        match CommandLine::parse(&own.command) {
            Ok(line) => {
                details.push(("preset", format!("{}; guard posts can move its prompt", line.preset.harness.name())))
            }
            Err(why) => notes.push(format!("with guard posts it cannot fail over or host a guest: its command {why}")),
        }
        if matches!(tick.run, Run::Script { .. }) {
            notes.push("the lines up to the CLI are copied to a private script and run on every tick".into());
            notes.push("`rollback` needs `install_paths` to find a CLI behind a script".into());
        }
        if let Some(harness) = tick.harness.filter(|harness| harness.vendor() != own.vendor.as_str()) {
            notes.push(format!("it runs {}, but its configured vendor is {}", harness.program(), own.vendor));
        }
        for other in
            service.list("After").iter().filter(|other| other.starts_with("k3s") || **other == "network-online.target")
        {
            notes.push(format!("remove After={other} from the unit, or it may not start when repairs are needed"));
        }
        details.extend(notes.into_iter().map(|note| ("note", note)));
        Ok(Adoption { details, files })
    }

    fn state(&self) -> String {
        let effect = match (self.status.is_started(), self.status.is_frozen()) {
            (true, false) => "running; will be restarted, which interrupts a tick in progress",
            (true, true) => "frozen; will not be restarted",
            (false, _) => "stopped; stays stopped",
        };
        format!("{}, {effect}", self.service.text("UnitFileState"))
    }

    /// Lists the unit's environment variables and files by name, never their values.
    fn environment(&self) -> String {
        let names = self.service.list("Environment").into_iter().filter_map(|item| Some(item.split_once('=')?.0));
        let sources: Vec<_> = names.chain(self.service.environment_files()).collect();
        if sources.is_empty() { "none".to_owned() } else { format!("{} (kept in the unit)", sources.join(", ")) }
    }
}
