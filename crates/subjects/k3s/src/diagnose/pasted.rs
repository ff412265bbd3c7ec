//! Undoes what a browser, a chat or a word processor does to a log that is pasted from it.

use zeta_bft_untrusted::{is_invisible, strip_controls};

/// A no-break space in Latin-1 and Windows-1252.
const LATIN_1_NO_BREAK_SPACE: u8 = 0xa0;
/// HTML entities and their characters. `&amp;` is last, so that replacing it creates no new entity.
const ENTITIES: [(&str, &str); 7] =
    [("&nbsp;", " "), ("&quot;", "\""), ("&#34;", "\""), ("&#39;", "'"), ("&lt;", "<"), ("&gt;", ">"), ("&amp;", "&")];

/// The text of a pasted line as k3s wrote it: without control characters, HTML entities and typographic quotes or
/// dashes.
pub(super) fn restore_line(bytes: &[u8]) -> String {
    let mut text = strip_controls(&decode_lossily(bytes));

    // Leave the entities in a line that still has quotation marks. It may be JSON, which another mark would break.
    if !text.contains('"') {
        text = ENTITIES.iter().fold(text, |text, (entity, original)| text.replace(entity, original));
    }
    if !text.trim_start().starts_with("{\"") {
        text = text.replace(['\u{201c}', '\u{201d}', '\u{201e}'], "\"");
    }
    text.replace(['\u{2013}', '\u{2014}'], "--").chars().filter_map(original_character).collect()
}

/// Decodes UTF-8 lossily, but reads a Latin-1 no-break space as a space.
fn decode_lossily(bytes: &[u8]) -> String {
    let mut text = String::new();
    for chunk in bytes.utf8_chunks() {
        text.push_str(chunk.valid());
        match chunk.invalid() {
            [] => {}
            [LATIN_1_NO_BREAK_SPACE] => text.push(' '),
            _ => text.push(char::REPLACEMENT_CHARACTER),
        }
    }
    text
}

/// The plain character that a typographic one has probably replaced. `None` for an invisible character.
fn original_character(character: char) -> Option<char> {
    match character {
        '\n' | '\r' | '\u{2028}' | '\u{2029}' => Some('\n'),
        '\u{2018}' | '\u{2019}' => Some('\''),
        '\u{2010}' | '\u{2011}' | '\u{2212}' => Some('-'),
        '\u{ad}' | '\u{feff}' => None,
        _ if character.is_whitespace() => Some(' '),
        _ if is_invisible(character) => None,
        _ => Some(character),
    }
}

#[cfg(test)]
mod tests {
    use crate::diagnose::input;

    const LINE: &str =
        r#"time="2026-01-02T03:04:05Z" level=fatal msg="building kine: database disk image is malformed""#;

    #[test]
    fn a_pasted_line_is_read_as_the_original() {
        let in_journal = format!("Jan 02 03:04:05 n1 k3s[7]: {LINE}");
        let latin_1 = in_journal.bytes().map(|byte| if byte == b' ' { 0xa0 } else { byte }).collect();
        let changes = [
            (" ", "\u{a0}"),
            (" ", "\u{202f}"),
            ("disk", "di\u{200b}s\u{ad}k"),
            ("\"", "\u{201d}"),
            ("\"", "&quot;"),
            ("-", "\u{2011}"),
        ];

        for pasted in changes.map(|(from, to)| in_journal.replace(from, to).into_bytes()).into_iter().chain([latin_1]) {
            let runs = input::read_saved_log(pasted.as_slice()).unwrap().runs;
            assert_eq!(runs[0].fatal.as_deref(), Some(LINE), "{}", pasted.escape_ascii());
        }
    }
}
