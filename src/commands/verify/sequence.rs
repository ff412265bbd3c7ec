//! Checks that each receipt is consistent with the earlier ones. Only recent receipts are remembered, to bound the
//! memory use.

use zeta_bft_core::protocol::certificate::{CheckedReceipt, ReceiptSequence, SequenceError};
use zeta_bft_core::wire::Proto;

/// Each receipt is checked against at least this many of the receipts before it, if that many exist. Older ones are
/// forgotten to bound memory use.
const WINDOW: usize = 8192;

/// Checks each receipt against only the recent ones, to bound the memory use. `older` does the checking. `newer` gets
/// the same receipts but started later. Every `window` receipts, it replaces `older` and a fresh `newer` starts, so the
/// oldest receipts are forgotten.
pub(super) struct RecentReceiptChecker {
    older: ReceiptSequence,
    newer: ReceiptSequence,
    receipts_accepted: usize,
    window: usize,
}

impl RecentReceiptChecker {
    pub(super) fn new() -> Self {
        Self::with_window(WINDOW)
    }

    pub(super) fn with_window(window: usize) -> Self {
        Self { older: ReceiptSequence::default(), newer: ReceiptSequence::default(), receipts_accepted: 0, window }
    }

    /// Checks that `receipt` is consistent with the recent receipts before it, and remembers it if so.
    pub(super) fn check_next(&mut self, receipt: &CheckedReceipt) -> Result<(), SequenceError> {
        self.older.take(receipt, &Proto)?;
        // Ignore `newer`'s result: `older`, which has seen more of the history, has already accepted the receipt.
        let _ = self.newer.take(receipt, &Proto);
        self.receipts_accepted += 1;
        if self.receipts_accepted.is_multiple_of(self.window) {
            self.older = std::mem::take(&mut self.newer);
        }
        Ok(())
    }
}
