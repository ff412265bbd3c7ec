//! A simulated disk under the real journal. Writes are durable only after a sync; a crash keeps all, none or a prefix
//! of each unsynced write.

use std::cell::RefCell;
use std::io;
use std::rc::Rc;
use testkit::protocol::signatures::Scheme;
use testkit::rng::Rng;
use zeta_bft_core::protocol::record::Record;
use zeta_bft_core::protocol::signing::VerifyingKey;
use zeta_bft_core::protocol::statement::{Codec, JournalHead, Receipt, ReceiptKind};
use zeta_bft_core::protocol::types::{Digest, PublicKey};
use zeta_bft_core::protocol::warden::{Attempt, RecoveredJournal};
use zeta_bft_core::wire::Proto;
use zeta_bft_journal::{Disk, Journal, JournalDamage, Salt, Scan, recover, scan};

#[derive(Default)]
struct DiskFile {
    /// The content that a read returns.
    now: Vec<u8>,
    /// The content that is certain to survive a power loss.
    synced: Vec<u8>,
    pending: Vec<(usize, Vec<u8>)>,
    /// The file size, including trailing zeros, which are not stored.
    len: u64,
    /// Whether the next sync will fail.
    fails: bool,
}

#[derive(Clone, Default)]
struct VirtualDisk(Rc<RefCell<DiskFile>>);

fn put(bytes: &mut Vec<u8>, at: usize, write: &[u8]) {
    if bytes.len() < at + write.len() {
        bytes.resize(at + write.len(), 0);
    }
    bytes[at..at + write.len()].copy_from_slice(write);
}

impl DiskFile {
    fn write(&mut self, at: u64, bytes: &[u8]) {
        let at = usize::try_from(at).expect("a small file");
        put(&mut self.now, at, bytes);
        self.pending.push((at, bytes.to_vec()));
        self.len = self.len.max((at + bytes.len()) as u64);
    }

    fn settle(&mut self, mut keep: impl FnMut(Vec<u8>) -> Vec<u8>) {
        for (at, write) in std::mem::take(&mut self.pending) {
            put(&mut self.synced, at, &keep(write));
        }
    }
}

impl Disk for VirtualDisk {
    fn read(&mut self) -> io::Result<Vec<u8>> {
        Ok(self.0.borrow().now.clone())
    }
    fn size(&self) -> io::Result<u64> {
        Ok(self.0.borrow().len)
    }
    fn write_at(&mut self, at: u64, bytes: &[u8]) -> io::Result<()> {
        self.0.borrow_mut().write(at, bytes);
        Ok(())
    }
    fn extend(&mut self, len: u64) -> io::Result<()> {
        let mut file = self.0.borrow_mut();
        file.len = file.len.max(len);
        Ok(())
    }
    fn sync(&mut self) -> io::Result<()> {
        let mut file = self.0.borrow_mut();
        if std::mem::take(&mut file.fails) {
            return Err(io::Error::other("the disk failed"));
        }
        file.settle(|write| write);
        Ok(())
    }
    fn write_beside(&mut self, bytes: &[u8], len: u64) -> io::Result<()> {
        // Write the journal itself instead of a temporary file beside it. That is enough for creating a journal. The
        // method's only other use is compaction, which the simulator never runs.
        *self.0.borrow_mut() = DiskFile { now: bytes.to_vec(), synced: bytes.to_vec(), len, ..DiskFile::default() };
        Ok(())
    }
    fn sync_beside(&mut self) -> io::Result<()> {
        Ok(())
    }
    fn rename_beside(&mut self) -> io::Result<()> {
        Ok(())
    }
    fn sync_folder(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// The journal of the node, and its disk.
pub struct VirtualJournal {
    disk: VirtualDisk,
    journal: Journal<VirtualDisk>,
    /// The sequence number and repair attempt of each INTENT, the record that announces a repair.
    intents: Vec<(u64, Attempt)>,
    durable: u64,
    /// Whether the test damaged the journal. If false, the warden must never report damage.
    pub damaged: bool,
}

impl VirtualJournal {
    pub fn new(salt: [u8; 16]) -> Self {
        let disk = VirtualDisk::default();
        let journal = Journal::create_on(disk.clone(), Salt::new(salt)).expect("an empty disk takes a journal");
        Self { disk, journal, intents: Vec::new(), durable: 0, damaged: false }
    }

    /// Appends a record, or fails if it does not continue the chain.
    pub fn append(&mut self, seq: u64, previous: Digest, record: &Record, encoded: &[u8]) -> Result<(), String> {
        self.journal.append(seq, previous, encoded).map_err(|error| error.to_string())?;
        self.intents.extend(intent(record).map(|attempt| (seq, attempt)));
        Ok(())
    }

    /// Syncs all appended records. `None` if the disk failed, in which case the warden must exit.
    pub fn sync(&mut self) -> Option<JournalHead> {
        let head = self.journal.sync().ok()?;
        self.durable = head.seq;
        Some(head)
    }

    /// Makes the next sync fail.
    pub fn fail(&mut self) {
        self.disk.0.borrow_mut().fails = true;
    }

    /// Whether the record that announces this repair attempt has been synced to the disk.
    pub fn holds_intent(&self, attempt: Attempt) -> bool {
        self.intents.iter().any(|(seq, of)| *of == attempt && *seq <= self.durable)
    }

    /// Simulates the warden's death. If `loses`, each unsynced write may be lost or torn.
    pub fn crash(&mut self, rng: &mut Rng, loses: bool) {
        let mut file = self.disk.0.borrow_mut();
        file.fails = false;
        file.settle(|mut write| {
            match rng.below(if loses { 4 } else { 1 }) {
                0 => {}
                1 => write.clear(),
                _ => write.truncate(rng.index(write.len() + 1)),
            }
            write
        });
        file.now = file.synced.clone();
        drop(file);
        let survived = self.scan().head().seq;
        self.intents.retain(|(seq, _)| *seq <= survived);
        self.durable = survived;
    }

    /// Flips a bit in the first record, so that valid records follow the damage.
    pub fn damage(&mut self) {
        let mut file = self.disk.0.borrow_mut();
        file.settle(|write| write);
        *file.now.get_mut(100).expect("a journal has its BOOT record") ^= 4;
        file.synced = file.now.clone();
        self.damaged = true;
    }

    fn scan(&self) -> Scan {
        scan(&self.disk.0.borrow().now)
    }

    /// Recovers the state from the disk, without opening the journal.
    pub fn read(&self, warden: &PublicKey, codec: &Scheme) -> RecoveredJournal {
        let Scan { records, damage, .. } = self.scan();
        let key = VerifyingKey::new(*warden).expect("the plan's warden has a usable key");
        recover(&records, damage.as_ref(), &key, codec)
    }

    /// Opens the journal as a starting warden does. `None` if the disk failed.
    pub fn open(&mut self, warden: &PublicKey, codec: &Scheme) -> Option<RecoveredJournal> {
        let opened = Journal::open_on(self.disk.clone()).ok()?;
        let key = VerifyingKey::new(*warden).expect("the plan's warden has a usable key");
        let damage: Option<JournalDamage> = opened.damage;
        self.journal = opened.journal;
        Some(recover(&opened.records, damage.as_ref(), &key, codec))
    }
}

fn intent(record: &Record) -> Option<Attempt> {
    let Record::Receipt(envelope) = record else { return None };
    let receipt: Receipt = Codec::<Receipt>::decode(&Proto, &envelope.payload).ok()?;
    let attempt = Attempt { episode: receipt.episode, rung: receipt.rung, round: receipt.round };
    (receipt.kind == ReceiptKind::Intent).then_some(attempt)
}
