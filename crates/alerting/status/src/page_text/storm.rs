//! Lays out the one message that stands for all the pages of a storm.

use super::lines::take_error;
use super::{PageLayout, PageText};
use regex::Regex;
use std::sync::LazyLock;
use zeta_bft_causes::Cause;

/// The first line names at most this many.
const MAX_NAMES_IN_TITLE: usize = 3;

/// One page of a storm. `name` is that of its subject, disk or cause.
#[derive(Clone, Copy)]
pub struct JoinedPage<'a> {
    pub name: &'a str,
    pub cause: Cause,
    pub text: &'a PageText,
}

/// The pages that have one cause, say the same of their subjects, and quote the same error or none.
struct AlikePages<'a> {
    cause: Cause,
    statement: String,
    error: Option<String>,
    /// That of the first page.
    headline: String,
    names: Vec<&'a str>,
}

/// A headline without its subject's name, and without numbers of seconds.
fn statement(headline: &str, name: &str) -> String {
    static SECONDS: LazyLock<Regex> = LazyLock::new(|| Regex::new(r"[0-9]+ s\b").expect("the pattern is valid"));
    let words: Vec<_> = headline.split(' ').filter(|word| word.trim_end_matches(':') != name).collect();
    SECONDS.replace_all(&words.join(" "), "").into_owned()
}

impl PageLayout<'_> {
    /// A first line that counts `pages`, and then one line for each set of them that are alike.
    pub fn storm_lines(self, pages: &[JoinedPage<'_>], is_resolved: bool) -> Vec<String> {
        let mut sets: Vec<AlikePages<'_>> = Vec::new();
        for JoinedPage { name, cause, text } in pages.iter().copied() {
            let (headline, mut fields) = text.headline_and_fields(Some(cause));
            let error = take_error(&mut fields).map(|field| field.text);
            let statement = statement(&headline, name);
            match sets.iter_mut().find(|set| set.cause == cause && set.statement == statement && set.error == error) {
                Some(set) => set.names.push(name),
                None => sets.push(AlikePages { cause, statement, error, headline, names: vec![name] }),
            }
        }

        let mut named = Vec::from_iter(pages.iter().take(MAX_NAMES_IN_TITLE).map(|page| page.name)).join(", ");
        if pages.len() > MAX_NAMES_IN_TITLE {
            named += &format!(" and {} more", pages.len() - MAX_NAMES_IN_TITLE);
        }
        let mut lines = vec![self.single_line(&format!("{} problems: {named}", pages.len()))];

        for AlikePages { headline, error, names, .. } in sets {
            let error = error.map(|error| format!(": {error}")).unwrap_or_default();
            lines.push(self.sanitize(&format!("{headline}{error}")));
            if names.len() > 1 {
                lines.push(self.sanitize(&format!("Likewise: {}", names[1..].join(", "))));
            }
        }
        if !is_resolved {
            lines.push("Next: zeta-bft status".to_owned());
        }
        lines
    }
}
