//! Checks whether the users of adopted units can become root, with the same checks as `doctor`.

use super::service::ServiceProperties;
use std::collections::BTreeMap;
use std::path::PathBuf;
use zeta_bft_core::protocol::types::PersonaId;
use zeta_bft_doctor::accounts::{Account, Accounts, DaemonRole, DaemonUsers};
use zeta_bft_doctor::finding::{CheckGroup, Finding, FindingLevel, ReportSection};
use zeta_bft_doctor::sudoers::SudoRights;
use zeta_bft_doctor::{query_sudo_rights, rights};
use zeta_bft_host::ownership::FileSystemView;
use zeta_bft_host::users::PasswdEntry;

/// The end of the sentences "This voids ..." and "That would void ...".
const VOIDED_GUARANTEE: &str = "the quorum's guarantee: one persona can then forge votes or stop k3s by itself.";

/// A persona's unit, with the extra groups and kubeconfig files that the unit gives its user.
pub struct UnitPrivileges {
    persona: PersonaId,
    unit_name: String,
    groups: Vec<String>,
    kubeconfigs: Vec<PathBuf>,
}

impl UnitPrivileges {
    /// Collects the groups and the absolute `KUBECONFIG` paths that the unit's settings give to the user `login`.
    pub(super) fn new(persona: &PersonaId, unit: &str, service: &ServiceProperties, login: &PasswdEntry) -> Self {
        let groups = service.list_property("SupplementaryGroups").into_iter().chain([service.text_property("Group")]);
        let kubeconfig = service.environment(login).values.remove("KUBECONFIG").unwrap_or_default();
        Self {
            persona: persona.clone(),
            unit_name: unit.to_owned(),
            groups: groups.map(str::to_owned).collect(),
            kubeconfigs: std::env::split_paths(&kubeconfig).filter(|path| path.is_absolute()).collect(),
        }
    }

    /// A table of daemon users with one entry: this unit's wrapper runs as `account`.
    fn daemon_users(&self, account: &Account) -> DaemonUsers {
        DaemonUsers { names: [(DaemonRole::Wrapper(self.persona.clone()), account.name.clone())].into() }
    }
}

/// The lines that `adopt` prints about the root access of `user`, which runs `units`. Empty if every check passed.
pub async fn warning_lines(user: &str, units: &[UnitPrivileges]) -> Vec<String> {
    let file_system = FileSystemView::this();
    let mut accounts = Accounts::read(&file_system).unwrap_or_default();
    accounts.ask_for(user);
    let Some(account) = accounts.user(user) else {
        return vec![format!("Root access: not checked, because the user {user} was not found.")];
    };
    let Some(first) = units.first() else { return Vec::new() };
    let sudo = query_sudo_rights(&first.daemon_users(account), &accounts).await;
    format_warning(account, check_rights(&file_system, account, &accounts, &sudo, units))
}

/// Formats `findings` as a headline and a list. Returns no lines if there are no findings and `account` is not root.
fn format_warning(account: &Account, findings: Vec<Finding>) -> Vec<String> {
    let user = &account.name;
    if account.uid == 0 {
        return vec![format!("Root access: a persona runs as root. This voids {VOIDED_GUARANTEE}")];
    }
    let mut lines = if findings.iter().any(rights::shows_root_access) {
        vec![format!("Root access: {user} can become root. This voids {VOIDED_GUARANTEE}")]
    } else if findings.is_empty() {
        return Vec::new();
    } else {
        vec![format!("Root access: check whether {user} can become root. That would void {VOIDED_GUARANTEE}")]
    };
    for Finding { level, subject, text, fix, .. } in findings {
        let label = if level == FindingLevel::Skipped { "not checked: " } else { "" };
        lines.push(format!("  - {label}{subject}: {text}"));
        lines.extend(fix.map(|fix| format!("    fix: {fix}")));
    }
    lines
}

/// Checks the user's own rights, then the extra rights that each unit grants through its groups or `KUBECONFIG`.
fn check_rights(
    file_system: &FileSystemView,
    account: &Account,
    accounts: &Accounts,
    sudo: &BTreeMap<String, SudoRights>,
    units: &[UnitPrivileges],
) -> Vec<Finding> {
    let check = |unit: &UnitPrivileges, accounts: &Accounts| {
        let mut section = ReportSection::new(CheckGroup::Rights);
        rights::check_users(file_system, &unit.daemon_users(account), accounts, sudo, &mut section);
        section.findings
    };

    let mut all = ReportSection::new(CheckGroup::Rights);
    all.findings = units.first().map(|first| check(first, accounts)).unwrap_or_default();

    for unit in units {
        let user_findings = check(unit, accounts);
        let with_unit_groups = accounts.joined(&account.name, unit.groups.iter().map(String::as_str));
        let fix = format!("remove the group from Group= or SupplementaryGroups= of {}", unit.unit_name);
        let added = check(unit, &with_unit_groups).into_iter().filter(|finding| !user_findings.contains(finding));
        all.findings.extend(added.map(|finding| Finding { fix: Some(fix.clone()), ..finding }));
        for path in &unit.kubeconfigs {
            rights::kubeconfig::check(file_system, account, &with_unit_groups, path, &mut all);
        }
    }

    all.findings.retain(|finding| finding.level != FindingLevel::Ok);
    all.findings
}

#[cfg(test)]
mod tests {
    use super::*;
    use zeta_bft_doctor::sudoers::parse_sudo_rights;
    use zeta_bft_host::ownership::fixture::Tree;

    /// Renders the warning about root access for `user`, who runs both otto and lior. `unit_group` is an extra group
    /// that lior's unit grants.
    fn plan(tree: Tree, user: &str, sudo_rule: Option<&str>, unit_group: &str) -> String {
        let accounts = Accounts::parse("root:x:0:0\nzeta:x:1000:100\nann:x:1001:100\n", "wheel:x:1:zeta\ndisk:x:6:\n");
        let account = accounts.user(user).unwrap();
        let listed =
            |rule| parse_sudo_rights(&format!("User {user} may run the following commands on n:\n    {rule}\n"));
        let sudo = sudo_rule.and_then(listed).map(|rights| (user.to_owned(), rights)).into_iter().collect();
        let units = [("otto", ""), ("lior", unit_group)].map(|(persona, group)| UnitPrivileges {
            persona: PersonaId::new(persona).unwrap(),
            unit_name: format!("zeta-{persona}.service"),
            groups: vec![group.to_owned()],
            kubeconfigs: vec![ADMIN.into()],
        });
        let tree = tree.mode("/", 0o755);
        format_warning(account, check_rights(&tree.node(), account, &accounts, &sudo, &units)).join("\n")
    }

    const ADMIN: &str = "/etc/rancher/k3s/k3s.yaml";

    #[test]
    fn each_way_to_become_root_is_listed_once() {
        let tree = Tree::new().file(ADMIN, "").mode(ADMIN, 0o640).owner(ADMIN, 0, 1);
        let tree = tree.file("/etc/nix/nix.conf", "trusted-users = root @wheel\n");
        let plan = plan(tree, "zeta", Some("(ALL) ALL"), "disk");
        for shown in [
            "Root access: zeta can become root. This voids the quorum's guarantee",
            "is in group wheel",
            "may run any command as root through sudo",
            "zeta can read the cluster admin credentials",
            "Nix trusts zeta",
            "lior's wrapper is in group disk",
            "fix: remove the group from Group= or SupplementaryGroups= of zeta-lior.service",
        ] {
            assert_eq!(plan.matches(shown).count(), 1, "{shown}: {plan}");
        }
    }

    #[test]
    fn the_root_access_warning_is_omitted_only_if_every_check_passed() {
        assert_eq!(plan(Tree::new(), "ann", None, ""), "");
        for (tree, user, start) in [
            (Tree::new().file("/etc/sudoers", ""), "ann", "Root access: check whether ann can become root"),
            (Tree::new().file(ADMIN, ""), "ann", "Root access: ann can become root"),
            (Tree::new(), "root", "Root access: a persona runs as root"),
        ] {
            let plan = plan(tree, user, None, "");
            assert!(plan.starts_with(start), "{plan}");
        }
    }
}
