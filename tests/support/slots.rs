//! Limits how many tests run at once, however many threads the test runner has.
#![allow(dead_code, reason = "not every target has tests that run alone")]

use std::sync::{Condvar, Mutex, MutexGuard, PoisonError};

pub struct Slots {
    count: usize,
    free: Mutex<usize>,
    released: Condvar,
    /// Held while a test takes all slots. Otherwise two tests could each take some slots and deadlock.
    exclusive: Mutex<()>,
}

/// The slots that one test holds. They are freed on drop.
pub struct Permit {
    slots: &'static Slots,
    taken: usize,
    _exclusive: Option<MutexGuard<'static, ()>>,
}

impl Slots {
    pub const fn new(count: usize) -> Self {
        Self { count, free: Mutex::new(count), released: Condvar::new(), exclusive: Mutex::new(()) }
    }

    pub fn take_one(&'static self) -> Permit {
        self.wait_for_one();
        Permit { slots: self, taken: 1, _exclusive: None }
    }

    pub fn take_all(&'static self) -> Permit {
        let exclusive = self.exclusive.lock().unwrap_or_else(PoisonError::into_inner);
        (0..self.count).for_each(|_| self.wait_for_one());
        Permit { slots: self, taken: self.count, _exclusive: Some(exclusive) }
    }

    fn wait_for_one(&self) {
        let free = self.free.lock().unwrap_or_else(PoisonError::into_inner);
        *self.released.wait_while(free, |free| *free == 0).unwrap_or_else(PoisonError::into_inner) -= 1;
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        *self.slots.free.lock().unwrap_or_else(PoisonError::into_inner) += self.taken;
        self.slots.released.notify_all();
    }
}
