//! Lays advice out so that each command ends a line, from where it can be copied. The words keep their order: those
//! before a command are its label, and a sentence that goes on after it continues on the next line.

use super::markup;
use zeta_bft_untrusted as untrusted;

/// Words that add nothing between a label and a command.
const FILLER_VERBS: [&str; 3] = ["See", "Run", "Read"];
const FILLER_ENDINGS: [&str; 2] = [", run", ", see"];

/// Splits `advice` into lines, so that each command ends one. `label` begins the first line.
pub(super) fn advice_lines(mut label: Option<&str>, advice: &str) -> Vec<String> {
    let advice = untrusted::printable_line(advice);
    let mut lines = Vec::new();
    let mut consumed = 0;

    for command in markup::command_ranges(&advice) {
        let words = command_label(&trim_continuation(&advice[consumed..command.start], consumed == 0));
        let code = &advice[command.start + 1..command.end - 1];
        lines.push(match label.take() {
            Some(label) if words.is_empty() || FILLER_VERBS.contains(&words.as_str()) => format!("{label}: {code}"),
            Some(label) => format!("{label}: {words}: {code}"),
            None if words.starts_with(|first: char| first.is_alphabetic() || first == '…') => {
                format!("{words}: {code}")
            }
            None if words.is_empty() => format!("And: {code}"),
            None => format!("Note: {words}: {code}"),
        });
        consumed = command.end;
    }

    let rest = trim_continuation(&advice[consumed..], consumed == 0);
    if rest.is_empty() {
        return lines;
    }

    match label {
        None if rest.starts_with('…') => lines.push(rest),
        label => lines.push(format!("{}: {rest}", label.unwrap_or("Note"))),
    }
    lines
}

/// Makes the `text` after a command fit to begin a line: strips its punctuation, and marks a sentence that goes on with
/// an ellipsis. At the start of the advice, the text is only trimmed.
fn trim_continuation(text: &str, is_start_of_advice: bool) -> String {
    if is_start_of_advice {
        return text.trim().to_owned();
    }

    let text = text.trim_start_matches([')', ',', ';', ':', ' ']).trim_end();
    match text.strip_prefix('.') {
        Some(next_sentence) => next_sentence.trim_start().to_owned(),
        None if text.is_empty() => String::new(),
        None => format!("…{text}"),
    }
}

/// Turns the `words` before a command into a label, which reads well before a colon. An open bracket becomes a comma, a
/// finished sentence is followed by "See", and an ending such as ", run" is dropped.
fn command_label(words: &str) -> String {
    let words = match words.rsplit_once(" (").filter(|(_, inside)| !inside.contains(')')) {
        Some((outside, inside)) => format!("{outside}, {inside}"),
        None => words.to_owned(),
    };
    if words.ends_with('.') {
        return format!("{words} See");
    }

    let words = words.trim_end_matches([':', ',', ' ']);
    FILLER_ENDINGS.iter().find_map(|clause| words.strip_suffix(clause)).unwrap_or(words).to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_command_ends_a_line_and_no_warning_is_lost() {
        for (advice, expected) in [
            ("Free space.", "Next: Free space."),
            ("See `a -b`. To retry, run `c d`.", "Next: a -b\nTo retry: c d"),
            ("See `a -b`, then run `c d`. Wait.", "Next: a -b\n…then run: c d\nNote: Wait."),
            ("To end it, run `kill 1`, which loses data.", "Next: To end it: kill 1\n…which loses data."),
            ("Fix it. `a b` shows why.", "Next: Fix it. See: a b\n…shows why."),
            ("Fix it (see `a b`), then run `c d`.", "Next: Fix it: a b\n…then run: c d"),
            ("Free space (`df -h`, `df -i`).", "Next: Free space: df -h\nAnd: df -i"),
            ("Run `echo \"a. b\" | c`.", "Next: echo \"a. b\" | c"),
            ("Set `grace`, `a = 1` or `b: c`.", "Next: Set `grace`, `a = 1` or `b: c`."),
            (r#"It says "x\" `rm -r /`. Y"."#, r#"Next: It says "x\" `rm -r /`. Y"."#),
            ("See `a b`. \"x\" fails, so run `c d`.", "Next: a b\nNote: \"x\" fails, so run: c d"),
        ] {
            assert_eq!(advice_lines(Some("Next"), advice).join("\n"), expected);
        }
    }
}
