//! Checks that each daemon has its own non-root user. This isolates personas from each other and from the warden's
//! journal and keys.

use super::accounts::{Accounts, DaemonUsers};
use super::finding::{CheckGroup, ReportSection};
use std::collections::BTreeMap;
use zeta_bft_settings::platform::current_platform;

/// Checks that each daemon's user exists, is not root, and runs no other daemon. With `may_share_uid`, which is
/// `allow_shared_uid` from the configuration, a shared user is only a warning.
pub fn check(daemon_users: &DaemonUsers, accounts: &Accounts, may_share_uid: bool) -> ReportSection {
    let mut section = ReportSection::new(CheckGroup::Users);
    let mut roles_by_uid: BTreeMap<u32, Vec<String>> = BTreeMap::new();
    for (role, name) in &daemon_users.names {
        let Some(account) = accounts.user(name) else {
            let text = format!("the user does not exist, so {role} cannot start");
            section.error("user-missing", name, text, current_platform().create_users_advice());
            continue;
        };

        if account.uid == 0 {
            let text = format!("{role} would run as root, without any isolation");
            section.error(
                "user-is-root",
                name,
                text,
                format!("create a system user for it and set `user` in {}", current_platform().configuration_name()),
            );
        }
        roles_by_uid.entry(account.uid).or_default().push(role.to_string());
    }

    for (uid, roles) in roles_by_uid.iter().filter(|(uid, roles)| **uid != 0 && roles.len() > 1) {
        let name = accounts.name_of(*uid);
        let roles = roles.join(" and ");
        let text = format!("isolation off: {roles} share this user and can read, trace and kill each other");
        let fix = "give each its own system user";
        if may_share_uid {
            section.warning(
                "shared-uid",
                &name,
                text,
                format!(
                    "{fix} and remove {}",
                    current_platform().setting_name("`allow_shared_uid` from node.toml", "allowSharedUid")
                ),
            );
        } else {
            section.error("shared-uid", &name, text, fix);
        }
    }

    section.summed_up(format!("{} separate users, none of them root", daemon_users.names.len()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::accounts::fixture::{PASSWD, cast};
    use crate::finding::FindingLevel;

    fn found(passwd: &str, may_share: bool) -> Vec<(&'static str, FindingLevel, String)> {
        let section = check(&cast(), &Accounts::parse(passwd, ""), may_share);
        section.findings.into_iter().map(|finding| (finding.id, finding.level, finding.subject)).collect()
    }

    #[test]
    fn separate_users_have_no_findings() {
        assert_eq!(found(PASSWD, false), []);
    }

    #[test]
    fn a_missing_user_is_an_error() {
        let found = found("zeta-bft-warden:x:900:900\nzeta-otto:x:902:902\n", false);
        assert_eq!(found, [("user-missing", FindingLevel::Error, "zeta-bft-otto".to_owned())]);
    }

    #[test]
    fn a_persona_that_runs_as_root_is_an_error() {
        let found = found("zeta-bft-warden:x:900:900\nzeta-bft-otto:x:901:901\nzeta-otto:x:0:0\n", true);
        assert_eq!(found, [("user-is-root", FindingLevel::Error, "zeta-otto".to_owned())]);
    }

    #[test]
    fn a_shared_user_is_an_error_and_a_warning_where_the_configuration_allows_it() {
        let passwd = "zeta-bft-warden:x:900:900\nzeta-bft-otto:x:901:901\nzeta-otto:x:901:901\n";
        assert_eq!(found(passwd, false), [("shared-uid", FindingLevel::Error, "zeta-bft-otto".to_owned())]);
        assert_eq!(found(passwd, true), [("shared-uid", FindingLevel::Warning, "zeta-bft-otto".to_owned())]);
        let text = &check(&cast(), &Accounts::parse(passwd, ""), true).findings[0].text;
        assert!(text.contains("isolation off: otto's agent and otto's wrapper"), "{text}");
    }
}
