//! Reads the passwords that git and curl take from files in the persona's home.

use percent_encoding::percent_decode_str;
use std::path::Path;
use zeta_bft_host::files;

const NETRC: &str = ".netrc";
/// The files of git-credential-store(1).
const GIT_CREDENTIALS: [&str; 2] = [".git-credentials", ".config/git/credentials"];

/// The passwords in the files below `home`. A file that cannot be read has none.
pub(super) fn read(home: &Path) -> Vec<String> {
    let read_file = |name| {
        let bytes = files::read_regular(&home.join(name), files::SMALL_FILE).unwrap_or_default();
        String::from_utf8_lossy(&bytes).into_owned()
    };

    let mut passwords = netrc_passwords(&read_file(NETRC));
    for name in GIT_CREDENTIALS {
        passwords.extend(read_file(name).lines().flat_map(url_passwords));
    }
    passwords
}

/// The word after each `password`. Comments count too, because a token that was commented out may still be valid.
fn netrc_passwords(text: &str) -> Vec<String> {
    let mut passwords = Vec::new();
    for (start, keyword) in text.match_indices("password") {
        let after = &text[start + keyword.len()..];
        if !after.starts_with(char::is_whitespace) {
            continue;
        }

        let value = after.trim_start();
        match value.strip_prefix('"') {
            Some(quoted) => passwords.push(unquote(quoted)),
            None => passwords.extend(value.split_whitespace().next().map(str::to_owned)),
        }
    }
    passwords
}

/// The text up to the closing quotation mark, without the backslashes that escape a character.
fn unquote(quoted: &str) -> String {
    let mut text = String::new();
    let mut characters = quoted.chars();
    while let Some(character) = characters.next() {
        match character {
            '"' | '\n' => break,
            '\\' => text.extend(characters.next()),
            _ => text.push(character),
        }
    }
    text
}

/// The password in `scheme://user:password@host`, as it is written and decoded. A token can also take the user's place.
fn url_passwords(url: &str) -> Vec<String> {
    let Some((_, rest)) = url.split_once("://") else { return Vec::new() };
    let Some((login, _)) = rest.rsplit_once('@') else { return Vec::new() };

    let written = match login.split_once(':') {
        Some((token, "" | "x-oauth-basic")) => token,
        Some((_, password)) => password,
        None => login,
    };
    vec![written.to_owned(), percent_decode_str(written).decode_utf8_lossy().into_owned()]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_way_to_write_a_password_is_read() {
        for (file, text, expected) in [
            (NETRC, "machine git login otto password plum-jam\n", &["plum-jam"][..]),
            (NETRC, "machine a\n\tpassword\n\tplum\r\n#password pear\ndefault login passwords", &["plum", "pear"]),
            (NETRC, r#"machine a password "plum \"and\" pear" login otto"#, &[r#"plum "and" pear"#]),
            (".git-credentials", "https://otto:plum%2fjam@git\nnonsense\n", &["plum%2fjam", "plum/jam"]),
            (".git-credentials", "https://plum:x-oauth-basic@git", &["plum"]),
            (".config/git/credentials", "https://plum@git", &["plum"]),
        ] {
            let home = tempfile::tempdir().unwrap();
            files::replace_with_parents(&home.path().join(file), text.as_bytes(), 0o600).unwrap();

            let mut passwords = read(home.path());
            passwords.dedup();
            assert_eq!(passwords, expected, "{text}");
        }
    }
}
