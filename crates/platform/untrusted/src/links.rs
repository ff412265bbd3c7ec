//! Breaks links and mentions, for services that find them in plain text.

/// Endings of file and unit names that are not top-level domains.
const EXTENSIONS: [&str; 17] = [
    "conf", "crt", "db", "js", "json", "key", "lock", "log", "mount", "pem", "service", "sock", "socket", "timer",
    "toml", "yaml", "yml",
];

/// Breaks every URL, domain name, IPv4 address and mention in `text`. They can still be read: `example[.]org`.
pub fn break_links(text: &str) -> String {
    let text = text.replace("://", "[:]//").replace("](", "] (").replace('@', "@\u{200b}").replace('<', "<\u{200b}");

    let mut safe = String::new();
    for (at, character) in text.char_indices() {
        if character == '.' && is_dot_in_address(&text[..at], &text[at + 1..]) {
            safe.push_str("[.]");
        } else {
            safe.push(character);
        }
    }
    safe
}

/// Whether a dot between `before` and `after` is part of a domain name, or is the last dot of an IPv4 address. A dot
/// that starts a hidden file's name, or precedes a known file extension, is not.
fn is_dot_in_address(before: &str, after: &str) -> bool {
    if after.starts_with(|c: char| c.is_ascii_digit()) {
        let numbers = before.rsplit(|c: char| !c.is_ascii_digit() && c != '.').next().unwrap_or_default();
        return numbers.matches('.').count() >= 2;
    }

    let is_hidden_file = before.is_empty() || before.ends_with(['/', ' ', '"']);
    let word = after.split(|c: char| !c.is_alphabetic()).next().unwrap_or_default();
    !is_hidden_file && word.chars().count() > 1 && !EXTENSIONS.contains(&word)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_are_broken_and_files_and_versions_are_not() {
        assert_eq!(break_links("https://a.example.org 10.0.0.1:80"), "https[:]//a[.]example[.]org 10.0.0[.]1:80");

        let harmless = "db.service, ~/.claude/settings.json, v1.34.2 and 97.5%. Next.";
        assert_eq!(break_links(harmless), harmless);
    }
}
