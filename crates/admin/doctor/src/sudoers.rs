//! A user's sudo rights, as `sudo -l -U USER` lists them.
//!
//! Asking sudo is better than parsing the sudoers files, because sudo resolves aliases, netgroups and LDAP. Either way
//! needs root.

/// One command that a user may run through sudo.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SudoRight {
    /// The source of the rule, for messages.
    pub place: String,
    /// The run-as list as written. Empty means root.
    pub runas: String,
    /// Whether sudo asks for no password.
    pub nopasswd: bool,
    /// The command, as written.
    pub command: String,
}

impl SudoRight {
    /// Whether the run-as list may include root.
    pub fn as_root(&self) -> bool {
        // The list has the form `USERS:GROUPS`. No user means root, and `!` excludes a user.
        let users = self.runas.split(':').next().unwrap_or_default();
        let mut users = users.split(',').map(str::trim).filter(|user| !user.is_empty()).peekable();
        users.peek().is_none() || users.any(|user| !user.starts_with('!') && may_be_root(user))
    }

    /// Whether the rule allows any command.
    pub(crate) fn is_everything(&self) -> bool {
        self.command == "ALL"
    }
}

fn may_be_root(user: &str) -> bool {
    // In sudoers, an upper-case name is an alias for a list of users. The list may include root, so assume that it
    // does.
    matches!(user, "root" | "#0") || user.chars().all(|c| c.is_ascii_uppercase() || c.is_ascii_digit() || c == '_')
}

/// The sudo rights found for one user.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SudoRights {
    pub rights: Vec<SudoRight>,
    /// One message for each part of the sudo configuration that could not be checked.
    pub unread: Vec<String>,
}

/// Parses the output of `LC_ALL=C sudo -l -U USER`. `None` if the format is not recognised.
pub fn parse_sudo_rights(output: &str) -> Option<SudoRights> {
    if output.contains("is not allowed to run sudo") {
        return Some(SudoRights::default());
    }
    let (_, list) = output.split_once("may run the following commands")?;
    let mut found = SudoRights::default();
    for line in list.lines().skip(1).map(str::trim).filter(|line| line.starts_with('(')) {
        let (runas, commands) = line.strip_prefix('(')?.split_once(')')?;
        push_commands(&mut found.rights, "sudo -l", runas, commands);
    }
    Some(found)
}

/// Parses a sudo command list such as `NOPASSWD: /bin/a, PASSWD: /bin/b`, and appends each allowed command to `rights`.
pub(crate) fn push_commands(rights: &mut Vec<SudoRight>, source: &str, runas: &str, commands: &str) {
    let mut nopasswd = false;
    let mut runas = runas.trim().to_owned();
    for command in split_unescaped(commands, ',') {
        let mut command = command.trim();
        if let Some((users, rest)) = command.strip_prefix('(').and_then(|rest| rest.split_once(')')) {
            runas = users.trim().to_owned();
            command = rest.trim();
        }
        while let Some((tag, rest)) = split_tag(command) {
            match tag {
                "NOPASSWD" => nopasswd = true,
                "PASSWD" => nopasswd = false,
                _ => {}
            }
            command = rest.trim();
        }
        if !command.is_empty() && !command.starts_with('!') {
            rights.push(SudoRight { place: source.into(), runas: runas.clone(), nopasswd, command: command.into() });
        }
    }
}

/// Splits a leading tag such as `NOPASSWD:` from `command`, and returns the tag's name and the rest.
fn split_tag(command: &str) -> Option<(&str, &str)> {
    let (word, rest) = command.split_once(':')?;
    let word = word.trim();
    let is_tag = !word.is_empty() && word.bytes().all(|b| b.is_ascii_uppercase() || b == b'_');
    is_tag.then_some((word, rest))
}

/// Splits `text` at each `separator` that is neither escaped by a backslash nor inside parentheses.
pub(crate) fn split_unescaped(text: &str, separator: char) -> Vec<&str> {
    let mut parts = Vec::new();
    let mut from = 0;
    let mut escaped = false;
    let mut depth = 0_u32;
    for (at, c) in text.char_indices() {
        match c {
            '\\' if !escaped => {
                escaped = true;
                continue;
            }
            '(' if !escaped => depth += 1,
            ')' if !escaped => depth = depth.saturating_sub(1),
            c if c == separator && !escaped && depth == 0 => {
                parts.push(&text[from..at]);
                from = at + c.len_utf8();
            }
            _ => {}
        }
        escaped = false;
    }
    parts.push(&text[from..]);
    parts
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn the_output_of_sudo_is_parsed() {
        let output = "Matching Defaults entries for zeta-otto on node:\n    env_reset, secure_path=/usr/bin\\:/bin\n\n\
                    User zeta-otto may run the following commands on node:\n    (ALL : ALL) ALL\n    (root) NOPASSWD: \
                    /usr/bin/systemctl restart k3s, /bin/true\n    (ann) /bin/id\n";
        let found = parse_sudo_rights(output).unwrap().rights;
        let shown: Vec<_> = found.iter().map(|r| (r.command.as_str(), r.nopasswd, r.as_root())).collect();
        let wanted = [
            ("ALL", false, true),
            ("/usr/bin/systemctl restart k3s", true, true),
            ("/bin/true", true, true),
            ("/bin/id", false, false),
        ];
        assert_eq!(shown, wanted);
        let none = "User zeta-otto is not allowed to run sudo on node.\n";
        assert_eq!(parse_sudo_rights(none), Some(SudoRights::default()));
        assert_eq!(parse_sudo_rights("sudo: something else"), None);
    }

    proptest! {
        #[test]
        fn the_sudo_output_parser_never_panics(
            text in "([#@%+!\\\\\"(),:=A-Z \n]|zeta-otto|NOPASSWD|é){0,60}"
        ) {
            let _ = parse_sudo_rights(&format!("User x may run the following commands on y:\n{text}"));
        }
    }
}
