//! Gives a notice the text that its destination gets: lines for a phone, or one line for a program.

use super::{Notice, NoticeKind, short_name};
use crate::destination::Destination;
use zeta_bft_status::page_text::{JoinedPage, PageField, PageLayout, PageText};

impl Notice {
    /// Replaces the queued headline by the whole page: the name of the `node`, and `text` in the destination's layout.
    #[must_use]
    pub fn with_final_text(self, node: &str, mut text: PageText) -> Self {
        if self.is_first_reminder && self.kind() == NoticeKind::Reminder && !self.destination.has_own_ack() {
            text.fields.push(PageField::new(PageField::ACK, format!("`zeta-bft ack {}`", short_name(&self.topic))));
        }

        let start = self.headline_prefix(node);
        let text = if self.destination.takes_multiline_text() {
            self.multiline_text(&start, &text)
        } else {
            format!("{start}{text}")
        };
        Self { text, ..self }
    }

    /// Whether it is an update that does not repeat its page.
    pub fn is_bare_update(&self) -> bool {
        self.is_update && !self.destination.tracks_alerts()
    }

    /// One message for as many of `all` as its destination takes, from the first on, and their number. It is critical
    /// if any of them is.
    pub fn joined(
        node: &str,
        all: &[(Self, PageText)],
        fits_whole: fn(Destination, &str) -> bool,
    ) -> Option<(Self, usize)> {
        let (first, first_text) = all.first()?;
        let start = first.headline_prefix(node);
        let pages: Vec<_> = all
            .iter()
            .map(|(notice, text)| JoinedPage { name: short_name(&notice.topic), cause: notice.topic.cause, text })
            .collect();

        let is_resolved = first.kind() == NoticeKind::Resolved;
        let fits = |text: &str| fits_whole(first.destination, text);
        let Some((text, named)) = first.layout(&start).storm_text(&pages, is_resolved, fits) else {
            return Some((first.clone().with_final_text(node, first_text.clone()), 1));
        };

        let is_warning = all[..named].iter().all(|(notice, _)| notice.is_warning);
        Some((Self { text, is_warning, ..first.clone() }, named))
    }

    fn headline_prefix(&self, node: &str) -> String {
        match self.kind() {
            NoticeKind::Resolved => format!("{node}: resolved: "),
            _ if self.is_bare_update() => format!("{node}: update: "),
            NoticeKind::Page => format!("{node}: "),
            NoticeKind::Reminder if self.destination.takes_multiline_text() => format!("Reminder: {node}: "),
            NoticeKind::Reminder => format!("{node}: reminder: "),
        }
    }

    fn layout<'a>(&self, headline_prefix: &'a str) -> PageLayout<'a> {
        PageLayout {
            headline_prefix,
            cause: self.topic.cause.page_row().map(|_| self.topic.cause),
            is_reminder: self.is_reminder,
            // Discord and Telegram get a code block.
            makes_links: matches!(self.destination, Destination::Ntfy | Destination::Slack),
        }
    }

    /// The text for a destination that people read: one line if resolved, the headline and the diagnosis for an update,
    /// and otherwise the whole page. It begins with `start`.
    fn multiline_text(&self, start: &str, text: &PageText) -> String {
        let layout = self.layout(start);
        if self.ended_ms.is_some() {
            return layout.resolved_line(text);
        }
        if !self.is_update {
            return text.lines(layout).join("\n");
        }
        let answers = self.diagnosis.iter().flat_map(|diagnosis| layout.diagnosis_lines(diagnosis));
        Vec::from_iter([layout.single_line(&text.headline)].into_iter().chain(answers)).join("\n")
    }
}
