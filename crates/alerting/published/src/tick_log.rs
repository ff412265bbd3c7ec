//! A persona's last ticks, which the wrapper that ran them records for `explain`.
//!
//! The file is private to the wrapper's user, and survives restarts. That user can write it, so the reader masks and
//! bounds its content.

use serde::{Deserialize, Serialize};
use std::io;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::PathBuf;
use zeta_bft_core::protocol::types::PersonaId;
use zeta_bft_host::paths::{Paths, ServiceManager};
use zeta_bft_host::polled::PolledFile;
use zeta_bft_host::users::PasswdEntry;
use zeta_bft_untrusted as untrusted;

/// How many ticks are kept and shown.
pub const KEPT_TICKS: usize = 5;
/// More text is stored than shown, so that a secret at the end of the shown part is still recognised.
const STORED_BYTES: usize = 1024;
const MAX_FILE_BYTES: u64 = 128 * 1024;

/// One finished tick. The fields are part of `explain --json`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct LoggedTick {
    /// Unix milliseconds.
    pub ended_ms: u64,
    pub duration_ms: u64,
    /// `tick_ok`, or why the tick failed.
    pub reason: String,
    pub error_line: Option<String>,
    /// The start of the model's last message, or of a plain command's output.
    pub answer: String,
    /// `None` if the output format omits tool calls.
    pub tool_calls: Option<u32>,
    pub failed_tool_calls: Option<u32>,
    pub tokens: Option<u64>,
    pub cost_usd: Option<f64>,
}

/// The ticks of one persona on one wrapper.
#[derive(Debug)]
pub struct TickLog {
    dir: PathBuf,
    file: PolledFile<Vec<LoggedTick>>,
}

impl TickLog {
    /// The log of `persona` on the wrapper of `member`, which runs as `uid`. `None` if that user has no home.
    pub fn locate(paths: &Paths, member: &PersonaId, uid: Option<u32>, persona: &PersonaId) -> Option<Self> {
        let dir = match ServiceManager::for_paths(paths) {
            ServiceManager::Up => paths.state().join(format!("wrap-{member}/last-ticks")),
            ServiceManager::Systemd => {
                PasswdEntry::for_uid(uid?)?.home.join(format!(".local/state/zeta-bft-last-ticks/{member}"))
            }
        };

        let mut file = PolledFile::new(dir.join(format!("{persona}.json")), MAX_FILE_BYTES).private();
        if let Some(uid) = uid {
            file = file.owned_by(uid);
        }
        Some(Self { dir, file })
    }

    pub fn append(&self, mut tick: LoggedTick) -> io::Result<()> {
        tick.error_line.iter_mut().chain([&mut tick.answer]).for_each(shorten);
        let mut ticks = self.read_last(KEPT_TICKS - 1);
        ticks.push(tick);

        std::fs::DirBuilder::new().recursive(true).mode(0o700).create(&self.dir)?;
        self.file.write(&ticks)
    }

    /// The ticks, oldest first, with secrets masked. Empty if the file is missing, invalid or another user's.
    pub fn read(&self) -> Vec<LoggedTick> {
        let mut ticks = self.read_last(KEPT_TICKS);
        for tick in &mut ticks {
            for text in tick.error_line.iter_mut().chain([&mut tick.answer, &mut tick.reason]) {
                *text = untrusted::safe_line(text);
            }
        }
        ticks
    }

    fn read_last(&self, count: usize) -> Vec<LoggedTick> {
        let mut ticks = self.file.read().unwrap_or_default();
        ticks.split_off(ticks.len().saturating_sub(count))
    }
}

/// Cuts `text` to about [`STORED_BYTES`]. The cut is between two words, because half a secret would not be masked.
fn shorten(text: &mut String) {
    if text.len() > STORED_BYTES {
        let start = &text[..text.floor_char_boundary(STORED_BYTES)];
        *text = format!("{}…", start.trim_end_matches(|c: char| c.is_ascii_graphic()));
    }
}
