//! The definition of an existing service, as systemd has loaded it: drop-ins merged, specifiers and quoting resolved.
//!
//! It is read with `busctl`, because `systemctl show` loses the boundaries between arguments.

use super::{AdoptError, AdoptionRefusal};
use serde_json::Value;
use std::collections::BTreeMap;
use std::fmt::Write as _;
use zeta_bft_host::users::PasswdEntry;
use zeta_bft_setup::systemctl;

/// The D-Bus properties of a service. They include the values of `Environment=`, so this type is not `Debug`.
pub(super) struct ServiceProperties(Value);

#[derive(Default)]
pub(super) struct ServiceEnvironment {
    pub(super) values: BTreeMap<String, String>,
    /// Whether `values` contains all of the service's environment variables.
    pub(super) is_complete: bool,
}

impl ServiceProperties {
    /// Asks systemd for all properties of `unit`.
    pub(super) fn read(unit: &str) -> Result<Self, AdoptError> {
        // A D-Bus object path escapes a byte as `_` and two hex digits. Escaping every byte is allowed.
        let mut object = "/org/freedesktop/systemd1/unit/".to_owned();
        for byte in unit.bytes() {
            let _ = write!(object, "_{byte:02x}");
        }

        let interface = "org.freedesktop.DBus.Properties";
        let call = ["--json=short", "call", "org.freedesktop.systemd1", &object, interface, "GetAll", "s", ""];
        let reply: Result<Value, _> = serde_json::from_str(&systemctl::run_tool_blocking("busctl", &call)?);
        let mut reply =
            reply.map_err(|error| AdoptError::InvalidSystemdReply { unit: unit.to_owned(), column: error.column() })?;
        Ok(Self(reply.pointer_mut("/data/0").map(Value::take).unwrap_or_default()))
    }

    fn property(&self, name: &str) -> &Value {
        &self.0[name]["data"]
    }

    pub(super) fn text_property(&self, name: &str) -> &str {
        self.property(name).as_str().unwrap_or_default()
    }

    pub(super) fn bool_property(&self, name: &str) -> bool {
        self.property(name) == true
    }

    pub(super) fn list_property(&self, name: &str) -> Vec<&str> {
        array_items(self.property(name)).filter_map(Value::as_str).collect()
    }

    /// The paths in `EnvironmentFile=`.
    pub(super) fn environment_files(&self) -> Vec<&str> {
        array_items(self.property("EnvironmentFiles")).filter_map(|file| file[0].as_str()).collect()
    }

    /// The user that the service runs as.
    pub(super) fn passwd_entry(&self) -> Result<PasswdEntry, AdoptionRefusal> {
        let user = match self.text_property("User") {
            "" => "0",
            user => user,
        };
        let uid = match user.parse::<u32>() {
            Ok(uid) => Some(uid),
            Err(_) => uzers::get_user_by_name(user).map(|account| account.uid()),
        };
        uid.and_then(PasswdEntry::for_uid).ok_or_else(|| AdoptionRefusal(format!("its user {user} does not exist")))
    }

    /// Refuses a unit whose settings would keep the wrapper from running, or the agents from reaching the wrapper.
    pub(super) fn check_adoptable(&self) -> Result<(), AdoptionRefusal> {
        let kind = self.text_property("Type");
        let has_private_runtime_directory =
            self.property("RuntimeDirectoryMode").as_u64().is_some_and(|mode| mode & 0o011 != 0o011);
        // systemd reports each prefix of `ExecStart=` as a flag. Only `-`, which is "ignore-failure", is harmless.
        let exec_start_flags = &self.property("ExecStartEx")[0][2];
        let has_prefix = array_items(exec_start_flags).any(|flag| flag != "ignore-failure");
        let has_own_root =
            !self.text_property("RootDirectory").is_empty() || !self.text_property("RootImage").is_empty();

        let obstacles = [
            (!matches!(kind, "simple" | "exec" | "idle" | "notify"), &*format!("Type={kind}")),
            (self.bool_property("DynamicUser"), "DynamicUser="),
            (self.bool_property("PrivateUsers"), "PrivateUsers="),
            (!matches!(self.text_property("PrivatePIDs"), "" | "no"), "PrivatePIDs="),
            (has_own_root, "a root directory of its own"),
            (has_private_runtime_directory, "a RuntimeDirectoryMode= that keeps other users out"),
            (has_prefix, "a `+`, `!` or `:` prefix on ExecStart="),
        ];
        match obstacles.into_iter().find(|(found, _)| *found) {
            Some((_, setting)) => Err(AdoptionRefusal(format!("the wrapper cannot run in a unit with {setting}"))),
            None => Ok(()),
        }
    }

    /// The program and arguments of `ExecStart=`, with systemd's `$` syntax still in them.
    pub(super) fn exec_start_argv(&self) -> Vec<String> {
        // Each entry starts with the program's path and its argv. The path takes the place of `argv[0]`.
        let command = &self.property("ExecStart")[0];
        let words = [&command[0]].into_iter().chain(array_items(&command[1]).skip(1));
        words.filter_map(Value::as_str).map(str::to_owned).collect()
    }

    /// Collects the variables that systemd gives the service: the login's, `Environment=` and the environment files.
    pub(super) fn environment(&self, login: &PasswdEntry) -> ServiceEnvironment {
        let mut values = BTreeMap::new();
        // systemd sets the login variables, such as `HOME`, only if the unit has `User=`.
        if !self.text_property("User").is_empty() {
            let name = login.name.to_string_lossy().into_owned();
            let home = login.home.display().to_string();
            values.extend([("HOME".to_owned(), home), ("USER".to_owned(), name.clone()), ("LOGNAME".to_owned(), name)]);
        }

        let assignments = self.list_property("Environment").into_iter().filter_map(|item| item.split_once('='));
        values.extend(assignments.map(|(name, value)| (name.to_owned(), value.to_owned())));

        let mut complete =
            self.list_property("PassEnvironment").is_empty() && self.list_property("UnsetEnvironment").is_empty();
        for file in self.environment_files() {
            match super::script::read_text_and_metadata(file.as_ref()) {
                Ok((text, _)) => values.extend(text.lines().filter_map(parse_assignment)),
                // A missing file adds no variables, but a wildcard may match files that are not read here.
                Err(error) if error.kind() == std::io::ErrorKind::NotFound && !file.contains(['*', '?']) => {}
                Err(_) => complete = false,
            }
        }
        ServiceEnvironment { values, is_complete: complete }
    }
}

fn array_items(array: &Value) -> impl Iterator<Item = &Value> {
    array.as_array().into_iter().flatten()
}

/// Parses a `NAME=value` line of an environment file. Escapes are not decoded, because `adopt` mainly needs simple
/// values: the shell loop's sleep interval and the CLI's name.
fn parse_assignment(line: &str) -> Option<(String, String)> {
    if line.trim_start().starts_with(['#', ';']) {
        return None;
    }
    let (name, value) = line.split_once('=')?;
    Some((name.trim().to_owned(), value.trim().trim_matches(['"', '\'']).to_owned()))
}
