//! Makes the characters visible with which outside text could overwrite, reorder or hide what a terminal shows.
//!
//! Everything that a command prints passes [`for_terminal`], also on its way to a pipe, which may end at a terminal.
//! The escapes are those of JSON, such as `\r` and `\u202e`, so printed JSON keeps its meaning.

use crate::terminal::Terminal;
use std::fmt::Write as _;

/// Escapes `text`, apart from its newlines, its tabs, and the sequences that `terminal` itself produces.
pub fn for_terminal(text: &str, terminal: Terminal) -> String {
    let (start, mut rest) = match text.strip_prefix(terminal.clear_screen_sequence()) {
        Some(rest) => (terminal.clear_screen_sequence(), rest),
        None => ("", text),
    };

    let mut shown = start.to_owned();
    while let Some(c) = rest.chars().next() {
        if let Some(colour) = terminal.leading_colour(rest) {
            shown += colour;
            rest = &rest[colour.len()..];
            continue;
        }

        if matches!(c, '\n' | '\t') {
            shown.push(c);
        } else {
            push_escaped(&mut shown, c);
        }
        rest = &rest[c.len_utf8()..];
    }
    shown
}

/// Escapes `text` with its newlines, tabs and colours, so that it stays one line or one cell of a table.
pub fn one_line(text: &str) -> String {
    let mut shown = String::with_capacity(text.len());
    text.chars().for_each(|c| push_escaped(&mut shown, c));
    shown
}

fn push_escaped(shown: &mut String, c: char) {
    match c {
        '\n' => *shown += r"\n",
        '\r' => *shown += r"\r",
        '\t' => *shown += r"\t",
        c if is_unprintable(c) => {
            for unit in c.encode_utf16(&mut [0; 2]) {
                let _ = write!(shown, "\\u{unit:04x}");
            }
        }
        c => shown.push(c),
    }
}

fn is_unprintable(c: char) -> bool {
    let is_separator = matches!(c, '\u{2028}' | '\u{2029}');
    // Tag characters spell out text that no terminal draws.
    let is_tag = matches!(c, '\u{e0000}'..='\u{e007f}');
    c.is_control() || zeta_bft_untrusted::is_invisible(c) || is_separator || is_tag
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::terminal::Tone;
    use proptest::prelude::*;

    #[test]
    fn text_cannot_overwrite_or_reorder_a_line() {
        let shown = for_terminal("rm -rf project #\r git status\n\tcafé \u{202e}txt\u{8}\u{9b}\n", Terminal::PIPE);
        assert_eq!(shown, "rm -rf project #\\r git status\n\tcafé \\u202etxt\\u0008\\u009b\n");
        assert_eq!(one_line("a\nb\tc"), r"a\nb\tc");
    }

    #[test]
    fn only_a_terminal_with_colour_gets_escape_sequences_and_only_our_own() {
        let terminal = Terminal::with_colour(80);
        let ours = terminal.clear_screen_sequence().to_owned() + &terminal.paint(Tone::Bad, "failed");
        assert_eq!(for_terminal(&ours, terminal), ours);
        assert!(!for_terminal(&ours, Terminal::PIPE).contains('\u{1b}'));

        for foreign in ["\u{1b}[8m", "\u{1b}[H\u{1b}[2J", "\u{1b}[1A", "\u{1b}]52;c;eA==\u{7}"] {
            assert!(!for_terminal(&format!("> {foreign}"), terminal).contains('\u{1b}'), "{foreign:?}");
        }
    }

    proptest! {
        #[test]
        fn printed_json_keeps_its_meaning(text in prop::collection::vec(any::<char>(), 0..60)) {
            let text: String = text.into_iter().chain(['\u{7f}', '\u{e0041}']).collect();
            let shown = for_terminal(&serde_json::to_string(&text).unwrap(), Terminal::PIPE);
            prop_assert!(!shown.contains(is_unprintable));
            prop_assert_eq!(serde_json::from_str::<String>(&shown).unwrap(), text);
        }
    }
}
