//! Checks Nix's `trusted-users`. A trusted user can put any content into the Nix store, from which root runs programs.

use crate::accounts::{Account, Accounts};
use crate::finding::ReportSection;
use std::path::Path;
use zeta_bft_host::ownership::{FileReadError, FileSystemView};

const NIX_CONF: &str = "/etc/nix/nix.conf";
/// The maximum number of configuration files to read, because `include` lines may form a cycle.
const MAX_FILES: usize = 32;

/// Reports the account if it is one of the Nix daemon's `trusted-users`.
pub(super) fn check(file_system: &FileSystemView, account: &Account, accounts: &Accounts, section: &mut ReportSection) {
    let mut config = NixConfig::default();
    if let Err(why) = config.read(file_system, Path::new(NIX_CONF)) {
        section.skipped("nix-trusted-user", NIX_CONF, why);
    }

    let user = &account.name;
    let names_user = |entry: &&String| match entry.strip_prefix('@') {
        Some(name) => accounts.groups_of(account).any(|group| group.name == name),
        None => *entry == "*" || *entry == user,
    };
    for entry in config.trusted_users.iter().filter(names_user) {
        let text = format!("Nix trusts {user} (`{entry}` in trusted-users) to change the store: {}", super::GIVES_ROOT);
        let fix = format!(
            "if no deployment relies on it, keep a copy of {NIX_CONF}, remove `{entry}` from trusted-users (on NixOS, \
             nix.settings.trusted-users) and restart nix-daemon"
        );
        section.error("nix-trusted-user", user, text, fix);
    }
}

#[derive(Default)]
struct NixConfig {
    trusted_users: Vec<String>,
    files_read: usize,
}

impl NixConfig {
    /// Collects the trusted users from a nix.conf(5) file and the files that it includes. A missing file counts as
    /// empty. After an error in an included file, reads on and returns the first error.
    fn read(&mut self, file_system: &FileSystemView, path: &Path) -> Result<(), String> {
        self.files_read += 1;
        if self.files_read > MAX_FILES {
            return Err(format!("includes more than {MAX_FILES} files"));
        }

        let text = match file_system.read(path) {
            Ok(text) => text,
            Err(FileReadError::Absent) => return Ok(()),
            Err(error) => return Err(format!("{}: {error}", path.display())),
        };

        let mut result = Ok(());
        for line in text.lines() {
            let words: Vec<_> = line.split('#').next().unwrap_or_default().split_whitespace().collect();
            match words[..] {
                ["include" | "!include", file] => {
                    result = result.and(self.read(file_system, &path.with_file_name(file)))
                }
                [key @ ("trusted-users" | "extra-trusted-users"), "=", ref names @ ..] => {
                    if key == "trusted-users" {
                        self.trusted_users.clear();
                    }
                    self.trusted_users.extend(names.iter().map(|name| (*name).to_owned()));
                }
                _ => {}
            }
        }
        result
    }
}
