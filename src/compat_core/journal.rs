//! Keeps the public API `zeta_bft::journal` of earlier releases working.

pub use zeta_bft_journal::{
    Disk, FileDisk, Journal, JournalDamage as Damage, JournalError, MAGIC, MAX_FILE, MAX_PAYLOAD,
    OpenedJournal as Opened, RESERVE, Salt, Scan, StoredRecord, compact, last_roster,
    records_to_keep as compaction_set, recover, scan,
};
