//! A parser for sudoers files, kept only because earlier releases exported it. `doctor` itself runs `sudo -l`.
//!
//! When in doubt, the parser assumes that the user has the right: every host list matches, and exclusions (`!user`) are
//! ignored. Names that cannot be resolved, such as netgroups, are reported as unchecked.

pub use zeta_bft_doctor::sudoers::{SudoRight, SudoRights, of_sudo};

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use zeta_bft_doctor::sudoers::{push_commands, split_unescaped};
use zeta_bft_host::ownership::{FileReadError, FileSystemView};

const MAIN: &str = "/etc/sudoers";
/// The maximum number of files to read, in case includes form a cycle.
const MAX_FILES: usize = 200;

/// Reads a user's rights from the sudoers files.
///
/// # Errors
/// [`FileReadError`] if `/etc/sudoers` exists and cannot be read.
pub fn of_files(
    node: &FileSystemView,
    user: &str,
    uid: u32,
    groups: &BTreeSet<String>,
    gids: &BTreeSet<u32>,
) -> Result<SudoRights, FileReadError> {
    let mut found = SudoRights::default();
    let lines = match read_all(node, &mut found) {
        Err(FileReadError::Absent) => return Ok(found),
        lines => lines?,
    };

    let aliases = aliases(&lines);
    let account = Account { user, uid, groups, gids, aliases: &aliases };
    for (place, line) in &lines {
        let Some((users, specs)) = users_and_specs(line) else { continue };
        match account.is_named(users, 0) {
            Ok(false) => {}
            Err(part) => found.unread.push(format!("{place}: whether `{part}` means {user} is not known")),
            Ok(true) => {
                for spec in split_unescaped(specs, ':').iter().fold(Vec::<String>::new(), join_tags) {
                    // Each entry has the form `HOSTS = COMMANDS`. One without `=` is malformed and grants nothing.
                    if let Some((_, commands)) = spec.split_once('=') {
                        push_commands(&mut found.rights, place, "", commands);
                    }
                }
            }
        }
    }
    Ok(found)
}

/// In sudoers, `:` separates `host = commands` lists, but also occurs in `NOPASSWD:` and `(user:group)`. The caller
/// splits at every colon. This joins `part` back onto the previous list, unless it starts with `host =`.
fn join_tags(mut specs: Vec<String>, part: &&str) -> Vec<String> {
    let begins = part.split_once('=').is_some_and(|(hosts, _)| {
        !hosts.contains(['(', ')', '/'])
            && !hosts.trim().is_empty()
            && hosts.split(',').all(|h| h.split_whitespace().count() == 1)
    });
    match specs.last_mut() {
        Some(last) if !begins => {
            last.push(':');
            last.push_str(part);
        }
        _ => specs.push((*part).to_owned()),
    }
    specs
}

/// The name of a sudoers file, and one line from it with any continuation lines joined.
type Line = (String, String);

fn read_all(node: &FileSystemView, found: &mut SudoRights) -> Result<Vec<Line>, FileReadError> {
    let mut lines = Vec::new();
    let mut open = vec![PathBuf::from(MAIN)];
    let mut seen = BTreeSet::new();

    while let Some(path) = open.pop() {
        if !seen.insert(path.clone()) || seen.len() > MAX_FILES {
            continue;
        }
        let text = match node.read(&path) {
            Ok(text) => text,
            Err(error) if path == Path::new(MAIN) => return Err(error),
            Err(FileReadError::Absent) => continue,
            Err(error) => {
                found.unread.push(format!("{}: {error}", path.display()));
                continue;
            }
        };

        for line in logical_lines(&text) {
            match include(&line) {
                Some((is_directory, target)) => {
                    let target = path.parent().unwrap_or(Path::new("/")).join(target);
                    if !is_directory {
                        open.push(target);
                        continue;
                    }
                    match node.names(&target) {
                        // Like sudo, skip names that contain `.` or end in `~`, such as backup files.
                        Ok(names) => open.extend(
                            names.iter().filter(|n| !n.contains('.') && !n.ends_with('~')).map(|n| target.join(n)),
                        ),
                        Err(FileReadError::Absent) => {}
                        Err(error) => found.unread.push(format!("{}: {error}", target.display())),
                    }
                }
                None => lines.push((path.display().to_string(), line)),
            }
        }
    }
    Ok(lines)
}

fn include(line: &str) -> Option<(bool, String)> {
    let words = [("@includedir", true), ("#includedir", true), ("@include", false), ("#include", false)];
    words.into_iter().find_map(|(word, is_directory)| {
        let rest = line.strip_prefix(word)?;
        let target = rest.trim().trim_matches('"');
        (rest.starts_with(char::is_whitespace) && !target.is_empty()).then(|| (is_directory, target.to_owned()))
    })
}

/// Joins continued lines and removes comments. `#123` at the start of a word is a uid, not a comment.
fn logical_lines(text: &str) -> Vec<String> {
    let mut lines = Vec::new();
    let mut open = String::new();
    for line in text.lines() {
        if let Some(part) = line.strip_suffix('\\') {
            open.push_str(part);
            open.push(' ');
            continue;
        }
        open.push_str(line);
        let line = std::mem::take(&mut open);
        let line = line.trim();
        let line = if include(line).is_some() { line } else { without_comment(line) };
        if !line.is_empty() {
            lines.push(line.to_owned());
        }
    }
    lines
}

fn without_comment(line: &str) -> &str {
    let comment = line.char_indices().find(|(at, c)| {
        *c == '#' && !line[at + 1..].starts_with(|c: char| c.is_ascii_digit()) && !line[..*at].ends_with(['\\', '%'])
    });
    comment.map_or(line, |(at, _)| &line[..at]).trim()
}

fn aliases(lines: &[Line]) -> BTreeMap<String, String> {
    let mut aliases = BTreeMap::new();
    for (_, line) in lines {
        let Some(rest) = line.strip_prefix("User_Alias").filter(|rest| rest.starts_with(char::is_whitespace)) else {
            continue;
        };
        for definition in split_unescaped(rest, ':') {
            if let Some((name, users)) = definition.split_once('=') {
                aliases.insert(name.trim().to_owned(), users.trim().to_owned());
            }
        }
    }
    aliases
}

/// Splits a sudoers rule into its user list and the rest.
fn users_and_specs(line: &str) -> Option<(&str, &str)> {
    let other = ["Defaults", "User_Alias", "Runas_Alias", "Host_Alias", "Cmnd_Alias", "Cmd_Alias"];
    if other.iter().any(|word| line.starts_with(word)) || !line.contains('=') {
        return None;
    }
    // The user list ends at the first space that is not next to a comma.
    let mut quoted = false;
    let mut after_comma = false;
    for (at, c) in line.char_indices() {
        match c {
            '"' => quoted = !quoted,
            ',' => after_comma = true,
            c if c.is_whitespace() && !quoted => {
                let rest = line[at..].trim_start();
                if !after_comma && !rest.starts_with(',') {
                    return Some((&line[..at], rest));
                }
            }
            _ => after_comma = false,
        }
    }
    None
}

struct Account<'a> {
    user: &'a str,
    uid: u32,
    groups: &'a BTreeSet<String>,
    gids: &'a BTreeSet<u32>,
    aliases: &'a BTreeMap<String, String>,
}

impl Account<'_> {
    /// Whether the list `users` includes this account. Fails with an entry that the files cannot resolve, such as a
    /// netgroup, unless another entry matches.
    fn is_named(&self, users: &str, depth: usize) -> Result<bool, String> {
        let mut unknown = None;
        for part in users.split(',') {
            let part = part.trim().trim_matches('"').replace('\\', "");
            if part.starts_with('!') || part.is_empty() {
                continue;
            }

            let named = match part.strip_prefix('%') {
                Some(group) if group.starts_with(':') => Err(part.clone()),
                Some(group) => match group.strip_prefix('#') {
                    Some(gid) => Ok(gid.parse().is_ok_and(|gid: u32| self.gids.contains(&gid))),
                    None => Ok(self.groups.contains(group)),
                },
                None if part.starts_with('+') => Err(part.clone()),
                None if part == "ALL" || part == self.user => Ok(true),
                None => match (part.strip_prefix('#'), self.aliases.get(&part)) {
                    (Some(uid), _) => Ok(uid.parse() == Ok(self.uid)),
                    (None, Some(_)) if depth > 20 => Err(part.clone()),
                    (None, Some(users)) => self.is_named(users, depth + 1),
                    (None, None) => Ok(false),
                },
            };
            match named {
                Ok(true) => return Ok(true),
                Ok(false) => {}
                Err(part) => unknown = Some(part),
            }
        }
        unknown.map_or(Ok(false), Err)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use zeta_bft_host::ownership::fixture::Tree;

    fn rights(sudoers: &str) -> SudoRights {
        let tree = Tree::new().file(MAIN, sudoers);
        rights_in(&tree)
    }

    fn rights_in(tree: &Tree) -> SudoRights {
        let groups = BTreeSet::from(["zeta-otto".to_owned(), "ops".to_owned()]);
        of_files(&tree.node(), "zeta-otto", 901, &groups, &BTreeSet::from([901, 50])).unwrap()
    }

    fn commands(sudoers: &str) -> Vec<(String, bool, bool)> {
        rights(sudoers).rights.into_iter().map(|r| (r.command.clone(), r.nopasswd, r.as_root())).collect()
    }

    #[test]
    fn a_sudo_rule_matches_by_user_name_group_id_alias_or_all() {
        for who in
            ["zeta-otto", "%ops", "#901", "%#50", "ALL", "AIS", "ann, zeta-otto", "ann,zeta-otto", "\"zeta-otto\""]
        {
            let text = format!("User_Alias AIS = ann, zeta-otto\n{who} ALL=(ALL:ALL) NOPASSWD: ALL\n");
            assert_eq!(commands(&text), [("ALL".to_owned(), true, true)], "{who}");
        }
    }

    #[test]
    fn rules_for_other_users_grant_nothing() {
        for who in ["ann", "%sudo", "#902", "%#51", "OTHERS", "zeta-ott", "zeta-otto2", "!zeta-otto"] {
            let text = format!("Defaults env_reset\nUser_Alias OTHERS = ann\n{who} ALL=(ALL) ALL # zeta-otto\n");
            assert_eq!(commands(&text), [], "{who}");
        }
    }

    #[test]
    fn tags_runas_and_continued_lines_are_read() {
        let text =
            "zeta-otto ALL = NOPASSWD: /bin/a, \\\n  PASSWD: /bin/b, (ann) /bin/c : other = (root) SETENV: /bin/d\n";
        let wanted =
            [("/bin/a", true, true), ("/bin/b", false, true), ("/bin/c", false, false), ("/bin/d", false, true)];
        assert_eq!(commands(text), wanted.map(|(command, no, root)| (command.to_owned(), no, root)));
    }

    #[test]
    fn included_files_are_read_except_backup_files() {
        let grant = "zeta-otto ALL=(ALL) ALL\n";
        let tree = Tree::new()
            .file(MAIN, "#includedir /etc/sudoers.d\n@include sudoers.local\n@include sudoers.local\n")
            .file("/etc/sudoers.d/ai", grant)
            .file("/etc/sudoers.d/ai.bak", grant)
            .file("/etc/sudoers.d/ai~", grant)
            .file("/etc/sudoers.local", "@include /etc/sudoers\n%ops ALL=/bin/x\n");
        let found: Vec<_> = rights_in(&tree).rights.into_iter().map(|right| (right.place, right.command)).collect();
        let wanted = [("/etc/sudoers.local", "/bin/x"), ("/etc/sudoers.d/ai", "ALL")];
        assert_eq!(found, wanted.map(|(place, command)| (place.to_owned(), command.to_owned())));
    }

    #[test]
    fn a_missing_file_grants_nothing_and_a_netgroup_is_reported_as_unchecked() {
        assert_eq!(rights_in(&Tree::new()), SudoRights::default());
        let found = rights("+ais ALL=(ALL) ALL\n");
        assert!(found.rights.is_empty() && found.unread[0].contains("`+ais`"), "{found:?}");
    }

    proptest! {
        #[test]
        fn the_sudoers_parser_never_panics(
            text in "([#@%+!\\\\\"(),:=A-Z \n]|zeta-otto|NOPASSWD|User_Alias |#include |é){0,60}"
        ) {
            let _ = rights(&text);
        }
    }
}
