//! Key files: one Ed25519 private key each, as PKCS#8 version 1 PEM (OpenSSL 3.0 cannot read version 2), mode 0600.
//!
//! * A key file is never overwritten, and is at most 4096 bytes.
//! * A file that its group or other users can access is refused. A root-owned file in `$CREDENTIALS_DIRECTORY` may be
//!   group-readable, because systemd after version 252 creates credentials with mode 0440. Those group bits are only
//!   the mask of an ACL that grants access to the service's user alone.
//! * Every copy of the private key is zeroed when dropped.

use ed25519_dalek::pkcs8::{DecodePrivateKey as _, EncodePrivateKey as _, KeypairBytes, spki::der::pem::LineEnding};
use encoding_rs::UTF_8;
use std::fs::{Metadata, OpenOptions};
use std::io::{self, Read as _, Write as _};
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};
use zeroize::{Zeroize as _, Zeroizing};
use zeta_bft_core::protocol::signing::SigningKey;
use zeta_bft_core::protocol::types::PublicKey;
use zeta_bft_host::files;
use zeta_bft_host::paths::{Paths, ServiceManager};

/// Largest key file that is read, in bytes. A real one has about 120.
const MAX_BYTES: u64 = 4096;

#[derive(Debug, thiserror::Error)]
pub enum KeyFileError {
    #[error("key file {} not found", path.display())]
    Missing { path: PathBuf },
    /// Other users can access the file, so the key may be compromised.
    #[error("other users can access key file {} (mode {mode:04o}): if only its owner needs it, run `chmod 600 {}`", path.display(), path.display())]
    Exposed { path: PathBuf, mode: u32 },
    #[error("key file {} already exists and is never overwritten", path.display())]
    Exists { path: PathBuf },
    /// The file does not contain an Ed25519 key.
    #[error("{} is not an Ed25519 private key in PKCS#8 PEM format: {why}", path.display())]
    Malformed { path: PathBuf, why: String },
    /// The file's public key does not match its private key.
    #[error("the public key in {} does not match its private key", path.display())]
    Mismatched { path: PathBuf },
    #[error("cannot {doing} the key file {}: {source}", path.display())]
    Io {
        /// The operation that failed, as a verb for the error message.
        doing: &'static str,
        path: PathBuf,
        source: io::Error,
    },
}

/// A fresh key from the kernel's randomness.
///
/// # Panics
/// If the kernel's random source fails.
pub fn generate() -> SigningKey {
    let mut seed = Zeroizing::new([0; 32]);
    getrandom::fill(&mut *seed).expect("the kernel gives randomness");
    SigningKey::from_seed(&seed)
}

/// The path of a daemon's key: the systemd credential `key` on an installed node, if there is one, otherwise
/// `default_path`.
pub fn daemon_key_path(paths: &Paths, default_path: PathBuf) -> PathBuf {
    choose_key_path(paths, default_path, std::env::var_os("CREDENTIALS_DIRECTORY").map(PathBuf::from))
}

fn choose_key_path(paths: &Paths, default_path: PathBuf, credentials_dir: Option<PathBuf>) -> PathBuf {
    // Use systemd credentials only on an installed node. With `--dir`, keys are always in that directory, even if
    // `zeta-bft up` runs as a service with credentials.
    let is_installed = ServiceManager::for_paths(paths) == ServiceManager::Systemd;
    match credentials_dir {
        Some(directory) if is_installed && directory.is_absolute() => directory.join("key"),
        _ => default_path,
    }
}

/// Reads a key file, and refuses one that other users can access.
pub fn load(path: &Path) -> Result<SigningKey, KeyFileError> {
    let credentials = std::env::var_os("CREDENTIALS_DIRECTORY").map(PathBuf::from);
    let io = |source: io::Error| match source.kind() {
        io::ErrorKind::NotFound => KeyFileError::Missing { path: path.to_owned() },
        _ => KeyFileError::Io { doing: "read", path: path.to_owned(), source },
    };
    let malformed = |why: &str| KeyFileError::Malformed { path: path.to_owned(), why: why.to_owned() };

    // Non-blocking, so that a pipe at this path cannot hang the process.
    let nonblock = i32::try_from(rustix::fs::OFlags::NONBLOCK.bits()).unwrap_or(0);
    let mut file = OpenOptions::new().read(true).custom_flags(nonblock).open(path).map_err(io)?;

    let meta = file.metadata().map_err(io)?;
    if !meta.is_file() {
        return Err(malformed("it is not a regular file"));
    }
    if !is_private(&meta, path, credentials.as_deref()) {
        return Err(KeyFileError::Exposed { path: path.to_owned(), mode: meta.mode() & 0o7777 });
    }
    if meta.len() > MAX_BYTES {
        return Err(malformed(&format!("it is larger than the limit of {MAX_BYTES} bytes")));
    }

    // Allocate the full size now: a reallocation would leave an unzeroed copy of the key.
    let mut pem = Zeroizing::new(Vec::with_capacity(MAX_BYTES as usize + 1));
    (&mut file).take(MAX_BYTES).read_to_end(&mut pem).map_err(io)?;
    let (text, is_malformed) = UTF_8.decode_with_bom_removal(&pem);
    if is_malformed {
        return Err(malformed("it is not UTF-8 text"));
    }

    let pair = KeypairBytes::from_pkcs8_pem(text.trim()).map_err(|error| malformed(&error.to_string()))?;
    let key = SigningKey::from_seed(&pair.secret_key);
    match pair.public_key {
        Some(public) if PublicKey(public.to_bytes()) != key.public() => {
            Err(KeyFileError::Mismatched { path: path.to_owned() })
        }
        _ => Ok(key),
    }
}

/// Durably creates a key file with mode 0600. It never overwrites a file, and removes a partial one.
pub fn save(path: &Path, key: &SigningKey) -> Result<(), KeyFileError> {
    let error = |doing| {
        move |source: io::Error| match source.kind() {
            io::ErrorKind::AlreadyExists => KeyFileError::Exists { path: path.to_owned() },
            _ => KeyFileError::Io { doing, path: path.to_owned(), source },
        }
    };
    let pem = encode(key).map_err(error("encode"))?;

    let mut file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(path).map_err(error("create"))?;
    let written = file.write_all(pem.as_bytes()).and_then(|()| file.sync_all()).and_then(|()| files::sync_parent(path));
    written.map_err(|source| {
        // Remove the partial file that was just created.
        let _ = std::fs::remove_file(path);
        error("write")(source)
    })
}

/// Encodes the key as PKCS#8 PEM.
pub fn encode(key: &SigningKey) -> io::Result<Zeroizing<String>> {
    let mut pair = KeypairBytes { secret_key: *key.seed(), public_key: None };
    let pem = pair.to_pkcs8_pem(LineEnding::LF);
    pair.secret_key.zeroize();
    pem.map_err(|error| io::Error::other(error.to_string()))
}

/// Whether only its owner can access the file. A root-owned file in `credentials_dir` may also be group-readable.
fn is_private(meta: &Metadata, path: &Path, credentials_dir: Option<&Path>) -> bool {
    let open_to_others = meta.mode() & 0o077;
    let is_credential = credentials_dir.is_some_and(|directory| path.parent() == Some(directory)) && meta.uid() == 0;
    open_to_others == 0 || (is_credential && open_to_others == 0o040)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::PermissionsExt as _;

    fn directory() -> tempfile::TempDir {
        tempfile::tempdir().unwrap()
    }

    fn set_mode(path: &Path, mode: u32) {
        std::fs::set_permissions(path, std::fs::Permissions::from_mode(mode)).unwrap();
    }

    #[test]
    fn a_saved_key_loads_and_only_its_owner_can_read_it() {
        let dir = directory();
        let path = dir.path().join("otto.pem");
        let key = generate();
        save(&path, &key).unwrap();
        assert_eq!(std::fs::metadata(&path).unwrap().mode() & 0o7777, 0o600);
        assert_eq!(load(&path).unwrap().public(), key.public());
        assert_ne!(generate().public(), key.public());
    }

    #[test]
    fn a_key_file_is_pkcs8_version_1_as_openssl_writes_it() {
        // The saved key must match the format of `openssl genpkey -algorithm ed25519`: 48 bytes of DER, version field 0
        // (v1), no public key.
        let dir = directory();
        let path = dir.path().join("k.pem");
        save(&path, &SigningKey::from_seed(&[7; 32])).unwrap();
        let text = std::fs::read_to_string(&path).unwrap();
        let base64: String = text.lines().filter(|line| !line.starts_with("-----")).collect();
        let der = data_encoding::BASE64.decode(base64.as_bytes()).unwrap();
        let mut wanted = data_encoding::HEXLOWER.decode(b"302e020100300506032b657004220420").unwrap();
        wanted.extend([7; 32]);
        assert_eq!(der, wanted);
        assert!(text.starts_with("-----BEGIN PRIVATE KEY-----\n") && text.ends_with("-----END PRIVATE KEY-----\n"));
    }

    #[test]
    fn a_key_file_reformatted_by_an_editor_still_loads() {
        let dir = directory();
        let path = dir.path().join("k.pem");
        let key = generate();
        save(&path, &key).unwrap();
        let pem = std::fs::read_to_string(&path).unwrap();
        for text in [format!("\u{feff}{pem}"), pem.replace('\n', "\r\n"), format!("\n{pem}\n\n")] {
            std::fs::write(&path, text).unwrap();
            assert_eq!(load(&path).unwrap().public(), key.public());
        }
    }

    #[test]
    fn a_key_file_is_never_overwritten() {
        let dir = directory();
        let path = dir.path().join("k.pem");
        let key = generate();
        save(&path, &key).unwrap();
        assert!(matches!(save(&path, &generate()), Err(KeyFileError::Exists { .. })));
        assert_eq!(load(&path).unwrap().public(), key.public());
    }

    #[test]
    fn a_key_file_that_others_can_read_is_refused_with_its_mode_and_the_fix() {
        let dir = directory();
        let path = dir.path().join("k.pem");
        save(&path, &generate()).unwrap();
        for mode in [0o640, 0o604, 0o660, 0o622, 0o601] {
            set_mode(&path, mode);
            let text = load(&path).unwrap_err().to_string();
            assert!(text.contains(&format!("{mode:04o}")), "{text}");
            assert!(text.contains(&format!("chmod 600 {}", path.display())), "{text}");
        }
        set_mode(&path, 0o400);
        load(&path).unwrap();
    }

    #[test]
    fn mode_0440_is_accepted_only_for_a_root_owned_systemd_credential() {
        let dir = directory();
        let path = dir.path().join("warden.pem");
        save(&path, &generate()).unwrap();
        let ours = std::fs::metadata(&path).unwrap().uid();
        set_mode(&path, 0o440);
        let meta = std::fs::metadata(&path).unwrap();
        assert_eq!(is_private(&meta, &path, Some(dir.path())), ours == 0);
        assert!(!is_private(&meta, &path, Some(Path::new("/elsewhere"))) && !is_private(&meta, &path, None));
        set_mode(&path, 0o444);
        assert!(!is_private(&std::fs::metadata(&path).unwrap(), &path, Some(dir.path())));
    }

    #[test]
    fn the_systemd_credential_is_used_only_on_an_installed_node() {
        let node = Paths::system();
        let directory = Paths::below(Path::new("/srv/x"));
        let credentials = Some(PathBuf::from("/run/credentials/zeta-bft-warden.service"));
        let place = |paths: &Paths, credentials| choose_key_path(paths, paths.warden_key(), credentials);
        assert_eq!(place(&node, credentials.clone()), Path::new("/run/credentials/zeta-bft-warden.service/key"));
        assert_eq!(place(&node, None), Path::new("/etc/zeta-bft/keys/warden.pem"));
        assert_eq!(place(&node, Some(PathBuf::new())), Path::new("/etc/zeta-bft/keys/warden.pem"));
        assert_eq!(place(&directory, credentials), Path::new("/srv/x/etc/keys/warden.pem"));
    }

    #[test]
    fn a_missing_or_malformed_key_file_gets_a_specific_error() {
        let dir = directory();
        assert!(matches!(load(&dir.path().join("none.pem")), Err(KeyFileError::Missing { .. })));
        assert!(matches!(load(dir.path()), Err(KeyFileError::Malformed { .. })));
        let path = dir.path().join("k.pem");
        let junk: [&[u8]; 4] = [b"", b"hello", &[0xff; 300], &[b'A'; 10_000]];
        for junk in junk {
            std::fs::write(&path, junk).unwrap();
            set_mode(&path, 0o600);
            assert!(matches!(load(&path), Err(KeyFileError::Malformed { .. })), "{} bytes", junk.len());
        }
    }
}
