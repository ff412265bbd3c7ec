//! The parts of the public API that are available without the feature `node`. The module `compat` has the rest.

/// Declares public modules that only re-export internal items, each written as `name = path::{items};`.
macro_rules! released {
    ($($(#[$attribute:meta])* $name:ident = $($path:ident::)+{$($items:tt)*};)+) => {
        $($(#[$attribute])* pub mod $name { pub use $($path::)+{$($items)*}; })+
    };
}

pub mod journal;
pub mod protocol;
pub mod wire;

pub mod clock {
    pub use zeta_bft_host::clock::{boot_id, monotonic, now, since_unix_epoch as unix, unix_ms};
    #[cfg(feature = "node")]
    pub use zeta_bft_host::clock::{deadline, is_past};
}

released! {
    files = zeta_bft_host::files::{create, create_fresh as make_anew, open_no_follow as open_plain, open_no_follow_with as open_plain_for, remove, replace,
        sync_parent as sync_folder};
}

pub mod rate {
    pub use zeta_bft_core::rate::{STATEMENTS_AT_ONCE, STATEMENTS_PER_SECOND, TokenBucket as Admission};
    pub use zeta_bft_host::rate::LogThrottle as Sparing;
}
