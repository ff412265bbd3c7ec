//! Shortens a quoted error for a phone.

use regex::Regex;
use std::sync::LazyLock;

/// The time at the start of a log line, with the process id that nginx, postgres, redis or klog puts beside it. A level
/// between the two is kept. A quote can join several lines.
static LINE_PREFIX: LazyLock<Regex> = LazyLock::new(|| {
    let pattern = r#"(?x)
        (?<start> ^" | \x20/\x20 )
        (?: time=' | \[ | [0-9]+:[A-Z]\x20 )?
        (?: [0-9]{4}[-/][0-9]{2}[-/][0-9]{2}[T\x20] | [0-9]{1,2}\x20[A-Z][a-z]{2}\x20[0-9]{4}\x20 | [EWIF][0-9]{4}\x20 )
        [0-9]{1,2}:[0-9]{2}:[0-9]{2} (?: [.,][0-9]+ )?
        (?: Z | \x20?[-+][0-9]{2}:?[0-9]{2} | \x20(?: UTC | GMT | [A-Z]{1,2}[ESD]T ) )? [\]']? \x20+
        (?<level> \[[a-z]+\]\x20 )?
        (?: [0-9]+\#[0-9]+:\x20 | \[[0-9]+\]:?\x20 | [\#*]\x20 )?"#;
    Regex::new(pattern).expect("the pattern is valid")
});

/// Removes the escapes, times and process ids from a result of `safe_quote`. Its inner quotation marks become
/// apostrophes, so the text still cannot end the quotation.
pub(super) fn shorten(quote: &str) -> String {
    let Some(inner) = quote.strip_prefix('"').and_then(|rest| rest.strip_suffix('"')) else { return quote.to_owned() };

    let mut plain = String::new();
    let mut characters = inner.chars();
    while let Some(character) = characters.next() {
        let character = if character == '\\' { characters.next().unwrap_or(character) } else { character };
        plain.push(if character == '"' { '\'' } else { character });
    }
    LINE_PREFIX.replace_all(&format!("\"{}\"", plain.replace("\\'", "'")), "$start$level").into_owned()
}

#[cfg(test)]
mod tests {
    use zeta_bft_untrusted::safe_quote;

    /// Constructed lines, in each program's format.
    #[test]
    fn a_quote_loses_its_time_its_process_id_and_its_escapes() {
        for (line, expected) in [
            (r#"2027/01/05 12:06:58 [emerg] 3523#3523: unknown directive "a""#, "[emerg] unknown directive 'a'"),
            ("2027-01-05 12:06:58.123 UTC [811] FATAL: no space", "FATAL: no space"),
            ("811:M 05 Jan 2027 12:06:58.123 # Failed listening on port 6379", "Failed listening on port 6379"),
            (r#"time="2027-01-05T12:06:58.1Z" level=error msg="a \"b\"""#, "level=error msg='a 'b''"),
            ("[2027-01-05 12:06:58 +0000] [811] [ERROR] Worker failed", "[ERROR] Worker failed"),
            ("2027-01-05 12:06:58,123 ERROR 404 from db", "ERROR 404 from db"),
            ("2027-01-05 12:06:58 one / 2027-01-05 12:06:59 two", "one / two"),
            (r"expired at 2027-01-05 12:06:58 in C:\x", r"expired at 2027-01-05 12:06:58 in C:\x"),
        ] {
            assert_eq!(super::shorten(&safe_quote(line)), format!("\"{expected}\""));
        }
    }
}
