//! Checks that personas can commit to their git checkouts. Two cases are checked: a persona whose ticks may fail over
//! to another persona's wrapper (see docs/posts.md), and a checkout shared by several users.
//!
//! git is never run, because a persona controls the checkout's configuration and `doctor` runs as root.

use crate::accounts::Accounts;
use crate::finding::Section;
use crate::tools;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use zeta_bft_config::Settings;
use zeta_bft_core::protocol::types::SubjectName;
use zeta_bft_host::ownership::{Kind, Node};
use zeta_bft_host::paths::Manager;
use zeta_bft_host::tools::systemctl::Properties;
use zeta_bft_host::users::Login;
use zeta_bft_posts::settings::PostsConfig;
use zeta_bft_settings::manual;
use zeta_bft_untrusted as untrusted;

const SETGID: u32 = 0o2000;
const GROUP_WRITE: u32 = 0o020;

fn fix() -> String {
    format!("follow \"Share a checkout\" in {}", manual::page("posts.md"))
}

/// The git checkout in which a wrapper runs its ticks, and the user that runs them.
struct Workplace {
    /// The top directory of the git checkout, if the member works in one.
    checkout: Option<PathBuf>,
    uid: Option<u32>,
    /// The output of `systemctl show` for the persona's wrapper unit. Empty under `zeta-bft up`.
    unit: Properties,
}

pub(super) async fn check(node: &Node, settings: &Settings, section: &mut Section) {
    let paths = &settings.paths;
    let mut places = BTreeMap::new();
    for (id, persona) in &settings.personas {
        let Some(subject) = settings.policy.subject(&SubjectName::wrapper(id)) else { continue };
        let unit = if Manager::of(paths) == Manager::Systemd {
            tools::show(&[&subject.unit], "WorkingDirectory,UMask,SupplementaryGroups,Group").await.unwrap_or_default()
        } else {
            Properties::default()
        };

        let of_unit = || match unit.get("WorkingDirectory")?.trim_start_matches(['!', '-']) {
            "~" => Some(Login::of(subject.uid?)?.home),
            dir => Some(dir.into()),
        };
        let dir = persona.working_dir.clone().or_else(of_unit).filter(|dir| dir.is_absolute());
        let checkout = dir.as_deref().and_then(enclosing_checkout);
        places.insert(id.as_str(), Workplace { checkout, uid: subject.uid, unit });
    }

    if let Some(posts) = &settings.posts {
        check_guests(posts, &places, section);
    }

    for (name, place) in &places {
        let Some(checkout) = &place.checkout else { continue };
        let is_shared = places.values().any(|other| other.checkout == place.checkout && other.uid != place.uid);
        let problems = if is_shared { sharing_problems(node, checkout, place).unwrap_or_default() } else { Vec::new() };
        if !problems.is_empty() {
            let text = format!("it shares {} with another user, but {}", shown(checkout), problems.join("; "));
            section.warning("checkout-not-shared", name, text, fix());
        }
    }
}

/// The top directory of the git checkout that `dir` is in.
pub(crate) fn enclosing_checkout(dir: &Path) -> Option<PathBuf> {
    dir.canonicalize().ok()?.ancestors().find(|dir| dir.join(".git").exists()).map(Path::to_owned)
}

fn check_guests(posts: &PostsConfig, places: &BTreeMap<&str, Workplace>, section: &mut Section) {
    let describe = |place: &Workplace| place.checkout.as_deref().map_or_else(|| "no checkout".to_owned(), shown);
    for persona in &posts.plan.personas {
        let Some(home) = places.get(persona.name.as_str()) else { continue };
        for host in persona.placements.iter().map(|placement| placement.member.as_str()) {
            if let Some(away) = places.get(host).filter(|away| away.checkout != home.checkout) {
                let text = format!("it works in {}, but as a guest of {host} in {}", describe(home), describe(away));
                section.warning("checkout-differs", &persona.name, text, fix());
            }
        }
    }
}

/// Checks that the user of `place` can share the git `checkout` with other users. It must be able to commit, and the
/// others must be able to write the files that it creates. Returns the problems, or `None` if the check cannot run.
fn sharing_problems(node: &Node, checkout: &Path, place: &Workplace) -> Option<Vec<String>> {
    let uid = place.uid?;
    let mut accounts = Accounts::of(node).ok()?;
    accounts.ask_for_uid(uid);
    let user = accounts.user_of(uid)?;
    let groups = ["Group", "SupplementaryGroups"].into_iter().filter_map(|key| place.unit.get(key));
    let accounts = accounts.joined(&user.name, groups.flat_map(str::split_whitespace));
    let top = node.look(checkout).ok()?;
    let git = [".git", ".git/objects", ".git/refs"].into_iter().filter_map(|dir| node.look(&checkout.join(dir)).ok());
    let dirs: Vec<_> = [top].into_iter().chain(git.filter(|info| info.kind == Kind::Folder)).collect();

    let mut problems = Vec::new();
    if let Some(dir) = dirs.iter().find(|dir| !accounts.reaches(user, &node.steps(&dir.path).unwrap_or_default(), 7)) {
        problems.push(format!("{} cannot write to {}", user.name, shown(&dir.path)));
    }
    if let Some(dir) = dirs.iter().find(|dir| dir.mode & SETGID == 0 && dir.gid != user.gid) {
        problems.push(format!("{} lacks the setgid bit", shown(&dir.path)));
    }
    let umask = place.unit.get("UMask").and_then(|text| u32::from_str_radix(text, 8).ok());
    if let Some(umask) = umask.filter(|umask| umask & GROUP_WRITE != 0) {
        problems.push(format!("its UMask={umask:04o} makes its files read-only for the others"));
    }
    let own =
        Login::of(uid).into_iter().flat_map(|login| [".gitconfig", ".config/git/config"].map(|f| login.home.join(f)));
    let mut configs = own.chain([PathBuf::from("/etc/gitconfig")]).filter_map(|file| node.read(file).ok());
    if dirs.iter().take(2).any(|dir| dir.uid != uid) && !configs.any(|text| lists_as_safe(&text, checkout)) {
        problems.push("it is not in git's safe.directory, so git reports \"dubious ownership\"".to_owned());
    }
    Some(problems)
}

/// Whether a git configuration file has a `safe.directory` for `checkout`. Includes are not followed.
fn lists_as_safe(config: &str, checkout: &Path) -> bool {
    let entries = config.lines().filter_map(|line| line.split_once('=')).filter(|(key, _)| key.trim() == "directory");
    entries.map(|(_, value)| value.trim().trim_matches('"')).any(|value| {
        value == "*"
            || Path::new(value) == checkout
            || value.strip_suffix("/*").is_some_and(|top| checkout.starts_with(top))
    })
}

fn shown(path: &Path) -> String {
    untrusted::line(&path.to_string_lossy())
}
