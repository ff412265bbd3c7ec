//! Names the user that gave an order.

use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError, mpsc};
use std::time::Duration;

/// The user database may be on the network, and the warden must not wait for it.
const LOOKUP_LIMIT: Duration = Duration::from_millis(200);

static NAMES: Mutex<BTreeMap<u32, String>> = Mutex::new(BTreeMap::new());

/// The user's name, or `uid N` while it is not known. Each user is looked up once.
pub fn user_name(uid: u32) -> String {
    let names = || NAMES.lock().unwrap_or_else(PoisonError::into_inner);
    if let Some(name) = names().get(&uid) {
        return name.clone();
    }
    names().insert(uid, format!("uid {uid}"));

    let (done, finished) = mpsc::channel::<()>();
    let _ = std::thread::Builder::new().spawn(move || {
        if let Some(user) = uzers::get_user_by_uid(uid) {
            names().insert(uid, zeta_bft_untrusted::printable_line(&user.name().to_string_lossy()));
        }
        drop(done);
    });
    let _ = finished.recv_timeout(LOOKUP_LIMIT);
    user_name(uid)
}
