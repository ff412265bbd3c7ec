//! Computes in memory the configuration, keys and roster that a requested change would produce. Nothing is written
//! until all of them are valid.

use super::accounts::{MissingAccounts, is_nixos};
use super::edit::configured_value;
use super::roster::{self, KeyOwner};
use super::subject::NewSubject;
use super::transaction::FileWrite;
use super::{ChangeOptions, Failure, edit, refusal};
use std::collections::BTreeSet;
use std::fmt;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use toml::Value;
use zeta_bft_config::loaded::{self, ConfigSnapshot, Daemon};
use zeta_bft_config::{self as config, Settings};
use zeta_bft_core::protocol::policy::Mode;
use zeta_bft_core::protocol::roster::{Roster, check_counts};
use zeta_bft_core::protocol::signing::SigningKey;
use zeta_bft_core::protocol::types::{PersonaId, SubjectName};
use zeta_bft_core::wire::Proto;
use zeta_bft_harness::{Harness, brief, preset};
use zeta_bft_host::paths::{Paths, ServiceManager};
use zeta_bft_net::keys;
use zeta_bft_settings::platform::Platform;
use zeta_bft_settings::toml_source::SourceFile;
use zeta_bft_setup::activation::adoption_drop_in;

/// The change that the operator requested.
#[derive(Debug)]
pub enum ChangeRequest {
    SetMode(Mode),
    Apply { restart_all: bool },
    AddMember(NewMember),
    RemoveMember { name: PersonaId, q: Option<u32> },
    RotateKey(KeyOwner),
    Guard(NewSubject),
    Unguard(SubjectName),
}

// The arguments of `member add`. Not a doc comment, because clap would show that in `--help`.
#[derive(Debug, clap::Args)]
#[group(skip)]
pub struct NewMember {
    /// The new persona's name.
    #[arg(value_parser = PersonaId::new)]
    pub name: PersonaId,
    /// Its vendor, such as xai-grok or amazon-nova.
    #[arg(long)]
    pub vendor: String,
    /// The preset of its CLI [default: the vendor's usual CLI; under `up`, a demo command].
    #[arg(long)]
    pub harness: Option<String>,
    /// The model that the CLI uses.
    #[arg(long, conflicts_with = "command")]
    pub model: Option<String>,
    /// Also set q, the number of vendors that must agree. With five vendors, 3 is recommended.
    #[arg(long, value_name = "Q")]
    pub quorum: Option<u32>,
    /// Start only its agent, so that you can log in to its CLI first.
    #[arg(long)]
    pub no_start: bool,
    /// Run this command on each tick instead of a preset.
    #[arg(last = true, value_name = "CMD")]
    pub command: Vec<String>,
}

impl fmt::Display for ChangeRequest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::SetMode(mode) => write!(f, "mode {}", mode.as_str()),
            Self::Apply { .. } => f.write_str("apply"),
            Self::AddMember(member) => write!(f, "member add {}", member.name),
            Self::RemoveMember { name, .. } => write!(f, "member remove {name}"),
            Self::RotateKey(owner) => write!(f, "rotate-key {owner}"),
            Self::Guard(subject) => write!(f, "guard {}", subject.unit),
            Self::Unguard(name) => write!(f, "guard --remove {name}"),
        }
    }
}

impl ChangeRequest {
    /// Refuses configuration edits on NixOS, which generates those files. Keys and the roster may still change.
    pub(super) fn refuse_on_nixos(&self, paths: &Paths) -> Result<(), Failure> {
        if !is_nixos(paths) {
            return Ok(());
        }

        let sign_advice =
            format!("{}, then run `zeta-bft apply` to sign the new roster", Platform::NixOs.apply_config_advice());
        let quorum_option = |q: &Option<u32>| q.map(|q| format!(" and zeta.bft.q = {q};")).unwrap_or_default();
        let hint = match self {
            Self::Apply { .. } | Self::RotateKey(_) => return Ok(()),
            Self::SetMode(mode) => Platform::NixOs.set_mode_advice("zeta-bft", mode.as_str()),
            Self::AddMember(NewMember { name, vendor, quorum: q, .. }) => {
                let vendor = format!("zeta.bft.personas.{name}.vendor = \"{vendor}\";");
                format!("set zeta.bft.enable.{name} = true; and {vendor}{} {sign_advice}", quorum_option(q))
            }
            Self::Guard(subject) => {
                format!("set {} and {}", subject.nix_option(), Platform::NixOs.apply_config_advice())
            }
            Self::Unguard(name) => {
                format!("delete zeta.bft.subjects.\"{name}\" and {}", Platform::NixOs.apply_config_advice())
            }
            Self::RemoveMember { name, q } => {
                format!("set zeta.bft.enable.{name} = false;{} {sign_advice}", quorum_option(q))
            }
        };
        Err(refusal("NixOS generates this node's configuration, so it is read-only", hint))
    }
}

/// The node's configuration, keys and roster after the change.
pub(super) struct ChangeDraft {
    pub(super) settings: Settings,
    pub(super) roster: Arc<Roster>,
    pub(super) snapshot: ConfigSnapshot,
    pub(super) missing_accounts: MissingAccounts,
    pub(super) writes: Vec<FileWrite>,
    pub(super) notes: Vec<String>,
    current_epoch: u64,
    /// A new operator key and its path. The key is written outside the transaction, because the path may be outside the
    /// node's directories.
    new_operator_key: Option<(PathBuf, SigningKey)>,
}

impl ChangeDraft {
    /// Works out and validates the configuration, keys and roster that `request` leads to, without writing them. Set
    /// `is_written` when resuming an interrupted run that already wrote its files, so that a key is not rotated twice.
    pub(super) fn new(
        paths: &Paths,
        request: &ChangeRequest,
        is_written: bool,
        options: &ChangeOptions,
    ) -> Result<Self, Failure> {
        let current_roster = config::roster::load(&paths.roster(), &Proto)?;
        let old_sources = config::read_sources(paths)?;
        check_world_readable(paths, &old_sources)?;
        config::check_syntax(&old_sources)?;

        let mut sources = old_sources.clone();
        let mut notes = Vec::new();
        // Apply the request's configuration edits even when resuming an interrupted run, because the operator may have
        // passed different flags this time. Unlike a key rotation, these edits are safe to repeat.
        let edit_description = edit_sources(request, &mut sources, &current_roster, paths, &mut notes)?;

        let accounts = MissingAccounts::find(paths, &sources, &current_roster)?;
        let hint = if old_sources.iter().zip(&sources).all(|(old, new)| old.text == new.text) {
            "nothing was changed; correct the file and run the command again"
        } else {
            "nothing was changed; this is the file as the command would have left it. Correct the command's options, or the file"
        };
        let settings = config::check_sources(&sources, paths, &accounts.users_for_validation(&sources))
            .map_err(|error| refusal(error, hint))?;

        let rotated = match request {
            ChangeRequest::RotateKey(owner) if !is_written => Some(owner),
            _ => None,
        };
        let next = roster::prepare_next_roster(&settings, &current_roster, rotated, options)?;

        let mut writes = Vec::new();
        for (old, new) in old_sources.iter().zip(&sources).filter(|(old, new)| old.text != new.text) {
            let path = Path::new(&old.name);
            if ServiceManager::for_paths(paths) == ServiceManager::Up
                && path.ends_with(zeta_bft_up::directory::RUN_OVERRIDE_FILE)
            {
                return Err(refusal(
                    "this setting comes from `up --config`, so the next start would undo the change. Nothing was changed",
                    "edit that file and restart `up`, or start `up` without --config",
                ));
            }

            writes.push(FileWrite::new(
                path,
                new.text.as_bytes(),
                0o644,
                format!("edit {}: {edit_description}", old.name),
            )?);
        }

        writes.extend(next.writes);
        notes.extend(next.notes);
        let snapshot = ConfigSnapshot::new(&sources, &settings, next.roster.digest());
        notes.extend(check_limits(request, &settings, &snapshot)?);

        for (name, persona) in &settings.personas {
            if let Some(dir) = persona.working_dir.as_ref().filter(|dir| dir.try_exists().is_ok_and(|exists| !exists)) {
                notes.push(format!(
                    "{name}'s working_dir {} does not exist, so its ticks fail until it does",
                    dir.display()
                ));
            }
        }

        let vendors = next.roster.vendors().len();
        if vendors >= 5 && next.roster.q() < 3 && current_roster.vendors().len() < vendors {
            notes.push(format!(
                "with {vendors} vendors, q = 3 is safer than q = {}: two faulty vendors could not cause a repair. Repeat \
                 `member add` with `--quorum 3`, or set q = 3 and run `zeta-bft apply`",
                next.roster.q()
            ));
        }

        Ok(Self {
            snapshot,
            current_epoch: current_roster.epoch(),
            roster: next.roster,
            new_operator_key: next.new_operator_key,
            settings,
            missing_accounts: accounts,
            writes,
            notes,
        })
    }

    pub(super) fn changes_roster(&self) -> bool {
        self.roster.epoch() != self.current_epoch
    }

    /// Describes each planned write in one line.
    pub(super) fn describe_steps(&self) -> Vec<String> {
        let key =
            self.new_operator_key.iter().map(|(path, _)| format!("write a new operator key to {}", path.display()));
        let writes = self.writes.iter().map(|write| write.description.clone());
        self.missing_accounts.describe_steps().into_iter().chain(key).chain(writes).collect()
    }

    /// Creates the users, units and operator key that the new files refer to. This alone does not affect the committee.
    pub(super) fn create_prerequisites(&self, print_line: &dyn Fn(&str)) -> Result<(), Failure> {
        self.missing_accounts.create(print_line)?;
        if let Some((path, key)) = &self.new_operator_key {
            print_line(&format!("write a new operator key to {}", path.display()));
            keys::save(path, key)?;
        }
        Ok(())
    }

    /// Describes the resulting mode and committee in one line.
    pub(super) fn summary(&self) -> String {
        let roster = &self.roster;
        let mode = self.settings.policy.mode.as_str();
        let epoch = roster.epoch();
        let vendors = roster.vendors().len();
        format!("mode {mode}, roster {epoch}, {vendors} vendors, f = {}, q = {}", roster.f(), roster.q())
    }
}

/// Refuses to `apply` an edit with a daily limit that cannot hold. A limit that the wrappers run with already only gets
/// a note, so that `apply` can finish an upgrade. Other commands give the note too.
fn check_limits(
    request: &ChangeRequest,
    settings: &Settings,
    snapshot: &ConfigSnapshot,
) -> Result<Vec<String>, Failure> {
    let limits = config::limits::list_unmeasured(settings);
    let paths = &settings.paths;
    let is_outdated = |daemon| {
        loaded::read_stamp(paths, &daemon).is_some_and(|stamp| snapshot.requires_restart(&stamp, &daemon, paths))
    };
    let is_edited = loaded::read_stamp(paths, &Daemon::Warden).is_none()
        || settings.personas.keys().cloned().map(Daemon::Wrapper).any(is_outdated);
    if is_edited
        && matches!(request, ChangeRequest::Apply { .. })
        && let Some(limit) = limits.first()
    {
        return Err(refusal(format!("{}. Nothing was changed", limit.text), &limit.fix));
    }
    Ok(limits.iter().map(|limit| format!("{}, so no model runs. {}", limit.text, limit.fix)).collect())
}

/// Checks that an installed node's configuration is world-readable. Otherwise this command, which runs as root, would
/// accept files that the unprivileged daemons cannot load.
fn check_world_readable(paths: &Paths, sources: &[SourceFile]) -> Result<(), Failure> {
    let files = sources.iter().map(|source| (PathBuf::from(&source.name), 0o004, "644"));
    for (path, needed_bits, mode) in files.chain([(paths.conf_d(), 0o005, "755")]) {
        if ServiceManager::for_paths(paths) == ServiceManager::Systemd
            && path.metadata().is_ok_and(|meta| meta.mode() & needed_bits != needed_bits)
        {
            let problem = format!("{} is not world-readable, so the daemons could not load it", path.display());
            let hint =
                zeta_bft_host::permissions::change_advice(&path, "it holds no secret", &[&format!("chmod {mode}")]);
            return Err(refusal(problem, hint));
        }
    }
    Ok(())
}

/// Applies `request` to the configuration files in `sources`, in memory. Returns a description of the edit.
fn edit_sources(
    request: &ChangeRequest,
    sources: &mut [SourceFile],
    roster: &Roster,
    paths: &Paths,
    notes: &mut Vec<String>,
) -> Result<String, Failure> {
    let (mut edits, q) = match request {
        ChangeRequest::Apply { .. } | ChangeRequest::RotateKey(_) => return Ok(String::new()),
        ChangeRequest::SetMode(mode) => {
            edit::set_top_level_key(sources, "mode", &mode.as_str().into())?;
            return Ok(format!("mode = \"{}\"", mode.as_str()));
        }
        ChangeRequest::Guard(subject) => return subject.add_to_sources(sources),
        ChangeRequest::Unguard(name) => return super::subject::remove_subject(name, sources),
        ChangeRequest::AddMember(member) => (add_member(member, sources, paths)?, &member.quorum),
        ChangeRequest::RemoveMember { name, q } => (remove_member(name, *q, sources, roster, paths, notes)?, q),
    };
    if let Some(q) = q {
        edit::set_top_level_key(sources, "q", &i64::from(*q).into())?;
        edits.push(format!("q = {q}"));
    }
    Ok(edits.join(", "))
}

/// Adds the table `[personas.NAME]` to `sources`, and returns descriptions of the edits. If the table exists already,
/// only checks that it agrees with `member`.
fn add_member(member: &NewMember, sources: &mut [SourceFile], paths: &Paths) -> Result<Vec<String>, Failure> {
    let name = member.name.as_str();
    let mut keys = vec![("vendor", Value::from(member.vendor.as_str()))];
    keys.extend(member.harness.as_deref().map(|harness| ("harness", harness.into())));
    keys.extend(member.model.as_deref().map(|model| ("model", model.into())));
    if !member.command.is_empty() {
        keys.push(("command", member.command.clone().into()));
    }

    if configured_value(sources, &["personas", name]).is_some() {
        let differs =
            |(key, value): &&(&str, Value)| configured_value(sources, &["personas", name, key]).as_ref() != Some(value);
        if let Some((key, _)) = keys.iter().find(differs) {
            return Err(refusal(
                format!("persona {name} is already configured, with a different `{key}`"),
                format!("edit [personas.{name}], then run `zeta-bft apply`"),
            ));
        }
        return Ok(Vec::new());
    }

    if member.harness.is_none() && member.command.is_empty() {
        // Under `zeta-bft up`, default to a demo command, so that the caller's vendor credentials are used only if the
        // caller asks for a real CLI.
        if ServiceManager::for_paths(paths) == ServiceManager::Up && member.model.is_none() {
            keys.push(("command", vec!["/bin/sh", "-c", "date; cat /proc/loadavg"].into()));
        } else if let Some(harness) = preset::harness_for_vendor(&member.vendor) {
            keys.push(("harness", harness.name().into()));
        } else {
            let known: BTreeSet<_> = Harness::ALL.iter().map(|harness| harness.vendor()).collect();
            return Err(refusal(
                format!("no CLI preset belongs to vendor `{}`", member.vendor.escape_debug()),
                format!(
                    "pass `--harness NAME` or `-- COMMAND`. There are presets for {}",
                    Vec::from_iter(known).join(", ")
                ),
            ));
        }
    }

    // A persona that uses a preset gets the job of writing reports.
    if keys.iter().all(|(key, _)| *key != "command") {
        keys.push(("prompt", brief::REPORT_PROMPT.into()));
        keys.push(("brief", true.into()));
        keys.push(("quiet_interval", brief::QUIET_INTERVAL.into()));
        keys.push(("tick_limit", humantime::format_duration(brief::REPORT_TICK_LIMIT).to_string().into()));
    }

    edit::add_table(&mut sources[0], &["personas", name], &keys)?;
    Ok(vec![format!("add [personas.{name}]")])
}

/// Turns a persona's settings in `sources` into comments, and returns descriptions of the edits. Does nothing if a
/// current or former member has no settings left.
fn remove_member(
    persona: &PersonaId,
    q: Option<u32>,
    sources: &mut [SourceFile],
    roster: &Roster,
    paths: &Paths,
    notes: &mut Vec<String>,
) -> Result<Vec<String>, Failure> {
    let name = persona.as_str();
    if configured_value(sources, &["personas", name]).is_none() {
        if roster.member(persona).is_some() || roster::former_members(paths, roster).contains(persona) {
            return Ok(Vec::new());
        }
        return Err(roster::unknown_member_error(persona, roster));
    }

    check_enough_vendors_remain(persona, q, sources, roster)?;
    let packaged_unit = format!("zeta-{name}.service");
    let unit = configured_value(sources, &["personas", name, "unit"]).and_then(|unit| unit.as_str().map(str::to_owned));
    if ServiceManager::for_paths(paths) == ServiceManager::Systemd
        && adoption_drop_in(unit.as_deref().unwrap_or(&packaged_unit)).exists()
    {
        return Err(refusal(
            format!("{name} runs in a unit of yours that was adopted"),
            format!("give the unit back with `zeta-bft adopt --undo {name}`, then run this command again"),
        ));
    }

    if let Some(unit) = unit
        && unit != packaged_unit
        && ServiceManager::for_paths(paths) == ServiceManager::Systemd
    {
        notes.push(format!("{unit} is your own unit and is left as it is. To stop it: systemctl disable --now {unit}"));
    }

    for source in sources {
        edit::comment_out_table(source, &["personas", name])?;
        edit::comment_out_table(source, &["subjects", &format!("{name}/agent")])?;
        edit::comment_out_table(source, &["tcp", name])?;
    }

    notes.push(format!("{name}'s key, user, home, memory and receipts are kept"));
    Ok(vec![format!("comment out {name}'s settings")])
}

/// Refuses to remove `persona` if the remaining vendors would be too few for `f` (the faulty vendors tolerated) and `q`
/// (the quorum). If given, `q` replaces the configured quorum.
fn check_enough_vendors_remain(
    persona: &PersonaId,
    q: Option<u32>,
    sources: &[SourceFile],
    roster: &Roster,
) -> Result<(), Failure> {
    let number = |key| configured_value(sources, &[key]).and_then(|value| u32::try_from(value.as_integer()?).ok());
    let f = number("f").unwrap_or(1);
    let q = q.or_else(|| number("q")).unwrap_or(f.saturating_add(1));

    let configured = super::accounts::persona_names(sources);
    let others = configured.iter().filter(|name| *name != persona.as_str());
    let vendors =
        others.filter_map(|name| Some(configured_value(sources, &["personas", name, "vendor"])?.as_str()?.to_owned()));
    let vendors = u32::try_from(vendors.collect::<BTreeSet<_>>().len()).unwrap_or(u32::MAX);

    check_counts(vendors, f, q).map_err(|error| {
        let hint = match check_counts(vendors, f, f.saturating_add(1)) {
            Ok(()) => format!("pass `--quorum {}`, or add a member of another vendor first", vendors - 1),
            Err(_) if roster.f() > 1 => {
                "lower f and run `zeta-bft apply`, or add a member of another vendor first".into()
            }
            Err(_) => "add a member of another vendor first, with `zeta-bft member add`".to_owned(),
        };
        refusal(format!("cannot remove {persona}: {error}"), hint)
    })
}
