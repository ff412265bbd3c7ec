//! Creates the users, home directory and unit for a new persona, if the package does not already provide them.

use super::{Failure, io_failure, refusal};
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use toml::{Table, Value};
use zeta_bft_config::users;
use zeta_bft_core::protocol::roster::Roster;
use zeta_bft_core::protocol::types::PersonaId;
use zeta_bft_host::files;
use zeta_bft_host::paths::{Paths, ServiceManager};
use zeta_bft_host::users::{Account, PAGE, Users, WARDEN};
use zeta_bft_settings::platform::current_platform;
use zeta_bft_settings::toml_source::SourceFile;
use zeta_bft_setup::systemctl::{self, UnitStatus};

const PERSONA_UNIT_TEMPLATE: &str = "/lib/systemd/system/zeta-otto.service";
/// The longest persona name: systemd limits user names to 31 bytes, and an agent's user has the prefix `zeta-bft-`.
const MAX_PERSONA_NAME_LENGTH: usize = 22;

/// The new members that lack a user, a home or a unit.
#[derive(Debug, Default)]
pub(super) struct MissingAccounts {
    without_users: Vec<String>,
    without_unit: Vec<String>,
}

/// Parses each file as TOML, and skips those that are invalid.
fn parse_tables(sources: &[SourceFile]) -> impl Iterator<Item = Table> {
    sources.iter().filter_map(|source| source.text.parse().ok())
}

/// The name of each `[personas.NAME]` table in any of the files.
pub(super) fn persona_names(sources: &[SourceFile]) -> BTreeSet<String> {
    let personas = parse_tables(sources).filter_map(|file| file.get("personas")?.as_table().cloned());
    personas.flat_map(|personas| personas.into_iter().map(|(name, _)| name)).collect()
}

/// Whether this node runs NixOS, which creates users and units itself.
pub(super) fn is_nixos(paths: &Paths) -> bool {
    ServiceManager::for_paths(paths) == ServiceManager::Systemd && current_platform().is_nixos()
}

fn home_directory(name: &str) -> PathBuf {
    Path::new("/var/lib/zeta").join(name)
}

impl MissingAccounts {
    /// Finds what the personas that are configured in `sources`, but not yet in `roster`, lack on this node. Refuses a
    /// name that is reserved or too long.
    pub(super) fn find(paths: &Paths, sources: &[SourceFile], roster: &Roster) -> Result<Self, Failure> {
        let mut missing = Self::default();
        if ServiceManager::for_paths(paths) == ServiceManager::Up || is_nixos(paths) || !systemctl::is_systemd_running()
        {
            return Ok(missing);
        }

        let files: Vec<_> = parse_tables(sources).collect();
        for name in persona_names(sources) {
            let has_key =
                |key| files.iter().any(|file| file.get("personas").and_then(|all| all.get(&name)?.get(key)).is_some());
            // Skip existing members. Also skip invalid entries, which the configuration check reports later.
            let is_new = PersonaId::new(&name).is_ok_and(|persona| roster.member(&persona).is_none());
            if !has_key("vendor") || !is_new {
                continue;
            }

            let is_reserved = matches!(&*name, "agents" | "fleet" | "page" | "post")
                || name.starts_with("bft-")
                || name.starts_with("guard-post-");
            if is_reserved || name.len() > MAX_PERSONA_NAME_LENGTH {
                return Err(refusal(
                    format!(
                        "`{name}` cannot name a persona: its users or unit would clash with zeta-bft's own, or be too long"
                    ),
                    format!("choose another name of at most {MAX_PERSONA_NAME_LENGTH} characters"),
                ));
            }

            let exists = |user: String| Users::OfThisMachine.find(&user).is_some();
            if !(exists(users::default_wrapper_user(&name))
                && exists(users::default_agent_user(&name))
                && home_directory(&name).exists())
            {
                missing.without_users.push(name.clone());
            }
            if !has_key("unit") && UnitStatus::read(&format!("zeta-{name}.service"))?.is_missing() {
                missing.without_unit.push(name);
            }
        }

        Ok(missing)
    }

    /// The users against which the configuration is validated: the existing users, plus placeholders for the users to
    /// be created.
    pub(super) fn users_for_validation(&self, sources: &[SourceFile]) -> Users {
        if self.without_users.is_empty() {
            return Users::OfThisMachine;
        }

        let default_users = |name: &String| [users::default_wrapper_user(name), users::default_agent_user(name)];
        let mut names: BTreeSet<_> = persona_names(sources).iter().flat_map(default_users).collect();
        names.extend([WARDEN, PAGE, zeta_bft_posts::layout::USER].map(str::to_owned));
        parse_tables(sources).for_each(|file| collect_named_users(&Value::Table(file), &mut names));

        let mut found: BTreeMap<_, _> =
            names.into_iter().filter_map(|name| Users::OfThisMachine.find(&name).map(|user| (name, user))).collect();
        // Placeholder ids count down from the top of the range, so that they are distinct and unlikely to be in use.
        for (name, id) in self.without_users.iter().flat_map(default_users).zip((0..u32::MAX - 1).rev()) {
            found.entry(name).or_insert(Account { uid: id, gid: id });
        }
        Users::Only(found)
    }

    /// Whether `unit` is one of the missing persona units, which this change will write.
    pub(super) fn creates_unit(&self, unit: &str) -> bool {
        self.without_unit.iter().any(|name| unit == format!("zeta-{name}.service"))
    }

    /// Describes what `create` would do, one line for each step.
    pub(super) fn describe_steps(&self) -> Vec<String> {
        let users = self.without_users.iter().map(|name| describe_user_creation(name));
        users.chain(self.without_unit.iter().map(|name| format!("write {}", unit_file_path(name)))).collect()
    }

    /// Creates the missing users, home directories and unit files.
    pub(super) fn create(&self, print_line: &dyn Fn(&str)) -> Result<(), Failure> {
        for name in &self.without_users {
            print_line(&describe_user_creation(name));
            let home = home_directory(name).display().to_string();
            let sysusers = format!(
                "u zeta-bft-{name} - \"zeta-bft agent of {name}\"\nu zeta-{name} - \"Zeta persona {name}\" {home} /bin/bash\n"
            );
            let file = format!("/etc/sysusers.d/zeta-bft-{name}.conf");
            write_if_absent(&file, &sysusers)?;
            systemctl::run_tool_blocking("systemd-sysusers", &[&file])?;
            let file = format!("/etc/tmpfiles.d/zeta-bft-{name}.conf");
            write_if_absent(&file, &format!("d {home} 0700 zeta-{name} zeta-{name} -\n"))?;
            systemctl::run_tool_blocking("systemd-tmpfiles", &["--create", &file])?;
        }
        for name in &self.without_unit {
            print_line(&format!("write {}", unit_file_path(name)));
            // The package's unit for the persona `otto` serves as the template.
            let shipped = Path::new(PERSONA_UNIT_TEMPLATE);
            let text = files::read_text(shipped, files::SMALL_FILE).map_err(io_failure("read", shipped))?;
            write_if_absent(&unit_file_path(name), &text.replace("otto", name))?;
        }
        Ok(())
    }
}

fn describe_user_creation(name: &str) -> String {
    format!("create the users zeta-{name} and zeta-bft-{name}, and the home {}", home_directory(name).display())
}

fn unit_file_path(name: &str) -> String {
    format!("/etc/systemd/system/zeta-{name}.service")
}

/// Adds the value of every `user` key in `value`, at any depth, to `names`.
fn collect_named_users(value: &Value, names: &mut BTreeSet<String>) {
    names.extend(value.get("user").and_then(Value::as_str).map(str::to_owned));
    value.as_table().into_iter().flat_map(Table::values).for_each(|inner| collect_named_users(inner, names));
}

fn write_if_absent(path: &str, text: &str) -> Result<(), Failure> {
    let path = Path::new(path);
    if path.exists() {
        return Ok(());
    }
    files::replace_with_parents(path, text.as_bytes(), 0o644).map_err(io_failure("write", path))
}
