//! Recognises a log line when it recurs.

/// Maximum length of a log line's normalised form (see [`signature`]), in characters.
pub(crate) const MAX_SIGNATURE: usize = 200;

/// A log line without the parts that vary between occurrences: its timestamp, numbers and long hexadecimal strings.
pub fn signature(line: &str) -> String {
    // Cut off logrus's timestamp, which precedes `level=`. The timestamps of klog and zap are digits, which are
    // replaced below.
    let line = match line.find("level=") {
        Some(at) if line.starts_with("time=") => &line[at..],
        _ => line,
    };

    let mut signature = String::new();
    for word in line.split(|c: char| c.is_whitespace() || "\"'=,;()[]{}<>".contains(c)).filter(|word| !word.is_empty())
    {
        if !signature.is_empty() {
            signature.push(' ');
        }
        let hexadecimal = word.len() >= 8 && word.bytes().all(|b| b.is_ascii_hexdigit() || matches!(b, b'-' | b':'));
        if hexadecimal {
            signature.push('#');
            continue;
        }

        let mut follows_digit = false;
        for c in word.chars() {
            if !c.is_ascii_digit() {
                signature.push(c);
            } else if !follows_digit {
                signature.push('#');
            }
            follows_digit = c.is_ascii_digit();
        }
    }

    signature.chars().take(MAX_SIGNATURE).collect()
}
