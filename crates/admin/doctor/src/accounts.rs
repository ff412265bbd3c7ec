//! The node's users and groups, and the user that each daemon runs as.
//!
//! The daemons' users and their groups come from the name service (`uzers`), so LDAP and systemd-userdb count. All
//! other users and groups are read from `/etc/passwd` and `/etc/group`, because `uzers` can list them only through
//! `unsafe` functions, which this crate forbids.

use std::collections::BTreeMap;
use std::fmt;
use std::path::Path;
use zeta_bft_config::Settings;
use zeta_bft_core::protocol::policy::SubjectKind;
use zeta_bft_core::protocol::types::PersonaId;
use zeta_bft_host::ownership::{FileInfo, FileKind, FileReadError, FileSystemView};
use zeta_bft_host::users::{PAGE, WARDEN};

/// The permission bit to read a file, as in one digit of a file mode.
pub(crate) const READ: u32 = 4;
/// The permission bit to write a file.
pub(crate) const WRITE: u32 = 2;
/// The permission bit to execute a file or enter a directory.
pub(crate) const EXECUTE: u32 = 1;

/// An entry of `/etc/passwd`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Account {
    pub name: String,
    pub uid: u32,
    /// The primary group.
    pub gid: u32,
}

/// An entry of `/etc/group`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct GroupEntry {
    pub name: String,
    pub gid: u32,
    /// The users that have this as a supplementary group.
    pub members: Vec<String>,
}

/// The node's Unix users and groups.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Accounts {
    users: Vec<Account>,
    groups: Vec<GroupEntry>,
}

impl Accounts {
    /// An empty list, with no users and no groups.
    pub const fn none() -> Self {
        Self { users: Vec::new(), groups: Vec::new() }
    }

    /// Reads `/etc/passwd` and `/etc/group`. Malformed lines are skipped, as in the C library.
    pub fn read(file_system: &FileSystemView) -> Result<Self, FileReadError> {
        Ok(Self::parse(&file_system.read("/etc/passwd")?, &file_system.read("/etc/group")?))
    }

    /// Parses the texts of `/etc/passwd` and `/etc/group`.
    pub fn parse(passwd: &str, group: &str) -> Self {
        let users = passwd.lines().filter_map(|line| {
            let [name, _, uid, gid, ..] = line.split(':').collect::<Vec<_>>()[..] else { return None };
            Some(Account { name: name.into(), uid: uid.parse().ok()?, gid: gid.parse().ok()? })
        });
        let groups = group.lines().filter_map(|line| {
            let [name, _, gid, members, ..] = line.split(':').collect::<Vec<_>>()[..] else { return None };
            let members = members.split(',').map(str::trim).filter(|name| !name.is_empty()).map(str::to_owned);
            Some(GroupEntry { name: name.into(), gid: gid.parse().ok()?, members: members.collect() })
        });
        Self { users: users.filter(|user| !user.name.is_empty()).collect(), groups: groups.collect() }
    }

    /// Adds a user and its groups from the name service. Even a user that `/etc/passwd` already lists is looked up,
    /// because it may have more groups in LDAP.
    pub fn ask_for(&mut self, name: &str) {
        if let Some(user) = uzers::get_user_by_name(name) {
            self.add_from_name_service(name, &user);
        }
    }

    /// Adds the user with this uid, and its groups, from the name service. Does nothing if the uid is already known.
    pub(crate) fn ask_for_uid(&mut self, uid: u32) {
        if self.user_of(uid).is_none()
            && let Some(user) = uzers::get_user_by_uid(uid)
        {
            let name = user.name().to_string_lossy().into_owned();
            self.add_from_name_service(&name, &user);
        }
    }

    /// Records `user` under `name`, and adds it to each group that the name service lists for it.
    fn add_from_name_service(&mut self, name: &str, user: &uzers::User) {
        let uid = user.uid();
        let gid = user.primary_group_id();
        for group in uzers::get_user_groups(name, gid).unwrap_or_default() {
            let known_group = self.groups.iter_mut().find(|known_group| known_group.gid == group.gid());
            match known_group {
                Some(known_group) if known_group.members.iter().any(|member| member == name) => {}
                Some(known_group) => known_group.members.push(name.to_owned()),
                None => self.groups.push(GroupEntry {
                    name: group.name().to_string_lossy().into_owned(),
                    gid: group.gid(),
                    members: vec![name.to_owned()],
                }),
            }
        }
        if self.user(name).is_none() {
            self.users.push(Account { name: name.to_owned(), uid, gid });
        }
    }

    pub fn user(&self, name: &str) -> Option<&Account> {
        self.users.iter().find(|user| user.name == name)
    }

    /// The first user with this uid.
    pub(crate) fn user_of(&self, uid: u32) -> Option<&Account> {
        self.users.iter().find(|user| user.uid == uid)
    }

    /// The name of the user with this uid, or `uid N` if there is none.
    pub(crate) fn name_of(&self, uid: u32) -> String {
        self.user_of(uid).map_or_else(|| format!("uid {uid}"), |user| user.name.clone())
    }

    /// The name of the group with this gid, or `gid N` if there is none.
    pub fn group_name(&self, gid: u32) -> String {
        self.groups.iter().find(|group| group.gid == gid).map_or_else(|| format!("gid {gid}"), |g| g.name.clone())
    }

    /// The user's primary and supplementary groups.
    pub(crate) fn groups_of<'a>(&'a self, account: &'a Account) -> impl Iterator<Item = &'a GroupEntry> {
        self.groups.iter().filter(|group| group.gid == account.gid || group.members.contains(&account.name))
    }

    /// A copy in which `user` is also in `groups` (names or gids), as with a unit's `SupplementaryGroups=`.
    #[must_use]
    pub fn joined<'a>(&self, user: &str, groups: impl Iterator<Item = &'a str>) -> Self {
        let mut joined = self.clone();
        for name in groups {
            let wanted = |group: &&mut GroupEntry| group.name == name || name.parse() == Ok(group.gid);
            if let Some(group) = joined.groups.iter_mut().find(wanted) {
                group.members.push(user.to_owned());
            }
        }
        joined
    }

    /// The users that have this primary or supplementary group.
    pub(crate) fn members_of(&self, gid: u32) -> impl Iterator<Item = &Account> {
        let named: Vec<_> = self.groups.iter().filter(|group| group.gid == gid).flat_map(|g| &g.members).collect();
        self.users.iter().filter(move |user| user.gid == gid || named.contains(&&user.name))
    }

    /// Whether the mode of `file` gives a user all of `permission_bits` (4 read, 2 write, 1 execute or enter).
    pub fn may(&self, account: &Account, file: &FileInfo, permission_bits: u32) -> bool {
        if account.uid == 0 {
            return true;
        }

        // Choose the digit of the mode that applies: the owner's, the group's or everybody else's.
        let shift = if file.uid == account.uid {
            6
        } else if file.gid == account.gid || self.groups_of(account).any(|group| group.gid == file.gid) {
            3
        } else {
            0
        };
        (file.mode >> shift) & permission_bits == permission_bits
    }

    /// Whether the user can access a path: it needs `permission_bits` on the path itself, and must be able to enter
    /// every parent directory.
    pub fn reaches(&self, account: &Account, path_components: &[FileInfo], permission_bits: u32) -> bool {
        let Some((target, parents)) = path_components.split_last() else { return false };
        let may_enter_parents = parents
            .iter()
            .filter(|parent| parent.kind == FileKind::Folder)
            .all(|directory| self.may(account, directory, EXECUTE));
        may_enter_parents && self.may(account, target, permission_bits)
    }
}

/// The daemon that a system user runs.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum DaemonRole {
    Warden,
    /// A persona's sidecar.
    Agent(PersonaId),
    /// A persona's wrapper, which runs the AI.
    Wrapper(PersonaId),
    /// Sends pages.
    Page,
}

impl fmt::Display for DaemonRole {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Warden => f.write_str("the warden"),
            Self::Agent(persona) => write!(f, "{persona}'s agent"),
            Self::Wrapper(persona) => write!(f, "{persona}'s wrapper"),
            Self::Page => f.write_str("the pager"),
        }
    }
}

/// The user that each daemon runs as.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DaemonUsers {
    pub names: BTreeMap<DaemonRole, String>,
}

impl DaemonUsers {
    /// Finds the Unix user that each daemon runs as. Configured users are also looked up through NSS and added to
    /// `accounts`. Without a configuration, returns those of the package's default users that exist.
    pub(crate) fn look_up(settings: Option<&Settings>, accounts: &mut Accounts) -> Self {
        let Some(settings) = settings else { return Self::package_defaults(accounts) };
        settings.policy.subjects.values().filter_map(|subject| subject.uid).for_each(|uid| accounts.ask_for_uid(uid));
        let daemon_users = Self::from_settings(settings, accounts);
        daemon_users.names.values().for_each(|name| accounts.ask_for(name));
        daemon_users
    }

    /// The default users of the Debian package, limited to those that exist on this node.
    fn package_defaults(accounts: &Accounts) -> Self {
        let personas =
            ["alexa", "lior", "otto", "riven", "vera"].into_iter().filter_map(|name| PersonaId::new(name).ok());
        let persona_users = personas.flat_map(|persona| {
            let agent = format!("zeta-bft-{persona}");
            let wrapper = format!("zeta-{persona}");
            [(DaemonRole::Agent(persona.clone()), agent), (DaemonRole::Wrapper(persona), wrapper)]
        });
        let names = persona_users.chain([(DaemonRole::Warden, WARDEN.to_owned())]);
        Self { names: names.filter(|(_, name)| accounts.user(name).is_some()).collect() }
    }

    /// The configured users, with default names for roles that set none.
    pub fn from_settings(settings: &Settings, accounts: &Accounts) -> Self {
        let mut names = BTreeMap::from([(DaemonRole::Warden, WARDEN.to_owned())]);
        if settings.page.command.is_some() {
            names.insert(DaemonRole::Page, PAGE.to_owned());
        }
        for subject in settings.policy.subjects.values() {
            let (role, default) = match &subject.kind {
                SubjectKind::Wrapper(persona) => (DaemonRole::Wrapper(persona.clone()), format!("zeta-{persona}")),
                SubjectKind::Agent(persona) => (DaemonRole::Agent(persona.clone()), format!("zeta-bft-{persona}")),
                SubjectKind::K3s | SubjectKind::Unit => continue,
            };
            names.insert(role, subject.uid.map_or(default, |uid| accounts.name_of(uid)));
        }
        Self { names }
    }

    /// The account that the daemon of `role` runs as, if that user exists.
    pub fn account<'a>(&self, role: &DaemonRole, accounts: &'a Accounts) -> Option<&'a Account> {
        accounts.user(self.names.get(role)?)
    }

    /// Each role whose user exists, with its account.
    pub fn accounts<'a>(&'a self, accounts: &'a Accounts) -> impl Iterator<Item = (&'a DaemonRole, &'a Account)> {
        self.names.iter().filter_map(|(role, name)| Some((role, accounts.user(name)?)))
    }
}

/// Whether a file exists and the user may read it. Fails if the path cannot be inspected.
pub fn may_read(
    file_system: &FileSystemView,
    accounts: &Accounts,
    account: &Account,
    path: &Path,
) -> Result<bool, FileReadError> {
    match file_system.steps(path) {
        Ok(path_components) => Ok(accounts.reaches(account, &path_components, READ)),
        Err(FileReadError::Absent) => Ok(false),
        Err(error) => Err(error),
    }
}

#[cfg(test)]
pub(super) mod fixture;

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use zeta_bft_host::ownership::fixture::Tree;

    const PASSWD: &str = "root:x:0:0:root:/root:/bin/bash\nbroken\nzeta-otto:x:901:901::/:/bin/false\n:x:1:1::/:\n";
    const GROUP: &str = "root:x:0:\nzeta-otto:x:901:\ndocker:x:998:ann, zeta-otto\nbad:x:y:z\n";

    #[test]
    fn users_and_groups_are_parsed_and_malformed_lines_are_skipped() {
        let accounts = Accounts::parse(PASSWD, GROUP);
        let otto = accounts.user("zeta-otto").unwrap();
        assert_eq!((otto.uid, otto.gid), (901, 901));
        let groups: Vec<_> = accounts.groups_of(otto).map(|group| group.name.as_str()).collect();
        assert_eq!(groups, ["zeta-otto", "docker"]);
        assert_eq!(accounts.users.len(), 2);
        assert_eq!((accounts.name_of(0), accounts.name_of(7)), ("root".to_owned(), "uid 7".to_owned()));
    }

    #[test]
    fn the_owner_bits_apply_to_the_owner_even_if_others_have_more_rights() {
        let accounts = Accounts::parse(PASSWD, GROUP);
        let otto = accounts.user("zeta-otto").unwrap();
        let info = |uid, gid, mode| FileInfo { path: "/f".into(), kind: FileKind::File, uid, gid, mode, size: 0 };
        assert!(!accounts.may(otto, &info(901, 0, 0o077), 4));
        assert!(accounts.may(otto, &info(0, 998, 0o060), 2));
        assert!(!accounts.may(otto, &info(0, 998, 0o006), 2));
        assert!(accounts.may(otto, &info(0, 0, 0o006), 2));
    }

    #[test]
    fn a_private_parent_directory_makes_a_file_unreadable() {
        let tree = Tree::new().file("/etc/rancher/k3s/k3s.yaml", "x").mode("/", 0o755);
        let accounts = Accounts::parse(PASSWD, GROUP);
        let otto = accounts.user("zeta-otto").unwrap();
        let path = Path::new("/etc/rancher/k3s/k3s.yaml");
        assert_eq!(may_read(&tree.node(), &accounts, otto, path), Ok(true));
        let tree = tree.mode("/etc/rancher", 0o750);
        assert_eq!(may_read(&tree.node(), &accounts, otto, path), Ok(false));
        assert_eq!(may_read(&tree.node(), &accounts, otto, Path::new("/none")), Ok(false));
    }

    proptest! {
        #[test]
        fn the_account_parser_never_panics(passwd in any::<String>(), group in ".*:.*:[0-9]*:.*") {
            let accounts = Accounts::parse(&passwd, &group);
            let _ = accounts.user("root").map(|user| accounts.groups_of(user).count());
        }
    }
}
