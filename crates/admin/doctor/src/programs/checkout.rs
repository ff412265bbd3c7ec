//! Checks that personas can commit to their git checkouts. Two cases are checked: a persona whose ticks may fail over
//! to another persona's wrapper (see docs/posts.md), and a checkout shared by several users.
//!
//! git is never run, because a persona controls the checkout's configuration and `doctor` runs as root.

use crate::accounts::{Accounts, EXECUTE, READ, WRITE};
use crate::finding::ReportSection;
use crate::tools;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use zeta_bft_config::Settings;
use zeta_bft_core::protocol::types::SubjectName;
use zeta_bft_host::ownership::{FileKind, FileSystemView};
use zeta_bft_host::paths::ServiceManager;
use zeta_bft_host::tools::systemctl::ShownProperties;
use zeta_bft_host::users::PasswdEntry;
use zeta_bft_posts::settings::PostsConfig;
use zeta_bft_settings::manual;
use zeta_bft_untrusted as untrusted;

const SETGID: u32 = 0o2000;
const GROUP_WRITE: u32 = 0o020;

fn sharing_advice() -> String {
    format!("follow \"Share a checkout\" in {}", manual::page_path("posts.md"))
}

/// The git checkout in which a wrapper runs its ticks, and the user that runs them.
struct PersonaCheckout {
    /// The top directory of the git checkout, if the member works in one.
    checkout: Option<PathBuf>,
    uid: Option<u32>,
    /// The output of `systemctl show` for the persona's wrapper unit. Empty under `zeta-bft up`.
    unit_properties: ShownProperties,
}

/// Finds each persona's git checkout. Warns if a failover would move a persona to another checkout, or if users share a
/// checkout that is not set up for sharing.
pub(super) async fn check(file_system: &FileSystemView, settings: &Settings, section: &mut ReportSection) {
    let paths = &settings.paths;
    let mut checkouts_by_persona = BTreeMap::new();
    for (id, persona) in &settings.personas {
        let Some(subject) = settings.policy.subject(&SubjectName::wrapper(id)) else { continue };
        let unit = if ServiceManager::for_paths(paths) == ServiceManager::Systemd {
            tools::systemctl_show(&[&subject.unit], "WorkingDirectory,UMask,SupplementaryGroups,Group")
                .await
                .unwrap_or_default()
        } else {
            ShownProperties::default()
        };

        let unit_directory = || match unit.get("WorkingDirectory")?.trim_start_matches(['!', '-']) {
            "~" => Some(PasswdEntry::for_uid(subject.uid?)?.home),
            dir => Some(dir.into()),
        };
        let dir = persona.working_dir.clone().or_else(unit_directory).filter(|dir| dir.is_absolute());
        let checkout = dir.as_deref().and_then(enclosing_checkout);
        checkouts_by_persona.insert(id.as_str(), PersonaCheckout { checkout, uid: subject.uid, unit_properties: unit });
    }

    if let Some(posts) = &settings.posts {
        check_guest_checkouts(posts, &checkouts_by_persona, section);
    }

    for (name, persona_checkout) in &checkouts_by_persona {
        let Some(checkout) = &persona_checkout.checkout else { continue };
        let is_shared = checkouts_by_persona
            .values()
            .any(|other| other.checkout == persona_checkout.checkout && other.uid != persona_checkout.uid);
        if !is_shared {
            continue;
        }

        let problems = sharing_problems(file_system, checkout, persona_checkout).unwrap_or_default();
        if !problems.is_empty() {
            let text = format!("it shares {} with another user, but {}", display_path(checkout), problems.join("; "));
            section.warning("checkout-not-shared", name, text, sharing_advice());
        }
    }
}

/// The top directory of the git checkout that `dir` is in.
pub(crate) fn enclosing_checkout(dir: &Path) -> Option<PathBuf> {
    dir.canonicalize().ok()?.ancestors().find(|dir| dir.join(".git").exists()).map(Path::to_owned)
}

/// Warns if a persona would work in a different checkout when its tick fails over to another persona's wrapper.
fn check_guest_checkouts(
    posts: &PostsConfig,
    checkouts_by_persona: &BTreeMap<&str, PersonaCheckout>,
    section: &mut ReportSection,
) {
    let describe = |persona_checkout: &PersonaCheckout| {
        persona_checkout.checkout.as_deref().map_or_else(|| "no checkout".to_owned(), display_path)
    };
    for persona in &posts.plan.personas {
        let Some(own_checkout) = checkouts_by_persona.get(persona.name.as_str()) else { continue };
        for host in persona.placements.iter().map(|placement| placement.member.as_str()) {
            if let Some(host_checkout) =
                checkouts_by_persona.get(host).filter(|host_checkout| host_checkout.checkout != own_checkout.checkout)
            {
                let text = format!(
                    "it works in {}, but as a guest of {host} in {}",
                    describe(own_checkout),
                    describe(host_checkout)
                );
                section.warning("checkout-differs", &persona.name, text, sharing_advice());
            }
        }
    }
}

/// Checks that the user of `persona_checkout` can share the git `checkout` with other users. It must be able to commit,
/// and the others must be able to write the files that it creates. Returns the problems, or `None` if the check cannot
/// run.
fn sharing_problems(
    file_system: &FileSystemView,
    checkout: &Path,
    persona_checkout: &PersonaCheckout,
) -> Option<Vec<String>> {
    let uid = persona_checkout.uid?;
    let mut accounts = Accounts::read(file_system).ok()?;
    accounts.ask_for_uid(uid);
    let user = accounts.user_of(uid)?;
    let groups =
        ["Group", "SupplementaryGroups"].into_iter().filter_map(|key| persona_checkout.unit_properties.get(key));
    let accounts = accounts.joined(&user.name, groups.flat_map(str::split_whitespace));

    let top = file_system.look(checkout).ok()?;
    let git =
        [".git", ".git/objects", ".git/refs"].into_iter().filter_map(|dir| file_system.look(&checkout.join(dir)).ok());
    let dirs: Vec<_> = [top].into_iter().chain(git.filter(|info| info.kind == FileKind::Folder)).collect();

    let mut problems = Vec::new();
    if let Some(dir) = dirs
        .iter()
        .find(|dir| !accounts.reaches(user, &file_system.steps(&dir.path).unwrap_or_default(), READ | WRITE | EXECUTE))
    {
        problems.push(format!("{} cannot write to {}", user.name, display_path(&dir.path)));
    }
    if let Some(dir) = dirs.iter().find(|dir| dir.mode & SETGID == 0 && dir.gid != user.gid) {
        problems.push(format!("{} lacks the setgid bit", display_path(&dir.path)));
    }

    let umask = persona_checkout.unit_properties.get("UMask").and_then(|text| u32::from_str_radix(text, 8).ok());
    if let Some(umask) = umask.filter(|umask| umask & GROUP_WRITE != 0) {
        problems.push(format!("its UMask={umask:04o} makes its files read-only for the others"));
    }

    let user_configs = PasswdEntry::for_uid(uid)
        .into_iter()
        .flat_map(|login| [".gitconfig", ".config/git/config"].map(|f| login.home.join(f)));
    let mut configs =
        user_configs.chain([PathBuf::from("/etc/gitconfig")]).filter_map(|file| file_system.read(file).ok());
    // git looks at the owners of the top directory and of `.git`.
    let has_other_owner = dirs.iter().take(2).any(|dir| dir.uid != uid);
    if has_other_owner && !configs.any(|text| lists_safe_directory(&text, checkout)) {
        problems.push("it is not in git's safe.directory, so git reports \"dubious ownership\"".to_owned());
    }
    Some(problems)
}

/// Whether a git configuration file has a `safe.directory` for `checkout`. Includes are not followed.
fn lists_safe_directory(config: &str, checkout: &Path) -> bool {
    let entries = config.lines().filter_map(|line| line.split_once('=')).filter(|(key, _)| key.trim() == "directory");
    entries.map(|(_, value)| value.trim().trim_matches('"')).any(|value| {
        value == "*"
            || Path::new(value) == checkout
            || value.strip_suffix("/*").is_some_and(|top| checkout.starts_with(top))
    })
}

fn display_path(path: &Path) -> String {
    untrusted::safe_line(&path.to_string_lossy())
}
