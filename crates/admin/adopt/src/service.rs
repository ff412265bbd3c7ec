//! The definition of an existing service, as systemd has loaded it: drop-ins merged, specifiers and quoting resolved.
//!
//! It is read with `busctl`, because `systemctl show` loses the boundaries between arguments.

use super::{AdoptError, Refusal};
use serde_json::Value;
use std::collections::BTreeMap;
use std::fmt::Write as _;
use zeta_bft_host::users::Login;
use zeta_bft_setup::systemctl;

/// The D-Bus properties of a service. They include the values of `Environment=`, so this type is not `Debug`.
pub(super) struct Service(Value);

#[derive(Default)]
pub(super) struct Environment {
    pub(super) values: BTreeMap<String, String>,
    /// Whether `values` contains all of the service's environment variables.
    pub(super) complete: bool,
}

impl Service {
    pub(super) fn read(unit: &str) -> Result<Self, AdoptError> {
        let mut object = "/org/freedesktop/systemd1/unit/".to_owned();
        for byte in unit.bytes() {
            let _ = write!(object, "_{byte:02x}");
        }
        let interface = "org.freedesktop.DBus.Properties";
        let call = ["--json=short", "call", "org.freedesktop.systemd1", &object, interface, "GetAll", "s", ""];
        let reply: Result<Value, _> = serde_json::from_str(&systemctl::output("busctl", &call)?);
        let mut reply = reply.map_err(|error| AdoptError::Reply { unit: unit.to_owned(), column: error.column() })?;
        Ok(Self(reply.pointer_mut("/data/0").map(Value::take).unwrap_or_default()))
    }

    fn get(&self, name: &str) -> &Value {
        &self.0[name]["data"]
    }

    pub(super) fn text(&self, name: &str) -> &str {
        self.get(name).as_str().unwrap_or_default()
    }

    pub(super) fn flag(&self, name: &str) -> bool {
        self.get(name) == true
    }

    pub(super) fn list(&self, name: &str) -> Vec<&str> {
        items(self.get(name)).filter_map(Value::as_str).collect()
    }

    pub(super) fn environment_files(&self) -> Vec<&str> {
        items(self.get("EnvironmentFiles")).filter_map(|file| file[0].as_str()).collect()
    }

    /// The user that the service runs as.
    pub(super) fn login(&self) -> Result<Login, Refusal> {
        let user = Some(self.text("User")).filter(|user| !user.is_empty()).unwrap_or("0");
        let uid = user.parse().ok().or_else(|| Some(uzers::get_user_by_name(user)?.uid()));
        uid.and_then(Login::of).ok_or_else(|| Refusal(format!("its user {user} does not exist")))
    }

    /// Refuses a unit whose settings would keep the wrapper from running, or the agents from reaching the wrapper.
    pub(super) fn check(&self) -> Result<(), Refusal> {
        let kind = self.text("Type");
        let private_runtime = self.get("RuntimeDirectoryMode").as_u64().is_some_and(|mode| mode & 0o011 != 0o011);
        let prefixed = items(&self.get("ExecStartEx")[0][2]).any(|flag| flag != "ignore-failure");
        let settings = [
            (!matches!(kind, "simple" | "exec" | "idle" | "notify"), &*format!("Type={kind}")),
            (self.flag("DynamicUser"), "DynamicUser="),
            (self.flag("PrivateUsers"), "PrivateUsers="),
            (!matches!(self.text("PrivatePIDs"), "" | "no"), "PrivatePIDs="),
            (
                !self.text("RootDirectory").is_empty() || !self.text("RootImage").is_empty(),
                "a root directory of its own",
            ),
            (private_runtime, "a RuntimeDirectoryMode= that keeps other users out"),
            (prefixed, "a `+`, `!` or `:` prefix on ExecStart="),
        ];
        match settings.into_iter().find(|(found, _)| *found) {
            Some((_, setting)) => Err(Refusal(format!("the wrapper cannot run in a unit with {setting}"))),
            None => Ok(()),
        }
    }

    /// The program and arguments of `ExecStart=`, with systemd's `$` syntax still in them.
    pub(super) fn argv(&self) -> Vec<String> {
        let command = &self.get("ExecStart")[0];
        let words = [&command[0]].into_iter().chain(items(&command[1]).skip(1));
        words.filter_map(Value::as_str).map(str::to_owned).collect()
    }

    pub(super) fn environment(&self, login: &Login) -> Environment {
        let mut values = BTreeMap::new();
        // systemd sets the login variables, such as `HOME`, only if the unit has `User=`.
        if !self.text("User").is_empty() {
            let name = login.name.to_string_lossy().into_owned();
            let home = login.home.display().to_string();
            values.extend([("HOME".to_owned(), home), ("USER".to_owned(), name.clone()), ("LOGNAME".to_owned(), name)]);
        }
        let assignments = self.list("Environment").into_iter().filter_map(|item| item.split_once('='));
        values.extend(assignments.map(|(name, value)| (name.to_owned(), value.to_owned())));
        let mut complete = self.list("PassEnvironment").is_empty() && self.list("UnsetEnvironment").is_empty();
        for file in self.environment_files() {
            match super::script::read_text(file.as_ref()) {
                Ok((text, _)) => values.extend(text.lines().filter_map(assignment)),
                Err(error) => complete &= error.kind() == std::io::ErrorKind::NotFound && !file.contains(['*', '?']),
            }
        }
        Environment { values, complete }
    }
}

fn items(array: &Value) -> impl Iterator<Item = &Value> {
    array.as_array().into_iter().flatten()
}

/// Parses a `NAME=value` line of an environment file. Escapes are not decoded, because `adopt` mainly needs simple
/// values: the shell loop's sleep interval and the CLI's name.
fn assignment(line: &str) -> Option<(String, String)> {
    let (name, value) = line.split_once('=').filter(|_| !line.trim_start().starts_with(['#', ';']))?;
    Some((name.trim().to_owned(), value.trim().trim_matches(['"', '\'']).to_owned()))
}
