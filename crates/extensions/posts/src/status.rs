//! The files that each guard post publishes under `/run`: a small heartbeat, and the *board*, a table of which persona
//! runs at each post.
//!
//! Every post's board describes all posts. Readers use the board of the post with the newest heartbeat.

pub use zeta_bft_published::staffing::StaffingSummary;

use super::layout;
use crate::board::PostsBoard;
use serde::{Deserialize, Serialize};
use std::cmp::Reverse;
use std::io;
use std::time::Duration;
use zeta_bft_core::protocol::types::Timestamp;
use zeta_bft_host::clock;
use zeta_bft_host::paths::Paths;
use zeta_bft_host::polled::{Dated, PolledFile};
use zeta_bft_published::own_text::{self, TextReader};
use zeta_bft_status::problems::disk::FullDisk;

/// A post counts as down once its heartbeat is older than this.
const STALE_AFTER: Duration = Duration::from_secs(5);
const MAX_HEARTBEAT_BYTES: u64 = 1024;
const MAX_BOARD_BYTES: u64 = 1024 * 1024;

#[derive(Serialize, Deserialize)]
struct Heartbeat {
    /// The time of the heartbeat, on `CLOCK_BOOTTIME`.
    at_ns: u64,
    summary: StaffingSummary,
}

impl Dated for Heartbeat {
    const MAX_AGE: Duration = STALE_AFTER;

    fn date(&self) -> Timestamp {
        Timestamp::from_nanos(self.at_ns)
    }
}

fn heartbeat_file(paths: &Paths, post: u32) -> PolledFile<Heartbeat> {
    PolledFile::new(layout::run_dir(paths, post).join("heartbeat.json"), MAX_HEARTBEAT_BYTES)
}

fn board_file(paths: &Paths, post: u32) -> PolledFile<PostsBoard> {
    PolledFile::new(layout::run_dir(paths, post).join("board.json"), MAX_BOARD_BYTES)
}

pub(crate) fn publish_board(paths: &Paths, post: u32, board: &PostsBoard) -> io::Result<()> {
    let public = board_for_reader(board.clone(), &TextReader::Anyone);
    board_file(paths, post).write_with_private_copy(&public, board, own_text::pager_uids(paths))
}

/// Hides the error lines, notes and diagnoses that `reader` may not read.
pub fn board_for_reader(mut board: PostsBoard, reader: &TextReader) -> PostsBoard {
    for row in board.cooldowns.iter_mut().filter(|row| !reader.may_read(&row.persona)) {
        own_text::hide(&row.persona, &mut row.error);
    }
    for row in board.failing_ticks.iter_mut().filter(|row| !reader.may_read(&row.persona)) {
        own_text::hide(&row.persona, &mut row.ticks.error);
    }
    for row in board.unsaved_memory.iter_mut().filter(|row| !reader.may_read(&row.persona)) {
        own_text::hide(&row.persona, &mut row.notes);
    }
    for row in board.incidents.iter_mut().filter(|row| !reader.may_read(&row.subject)) {
        if let Some(diagnosis) = &mut row.diagnosis {
            diagnosis.lines = vec![own_text::hidden(&row.subject)];
        }
    }
    board
}

pub(crate) fn publish_heartbeat(paths: &Paths, post: u32, summary: StaffingSummary) -> io::Result<()> {
    heartbeat_file(paths, post).write(&Heartbeat { at_ns: clock::now().as_nanos(), summary })
}

/// Removes a guard post's heartbeat file, so that the post counts as down at once.
pub(crate) fn remove_heartbeat(paths: &Paths, post: u32) -> io::Result<()> {
    heartbeat_file(paths, post).remove()
}

/// The posts with a fresh heartbeat and what each reports, newest first.
pub fn live_posts(paths: &Paths, count: u32) -> Vec<(u32, StaffingSummary)> {
    let mut live: Vec<_> = fresh_heartbeats(paths, count).collect();
    live.sort_by_key(|(_, beat)| Reverse(beat.at_ns));
    live.into_iter().map(|(post, beat)| (post, beat.summary)).collect()
}

/// Whether every live guard post has noticed the holds on `names`. Each must have sent a heartbeat after `since`, and
/// must list them all in [`PostsBoard::on_hold`].
pub(crate) fn have_all_posts_applied_holds(paths: &Paths, count: u32, names: &[String], since: Timestamp) -> bool {
    fresh_heartbeats(paths, count).all(|(post, beat)| {
        beat.at_ns > since.as_nanos()
            && read_post_board(paths, post).is_some_and(|board| names.iter().all(|name| board.on_hold.contains(name)))
    })
}

fn fresh_heartbeats(paths: &Paths, count: u32) -> impl Iterator<Item = (u32, Heartbeat)> {
    (1..=count).filter_map(|post| Some((post, heartbeat_file(paths, post).read_fresh().ok()?)))
}

/// Reads how many of the `count` posts are staffed, from the newest heartbeat. With no live post, none is staffed.
pub fn read_summary(paths: &Paths, count: u32) -> StaffingSummary {
    let mut summaries = live_posts(paths, count).into_iter().map(|(_, summary)| summary);
    // A full disk stops every post, but each notices that only when it has a tick to start. So use the worst report.
    let summary = match FullDisk::detect(&layout::state_dir(paths)) {
        Some(_) => summaries.min_by_key(|summary| summary.staffed),
        None => summaries.next(),
    };
    summary.unwrap_or(StaffingSummary { count, ..StaffingSummary::default() })
}

/// Reads the status report that `zeta-bft posts` shows. `None` if no guard post is running.
pub fn read_board(paths: &Paths, count: u32) -> Option<PostsBoard> {
    live_posts(paths, count).iter().find_map(|(post, _)| read_post_board(paths, *post))
}

fn read_post_board(paths: &Paths, post: u32) -> Option<PostsBoard> {
    board_file(paths, post).read_fullest().ok()
}
