//! Gives a notice the text that its destination gets: lines for a phone, or one line for a program.

use super::{Notice, short_name};
use crate::destination::Destination;
use zeta_bft_status::page_text::{PageField, PageLayout, PageText};

impl Notice {
    /// Replaces the queued headline by the whole page: the name of the `node`, and `text` in the destination's layout.
    #[must_use]
    pub fn with_final_text(self, node: &str, mut text: PageText) -> Self {
        if self.is_first_reminder && self.is_reminder_of_ongoing_problem() && !self.destination.has_own_ack() {
            text.fields.push(PageField::new(PageField::ACK, format!("`zeta-bft ack {}`", short_name(&self.topic))));
        }

        let start = match self.ended_ms {
            Some(_) => format!("{node}: resolved: "),
            None if self.is_bare_update() => format!("{node}: update: "),
            None if !self.is_reminder_of_ongoing_problem() => format!("{node}: "),
            None if self.destination.takes_multiline_text() => format!("Reminder: {node}: "),
            None => format!("{node}: reminder: "),
        };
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

    const fn is_reminder_of_ongoing_problem(&self) -> bool {
        self.is_reminder && self.over_ms.is_none()
    }

    /// The text for a destination that people read: one line if resolved, the headline and the diagnosis for an update,
    /// and otherwise the whole page. It begins with `start`.
    fn multiline_text(&self, start: &str, text: &PageText) -> String {
        let layout = PageLayout {
            headline_prefix: start,
            cause: self.topic.cause.page_row().map(|_| self.topic.cause),
            is_reminder: self.is_reminder,
            // Discord and Telegram get a code block.
            makes_links: matches!(self.destination, Destination::Ntfy | Destination::Slack),
        };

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
