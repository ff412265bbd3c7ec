//! Finds ways for a persona to become root: groups, sudo, container sockets, polkit rules, the admin kubeconfig, Nix's
//! trusted users, and writable files that root runs.
//!
//! Any one persona may be hostile. With root it would control the other personas, the warden and the journal, so these
//! problems are reported even when the committee is healthy.

pub mod kubeconfig;
mod nix;

use super::accounts::{Account, Accounts, DaemonRole, DaemonUsers, WRITE, may_read};
use super::finding::{Finding, FindingLevel, ReportSection};
use super::sudoers::SudoRights;
use std::collections::BTreeMap;
use std::path::Path;
use zeta_bft_config::Settings;
use zeta_bft_core::protocol::policy::Action;
use zeta_bft_host::ownership::{FileKind, FileReadError, FileSystemView, NonRootWriter, weaknesses_to_report};
use zeta_bft_host::permissions;
use zeta_bft_host::trusted_command::arguments_to_check;
use zeta_bft_settings::platform::current_platform;

/// The consequence that is appended to each finding of root access.
const GIVES_ROOT: &str = "this gives it root access and defeats the committee's isolation";

/// Groups that are equivalent to root, each with the reason.
const ROOT_GROUPS: &[(&str, &str)] = &[
    ("sudo", "members can use sudo"),
    ("wheel", "members are administrators for sudo, su and polkit"),
    ("admin", "members are administrators for sudo and polkit"),
    ("docker", "members can start privileged containers"),
    ("podman", "members can start privileged containers"),
    ("lxd", "members can start privileged containers"),
    ("incus-admin", "members can start privileged containers"),
    ("libvirt", "members can attach the host's disks to a virtual machine"),
    ("libvirtd", "members can attach the host's disks to a virtual machine"),
    ("disk", "members can write to raw disks"),
    ("shadow", "members can read password hashes"),
];
/// Groups that grant more write access than a persona needs.
const WIDE_GROUPS: &[(&str, &str)] = &[
    ("root", "members can write files of group root"),
    ("staff", "on Debian, members may be able to write to /usr/local"),
];
/// Groups that only grant extra read or device access.
const READING_GROUPS: &[(&str, &str)] = &[
    ("adm", "members can read /var/log"),
    ("systemd-journal", "members can read every unit's journal"),
    ("kvm", "members can use /dev/kvm"),
];

const ROOT_SOCKETS: &[&str] = &[
    "/run/docker.sock",
    "/run/containerd/containerd.sock",
    "/run/k3s/containerd/containerd.sock",
    "/run/podman/podman.sock",
    "/run/crio/crio.sock",
    "/run/incus/unix.socket",
    "/var/lib/incus/unix.socket",
    "/var/lib/lxd/unix.socket",
    "/var/snap/lxd/common/lxd/unix.socket",
    "/run/libvirt/libvirt-sock",
];

/// The cluster administrator's credentials.
const KUBECONFIG: &str = "/etc/rancher/k3s/k3s.yaml";
const READS_KUBECONFIG: &str =
    "can read the cluster admin credentials, and so control the cluster and, through a privileged pod, this node";
const READ_ONLY_KUBECONFIG: &str = "`mint-credential --personas` issues a read-only kubeconfig";
const POLKIT_RULE_DIRECTORIES: &[&str] = &[
    "/etc/polkit-1/rules.d",
    "/run/polkit-1/rules.d",
    "/usr/local/share/polkit-1/rules.d",
    "/usr/share/polkit-1/rules.d",
];
/// systemd's unit directories. A user who can write to one can add a unit that runs as root.
const UNIT_DIRECTORIES: &[&str] = &["/etc/systemd/system", "/run/systemd/system", "/usr/lib/systemd/system"];

/// Checks the privileges of each daemon's user. `sudo_rights` has the rights that `sudo -l` listed, by user name.
pub fn check_users(
    file_system: &FileSystemView,
    daemon_users: &DaemonUsers,
    accounts: &Accounts,
    sudo_rights: &BTreeMap<String, SudoRights>,
    section: &mut ReportSection,
) {
    let mut checked_uids = Vec::new();
    let mut kubeconfig_readers = Vec::new();
    for (role, account) in daemon_users.accounts(accounts) {
        // Skip the user that sends pages, and users that were already checked. Skip root too, because the `users` check
        // reports it.
        if *role == DaemonRole::Page || account.uid == 0 || checked_uids.contains(&account.uid) {
            continue;
        }
        checked_uids.push(account.uid);

        check_groups(account, role, accounts, section);
        check_sudo(file_system, account, role, sudo_rights.get(&account.name), section);
        check_root_sockets(file_system, account, accounts, section);
        check_polkit_rules(file_system, account, accounts, section);
        nix::check(file_system, account, accounts, section);
        if let (DaemonRole::Wrapper(_), Some(path)) = (role, kubeconfig::default_path(file_system, account)) {
            kubeconfig::check(file_system, account, accounts, &path, section);
        }

        let reads = may_read(file_system, accounts, account, Path::new(KUBECONFIG));
        if section.ok_or_record_skip("kubeconfig-readable", KUBECONFIG, reads) == Some(true) {
            kubeconfig_readers.push(account.name.as_str());
        }
    }

    if !kubeconfig_readers.is_empty() {
        let text = format!("{} {READS_KUBECONFIG}", kubeconfig_readers.join(", "));
        let restrict = permissions::change_advice(Path::new(KUBECONFIG), "only root needs it", &["chmod 600"]);
        let fix =
            format!("{restrict}, and remove `write-kubeconfig-mode` from k3s's configuration; {READ_ONLY_KUBECONFIG}");
        section.warning("kubeconfig-readable", KUBECONFIG, text, fix);
    }
}

/// Whether a finding of [`check_users`] shows that the user can become root, rather than only that it might.
pub fn shows_root_access(finding: &Finding) -> bool {
    finding.level == FindingLevel::Error
        || (finding.id, finding.level) == ("kubeconfig-readable", FindingLevel::Warning)
}

/// Reports each group of `account` that gives root access, or more access than a daemon needs.
fn check_groups(account: &Account, role: &DaemonRole, accounts: &Accounts, section: &mut ReportSection) {
    let find =
        |list: &[(&str, &'static str)], name: &str| list.iter().find(|(known, _)| *known == name).map(|(_, why)| *why);
    for group in accounts.groups_of(account) {
        let user = &account.name;
        let name = &group.name;
        let fix = if group.gid == account.gid {
            format!("give {user} its own primary group")
        } else {
            format!(
                "if you do not administer this node as {user}, {}, \
                 then restart its units",
                current_platform().leave_group_advice(user, name)
            )
        };
        if let Some(why) = find(ROOT_GROUPS, name) {
            section.error("root-group", user, format!("{role} is in group {name} ({why}): {GIVES_ROOT}"), fix);
        } else if let Some(why) = find(WIDE_GROUPS, name) {
            section.warning("wide-group", user, format!("{role} is in group {name}: {why}"), fix);
        } else if let Some(why) = find(READING_GROUPS, name) {
            section.note("reading-group", user, format!("{role} is in group {name}: {why}"), None);
        }
    }
}

/// Reports each command that `account` may run through sudo. `sudo_rights` is `None` if `sudo -l` gave no answer.
fn check_sudo(
    file_system: &FileSystemView,
    account: &Account,
    role: &DaemonRole,
    sudo_rights: Option<&SudoRights>,
    section: &mut ReportSection,
) {
    let user = &account.name;
    let Some(rights) = sudo_rights else {
        let why = match file_system.look(Path::new("/etc/sudoers")) {
            Ok(_) => format!("sudo rights not checked: run `sudo -l -U {user}` as root"),
            Err(FileReadError::Absent) => return,
            Err(error) => format!("/etc/sudoers: {error}"),
        };
        return section.skipped("sudo", user, why);
    };

    for why in &rights.unread {
        section.skipped("sudo", user, why.clone());
    }

    for right in &rights.rights {
        let password = if right.nopasswd { "without a password" } else { "with its password" };
        let place = &right.place;
        let command = &right.command;
        let fix = format!(
            "if you do not administer this node as {user}, comment the rule out with visudo (see `sudo -l -U {user}`)"
        );

        if !right.as_root() {
            let text = format!("{role} may run `{command}` as {} {password}", right.runas);
            section.warning("sudo-other", user, text, fix);
        } else if right.is_everything() {
            let text = format!("{role} may run any command as root through sudo, {password} ({place}): {GIVES_ROOT}");
            section.error("sudo-root", user, text, fix);
        } else {
            let text = format!(
                "{role} may run `{command}` as root {password} ({place}); many commands can start a shell, and \
                 restarting units bypasses the quorum"
            );
            section.warning("sudo-command", user, text, fix);
        }
    }
}

/// Reports each container or virtual machine manager whose socket `account` can connect to.
fn check_root_sockets(
    file_system: &FileSystemView,
    account: &Account,
    accounts: &Accounts,
    section: &mut ReportSection,
) {
    for socket in ROOT_SOCKETS {
        match file_system.steps(Path::new(socket)) {
            Ok(path_components) if accounts.reaches(account, &path_components, WRITE) => section.error(
                "root-socket",
                &account.name,
                format!("can connect to {socket} and start privileged containers: {GIVES_ROOT}"),
                format!(
                    "{}, and remove {} from the socket's group; or disable the socket",
                    permissions::change_advice(Path::new(socket), "only its owner and group need it", &["chmod 660"]),
                    account.name
                ),
            ),
            Ok(_) | Err(FileReadError::Absent) => {}
            // The user running `doctor` cannot inspect this socket, but the daemon's user might still reach it. So
            // report the check as skipped, not as passed.
            Err(error) => section.skipped("root-socket", &account.name, format!("{socket}: {error}")),
        }
    }
}

/// Warns of each polkit rule that names `account` or one of its supplementary groups.
fn check_polkit_rules(
    file_system: &FileSystemView,
    account: &Account,
    accounts: &Accounts,
    section: &mut ReportSection,
) {
    let groups = accounts.groups_of(account).filter(|group| group.gid != account.gid).map(|group| group.name.as_str());
    let names: Vec<_> = std::iter::once(account.name.as_str()).chain(groups).collect();
    for directory in POLKIT_RULE_DIRECTORIES {
        let files =
            section.present_or_record_skip("polkit-rules", directory, file_system.names(directory)).unwrap_or_default();
        for file in files.iter().filter(|file| file.ends_with(".rules")) {
            let path = format!("{directory}/{file}");
            let Some(rule) = section.present_or_record_skip("polkit-rules", &path, file_system.read(&path)) else {
                continue;
            };
            let is_quoted =
                |name: &&&str| ['"', '\''].iter().any(|quote| rule.contains(&format!("{quote}{name}{quote}")));
            let Some(name) = names.iter().find(is_quoted) else { continue };
            let what = if rule.contains("manage-units") { "units" } else { "system resources" };
            let text = format!("polkit rule {path} mentions `{name}` and may let it manage {what} without a quorum");
            let fix = format!("unless this is intended, keep a copy of {path} and remove `{name}` from it");
            section.warning("polkit-rule", &account.name, text, fix);
        }
    }
}

/// Whether a missing file is an error.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Presence {
    Required,
    Optional,
}

/// Checks that only root can change the zeta-bft binaries (`program` and `zeta-bft-root`), the unit files, and the
/// commands of repair steps, runbooks and pages.
pub fn check_files(
    file_system: &FileSystemView,
    settings: Option<&Settings>,
    program: &Path,
    unit_files: &[String],
    accounts: &Accounts,
    section: &mut ReportSection,
) {
    // Reports each user other than root who can replace `path`. `what` names the file in the message.
    let mut check_path = |what: &str, path: &str, id: &'static str, presence: Presence| {
        let path_components = file_system.steps(Path::new(path));
        if presence == Presence::Required && matches!(path_components, Err(FileReadError::Absent)) {
            let fix = format!("install it, or correct the path in {}", current_platform().configuration_name());
            return section.error("command-missing", path, format!("{what} does not exist"), fix);
        }

        let Some(mut path_components) = section.present_or_record_skip(id, path, path_components) else { return };
        // A masked unit or drop-in is a link to /dev/null, where writing changes nothing.
        path_components.retain(|step| step.path != Path::new("/dev/null"));
        for weakness in weaknesses_to_report(&path_components) {
            let writer = match weakness.writer {
                NonRootWriter::User(uid) => accounts.name_of(uid),
                NonRootWriter::Group(gid) => {
                    let members: Vec<_> = accounts.members_of(gid).map(|user| user.name.as_str()).collect();
                    let member_names = if members.is_empty() { "no members".to_owned() } else { members.join(", ") };
                    format!("group {} ({member_names})", accounts.group_name(gid))
                }
                NonRootWriter::Everybody => "every user".to_owned(),
            };

            let place = weakness.path.display();
            let text = format!("{writer} can replace {what} through {place}, and so run code with its privileges");
            let as_persona = if id == "rung-writable" && zeta_bft_host::ownership::is_legitimately_owned(&weakness) {
                "; or, in a persona's ladder, add user = \"persona\" to the step"
            } else {
                ""
            };
            section.error(id, path, text, weakness.fix() + as_persona);
        }
    };

    check_path("the zeta-bft binary", &program.display().to_string(), "program-writable", Presence::Optional);
    // Report `zeta-bft-root` only if its own owner or mode is unsafe, to avoid duplicate findings. The check of
    // `program` above already covers their shared parent directories, and the case where `zeta-bft-root` is a link to
    // `program`.
    let root_program = program.with_file_name("zeta-bft-root");
    if let Ok(file) = file_system.look(&root_program)
        && file.path != program
        && (file.uid != 0 || file.mode & 0o022 != 0)
    {
        check_path(
            "the zeta-bft-root binary",
            &root_program.display().to_string(),
            "program-writable",
            Presence::Optional,
        );
    }

    for directory in UNIT_DIRECTORIES {
        check_path("the unit directory", directory, "unit-writable", Presence::Optional);
    }
    for file in unit_files {
        check_path("this unit file", file, "unit-writable", Presence::Optional);
    }

    let Some(settings) = settings else { return };
    let mut commands = Vec::new();
    for (subject, policy) in &settings.policy.subjects {
        for (number, rung) in policy.ladder.iter().enumerate() {
            if let Action::Run { argv, .. } = &rung.action {
                commands.push((format!("step {} of {subject}", number + 1), &argv[..]));
            }
        }
    }
    for entry in &settings.runbooks {
        let name = &entry.runbook.name;
        for (key, argv) in [("check", &entry.check), ("run", &entry.run), ("undo", &entry.runbook.undo)] {
            // Collect the commands that a persona must not be able to replace. One that already runs as the persona is
            // exempt, since replacing it gains nothing. `check` is never exempt, because agents run it and a
            // replacement could read their keys.
            if !entry.as_persona || key == "check" {
                commands.push((format!("runbook {name} (`{key}`)"), arguments_to_check(argv)));
            }
        }
    }

    for (step, argv) in commands {
        for (index, word) in argv.iter().enumerate().filter(|(_, word)| word.starts_with('/')) {
            // Besides the program, check each argument that names an existing file, such as a script or a package to
            // install.
            let is_file = || file_system.look(Path::new(word)).is_ok_and(|info| info.kind == FileKind::File);
            if index == 0 || is_file() {
                let what = if index == 0 { "the command" } else { "a file" };
                let presence = if index == 0 { Presence::Required } else { Presence::Optional };
                check_path(&format!("{what} of {step}"), word, "rung-writable", presence);
            }
        }
    }

    if let Some(program) = settings.page.command.as_ref().and_then(|page| page.argv.first()) {
        check_path("the page command", program, "page-writable", Presence::Required);
    }
}

#[cfg(test)]
mod tests;
