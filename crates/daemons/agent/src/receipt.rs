//! Stores the newest receipt that the agent has seen. The warden uses it to detect a journal rollback.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio::sync::watch;
use zeta_bft_core::protocol::statement::Envelope;
use zeta_bft_core::wire::{decode_envelope, encode_envelope};
use zeta_bft_host::files;

/// The delay before a receipt is saved. A receipt arrives just before a repair starts, and saving it at once would
/// compete with the repair for CPU and disk.
const SAVE_DELAY: Duration = Duration::from_millis(50);

/// Reads the saved receipt. A damaged file is logged and ignored, because the other agents keep their own copies.
pub(super) fn load(path: &Path) -> Option<Envelope> {
    match files::read_regular(path, files::SMALL_FILE) {
        Ok(bytes) => decode_envelope(&bytes)
            .inspect_err(|error| tracing::warn!(path = %path.display(), %error, "the saved receipt is damaged"))
            .ok(),
        Err(error) if error.kind() == ErrorKind::NotFound => None,
        Err(error) => {
            tracing::warn!(path = %path.display(), %error, "cannot read the saved receipt");
            None
        }
    }
}

/// Starts a task that saves the newest receipt sent to it, so that a slow disk never blocks the event loop.
pub(super) fn spawn_saver(path: PathBuf) -> watch::Sender<Option<Envelope>> {
    let (sender, mut newest) = watch::channel(None::<Envelope>);
    tokio::spawn(async move {
        while newest.changed().await.is_ok() {
            tokio::time::sleep(SAVE_DELAY).await;
            let Some(receipt) = newest.borrow_and_update().clone() else { continue };
            let file = path.clone();
            let saved = tokio::task::spawn_blocking(move || save(&file, &receipt)).await;
            if let Ok(Err(error)) = saved {
                tracing::warn!(path = %path.display(), %error, "cannot save the receipt");
            }
        }
    });
    sender
}

/// Replaces the file atomically and syncs it.
fn save(path: &Path, receipt: &Envelope) -> std::io::Result<()> {
    files::replace_with_parents(path, &encode_envelope(receipt), 0o644)
}

#[cfg(test)]
mod tests {
    use super::*;
    use zeta_bft_core::protocol::signing::Domain;
    use zeta_bft_core::protocol::types::PublicKey;

    #[test]
    fn a_saved_receipt_is_loaded_and_a_damaged_one_is_ignored() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("state/agent-otto/last.receipt");
        assert_eq!(load(&path), None);
        let receipt = |byte| Envelope {
            domain: Domain::Receipt,
            payload: vec![byte; 9].into(),
            signature: [byte; 64],
            key: PublicKey([byte; 32]),
        };
        save(&path, &receipt(1)).unwrap();
        save(&path, &receipt(2)).unwrap();
        assert_eq!(load(&path), Some(receipt(2)));
        assert_eq!(std::fs::read_dir(path.parent().unwrap()).unwrap().count(), 1, "no half file is left");
        std::fs::write(&path, [0xff; 20]).unwrap();
        assert_eq!(load(&path), None);
    }
}
