//! Creates the users, home directory and unit for a new persona, if the package does not already provide them.

use super::{Failure, cannot, refusal};
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use toml::{Table, Value};
use zeta_bft_config::users;
use zeta_bft_core::protocol::roster::Roster;
use zeta_bft_core::protocol::types::PersonaId;
use zeta_bft_host::files;
use zeta_bft_host::paths::{Manager, Paths};
use zeta_bft_host::users::{Account, PAGE, Users, WARDEN};
use zeta_bft_settings::platform::platform;
use zeta_bft_settings::toml_source::Source;
use zeta_bft_setup::systemctl::{self, UnitStatus};

const SHIPPED_UNIT: &str = "/lib/systemd/system/zeta-otto.service";
/// The longest persona name: systemd limits user names to 31 bytes, and an agent's user has the prefix `zeta-bft-`.
const MAX_NAME: usize = 22;

/// The new members that lack a user, a home or a unit.
#[derive(Debug, Default)]
pub(super) struct Accounts {
    without_users: Vec<String>,
    without_unit: Vec<String>,
}

fn tables(sources: &[Source]) -> impl Iterator<Item = Table> {
    sources.iter().filter_map(|source| source.text.parse().ok())
}

pub(super) fn persona_names(sources: &[Source]) -> BTreeSet<String> {
    let personas = tables(sources).filter_map(|file| file.get("personas")?.as_table().cloned());
    personas.flat_map(|personas| personas.into_iter().map(|(name, _)| name)).collect()
}

/// Whether this node runs NixOS, which creates users and units itself.
pub(super) fn is_nixos(paths: &Paths) -> bool {
    Manager::of(paths) == Manager::Systemd && platform().is_nixos()
}

fn home(name: &str) -> PathBuf {
    Path::new("/var/lib/zeta").join(name)
}

impl Accounts {
    pub(super) fn missing(paths: &Paths, sources: &[Source], roster: &Roster) -> Result<Self, Failure> {
        let mut missing = Self::default();
        if Manager::of(paths) == Manager::Up || is_nixos(paths) || !systemctl::is_booted() {
            return Ok(missing);
        }

        let files: Vec<_> = tables(sources).collect();
        for name in persona_names(sources) {
            let has =
                |key| files.iter().any(|file| file.get("personas").and_then(|all| all.get(&name)?.get(key)).is_some());
            // Skip existing members. Also skip invalid entries, which the configuration check reports later.
            if !has("vendor") || !PersonaId::new(&name).is_ok_and(|persona| roster.member(&persona).is_none()) {
                continue;
            }

            let is_taken = matches!(&*name, "agents" | "fleet" | "page" | "post");
            if is_taken || name.starts_with("bft-") || name.starts_with("guard-post-") || name.len() > MAX_NAME {
                return Err(refusal(
                    format!(
                        "`{name}` cannot name a persona: its users or unit would clash with zeta-bft's own, or be too long"
                    ),
                    format!("choose another name of at most {MAX_NAME} characters"),
                ));
            }

            let exists = |user: String| Users::OfThisMachine.find(&user).is_some();
            if !(exists(users::of_wrapper(&name)) && exists(users::of_agent(&name)) && home(&name).exists()) {
                missing.without_users.push(name.clone());
            }
            if !has("unit") && UnitStatus::read(&format!("zeta-{name}.service"))?.is_missing() {
                missing.without_unit.push(name);
            }
        }

        Ok(missing)
    }

    /// The users against which the configuration is validated: the existing users, plus placeholders for the users to
    /// be created.
    pub(super) fn users(&self, sources: &[Source]) -> Users {
        if self.without_users.is_empty() {
            return Users::OfThisMachine;
        }
        let defaults = |name: &String| [users::of_wrapper(name), users::of_agent(name)];
        let mut names: BTreeSet<_> = persona_names(sources).iter().flat_map(defaults).collect();
        names.extend([WARDEN, PAGE, zeta_bft_posts::layout::USER].map(str::to_owned));
        tables(sources).for_each(|file| named_users(&Value::Table(file), &mut names));
        let mut found: BTreeMap<_, _> =
            names.into_iter().filter_map(|name| Users::OfThisMachine.find(&name).map(|user| (name, user))).collect();
        for (name, id) in self.without_users.iter().flat_map(defaults).zip((0..u32::MAX - 1).rev()) {
            found.entry(name).or_insert(Account { uid: id, gid: id });
        }
        Users::Only(found)
    }

    pub(super) fn creates_unit(&self, unit: &str) -> bool {
        self.without_unit.iter().any(|name| unit == format!("zeta-{name}.service"))
    }

    pub(super) fn steps(&self) -> Vec<String> {
        let users = self.without_users.iter().map(|name| users_step(name));
        users.chain(self.without_unit.iter().map(|name| format!("write {}", unit_file(name)))).collect()
    }

    pub(super) fn create(&self, say: &dyn Fn(&str)) -> Result<(), Failure> {
        for name in &self.without_users {
            say(&users_step(name));
            let home = home(name).display().to_string();
            let sysusers = format!(
                "u zeta-bft-{name} - \"zeta-bft agent of {name}\"\nu zeta-{name} - \"Zeta persona {name}\" {home} /bin/bash\n"
            );
            let file = format!("/etc/sysusers.d/zeta-bft-{name}.conf");
            write(&file, &sysusers)?;
            systemctl::output("systemd-sysusers", &[&file])?;
            let file = format!("/etc/tmpfiles.d/zeta-bft-{name}.conf");
            write(&file, &format!("d {home} 0700 zeta-{name} zeta-{name} -\n"))?;
            systemctl::output("systemd-tmpfiles", &["--create", &file])?;
        }
        for name in &self.without_unit {
            say(&format!("write {}", unit_file(name)));
            let shipped = Path::new(SHIPPED_UNIT);
            let text = files::read_text(shipped, files::SMALL_FILE).map_err(cannot("read", shipped))?;
            write(&unit_file(name), &text.replace("otto", name))?;
        }
        Ok(())
    }
}

fn users_step(name: &str) -> String {
    format!("create the users zeta-{name} and zeta-bft-{name}, and the home {}", home(name).display())
}

fn unit_file(name: &str) -> String {
    format!("/etc/systemd/system/zeta-{name}.service")
}

fn named_users(value: &Value, names: &mut BTreeSet<String>) {
    names.extend(value.get("user").and_then(Value::as_str).map(str::to_owned));
    value.as_table().into_iter().flat_map(Table::values).for_each(|inner| named_users(inner, names));
}

/// Writes a file unless it exists.
fn write(path: &str, text: &str) -> Result<(), Failure> {
    let path = Path::new(path);
    if path.exists() {
        return Ok(());
    }
    let directory = path.parent().map_or(Ok(()), std::fs::create_dir_all);
    directory.and_then(|()| files::replace(path, text.as_bytes(), 0o644)).map_err(cannot("write", path))
}
