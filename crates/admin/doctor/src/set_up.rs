//! Checks that the configuration, roster, keys and journal exist, match each other, and have safe owners and modes.

use super::accounts::{Accounts, DaemonRole, DaemonUsers};
use super::finding::{CheckGroup, IF_ONLY_OURS, IF_UNALTERED, ReportSection};
use super::{offline_key, tcp};
use std::collections::BTreeMap;
use std::io::{self, Read as _};
use std::path::Path;
use zeta_bft_change as change;
use zeta_bft_config::{self as config, ConfigError, Settings, roster};
use zeta_bft_core::protocol::roster::Roster;
use zeta_bft_core::protocol::types::PublicKey;
use zeta_bft_core::wire::Proto;
use zeta_bft_host::ownership::{FileKind, FileSystemView};
use zeta_bft_host::paths::{Paths, ServiceManager, last_valid_config_path};
use zeta_bft_host::{clock, files, permissions};
use zeta_bft_journal as journal;
use zeta_bft_journal::reader::{ReadError, RecordReader};
use zeta_bft_net::keys::{self, KeyFileError};
use zeta_bft_settings::platform::current_platform;
use zeta_bft_settings::toml_source;
use zeta_bft_untrusted as untrusted;

/// The section for a configuration that could not be loaded.
pub(crate) fn report_load_error(error: &ConfigError) -> ReportSection {
    let mut section = ReportSection::new(CheckGroup::Configuration);
    let text = match (error, std::error::Error::source(error)) {
        // Use the one-line form, because a finding is one line. `check-config` shows the file excerpt.
        (ConfigError::Written(complaint), _) => toml_source::one_line_message(complaint),
        (_, Some(cause)) if !error.to_string().contains(&cause.to_string()) => format!("{error}: {cause}"),
        _ => error.to_string(),
    };

    match error {
        ConfigError::Unreadable { source, .. } if source.kind() == io::ErrorKind::PermissionDenied => {
            section.skipped("config-unread", "node.toml", text);
        }
        ConfigError::Unreadable { source, .. } if source.kind() == io::ErrorKind::NotFound => {
            section.error("config-missing", "node.toml", text, "run `zeta-bft init` to create a configuration");
        }
        ConfigError::Insecure { path, .. } => {
            section.error(
                "config-insecure",
                &path.display().to_string(),
                format!("{text}; this file controls what runs as root"),
                permissions::change_advice(path, IF_UNALTERED, &["chown root", "chmod go-w"]),
            );
        }
        _ => section.error("config-bad", "node.toml", text, "correct the file and run `zeta-bft check-config`"),
    }
    section
}

/// Checks the permissions of the configuration files. Also checks the roster, the keys and the journal. Both `doctor`
/// and `check-config` report these findings.
pub fn check(file_system: &FileSystemView, settings: &Settings) -> ReportSection {
    let paths = &settings.paths;
    let mut section = ReportSection::new(CheckGroup::Configuration);
    if ServiceManager::for_paths(paths) == ServiceManager::Systemd {
        check_world_readable(file_system, paths, &mut section);
        if paths.roster().exists()
            && let Err(error) = config::check_owned_by_root(&paths.roster())
        {
            let fix = permissions::change_advice(&paths.roster(), IF_UNALTERED, &["chown root", "chmod 644"]);
            section.error("roster-insecure", "roster", error.to_string(), fix);
        }
    }

    let roster = roster::load(&paths.roster(), &Proto);
    match &roster {
        Ok(roster) => check_roster(roster, settings, &mut section),
        Err(error) => {
            let fix = "restore it from a backup; on a new node, run `zeta-bft init`";
            section.error("roster-bad", "roster", error.to_string(), fix);
        }
    }

    let roster = roster.ok();
    check_keys(settings, roster.as_deref(), &mut section);
    let power = "it can sign a roster with different voters";
    offline_key::warn_if_on_node("operator-key", "operator", &paths.operator_key(), power, &mut section);
    tcp::check(settings, roster.as_deref(), clock::since_unix_epoch().as_secs(), &mut section);
    check_journal(&paths.journal(), &mut section);

    let epoch = roster.map_or_else(String::new, |roster| format!("roster {}, ", roster.epoch()));
    let personas = settings.personas.len();
    section.summed_up(format!("node {}: {epoch}{} keys and the journal are valid", settings.node, personas + 1))
}

/// Checks that the signed roster agrees with the configured personas, and with `f` and `q`.
fn check_roster(roster: &Roster, settings: &Settings, section: &mut ReportSection) {
    if let Err(error) = roster::check_matches_settings(roster, settings) {
        let fix = format!(
            "correct {}, or run `zeta-bft apply` if the personas changed",
            current_platform().configuration_name()
        );
        // It is only a warning if the daemons still load this configuration, counting the persona as an absent voter.
        let is_in_force =
            roster::absent_voters(roster, settings).is_ok() && config::fallback::find_fault(&settings.paths).is_none();
        if is_in_force && ServiceManager::for_paths(&settings.paths) == ServiceManager::Systemd {
            section.warning("roster-absent", "roster", format!("{error}. Until then it is an absent voter"), fix);
        } else {
            section.error("roster-misfit", "roster", error.to_string(), fix);
        }
    }

    let f = settings.f as usize;
    let q = settings.q as usize;
    if (roster.f(), roster.q()) != (f, q) {
        let counts = format!("the signed roster's f = {}, q = {} apply", roster.f(), roster.q());
        let text = format!("{counts}, not f = {f}, q = {q} from {}", current_platform().configuration_name());
        let fix =
            format!("set the roster's values in {}, or run `zeta-bft apply`", current_platform().configuration_name());
        section.warning("roster-counts", "roster", text, fix);
    }
}

/// Reports an error if the directory that holds the last valid configuration is missing. The executor saves that copy,
/// but its sandbox does not let it create the directory.
pub(super) fn check_fallback_directory(paths: &Paths, section: &mut ReportSection) {
    if let Some(directory) = last_valid_config_path(paths).parent().filter(|directory| !directory.exists()) {
        let text = "the directory is missing, so the last valid configuration is not saved and an invalid edit would stop the daemons";
        let fix = "systemd-tmpfiles --create; systemctl restart zeta-bft-hand.service";
        section.error("copy-missing", &directory.display().to_string(), text, fix);
    }
}

/// Warns if a `zeta-bft mode`, `apply`, `member` or `rotate-key` command was started but has not finished.
pub(super) fn check_unfinished_change(paths: &Paths, section: &mut ReportSection) {
    // Ignore a read error. The change record is in the keys directory, and `check_keys` already reports if the caller
    // cannot read that directory.
    if let Ok(Some(command)) = change::unfinished_command(paths) {
        let command = untrusted::safe_line(&command);
        let text = format!("`zeta-bft {command}` has not finished");
        section.warning("change-unfinished", "node", text, "unless it is still running, run it again");
    }
}

/// Checks that the configuration and roster are world-readable, as the unprivileged daemons require. They may not be if
/// root wrote them under a strict umask.
fn check_world_readable(file_system: &FileSystemView, paths: &Paths, section: &mut ReportSection) {
    let conf_d = paths.conf_d();
    let fragments = file_system.names(&conf_d).unwrap_or_default().into_iter().map(|name| conf_d.join(name));
    let mut required_paths = vec![paths.config().to_owned(), paths.node_toml(), conf_d.clone(), paths.roster()];
    required_paths.push(config::ports::offsets_file(paths));
    required_paths.extend(fragments.filter(|path| config::is_fragment(path)));
    for path in required_paths {
        // Skip a missing or inaccessible file, because other checks report it.
        let Ok(info) = file_system.look(&path) else { continue };
        let (needed_bits, grant) = if info.kind == FileKind::Folder { (0o005, "o+rx") } else { (0o004, "o+r") };
        if info.mode & needed_bits != needed_bits {
            let path_text = path.display().to_string();
            let text = format!(
                "{path_text} has mode {:04o}: the daemons do not run as root, so they cannot read it and will not start",
                info.mode
            );
            let fix = permissions::change_advice(&path, "it holds no secret", &[&format!("chmod {grant}")]);
            section.error("unreadable", &path_text, text, fix);
        }
    }
}

/// Checks that the warden and each persona have a usable key of their own, and that it is the one in the roster.
fn check_keys(settings: &Settings, roster: Option<&Roster>, section: &mut ReportSection) {
    let paths = &settings.paths;
    let warden = ("the warden".to_owned(), paths.warden_key(), roster.map(|roster| roster.statement().warden));
    let personas = settings.personas.keys().map(|persona| {
        let key_in_roster = roster.and_then(|roster| roster.member(persona)).map(|member| member.key);
        (persona.to_string(), paths.persona_key(persona), key_in_roster)
    });

    let mut holders: BTreeMap<PublicKey, String> = BTreeMap::new();
    for (holder, path, key_in_roster) in [warden].into_iter().chain(personas) {
        let file = path.display().to_string();
        let public = match keys::load(&path) {
            Ok(key) => key.public(),
            Err(KeyFileError::Io { source, .. }) if source.kind() == io::ErrorKind::PermissionDenied => {
                let why = format!("the key of {holder} was not checked: run as root to read it");
                section.skipped("key-unread", &file, why);
                continue;
            }
            Err(error) => {
                let fix = if let KeyFileError::Exposed { path, .. } = &error {
                    let restrict = permissions::change_advice(path, IF_ONLY_OURS, &["chmod 600"]);
                    format!("{restrict}; if it may have been read, replace it with `zeta-bft rotate-key`")
                } else if roster.is_some() && key_in_roster.is_none() {
                    format!("run `zeta-bft apply`, which adds {holder} to the roster with a new key")
                } else {
                    "restore it from a backup, or replace it with `zeta-bft rotate-key`".to_owned()
                };
                section.error("key-bad", &file, error.to_string(), fix);
                continue;
            }
        };

        if let Some(key_in_roster) = key_in_roster.filter(|key_in_roster| *key_in_roster != public) {
            let text = format!("{file} has public key {public}, but the roster lists {key_in_roster} for {holder}");
            section.error(
                "key-misfit",
                &file,
                text,
                "restore the key, or put this one in the roster with `zeta-bft apply`",
            );
        }

        if let Some(first) = holders.insert(public, holder.clone()) {
            let text = format!("{first} and {holder} share a key; each needs its own");
            section.error("key-shared", &file, text, "replace one of them with `zeta-bft rotate-key`");
        }
    }
}

/// Reports a warden's journal that is missing, unreadable or damaged.
fn check_journal(path: &Path, section: &mut ReportSection) {
    let file = path.display().to_string();
    let restore_advice = "move it aside and restore it from a backup. Without one, stop the committee, move the journal, the \
         roster and the warden's key away, and run `zeta-bft init` (or `zeta-bft up`); that resets budgets, holds and \
         quarantines";

    // Do not follow links, and limit the size of the read, because the unprivileged warden owns the journal's
    // directory.
    let find_damage = |opened: std::fs::File| match RecordReader::new(opened.take(journal::MAX_FILE + 1)).last() {
        Some(Err(ReadError::Damaged(damage))) => Ok(Some(damage)),
        Some(Err(ReadError::Io(error))) => Err(error),
        Some(Ok(_)) | None => Ok(None),
    };
    match files::open_no_follow(path).and_then(find_damage) {
        Ok(None) => {}
        Ok(Some(damage)) => {
            let text = format!("the journal {file} is damaged {damage}; repairs are halted until it is restored");
            section.error("journal-damaged", &file, text, restore_advice);
        }
        Err(error) if error.kind() == io::ErrorKind::PermissionDenied => {
            section.skipped("journal-unread", &file, "the journal was not checked: run as root to read it");
        }
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            let text = journal::JournalError::Missing { path: path.into() }.to_string();
            let fix = "do not restart the warden, which may still have it open; `zeta-bft status` says what to run";
            section.error("journal-missing", &file, text, fix);
        }
        Err(error) => {
            let text = format!("cannot read the journal {file}: {error}");
            section.error("journal-unreadable", &file, text, "check `journalctl -k` for disk errors");
        }
    }
}

/// Checks the owners and modes of an installed node's directories and keys. This does not apply with `--dir`, where one
/// user owns every file.
pub(crate) fn check_owners(
    file_system: &FileSystemView,
    paths: &Paths,
    daemon_users: &DaemonUsers,
    accounts: &Accounts,
    section: &mut ReportSection,
) {
    let warden = daemon_users.account(&DaemonRole::Warden, accounts).map(|account| account.uid);
    let journal = paths.journal();
    // Each entry is a path, the uid that must own it, and the mode bits that must not be set.
    let mut requirements = vec![(paths.config().to_owned(), Some(0), 0o022), (paths.keys(), Some(0), 0o077)];
    requirements.push((paths.state().to_owned(), Some(0), 0o022));
    // The owner of the journal and its directory is checked only if the warden's user exists.
    requirements.extend(journal.parent().map(|directory| (directory.to_owned(), warden, 0o077)));
    requirements.push((journal.clone(), warden, 0o077));

    // `env` holds the environment files of the personas' CLIs, which are as secret as the keys.
    for directory in [paths.keys(), paths.config().join("env")] {
        let names =
            section.present_or_record_skip("owners", &directory.display().to_string(), file_system.names(&directory));
        requirements.extend(names.iter().flatten().map(|name| (directory.join(name), Some(0), 0o077)));
    }

    for (path, owner, forbidden_bits) in requirements {
        let path_text = path.display().to_string();
        // Other checks report missing files.
        let Some(info) = section.present_or_record_skip("owners", &path_text, file_system.look(&path)) else {
            continue;
        };

        if let Some(owner) = owner.filter(|owner| *owner != info.uid) {
            let actual_owner = accounts.name_of(info.uid);
            let expected_owner = accounts.name_of(owner);
            let text = format!("owned by {actual_owner} instead of {expected_owner}: {}", exposure_risk(&path, paths));
            let fix = permissions::change_advice(&path, IF_UNALTERED, &[&format!("chown {expected_owner}")]);
            section.error("owner", &path_text, text, fix);
        }

        if info.mode & forbidden_bits != 0 {
            let access = if info.mode & forbidden_bits & 0o022 != 0 { "write" } else { "read" };
            let text = format!("mode {:04o} lets other users {access} it: {}", info.mode, exposure_risk(&path, paths));
            let mode = match (forbidden_bits, info.kind) {
                (0o022, _) => "755",
                (_, FileKind::Folder) => "700",
                _ => "600",
            };
            let fix = permissions::change_advice(&path, IF_ONLY_OURS, &[&format!("chmod {mode}")]);
            section.error("mode", &path_text, text, fix);
        }
    }
}

/// Explains why other users must not have access to `path`.
fn exposure_risk(path: &Path, paths: &Paths) -> &'static str {
    if path.starts_with(paths.keys()) {
        "a key lets its holder sign as that daemon"
    } else if path.starts_with(paths.config().join("env")) {
        "it contains the persona's vendor credentials"
    } else if path.starts_with(paths.config()) {
        "these files control what runs as root"
    } else {
        "only the warden may access the journal of repairs"
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::finding::FindingLevel;
    use zeta_bft_config::default_up_toml;
    use zeta_bft_host::ownership::fixture::Tree;
    use zeta_bft_setup as setup;

    #[derive(Debug)]
    struct Findings {
        errors: Vec<String>,
        notes: Vec<String>,
    }

    fn findings(spoil: impl FnOnce(&Paths)) -> Findings {
        let dir = tempfile::tempdir().unwrap();
        let paths = Paths::below(dir.path());
        let made = setup::initialise(&paths, &default_up_toml(false)).unwrap();
        spoil(&paths);
        let section = check(&FileSystemView::this(), &made.settings);
        let place = dir.path().display().to_string();
        let texts = |error: bool| {
            let wanted = section.findings.iter().filter(|finding| (finding.level == FindingLevel::Error) == error);
            wanted.map(|finding| finding.text.replace(&place, "DIR")).collect()
        };
        Findings { errors: texts(true), notes: texts(false) }
    }

    #[test]
    fn a_fresh_setup_only_warns_about_the_operator_key() {
        let found = findings(|_| {});
        assert_eq!(found.errors, [""; 0]);
        assert_eq!(found.notes, ["the operator key DIR/etc/keys/operator.pem is still on this node"]);
    }

    #[test]
    fn two_personas_with_one_key_are_reported_as_sharing_it_and_as_not_matching_the_roster() {
        let found = findings(|paths| {
            std::fs::copy(paths.keys().join("otto.pem"), paths.keys().join("vera.pem")).unwrap();
        });
        assert!(found.errors[0].starts_with("DIR/etc/keys/vera.pem has public key "), "{:?}", found.errors);
        assert_eq!(found.errors[1], "otto and vera share a key; each needs its own");
    }

    #[test]
    fn a_key_that_others_can_read_and_a_missing_journal_or_roster_are_found() {
        let found = findings(|paths| {
            use std::os::unix::fs::PermissionsExt as _;
            let open = std::fs::Permissions::from_mode(0o644);
            std::fs::set_permissions(paths.warden_key(), open).unwrap();
            std::fs::remove_file(paths.journal()).unwrap();
            std::fs::remove_file(paths.roster()).unwrap();
        });
        assert_eq!(found.errors[0], "roster DIR/etc/roster not found: run `zeta-bft init` to create it");
        assert!(
            found.errors[1].contains("other users can access key file DIR/etc/keys/warden.pem"),
            "{:?}",
            found.errors
        );
        assert!(
            found.errors[2].starts_with("the journal DIR/state/warden/warden.journal is missing"),
            "{:?}",
            found.errors
        );
    }

    #[test]
    fn a_damaged_journal_is_found_and_left_as_it_is() {
        let found = findings(|paths| std::fs::write(paths.journal(), b"not a journal").unwrap());
        assert!(
            found.errors[0].starts_with("the journal DIR/state/warden/warden.journal is damaged at byte 0"),
            "{:?}",
            found.errors
        );
    }

    #[test]
    fn a_configuration_that_only_root_can_read_is_an_error() {
        let dir = tempfile::tempdir().unwrap();
        let mut settings = setup::initialise(&Paths::below(dir.path()), &default_up_toml(false)).unwrap().settings;
        settings.paths = Paths::system();
        let fixes = |tree: &Tree| -> Vec<_> {
            let found = check(&tree.node(), &settings).findings.into_iter();
            found
                .filter(|finding| finding.id == "unreadable")
                .map(|finding| (finding.level, finding.command().unwrap()))
                .collect()
        };

        let directory = "/etc/zeta-bft/conf.d";
        let fragment = "/etc/zeta-bft/conf.d/x.toml";
        // A hidden file, such as an editor's, is not part of the configuration.
        let tree = node().file(fragment, "").file("/etc/zeta-bft/conf.d/.x.toml", "");
        let tree = tree.mode("/etc/zeta-bft/conf.d/.x.toml", 0o600);
        assert_eq!(fixes(&tree), []);

        let tree = tree.mode(fragment, 0o640);
        assert_eq!(fixes(&tree), [(FindingLevel::Error, format!("chmod o+r {fragment}"))]);

        let tree = tree.mode(fragment, 0o644).mode(directory, 0o750);
        assert_eq!(fixes(&tree), [(FindingLevel::Error, format!("chmod o+rx {directory}"))]);

        let tree = tree.mode(directory, 0o755).file("/etc/zeta-bft/roster", "").mode("/etc/zeta-bft/roster", 0o600);
        let tree = tree.mode("/etc/zeta-bft/node.toml", 0o640);
        let files =
            ["node.toml", "roster"].map(|name| (FindingLevel::Error, format!("chmod o+r /etc/zeta-bft/{name}")));
        assert_eq!(fixes(&tree), files);
    }

    const WARDEN: &str = "zeta-bft-warden:x:900:900\n";

    fn node() -> Tree {
        Tree::new()
            .file("/etc/zeta-bft/node.toml", "")
            .directory("/etc/zeta-bft/keys")
            .mode("/etc/zeta-bft/keys", 0o700)
            .file("/etc/zeta-bft/keys/otto.pem", "")
            .mode("/etc/zeta-bft/keys/otto.pem", 0o600)
            .file("/var/lib/zeta-bft/warden/warden.journal", "")
            .mode("/var/lib/zeta-bft/warden/warden.journal", 0o600)
            .mode("/var/lib/zeta-bft/warden", 0o700)
            .owner("/var/lib/zeta-bft/warden", 900, 900)
            .owner("/var/lib/zeta-bft/warden/warden.journal", 900, 900)
    }

    fn owners(tree: &Tree) -> Vec<(&'static str, String, Option<String>)> {
        let mut section = ReportSection::new(CheckGroup::Configuration);
        let cast = DaemonUsers { names: BTreeMap::from([(DaemonRole::Warden, "zeta-bft-warden".to_owned())]) };
        let accounts = Accounts::parse(&format!("root:x:0:0\n{WARDEN}"), "");
        check_owners(&tree.node(), &Paths::system(), &cast, &accounts, &mut section);
        section.findings.into_iter().map(|finding| (finding.id, finding.subject.clone(), finding.command())).collect()
    }

    #[test]
    fn correct_owners_and_modes_have_no_findings() {
        assert_eq!(owners(&node()), []);
    }

    #[test]
    fn directories_and_keys_with_the_wrong_owner_or_mode_are_errors() {
        let found = owners(&node().mode("/etc/zeta-bft/keys", 0o750));
        assert_eq!(found, [("mode", "/etc/zeta-bft/keys".into(), Some("chmod 700 /etc/zeta-bft/keys".into()))]);
        let key = "/etc/zeta-bft/keys/otto.pem";
        assert_eq!(owners(&node().mode(key, 0o640)), [("mode", key.into(), Some(format!("chmod 600 {key}")))]);
        assert_eq!(owners(&node().owner(key, 900, 900)), [("owner", key.into(), Some(format!("chown root {key}")))]);
        let found = owners(&node().mode("/etc/zeta-bft", 0o777));
        assert_eq!(found, [("mode", "/etc/zeta-bft".into(), Some("chmod 755 /etc/zeta-bft".into()))]);
    }

    #[test]
    fn a_journal_that_is_not_private_to_the_warden_is_an_error() {
        let journal = "/var/lib/zeta-bft/warden/warden.journal";
        let found = owners(&node().owner(journal, 0, 0));
        assert_eq!(found, [("owner", journal.into(), Some(format!("chown zeta-bft-warden {journal}")))]);
        let directory = "/var/lib/zeta-bft/warden";
        assert_eq!(
            owners(&node().mode(directory, 0o755)),
            [("mode", directory.into(), Some(format!("chmod 700 {directory}")))]
        );
    }

    #[test]
    fn a_missing_configuration_is_an_error_and_an_unreadable_one_is_skipped() {
        let error = |kind: io::ErrorKind| {
            let error = ConfigError::Unreadable { path: "/etc/zeta-bft/node.toml".into(), source: kind.into() };
            let section = report_load_error(&error);
            (section.findings[0].id, section.level())
        };
        assert_eq!(error(io::ErrorKind::NotFound), ("config-missing", FindingLevel::Error));
        assert_eq!(error(io::ErrorKind::PermissionDenied), ("config-unread", FindingLevel::Skipped));
    }
}
