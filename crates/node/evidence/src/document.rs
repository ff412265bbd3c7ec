//! Lays out the document. Every line is masked here and indented, so that outside text cannot pose as a heading.

use std::collections::BTreeMap;
use zeta_bft_untrusted::mask::KnownSecrets;

pub(crate) const MAX_BYTES: usize = 24 * 1024;
const _: () = assert!(MAX_BYTES <= zeta_bft_published::opinion::MAX_EVIDENCE, "a wrapper must accept the document");
/// The bytes that the indent and the line break add to a line.
pub(crate) const LINE_OVERHEAD: usize = 3;
/// The bytes reserved for a note on omitted lines.
pub(crate) const NOTE_BYTES: usize = 36;
const MAX_LINE: usize = 500;

/// A source's lines, most important first, or why it cannot be read.
pub(crate) type SourceLines = Result<Vec<String>, String>;

/// The sections, in the order in which they are printed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum DocumentSection {
    Status,
    Changes,
    Pods,
    CliErrors,
    Log,
    Containerd,
    Unit,
    Configuration,
    Versions,
    Node,
    Datastore,
    Disks,
    Memory,
    Kernel,
    Clock,
    Network,
    Ports,
}

impl DocumentSection {
    /// The heading, and the most bytes that may follow it.
    const fn heading_and_max_bytes(self) -> (&'static str, usize) {
        match self {
            Self::Status => ("Status", 1500),
            Self::Changes => ("What changed and what was tried", 1900),
            Self::Pods => ("Failing pods", 1700),
            Self::CliErrors => ("The CLI's errors", 3000),
            Self::Log => ("Log", MAX_BYTES),
            Self::Containerd => ("containerd's log", 1800),
            Self::Unit => ("Unit", 800),
            Self::Configuration => ("Configuration", 1600),
            Self::Versions => ("Versions", 400),
            Self::Node => ("API server and Node conditions", 1100),
            Self::Datastore => ("Datastore", 1000),
            Self::Disks => ("Disks and mounts", 1000),
            Self::Memory => ("Memory and load", 600),
            Self::Kernel => ("Kernel warnings and OOM kills", 1400),
            Self::Clock => ("Clock", 200),
            Self::Network => ("Addresses and routes", 1000),
            Self::Ports => ("Listening ports", 1100),
        }
    }

    fn heading(self) -> String {
        format!("\n## {}\n", self.heading_and_max_bytes().0)
    }
}

pub(crate) struct EvidenceDocument<'a> {
    secrets: &'a KnownSecrets,
    title: String,
    sections: BTreeMap<DocumentSection, String>,
}

impl<'a> EvidenceDocument<'a> {
    pub(crate) fn new(topic: &str, secrets: &'a KnownSecrets) -> Self {
        let title = format!("# Evidence about {}\n", shorten_in_middle(&secrets.mask(topic), MAX_LINE));
        Self { secrets, title, sections: BTreeMap::new() }
    }

    /// Adds as many of the first lines as fit in the section's budget.
    pub(crate) fn add(&mut self, section: DocumentSection, lines: SourceLines) {
        let lines = lines_or_reason(lines);
        let masked = lines.iter().map(|line| shorten_in_middle(&self.secrets.mask(line), MAX_LINE)).collect();
        self.insert_masked(section, masked);
    }

    /// Adds the lines that `excerpt` picks and masks for the given number of bytes.
    pub(crate) fn add_excerpt(
        &mut self,
        section: DocumentSection,
        excerpt: impl FnOnce(&KnownSecrets, usize) -> SourceLines,
    ) {
        match excerpt(self.secrets, self.bytes_available(section)) {
            Ok(masked) => self.insert_masked(section, masked),
            Err(why) => self.add(section, Err(why)),
        }
    }

    /// How many bytes the lines of `section` may take, given its own limit and what the document already holds.
    fn bytes_available(&self, section: DocumentSection) -> usize {
        let used = self.title.len() + self.sections.values().map(String::len).sum::<usize>() + section.heading().len();
        section.heading_and_max_bytes().1.min(MAX_BYTES.saturating_sub(used)).saturating_sub(NOTE_BYTES)
    }

    /// Stores `lines`, which are already masked, as `section`. Those that do not fit are replaced by a note.
    fn insert_masked(&mut self, section: DocumentSection, mut lines: Vec<String>) {
        if lines.is_empty() {
            lines.push("none".to_owned());
        }

        let budget = self.bytes_available(section);
        let mut body = String::new();
        for (index, line) in lines.iter().enumerate() {
            if body.len() + line.len() + LINE_OVERHEAD > budget {
                body.extend(["  ", &omission_note(lines.len() - index), "\n"]);
                break;
            }
            body.extend(["  ", line, "\n"]);
        }
        self.sections.insert(section, section.heading() + &body);
    }

    pub(crate) fn into_text(self) -> String {
        [self.title].into_iter().chain(self.sections.into_values()).collect()
    }
}

pub(crate) fn omission_note(lines: usize) -> String {
    format!("[{lines} {} left out]", if lines == 1 { "line" } else { "lines" })
}

/// Cuts the middle out of a masked line, because a wrapped error has its cause at the end.
pub(crate) fn shorten_in_middle(line: &str, max_bytes: usize) -> String {
    const CUT: &str = " […] ";
    if line.len() <= max_bytes {
        return line.to_owned();
    }

    let half = max_bytes.saturating_sub(CUT.len()) / 2;
    [&line[..line.floor_char_boundary(half)], CUT, &line[line.ceil_char_boundary(line.len() - half)..]].concat()
}

/// The lines, or one line that says why there are none.
pub(crate) fn lines_or_reason(lines: SourceLines) -> Vec<String> {
    lines.unwrap_or_else(|why| vec![format!("cannot be read: {why}")])
}
