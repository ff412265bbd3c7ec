//! Provides a policy that matches the configuration files, and refuses a stale one.
//!
//! * A compiled policy records the [`fingerprint`] of its inputs. It is used only while the files still have that
//!   fingerprint.
//! * The saved policy is ignored if it is stale, or if a user other than root could have written it. The policy is then
//!   compiled again without writing any file, so repairs also work on a full disk.
//! * A step that runs a command or touches a file always gets a newly compiled policy, because user accounts can change
//!   while the configuration files stay the same.
//! * If the policy cannot be compiled, no repair runs.

use super::{CompiledPolicy, VERSION};
use std::fs::Metadata;
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};
use zeta_bft_host::config_watch::{self, ConfigChanges};
use zeta_bft_host::files;
use zeta_bft_host::paths::{Paths, root_policy_path};
use zeta_bft_policy::types::Digest;

/// Size limit for each file read here. It must fit the largest one: the copy of the last valid configuration.
const MAX_FILE_BYTES: u64 = 16 * 1024 * 1024;
/// Maximum attempts to compile the policy while the configuration files keep changing.
const COMPILE_ATTEMPTS: usize = 3;

/// Provides the policy that the root services use, compiling it from the configuration files if needed. The methods
/// block: they read the disk and may run `zeta-bft` to compile the policy.
#[derive(Clone, Debug)]
pub struct PolicyStore {
    pub paths: Paths,
    compile: fn(&Paths) -> io::Result<CompiledPolicy>,
    /// The last compiled policy. Compiling runs `zeta-bft` as a child process, and the lock keeps concurrent requests
    /// from each starting one.
    last: Arc<Mutex<Option<CompiledPolicy>>>,
}

impl PolicyStore {
    pub fn new(paths: Paths, compile: fn(&Paths) -> io::Result<CompiledPolicy>) -> Self {
        Self { paths, compile, last: Arc::default() }
    }

    /// Returns the policy that matches the current configuration files.
    pub fn current(&self) -> io::Result<CompiledPolicy> {
        let mut last = self.last.lock().unwrap_or_else(PoisonError::into_inner);
        let inputs = fingerprint(&self.paths);

        let current = match last.take() {
            Some(cached) if cached.is_compiled_from(&inputs) => cached,
            _ => match read_saved_policy(&self.paths, &inputs) {
                Some(saved) => saved,
                None => self.compile_fresh()?,
            },
        };
        Ok(last.insert(current).clone())
    }

    /// Compiles the policy even if the files are unchanged. This picks up changes elsewhere, such as a new uid in LDAP.
    pub fn recompile(&self) -> io::Result<CompiledPolicy> {
        let mut last = self.last.lock().unwrap_or_else(PoisonError::into_inner);
        Ok(last.insert(self.compile_fresh()?).clone())
    }

    /// Compiles the policy, and tries again if the configuration files changed meanwhile.
    fn compile_fresh(&self) -> io::Result<CompiledPolicy> {
        for _ in 0..COMPILE_ATTEMPTS {
            let compiled = (self.compile)(&self.paths)?;
            if compiled.is_compiled_from(&fingerprint(&self.paths)) {
                return Ok(compiled);
            }
        }
        Err(io::Error::other(
            "the result is stale: the files keep changing, or zeta-bft was upgraded. Run `zeta-bft apply`",
        ))
    }
}

impl CompiledPolicy {
    fn is_compiled_from(&self, input_fingerprint: &str) -> bool {
        self.version == VERSION && self.inputs == input_fingerprint
    }
}

/// A digest of the content, owner and mode of every file that decides which configuration is in force.
pub fn fingerprint(paths: &Paths) -> String {
    let describe = |path: &PathBuf| {
        // Include each parent directory's owner and mode, because wrong permissions make the configuration invalid.
        let target = path.canonicalize().unwrap_or_default();
        let access = |path: &Path| path.metadata().ok().map(|meta| (meta.uid(), meta.mode()));
        let access: Vec<_> = path.ancestors().chain(target.ancestors()).map(access).collect();
        let content = files::read_regular(path, MAX_FILE_BYTES).ok().map(|bytes| Digest::sha256(&bytes).0);
        format!("{path:?} {access:?} {content:?}\n")
    };
    Digest::sha256(config_watch::input_files(paths).iter().map(describe).collect::<String>().as_bytes()).to_string()
}

/// The saved policy, if it was compiled from `input_fingerprint` and only this user can change it.
fn read_saved_policy(paths: &Paths, input_fingerprint: &str) -> Option<CompiledPolicy> {
    let path = root_policy_path(paths);
    let file = files::open_no_follow(&path).ok()?;
    let is_only_writable_by_us =
        |meta: Metadata| meta.uid() == rustix::process::geteuid().as_raw() && meta.mode() & 0o022 == 0;
    if !is_only_writable_by_us(file.metadata().ok()?) || !is_only_writable_by_us(path.parent()?.metadata().ok()?) {
        return None;
    }
    let saved: CompiledPolicy = serde_json::from_slice(&files::read_limited(file, MAX_FILE_BYTES).ok()?).ok()?;
    saved.is_compiled_from(input_fingerprint).then_some(saved)
}

/// Whether the saved policy matches the configuration files. If so, the fallback copy of the configuration
/// (`last_valid_config_path`) is also up to date, because it is saved before the policy.
pub fn is_saved(paths: &Paths) -> bool {
    read_saved_policy(paths, &fingerprint(paths)).is_some()
}

/// Keeps the saved copy of the configuration up to date. Calls `save` at once, and again after each change unless
/// `is_saved` finds the copy current. Both the executor and `zeta-bft up` run this.
pub async fn keep_saving(paths: Paths, is_saved: fn(&Paths) -> bool, save: fn(&Paths) -> io::Result<()>) -> ! {
    let mut changes = ConfigChanges::watch(paths.clone());
    let mut is_first_pass = true;
    let mut is_failing = false;
    loop {
        let paths = paths.clone();
        let saving =
            tokio::task::spawn_blocking(move || if !is_first_pass && is_saved(&paths) { Ok(()) } else { save(&paths) });
        let saved = saving.await.unwrap_or_else(|error| Err(error.into()));
        if !is_failing && let Err(error) = &saved {
            tracing::warn!(%error, "cannot save the configuration; an invalid edit would fall back to an older copy or to none");
        }
        is_first_pass = false;
        is_failing = saved.is_err();

        if is_failing {
            tokio::time::sleep(config_watch::POLL_INTERVAL).await;
        } else {
            changes.next().await;
        }
    }
}
