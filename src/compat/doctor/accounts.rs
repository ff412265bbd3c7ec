//! Keeps the public API `zeta_bft::doctor::accounts` of earlier releases working.

pub use zeta_bft_doctor::accounts::{Account, Accounts, DaemonRole as Role, GroupEntry, may_read};

use crate::config::Settings;
use std::collections::BTreeMap;
use zeta_bft_doctor::accounts::DaemonUsers as Current;

/// The user that each daemon runs as.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Cast {
    pub names: BTreeMap<Role, String>,
}

impl Cast {
    pub fn find(settings: Option<&Settings>, accounts: &mut Accounts) -> Self {
        Self { names: Current::look_up(settings.map(Settings::current).as_ref(), accounts).names }
    }

    pub fn of(settings: &Settings, accounts: &Accounts) -> Self {
        Self { names: Current::from_settings(&settings.current(), accounts).names }
    }

    pub fn account<'a>(&self, role: &Role, accounts: &'a Accounts) -> Option<&'a Account> {
        self.current().account(role, accounts)
    }

    /// Each role whose user exists, with its account.
    pub fn accounts<'a>(&'a self, accounts: &'a Accounts) -> impl Iterator<Item = (&'a Role, &'a Account)> {
        self.names.keys().filter_map(|role| Some((role, self.account(role, accounts)?)))
    }

    pub(super) fn current(&self) -> Current {
        Current { names: self.names.clone() }
    }
}
