//! Removes terminal escape sequences and control characters from text, and cuts text between words.

/// How far a cut moves to reach the end of a word or a line, in bytes.
const MAX_FRAGMENT: usize = 256;

/// The start of `text`, of at most `max_bytes`. Ends between two words if it can, because half a secret
/// would not be recognised and masked.
pub fn truncate_at_word(text: &str, max_bytes: usize) -> &str {
    if text.len() <= max_bytes {
        return text;
    }

    let start = &text[..text.floor_char_boundary(max_bytes)];
    match start.rfind(separates_words) {
        Some(end) if start.len() - end <= MAX_FRAGMENT => &start[..end],
        _ => start,
    }
}

/// Drops the partial line, or at least the partial word, from a text whose start was cut off. It could be a secret
/// without its name or prefix.
pub fn drop_partial_start(text: &str) -> &str {
    let head = &text[..text.floor_char_boundary(MAX_FRAGMENT)];
    match head.find('\n').or_else(|| head.find(separates_words)) {
        Some(end) => &text[end + 1..],
        None => text,
    }
}

fn separates_words(c: char) -> bool {
    c.is_ascii_whitespace() || c == '"'
}

/// Whether `c` is a zero-width or text-direction character. Such characters can hide or reorder text.
pub fn is_invisible(c: char) -> bool {
    matches!(c, '\u{61c}' | '\u{200b}'..='\u{200f}' | '\u{202a}'..='\u{202e}' | '\u{2060}'..='\u{2069}' | '\u{feff}')
}

/// Removes terminal escape sequences (ECMA-48: CSI, OSC and the like) and control characters. Line ends are kept, and
/// tabs become spaces.
pub fn strip_controls(text: &str) -> String {
    let mut plain = String::with_capacity(text.len());
    let mut chars = text.chars().peekable();

    while let Some(c) = chars.next() {
        match c {
            '\u{1b}' => match chars.next() {
                // An ANSI control sequence (CSI): skip its parameters, then its one final character.
                Some('[') => {
                    while chars.peek().is_some_and(|c| (' '..='?').contains(c)) {
                        chars.next();
                    }
                    chars.next_if(|c| ('@'..='~').contains(c));
                }
                // These escape sequences (OSC, DCS, PM, APC, SOS) carry a string. Skip it, up to its terminator (BEL or
                // `ESC \`) or the end of the line.
                Some(']' | 'P' | '^' | '_' | 'X') => {
                    while let Some(c) = chars.next_if(|c| !matches!(c, '\n' | '\r')) {
                        if c == '\u{7}' || (c == '\u{1b}' && chars.next_if_eq(&'\\').is_some()) {
                            break;
                        }
                    }
                }
                // Any other escape sequence is ESC plus one character. Drop both, but never drop a line end.
                Some(end @ ('\n' | '\r')) => plain.push(end),
                Some(_) | None => {}
            },
            '\n' | '\r' => plain.push(c),
            '\t' => plain.push(' '),
            c if c.is_control() => {}
            c => plain.push(c),
        }
    }
    plain
}
