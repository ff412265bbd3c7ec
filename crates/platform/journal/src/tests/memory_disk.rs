//! An in-memory disk that loses, tears and reorders unsynced writes.

use super::*;
use std::cell::RefCell;
use std::rc::Rc;

/// Unsynced writes survive or are lost in pieces of this size.
const SECTOR: usize = 64;

#[derive(Clone, Default)]
struct Inode {
    synced: Vec<u8>,
    /// Unsynced writes, as offset and bytes.
    pending: Vec<(usize, Vec<u8>)>,
}

impl Inode {
    fn now(&self) -> Vec<u8> {
        let mut bytes = self.synced.clone();
        self.pending.iter().for_each(|(at, new)| put(&mut bytes, *at, new));
        bytes
    }

    fn after_power_loss(&self, rng: &mut Rng) -> Vec<u8> {
        let mut bytes = self.synced.clone();
        for (at, new) in &self.pending {
            if new.len() > 64 * SECTOR {
                // Keep or drop a large write as a whole. Large writes only preallocate zeros, so tearing them would
                // make no difference.
                if rng.toss() {
                    put(&mut bytes, *at, new);
                }
                continue;
            }
            for (index, piece) in new.chunks(SECTOR).enumerate() {
                if rng.toss() {
                    let cut = if rng.toss() { piece.len() } else { rng.below(piece.len() + 1) };
                    put(&mut bytes, at + index * SECTOR, &piece[..cut]);
                }
            }
        }
        bytes
    }
}

fn put(bytes: &mut Vec<u8>, at: usize, new: &[u8]) {
    if bytes.len() < at + new.len() {
        bytes.resize(at + new.len(), 0);
    }
    bytes[at..at + new.len()].copy_from_slice(new);
}

pub(super) struct Rng(pub(super) u64);

impl Rng {
    fn next(&mut self) -> u64 {
        self.0 = self.0.wrapping_mul(6364136223846793005).wrapping_add(1442695040888963407);
        self.0 >> 33
    }
    fn toss(&mut self) -> bool {
        self.next().is_multiple_of(2)
    }
    fn below(&mut self, n: usize) -> usize {
        usize::try_from(self.next()).unwrap() % n
    }
}

/// The fault to inject. `call` is the zero-based index of the call that fails. Only calls that modify the disk are
/// counted.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum DiskFault {
    None,
    /// The power fails during this call. If `after` is true, the call reaches the disk first.
    PowerLoss {
        call: usize,
        after: bool,
    },
    /// This one call returns an error, and later calls succeed.
    Error {
        call: usize,
    },
}

struct Model {
    file: Option<Inode>,
    temp_file: Option<Inode>,
    /// The file that a rename replaced. A power loss can bring it back until the directory is synced.
    replaced: Option<Option<Inode>>,
    calls: usize,
    fault: DiskFault,
    dead: bool,
    /// Maximum file size.
    capacity: usize,
}

#[derive(Clone)]
pub(super) struct MemoryDisk(Rc<RefCell<Model>>);

impl MemoryDisk {
    pub(super) fn new(content: Option<Vec<u8>>) -> Self {
        let file = content.map(|synced| Inode { synced, pending: Vec::new() });
        let calls = 0;
        let fault = DiskFault::None;
        let capacity = usize::MAX;
        Self(Rc::new(RefCell::new(Model {
            file,
            temp_file: None,
            replaced: None,
            calls,
            fault,
            dead: false,
            capacity,
        })))
    }

    pub(super) fn with_fault(self, fault: DiskFault) -> Self {
        self.0.borrow_mut().fault = fault;
        self
    }

    /// The file's content, including unsynced writes.
    pub(super) fn now(&self) -> Vec<u8> {
        self.0.borrow().file.as_ref().unwrap().now()
    }

    /// Simulates a full disk by limiting the file size.
    pub(super) fn grows_up_to(&self, capacity: usize) {
        self.0.borrow_mut().capacity = capacity;
    }

    pub(super) fn calls(&self) -> usize {
        self.0.borrow().calls
    }

    /// The file's content after a power loss; `None` if the file is gone.
    pub(super) fn after_power_loss(&self, rng: &mut Rng) -> Option<Vec<u8>> {
        let model = self.0.borrow();
        let survivor = match &model.replaced {
            Some(older) if rng.toss() => older.as_ref(),
            _ => model.file.as_ref(),
        };
        survivor.map(|inode| inode.after_power_loss(rng))
    }

    fn change<T>(&self, apply: impl FnOnce(&mut Model) -> T) -> io::Result<T> {
        let mut model = self.0.borrow_mut();
        let call = model.calls;
        model.calls += 1;
        match model.fault {
            _ if model.dead => Err(io::Error::other("no power")),
            DiskFault::Error { call: at } if at == call => Err(io::Error::other("I/O error")),
            DiskFault::PowerLoss { call: at, after } if at == call => {
                model.dead = true;
                if after {
                    apply(&mut model);
                }
                Err(io::Error::other("no power"))
            }
            _ => Ok(apply(&mut model)),
        }
    }
}

impl Disk for MemoryDisk {
    fn read(&mut self) -> io::Result<Vec<u8>> {
        Ok(self.0.borrow().file.as_ref().ok_or(io::ErrorKind::NotFound)?.now())
    }
    fn size(&self) -> io::Result<u64> {
        Ok(self.0.borrow().file.as_ref().ok_or(io::ErrorKind::NotFound)?.now().len() as u64)
    }
    fn write_at(&mut self, at: u64, bytes: &[u8]) -> io::Result<()> {
        let at = usize::try_from(at).unwrap();
        if at + bytes.len() > self.0.borrow().capacity {
            return Err(io::ErrorKind::StorageFull.into());
        }
        self.change(|model| model.file.as_mut().unwrap().pending.push((at, bytes.to_vec())))
    }
    fn extend(&mut self, len: u64) -> io::Result<()> {
        let at = usize::try_from(Disk::size(self)?).unwrap();
        self.write_at(at as u64, &vec![0; usize::try_from(len).unwrap().saturating_sub(at)])
    }
    fn sync(&mut self) -> io::Result<()> {
        self.change(|model| {
            let file = model.file.as_mut().unwrap();
            file.synced = file.now();
            file.pending.clear();
        })
    }
    fn write_beside(&mut self, bytes: &[u8], len: u64) -> io::Result<()> {
        let len = usize::try_from(len).unwrap();
        if len > self.0.borrow().capacity {
            return Err(io::ErrorKind::StorageFull.into());
        }
        let zeros = vec![0; len - bytes.len()];
        let pending = vec![(0, bytes.to_vec()), (bytes.len(), zeros)];
        self.change(|model| model.temp_file = Some(Inode { synced: Vec::new(), pending }))
    }
    fn sync_beside(&mut self) -> io::Result<()> {
        self.change(|model| {
            let temp_file = model.temp_file.as_mut().unwrap();
            temp_file.synced = temp_file.now();
            temp_file.pending.clear();
        })
    }
    fn rename_beside(&mut self) -> io::Result<()> {
        self.change(|model| model.replaced = Some(std::mem::replace(&mut model.file, model.temp_file.take())))
    }
    fn sync_folder(&mut self) -> io::Result<()> {
        self.change(|model| model.replaced = None)
    }
}
