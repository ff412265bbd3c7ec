//! Words the advice that depends on how the node is managed.
//!
//! NixOS generates node.toml, the units and the users, so there each phrase names the option that does it. Phrases begin
//! in lower case and have no full stop.

pub mod manual;

use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};

/// A bare `nixos-rebuild switch` builds /etc/nixos. On a node that was installed from a flake elsewhere, that is another
/// system.
const REBUILD: &str = "rebuild the system as you always do (such as `nixos-rebuild switch --impure --flake PATH#HOST`)";

static IS_STANDALONE: AtomicBool = AtomicBool::new(false);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Platform {
    /// The operator edits files and runs commands, as on Debian or under `zeta-bft up`.
    Plain,
    NixOs,
}

/// The platform of the node that this process works on.
pub fn platform() -> Platform {
    let is_nixos = !IS_STANDALONE.load(Ordering::Relaxed) && Path::new("/etc/NIXOS").exists();
    if is_nixos { Platform::NixOs } else { Platform::Plain }
}

/// Declares that this process works on a directory of its own, which NixOS does not manage.
pub fn select_standalone() {
    IS_STANDALONE.store(true, Ordering::Relaxed);
}

impl Platform {
    pub fn is_nixos(self) -> bool {
        self == Self::NixOs
    }

    fn either<T>(self, plain: T, nixos: T) -> T {
        if self.is_nixos() { nixos } else { plain }
    }

    /// Where the operator edits a table of the configuration, such as `subjects.k3s`.
    pub fn place_of(self, table: &str) -> String {
        self.either("node.toml".to_owned(), format!("zeta.bft.{table}"))
    }

    /// Where the operator edits the configuration.
    pub fn configuration(self) -> &'static str {
        self.either("node.toml", "the zeta.bft options")
    }

    /// The name of a table of the configuration.
    pub fn table(self, table: &str) -> String {
        self.either(format!("[{table}]"), format!("zeta.bft.{table}"))
    }

    /// The name of a persona's table.
    pub fn persona(self, name: impl std::fmt::Display) -> String {
        self.table(&format!("personas.{name}"))
    }

    /// Names a setting whose option is spelt differently from its key.
    pub fn setting(self, key: &str, option: &str) -> String {
        self.either(key.to_owned(), format!("zeta.bft.{option}"))
    }

    pub fn add_table(self, table: &str, file: impl AsRef<Path>) -> String {
        let option = if table == "posts" { "zeta.guardPosts".to_owned() } else { self.place_of(table) };
        self.either(format!("add [{table}] to {}", file.as_ref().display()), format!("set {option}"))
    }

    pub fn add_runbook(self, name: &str) -> String {
        self.either(format!("add [runbooks.{name}] to node.toml"), format!("set zeta.bft.runbooks.{name} = {{ }}"))
    }

    pub fn add_persona(self, name: &str) -> String {
        self.either(
            format!("restore [personas.{name}] and its users, and run `zeta-bft apply`"),
            rebuild(&format!("zeta.bft.enable.{name} = true")),
        )
    }

    /// Puts an edit of the configuration in force.
    pub fn apply(self) -> &'static str {
        self.either("run `zeta-bft apply`", REBUILD)
    }

    /// `program` is `zeta-bft`, with its `--dir` if it has one.
    pub fn set_mode(self, program: &str, mode: &str) -> String {
        self.either(format!("run `{program} mode {mode}`"), rebuild(&format!("zeta.bft.mode = \"{mode}\";")))
    }

    pub fn guard_k3s(self) -> &'static str {
        self.either("run `zeta-bft guard k3s`", "set zeta.bft.k3s.enable = true")
    }

    pub fn mint_program(self) -> &'static str {
        self.either("/usr/share/zeta-bft/k3s/mint-credential", "zeta-bft-k3s-credential")
    }

    pub fn grant_rights(self) -> &'static str {
        self.either(
            "run `k3s kubectl apply -f /usr/share/zeta-bft/k3s/rbac.yaml`",
            "set zeta.bft.k3s.giveRights = true",
        )
    }

    pub fn watch_pods(self) -> &'static str {
        self.either(
            "run `zeta-bft guard k3s --watch-pods`",
            "set zeta.bft.subjects.k3s.pod_namespaces = [ \"kube-system\" ]",
        )
    }

    pub fn grant_pod_rights(self) -> &'static str {
        self.either(self.watch_pods(), "set zeta.bft.k3s.giveRights = true and zeta.bft.subjects.k3s.pod_namespaces")
    }

    pub fn install_etcd(self) -> &'static str {
        self.either(
            "systemctl mask etcd && apt-get install etcd-server   (Debian's own unit would take k3s's ports)",
            "set zeta.bft.fleet.etcd.enable = true",
        )
    }

    /// `for_user` ends the phrase for an installation by hand.
    pub fn install_cli(self, persona: &str, for_user: &str) -> String {
        self.either(format!("install it{for_user}"), format!("add its package to zeta.bft.personas.{persona}.path"))
    }

    pub fn install_dbus(self) -> &'static str {
        self.either("install D-Bus with `apt-get install dbus`", "set services.dbus.enable = true")
    }

    pub fn install_polkit(self) -> &'static str {
        self.either("`apt-get install polkitd`", "set security.polkit.enable = true")
    }

    pub fn write_polkit_rule(self) -> &'static str {
        self.either("run `zeta-bft init --refresh` to write the rule", REBUILD)
    }

    pub fn reinstall(self) -> String {
        self.either("reinstall the package".to_owned(), format!("import zeta-bft's module and {REBUILD}"))
    }

    pub fn create_users(self) -> String {
        self.either(
            "run `systemd-sysusers` to create the users in /usr/lib/sysusers.d/zeta-bft.conf".to_owned(),
            format!("declare the user in users.users, unless the module does, and {REBUILD}"),
        )
    }

    pub fn leave_group(self, user: &str, group: &str) -> String {
        self.either(
            format!("run `gpasswd --delete {user} {group}` (--add undoes it)"),
            format!("remove {group} from users.users.{user}.extraGroups"),
        )
    }

    pub fn synchronise_clock(self) -> &'static str {
        self.either("run `timedatectl set-ntp true`", "set services.timesyncd.enable = true")
    }

    pub fn enable_watchdog(self) -> String {
        let page = manual::page("recovery.md");
        self.either(
            format!("set RuntimeWatchdogSec= in /etc/systemd/system.conf (see \"A hung kernel\" in {page})"),
            "set systemd.watchdog.runtimeTime".to_owned(),
        )
    }

    /// Makes a persona's own unit run the wrapper.
    pub fn adopt(self) -> &'static str {
        self.either(
            "run `zeta-bft adopt`, which shows how to switch it to the wrapper",
            "remove your own definition of the unit, so that zeta.bft.personas defines it",
        )
    }

    pub fn edit_unit(self, unit: &str, settings: &str) -> String {
        self.either(
            format!("run `systemctl edit {unit}` and set {settings}"),
            format!("set {settings} in {}", unit_option(unit)),
        )
    }

    /// `by_hand` is the advice for a node whose units the operator can edit. `option` is below `zeta.bft`.
    pub fn allow_addresses(self, by_hand: String, option: &str) -> String {
        self.either(by_hand, format!("list the addresses in zeta.bft.{option}, and {REBUILD}"))
    }

    /// `command` is the `systemctl` command that enables the unit.
    pub fn enable(self, unit: &str, command: &str) -> String {
        self.either(format!("run `{command}`"), rebuild(&format!("{}.wantedBy", unit_option(unit))))
    }

    /// `command` is the `systemctl` command that unmasks the unit. `persona` is set if the unit runs that persona.
    pub fn unmask(self, unit: &str, persona: Option<&str>, command: &str) -> String {
        let option = match persona {
            Some(name) => format!("zeta.bft.personas.{name}.stopped = false"),
            None => format!("{}.enable = true", unit_option(unit)),
        };
        self.either(format!("run `{command}`"), rebuild(&option))
    }
}

fn rebuild(option: &str) -> String {
    format!("set {option} and {REBUILD}")
}

/// The NixOS option that defines a unit.
fn unit_option(unit: &str) -> String {
    let (name, kind) = unit.rsplit_once('.').unwrap_or((unit, "service"));
    format!("systemd.{kind}s.\"{name}\"")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn on_nixos_a_masked_unit_is_brought_back_by_the_option_that_masked_it() {
        let unmask = |unit, persona| Platform::NixOs.unmask(unit, persona, "systemctl unmask");

        assert!(unmask("zeta-vera.service", Some("vera")).starts_with("set zeta.bft.personas.vera.stopped = false"));
        assert!(
            unmask("zeta-bft-hand.socket", None).starts_with("set systemd.sockets.\"zeta-bft-hand\".enable = true")
        );
    }
}
