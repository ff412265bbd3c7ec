//! Provides a policy that matches the configuration files, and refuses a stale one.
//!
//! * A compiled policy records the [`fingerprint`] of its inputs. It is used only while the files still have that fingerprint.
//! * The saved policy is ignored if it is stale, or if a user other than root could have written it. The policy is then compiled
//!   again without writing any file, so repairs also work on a full disk.
//! * A step that runs a command or touches a file always gets a newly compiled policy, because user accounts can change
//!   while the configuration files stay the same.
//! * If the policy cannot be compiled, no repair runs.

use super::{Compiled, VERSION};
use std::convert::Infallible;
use std::fs::Metadata;
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};
use zeta_bft_host::config_watch::{self, Changes};
use zeta_bft_host::files;
use zeta_bft_host::paths::{Paths, root_policy};
use zeta_bft_policy::types::Digest;

/// Size limit for each file read here. It must fit the largest one: the copy of the last valid configuration.
const MAX_BYTES: u64 = 16 * 1024 * 1024;
/// Maximum attempts to compile the policy while the configuration files keep changing.
const ATTEMPTS: usize = 3;

/// Provides the policy that the root services use, compiling it from the configuration files if needed. The methods
/// block: they read the disk and may run `zeta-bft` to compile the policy.
#[derive(Clone, Debug)]
pub struct Store {
    pub paths: Paths,
    compile: fn(&Paths) -> io::Result<Compiled>,
    /// The last compiled policy. Compiling runs `zeta-bft` as a child process, and the lock keeps concurrent requests
    /// from each starting one.
    last: Arc<Mutex<Option<Compiled>>>,
}

impl Store {
    pub fn new(paths: Paths, compile: fn(&Paths) -> io::Result<Compiled>) -> Self {
        Self { paths, compile, last: Arc::default() }
    }

    /// Returns the policy that matches the current configuration files.
    pub fn current(&self) -> io::Result<Compiled> {
        let mut last = self.last.lock().unwrap_or_else(PoisonError::into_inner);
        let inputs = fingerprint(&self.paths);
        let fresh = last.take().filter(|last| last.is_for(&inputs)).or_else(|| read(&self.paths, &inputs));
        Ok(last.insert(fresh.map_or_else(|| self.compile_fresh(), Ok)?).clone())
    }

    /// Compiles the policy even if the files are unchanged. This picks up changes elsewhere, such as a new uid in LDAP.
    pub fn recompile(&self) -> io::Result<Compiled> {
        let mut last = self.last.lock().unwrap_or_else(PoisonError::into_inner);
        Ok(last.insert(self.compile_fresh()?).clone())
    }

    fn compile_fresh(&self) -> io::Result<Compiled> {
        for _ in 0..ATTEMPTS {
            let compiled = (self.compile)(&self.paths)?;
            if compiled.is_for(&fingerprint(&self.paths)) {
                return Ok(compiled);
            }
        }
        Err(io::Error::other(
            "the result is stale: the files keep changing, or zeta-bft was upgraded. Run `zeta-bft apply`",
        ))
    }
}

impl Compiled {
    fn is_for(&self, inputs: &str) -> bool {
        self.version == VERSION && self.inputs == inputs
    }
}

/// A digest of the content, owner and mode of every file that decides which configuration is in force.
pub fn fingerprint(paths: &Paths) -> String {
    let describe = |path: &PathBuf| {
        // Include each parent directory's owner and mode, because wrong permissions make the configuration invalid.
        let target = path.canonicalize().unwrap_or_default();
        let access = |path: &Path| path.metadata().ok().map(|meta| (meta.uid(), meta.mode()));
        let access: Vec<_> = path.ancestors().chain(target.ancestors()).map(access).collect();
        let content = files::read_regular(path, MAX_BYTES).ok().map(|bytes| Digest::of(&bytes).0);
        format!("{path:?} {access:?} {content:?}\n")
    };
    Digest::of(config_watch::inputs(paths).iter().map(describe).collect::<String>().as_bytes()).to_string()
}

/// The saved policy, if it was compiled from `inputs` and only this user can change it.
fn read(paths: &Paths, inputs: &str) -> Option<Compiled> {
    let path = root_policy(paths);
    let file = files::open_plain(&path).ok()?;
    let is_ours = |meta: Metadata| meta.uid() == rustix::process::geteuid().as_raw() && meta.mode() & 0o022 == 0;
    if !is_ours(file.metadata().ok()?) || !is_ours(path.parent()?.metadata().ok()?) {
        return None;
    }
    let saved: Compiled = serde_json::from_slice(&files::read_limited(file, MAX_BYTES).ok()?).ok()?;
    saved.is_for(inputs).then_some(saved)
}

/// Whether the saved policy matches the configuration files. If so, the fallback copy of the configuration
/// (`last_valid_config`) is also up to date, because it is saved before the policy.
pub fn is_saved(paths: &Paths) -> bool {
    read(paths, &fingerprint(paths)).is_some()
}

/// Keeps the saved copy of the configuration up to date. Calls `save` at once, and again after a change if `is_saved`
/// says so. Both the executor and `zeta-bft up` run this.
pub async fn keep_saving(paths: Paths, is_saved: fn(&Paths) -> bool, save: fn(&Paths) -> io::Result<()>) -> Infallible {
    let mut changes = Changes::watch(paths.clone());
    let mut first = true;
    let mut failing = false;
    loop {
        let paths = paths.clone();
        let saving =
            tokio::task::spawn_blocking(move || if !first && is_saved(&paths) { Ok(()) } else { save(&paths) });
        let saved = saving.await.unwrap_or_else(|error| Err(error.into()));
        if let (Err(error), false) = (&saved, failing) {
            tracing::warn!(%error, "cannot save the configuration; an invalid edit would fall back to an older copy or to none");
        }
        first = false;
        failing = saved.is_err();

        if failing {
            tokio::time::sleep(config_watch::POLL).await;
        } else {
            changes.next().await;
        }
    }
}
