//! Recognises a klog record, and joins one that spans several lines.
//!
//! klog writes a value with line breaks as `KEY=<`, indented lines, and ` >` before the record's other fields. Those
//! fields may show that the record is about a pod, so a record that lacks its end keeps only its first line. Values
//! other than `err` are left out, because they hold a program's output or whole objects.

use super::MAX_LINE_BYTES;
use zeta_bft_untrusted::mask::mask_lines;

/// A record whose end has not been read yet.
#[derive(Clone, Debug)]
pub(super) struct OpenKlogRecord {
    pub(super) first_line: String,
    /// The record up to the `=` of the open value.
    fields: String,
    value: String,
}

impl OpenKlogRecord {
    /// Opens a record if `line` is a klog line that ends with `KEY=<`.
    pub(super) fn begin(line: &str) -> Option<Self> {
        if !is_klog(line, b"IWEF") {
            return None;
        }

        let fields = strip_value_opener(line)?;
        Some(Self { first_line: line.to_owned(), fields: fields.to_owned(), value: String::new() })
    }

    /// Adds a [continuation](is_continuation). If it is the last, returns the record as klog would write it on one
    /// line.
    pub(super) fn add_continuation(&mut self, line: &str) -> Option<String> {
        let Some(rest) = strip_value_closer(line) else {
            if self.fields.ends_with(" err=") && self.value.len() < MAX_LINE_BYTES {
                self.value.extend([line, "\n"]);
            }
            return None;
        };

        // Mask before joining the lines, because some secrets are recognised only by their line breaks.
        let value = mask_lines(&std::mem::take(&mut self.value)).replace('"', "\\\"");
        let record = format!("{}\"{}\"{rest}", self.fields, Vec::from_iter(value.split_whitespace()).join(" "));
        // Another multi-line value may follow. If the record grows too long, keep only its first line.
        match strip_value_opener(&record) {
            Some(fields) if fields.len() > 4 * MAX_LINE_BYTES => Some(self.first_line.clone()),
            Some(fields) => {
                fields.clone_into(&mut self.fields);
                None
            }
            None => Some(record),
        }
    }
}

/// Whether a line has a klog header with one of these level letters.
pub(crate) fn is_klog(line: &str, levels: &[u8]) -> bool {
    let line = line.as_bytes();
    line.len() > 5 && levels.contains(&line[0]) && line[1..5].iter().all(u8::is_ascii_digit) && line[5] == b' '
}

/// Whether `line` is empty or indented, and so continues an earlier record.
pub(super) fn is_continuation(line: &str) -> bool {
    line.chars().next().is_none_or(char::is_whitespace)
}

/// The whole record, if `line` opens one and `continuations` has its end.
pub(super) fn join_record(line: &str, continuations: &[String]) -> Option<String> {
    let mut record = OpenKlogRecord::begin(line)?;
    continuations.iter().find_map(|line| record.add_continuation(line))
}

/// If `line` ends with `KEY=<`, which opens a multi-line value, returns the text before the `<`.
fn strip_value_opener(line: &str) -> Option<&str> {
    line.strip_suffix('<').filter(|fields| fields.ends_with('='))
}

/// If `line` closes a multi-line value with ` >`, returns the fields that follow.
fn strip_value_closer(line: &str) -> Option<&str> {
    let rest = line.strip_prefix(" >")?;
    let has_only_fields = rest.split_whitespace().next().is_none_or(|field| field.contains('='));
    has_only_fields.then_some(rest)
}
