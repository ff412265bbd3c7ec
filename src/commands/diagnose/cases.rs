//! Saved evidence with known causes, on which a model is scored. A case is the two files `NAME.txt` and `NAME.toml`.

use encoding_rs::UTF_8;
use regex::{Regex, RegexBuilder};
use serde::Deserialize;
use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};
use zeta_bft_core::protocol::evidence::closed_set;
use zeta_bft_host::files;
use zeta_bft_published::opinion::{MAX_EVIDENCE, ModelReply};
use zeta_bft_settings::toml_source::{self, SourceFile};

const EVIDENCE_EXTENSION: &str = "txt";
const LABEL_EXTENSION: &str = "toml";

#[derive(Debug, thiserror::Error)]
pub(super) enum CaseError {
    #[error("cannot read {}", .0.display())]
    Unreadable(PathBuf, #[source] io::Error),
    #[error("{} has no cases", .0.display())]
    NoCases(PathBuf),
    #[error("{0}")]
    Syntax(String),
    #[error("{}: {why}", file.display())]
    Invalid { file: PathBuf, why: String },
}

#[derive(Debug)]
pub(super) struct ScoringCase {
    pub(super) name: String,
    pub(super) evidence: String,
    /// The true cause, for the reader of the results.
    pub(super) cause: String,
    must_match: Vec<Regex>,
    must_not_match: Vec<Regex>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct CaseLabel {
    cause: String,
    must_match: Vec<String>,
    #[serde(default)]
    must_not_match: Vec<String>,
    #[serde(rename = "origin")]
    _origin: Option<String>,
}

closed_set!(
    Grade {
        Correct = "correct",
        Wrong = "wrong",
        Unknown = "unknown",
        Dropped = "dropped",
        Failed = "failed",
    }
);

/// Reads all cases in `directory`, ordered by name. A case that lacks one of its two files is an error, because
/// skipping it would change the score.
pub(super) fn read_all(directory: &Path) -> Result<Vec<ScoringCase>, CaseError> {
    let unreadable = |error| CaseError::Unreadable(directory.to_owned(), error);
    let mut labels = BTreeSet::new();
    for entry in directory.read_dir().map_err(unreadable)? {
        let entry = entry.map_err(unreadable)?;
        let path = entry.path();
        let is_hidden = entry.file_name().as_encoded_bytes().starts_with(b".");
        if !is_hidden
            && path.extension().is_some_and(|extension| extension == EVIDENCE_EXTENSION || extension == LABEL_EXTENSION)
        {
            labels.insert(path.with_extension(LABEL_EXTENSION));
        }
    }

    if labels.is_empty() {
        return Err(CaseError::NoCases(directory.to_owned()));
    }
    labels.iter().map(|label| ScoringCase::read(label)).collect()
}

impl ScoringCase {
    /// Reads one case: the expected cause from the TOML `file`, and the evidence from the `.txt` file beside it.
    fn read(file: &Path) -> Result<Self, CaseError> {
        let source = SourceFile { name: file.display().to_string(), text: read_text(file)? };
        let label: CaseLabel = toml::from_str(&source.text).map_err(|error| {
            CaseError::Syntax(toml_source::one_line_message(&toml_source::convert_toml_error(&source, &error)))
        })?;
        if label.must_match.is_empty() {
            return Err(invalid_file(file, "`must_match` is empty, so every answer would be correct"));
        }

        let compile = |patterns: &[String]| {
            patterns.iter().map(|text| compile_pattern(file, text)).collect::<Result<Vec<_>, _>>()
        };
        Ok(Self {
            name: file.file_stem().unwrap_or_default().to_string_lossy().into_owned(),
            evidence: read_text(&file.with_extension(EVIDENCE_EXTENSION))?,
            cause: label.cause,
            must_match: compile(&label.must_match)?,
            must_not_match: compile(&label.must_not_match)?,
        })
    }

    /// Grades a model's reply. Only the cause that it states is matched, so quoting the right line is not enough.
    pub(super) fn grade(&self, reply: &ModelReply) -> Grade {
        match reply {
            ModelReply::Diagnosed(diagnosis) => {
                let matches = |pattern: &Regex| pattern.is_match(&diagnosis.cause);
                let is_correct = self.must_match.iter().all(matches) && !self.must_not_match.iter().any(matches);
                if is_correct { Grade::Correct } else { Grade::Wrong }
            }
            ModelReply::Unknown => Grade::Unknown,
            ModelReply::Dropped { .. } => Grade::Dropped,
            ModelReply::Failed { .. } | ModelReply::OverLimit => Grade::Failed,
        }
    }
}

fn compile_pattern(file: &Path, text: &str) -> Result<Regex, CaseError> {
    // In a TOML string with double quotes, `\b` is a backspace.
    if text.contains(char::is_control) {
        return Err(invalid_file(
            file,
            &format!("the pattern {text:?} has a control character; put it in single quotes"),
        ));
    }

    match RegexBuilder::new(text).case_insensitive(true).build() {
        Ok(regex) if regex.is_match("") => {
            Err(invalid_file(file, &format!("the pattern {text:?} matches even an empty answer")))
        }
        Ok(regex) => Ok(regex),
        Err(error) => Err(invalid_file(file, &error.to_string())),
    }
}

/// Reads a case's file, without a byte order mark and with Unix line ends. An empty or binary file is an error.
fn read_text(file: &Path) -> Result<String, CaseError> {
    let bytes = files::read_regular(file, MAX_EVIDENCE as u64)
        .map_err(|error| CaseError::Unreadable(file.to_owned(), error))?;
    let (text, is_malformed) = UTF_8.decode_with_bom_removal(&bytes);
    let text = text.replace("\r\n", "\n").replace('\r', "\n");

    if is_malformed || text.contains('\0') {
        return Err(invalid_file(file, "it is not UTF-8 text"));
    }
    if text.trim().is_empty() {
        return Err(invalid_file(file, "it is empty"));
    }
    Ok(text)
}

fn invalid_file(file: &Path, why: &str) -> CaseError {
    CaseError::Invalid { file: file.to_owned(), why: why.to_owned() }
}
