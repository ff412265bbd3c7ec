//! Decides when a crashed unit's open page is sent again, because its error line has changed.
//!
//! The protocol core tells a plain unit's faults apart by exit status, and most programs exit with 1 whatever the
//! cause. The pager sees only [digests](crate::error_digests). The page gets the line itself at delivery.

use crate::error_digests::ErrorDigest;
use std::collections::{BTreeMap, BTreeSet};
use zeta_bft_core::protocol::types::Timestamp;

/// How often a changed line may page in one outage.
const MAX_PAGES: usize = 3;

/// What the operator was last told of a subject's outage.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Paged {
    /// When the outage began, in Unix milliseconds.
    pub(super) since_ms: u64,
    /// The time of its last page that was not a repeat.
    pub(super) news_at: Timestamp,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Reading {
    /// The first line after a page, which is the one that the page has quoted.
    First,
    NoNews,
    Changed,
}

struct Watch {
    paged: Paged,
    has_first_line: bool,
    /// The lines that pages have quoted in this outage.
    quoted: BTreeSet<u64>,
    previous: Option<ErrorDigest>,
    pages: usize,
}

impl Watch {
    fn new(paged: Paged) -> Self {
        Self { paged, has_first_line: false, quoted: BTreeSet::new(), previous: None, pages: 0 }
    }
}

#[derive(Default)]
pub(super) struct ErrorLines(BTreeMap<String, Watch>);

impl ErrorLines {
    /// Takes the subject's latest read, which it may have had before. A new line counts once two reads in a row have
    /// found it.
    pub(super) fn observe(&mut self, subject: &str, paged: Paged, read: ErrorDigest) -> Reading {
        let watch = self.0.entry(subject.to_owned()).or_insert_with(|| Watch::new(paged));
        if watch.paged.since_ms != paged.since_ms {
            *watch = Watch::new(paged);
        } else if watch.paged != paged {
            watch.paged = paged;
            watch.has_first_line = false;
        }

        let is_stale = Timestamp::from_nanos(read.read_ns) < paged.news_at || watch.previous == Some(read);
        if is_stale || watch.pages >= MAX_PAGES {
            return Reading::NoNews;
        }

        let is_steady = watch.previous.replace(read).is_some_and(|previous| previous.digest == read.digest);
        if !watch.has_first_line {
            watch.has_first_line = true;
            watch.quoted.insert(read.digest);
            Reading::First
        } else if is_steady && watch.quoted.insert(read.digest) {
            watch.pages += 1;
            Reading::Changed
        } else {
            Reading::NoNews
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PAGED: Paged = Paged { since_ms: 5, news_at: Timestamp::ZERO };

    #[derive(Default)]
    struct Bench {
        lines: ErrorLines,
        now_ns: u64,
    }

    impl Bench {
        /// Offers each read twice, as the pager's polls do, and returns the digests that page.
        fn pages(&mut self, paged: Paged, digests: &[u64]) -> Vec<u64> {
            let pages = |digest: &u64| {
                self.now_ns += 1;
                let read = ErrorDigest { digest: *digest, read_ns: self.now_ns };
                let reading = self.lines.observe("db", paged, read);
                assert_eq!(self.lines.observe("db", paged, read), Reading::NoNews);
                reading == Reading::Changed
            };
            digests.iter().copied().filter(pages).collect()
        }
    }

    fn paged_again(at_ns: u64) -> Paged {
        Paged { news_at: Timestamp::from_nanos(at_ns), ..PAGED }
    }

    #[test]
    fn a_new_line_pages_once_and_only_after_two_reads_in_a_row() {
        assert_eq!(Bench::default().pages(PAGED, &[1, 1, 2, 3, 2, 1, 4, 4, 4, 1, 1, 4, 4]), [4]);
    }

    #[test]
    fn changed_lines_page_three_times_in_each_outage() {
        let mut bench = Bench::default();
        let digests = [1, 2, 2, 3, 3, 4, 4, 5, 5];
        assert_eq!(bench.pages(PAGED, &digests), [2, 3, 4]);
        assert!(bench.pages(paged_again(9), &[6, 7, 7]).is_empty());
        assert_eq!(bench.pages(Paged { since_ms: 6, ..PAGED }, &digests), [2, 3, 4]);
    }

    #[test]
    fn a_line_that_another_page_has_quoted_does_not_page_again() {
        let mut bench = Bench::default();
        assert!(bench.pages(PAGED, &[1, 1]).is_empty());
        assert_eq!(bench.pages(paged_again(4), &[1, 2, 2, 2, 3, 3]), [3], "the first read precedes the page");
    }
}
