//! Looks users up in this machine's user database.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::path::PathBuf;
use uzers::os::unix::UserExt as _;

/// The name of the warden's user on an installed node.
pub const WARDEN: &str = "zeta-bft-warden";
/// The pager's user.
pub const PAGE: &str = "zeta-bft-page";

/// A user's numeric IDs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Account {
    pub uid: u32,
    /// The primary group.
    pub gid: u32,
}

/// A user's entry in this machine's user database.
#[derive(Debug)]
pub struct PasswdEntry {
    pub uid: u32,
    pub gid: u32,
    pub name: OsString,
    pub home: PathBuf,
}

impl PasswdEntry {
    /// Looks up `uid`. Returns `None` unless the user exists and its home directory is an absolute path.
    pub fn for_uid(uid: u32) -> Option<Self> {
        let user = uzers::get_user_by_uid(uid).filter(|user| user.home_dir().is_absolute())?;
        Some(Self { uid, gid: user.primary_group_id(), name: user.name().into(), home: user.home_dir().into() })
    }

    /// A `PATH` with the directories that the Debian and NixOS persona units search.
    pub fn search_path(&self) -> OsString {
        let mut path = OsString::from("/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin");
        for dir in [".local/bin", ".bun/bin", ".local/share/mise/shims"] {
            path.push(":");
            path.push(self.home.join(dir));
        }
        path.push(":/etc/profiles/per-user/");
        path.push(&self.name);
        path.push("/bin:/run/current-system/sw/bin");
        path
    }
}

/// The source of user accounts.
#[derive(Clone, Debug)]
pub enum Users {
    /// This machine's name service.
    OfThisMachine,
    /// A fixed table of accounts, by user name.
    Only(BTreeMap<String, Account>),
}

impl Users {
    pub fn find(&self, name: &str) -> Option<Account> {
        match self {
            Self::OfThisMachine => {
                let user = uzers::get_user_by_name(name)?;
                Some(Account { uid: user.uid(), gid: user.primary_group_id() })
            }
            Self::Only(users) => users.get(name).copied(),
        }
    }
}
