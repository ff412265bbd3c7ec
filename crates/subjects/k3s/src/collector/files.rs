//! Checks free disk space, reads k3s's certificates, and looks for empty key files. Every function here can block
//! on a disk.
//!
//! Anything that an unprivileged caller cannot read is listed in [`FileFacts::unseen`], and does not count as a fault.

pub use zeta_bft_host::files::is_key_or_certificate;

use super::certificates::{self, Certificate};
use super::stamp::FileStamp;
use crate::settings::K3sSettings;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsStr;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;
use zeta_bft_host::disks::{self, DiskSpace, FileSystemId};
use zeta_bft_host::files::{is_empty_or_zeroed, open_no_follow, read_regular};

/// Maximum entries read from k3s's `agent` directory.
const MAX_ENTRIES: usize = 1024;
/// Maximum size of a certificate file, in bytes.
const MAX_CERTIFICATE_BYTES: u64 = 256 * 1024;
/// Maximum number of certificate files that are read.
const MAX_CERTIFICATE_FILES: usize = 128;

/// A file system that k3s needs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Mount {
    /// The configured path that is on this file system.
    pub path: PathBuf,
    /// Bytes available to unprivileged users.
    pub free_bytes: u64,
    /// Total size in bytes.
    pub bytes: u64,
    /// Inodes available to unprivileged users.
    pub free_inodes: u64,
    /// Total inodes; 0 if the file system does not count them.
    pub inodes: u64,
    /// Whether the file system is read-only.
    #[serde(default)]
    pub read_only: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct FileFacts {
    /// One entry per file system.
    pub mounts: Vec<Mount>,
    pub certificates: Vec<Certificate>,
    /// Keys, certificates and kubeconfigs in k3s's `agent` directory that were empty in this check and the previous
    /// one. A file that has only zeros counts as empty.
    pub empty_files: Vec<PathBuf>,
    /// Whether `empty_files` is complete. That requires k3s's `agent` directory, which holds the keys, to have been
    /// readable in both this check and the previous one.
    pub keys_seen: bool,
    /// One message for each thing that could not be read.
    pub unseen: Vec<String>,
}

impl FileFacts {
    /// An empty result, with `why` as the reason.
    pub(crate) fn unavailable(why: String) -> Self {
        Self { unseen: vec![why], ..Self::default() }
    }

    pub(crate) fn timed_out(timeout: Duration) -> Self {
        Self::unavailable(format!("reading files timed out after {timeout:?}; check the disk"))
    }
}

/// Checks k3s's files, and caches certificates whose files have not changed.
pub struct K3sFileChecker {
    settings: K3sSettings,
    certificate_cache: BTreeMap<PathBuf, (FileStamp, Vec<Certificate>)>,
    /// The files that were empty in the previous check; `None` if that check could not read the directory.
    previously_empty_files: Option<BTreeSet<PathBuf>>,
}

impl K3sFileChecker {
    pub fn new(settings: &K3sSettings) -> Self {
        Self { settings: settings.clone(), certificate_cache: BTreeMap::new(), previously_empty_files: None }
    }

    /// Checks k3s's file systems, keys and certificates once. This does blocking I/O.
    pub fn look(&mut self) -> FileFacts {
        let mut facts = FileFacts::default();
        self.measure_mounts(&mut facts);

        let mut certificate_files: BTreeSet<PathBuf> = self.settings.certificates.iter().cloned().collect();
        let previously_empty = self.previously_empty_files.take();
        match list_keys_and_certificates(&self.settings.agent_folder) {
            Ok(found) => {
                let mut empty = BTreeSet::new();
                for (path, size) in found {
                    if size == 0 || open_no_follow(&path).is_ok_and(is_empty_or_zeroed) {
                        empty.insert(path);
                    } else if path.extension() == Some(OsStr::new("crt")) {
                        certificate_files.insert(path);
                    }
                }

                // Report only files that were also empty in the previous check. k3s creates a file before filling it,
                // so a single check may catch it mid-write.
                facts.empty_files = previously_empty
                    .iter()
                    .flat_map(|previously_empty| empty.intersection(previously_empty))
                    .cloned()
                    .collect();
                facts.keys_seen = previously_empty.is_some();
                self.previously_empty_files = Some(empty);
            }
            Err(error) => facts.unseen.push(unreadable_message(&self.settings.agent_folder, &error)),
        }

        self.read_certificates(certificate_files, &mut facts);
        facts
    }

    /// Adds to `facts` the free space of each file system that k3s needs. Several paths on one device give only one
    /// entry.
    fn measure_mounts(&self, facts: &mut FileFacts) {
        let mut devices = BTreeSet::new();
        let table = disks::Mount::read_table("self").unwrap_or_default();
        for path in &self.settings.mounts {
            // The unit's sandbox makes every mount read-only for this process, so only the file system's state counts.
            let is_read_only = || {
                disks::mount_id(path)
                    .and_then(|id| disks::Mount::with_id(&table, id))
                    .is_some_and(|mount| !mount.is_writable)
            };

            match FileSystemId::of(path).and_then(|device| Ok((device, DiskSpace::measure(path)?))) {
                Ok((device, space)) if devices.insert(device) => facts.mounts.push(Mount {
                    path: path.clone(),
                    free_bytes: space.bytes.free,
                    bytes: space.bytes.size(),
                    free_inodes: space.inodes.free,
                    inodes: space.inodes.size(),
                    read_only: is_read_only(),
                }),
                Ok(_) => {}
                Err(error) => facts.unseen.push(unreadable_message(path, &error)),
            }
        }
    }

    /// Adds the certificates in `files` to `facts`. A file is parsed again only if it has changed.
    fn read_certificates(&mut self, files: BTreeSet<PathBuf>, facts: &mut FileFacts) {
        let mut new_cache = BTreeMap::new();
        for path in files.into_iter().take(MAX_CERTIFICATE_FILES) {
            let read = FileStamp::read(&path).and_then(|stamp| match self.certificate_cache.remove(&path) {
                Some((cached_stamp, certificates)) if cached_stamp == stamp => Ok((stamp, certificates)),
                _ => {
                    let pem = read_regular(&path, MAX_CERTIFICATE_BYTES)?;
                    Ok((stamp, certificates::parse_pem(&pem, &path.display().to_string())))
                }
            });
            match read {
                Ok((stamp, certificates)) => {
                    facts.certificates.extend(certificates.iter().cloned());
                    new_cache.insert(path, (stamp, certificates));
                }
                // A missing certificate file is not an error, because it has no expiry to report.
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                Err(error) => facts.unseen.push(unreadable_message(&path, &error)),
            }
        }
        self.certificate_cache = new_cache;
    }
}

fn unreadable_message(path: &Path, error: &io::Error) -> String {
    format!("{}: {error}", path.display())
}

/// The key and certificate files directly in `directory`, with their sizes. Symbolic links are not followed.
fn list_keys_and_certificates(directory: &Path) -> io::Result<Vec<(PathBuf, u64)>> {
    let mut found = Vec::new();
    for entry in std::fs::read_dir(directory)?.take(MAX_ENTRIES) {
        let entry = entry?;
        let path = entry.path();
        if !is_key_or_certificate(&path) {
            continue;
        }
        match entry.metadata() {
            Ok(metadata) if metadata.is_file() => found.push((path, metadata.len())),
            Ok(_) => {}
            // The file was removed after the listing.
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => return Err(error),
        }
    }

    // Also check the embedded registry's key (k3s `pkg/spegel/spegel.go`). The rest of `containerd/` is skipped,
    // because it holds container data.
    let peer_key = directory.join("containerd/peer.key");
    if let Some(metadata) = std::fs::symlink_metadata(&peer_key).ok().filter(std::fs::Metadata::is_file) {
        found.push((peer_key, metadata.len()));
    }
    Ok(found)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::probes::tests::authority::{Authority, END};
    use crate::settings::{K3sSettings, NodeRole};

    fn looking_at(directory: &Path) -> K3sFileChecker {
        let mut settings = K3sSettings::new(NodeRole::Server);
        settings.agent_folder = directory.into();
        settings.mounts = vec![directory.into(), "/proc".into(), directory.into(), "/nowhere/at/all".into()];
        K3sFileChecker::new(&settings)
    }

    #[test]
    fn each_file_system_is_listed_once_and_a_missing_one_is_reported() {
        let dir = tempfile::tempdir().unwrap();
        let facts = looking_at(dir.path()).look();
        let paths: Vec<_> = facts.mounts.iter().map(|mount| mount.path.as_path()).collect();
        assert_eq!(paths, [dir.path(), Path::new("/proc")]);
        assert!(facts.mounts[0].free_bytes <= facts.mounts[0].bytes && facts.mounts[0].bytes > 0);
        assert!(facts.unseen.iter().any(|line| line.starts_with("/nowhere/at/all: ")), "{:?}", facts.unseen);
    }

    #[test]
    fn a_key_file_is_reported_as_empty_only_after_two_consecutive_checks() {
        let dir = tempfile::tempdir().unwrap();
        let key = dir.path().join("serving-kubelet.key");
        let being_written = dir.path().join("client.crt");
        let mut files = looking_at(dir.path());
        for empty in [&key, &being_written, &dir.path().join("empty-by-right.lock")] {
            std::fs::write(empty, "").unwrap();
        }
        std::os::unix::fs::symlink("/dev/null", dir.path().join("link.key")).unwrap();
        std::fs::create_dir(dir.path().join("folder.key")).unwrap();
        let first = files.look();
        assert!(first.empty_files.is_empty() && !first.keys_seen, "one check is not enough");
        std::fs::write(&being_written, "now it has text").unwrap();
        assert_eq!(files.look().empty_files, std::slice::from_ref(&key));
        std::fs::remove_file(&key).unwrap();
        let gone = files.look();
        assert!(gone.empty_files.is_empty() && gone.keys_seen);
    }

    #[test]
    fn a_key_counts_as_empty_if_all_of_it_is_zeros() {
        let dir = tempfile::tempdir().unwrap();
        for (name, bytes) in [("zeroed.key", &[0; 227][..]), ("head.key", b"\0\0k"), ("tail.key", b"k\0\0")] {
            std::fs::write(dir.path().join(name), bytes).unwrap();
        }

        let mut files = looking_at(dir.path());
        files.look();
        assert_eq!(files.look().empty_files, [dir.path().join("zeroed.key")]);
    }

    #[test]
    fn an_empty_key_of_the_embedded_registry_is_found() {
        let dir = tempfile::tempdir().unwrap();
        let key = dir.path().join("containerd/peer.key");
        std::fs::create_dir(key.parent().unwrap()).unwrap();
        std::fs::write(&key, "").unwrap();
        let mut files = looking_at(dir.path());
        files.look();
        assert_eq!(files.look().empty_files, [key]);
    }

    #[test]
    fn certificates_are_read_once_and_again_when_they_change() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("client-kubelet.crt");
        let authority = Authority::new();
        std::fs::write(&file, authority.leaf(&["127.0.0.1"]).pem).unwrap();
        let mut files = looking_at(dir.path());
        let first = files.look().certificates;
        assert_eq!(first.iter().map(|c| (c.is_ca, c.not_after)).collect::<Vec<_>>(), [(false, END)]);
        assert_eq!(files.look().certificates, first);
        let new = dir.path().join("new");
        std::fs::write(&new, &authority.pem).unwrap();
        std::fs::rename(&new, &file).unwrap();
        assert!(files.look().certificates[0].is_ca);
    }

    #[test]
    fn a_servers_own_component_certificates_are_checked() {
        let dir = tempfile::tempdir().unwrap();
        let tls = dir.path().join("server/tls");
        std::fs::create_dir_all(&tls).unwrap();
        let leaf = Authority::fixed().leaf(&["127.0.0.1"]).pem;
        for name in ["client-controller.crt", "client-scheduler.crt", "client-kube-proxy.crt"] {
            std::fs::write(tls.join(name), &leaf).unwrap();
        }
        let seen = |role| {
            let facts = K3sFileChecker::new(&K3sSettings::with_data(role, dir.path())).look();
            facts.certificates.into_iter().map(|c| (PathBuf::from(c.place), c.not_after)).collect::<Vec<_>>()
        };
        let own = ["client-controller.crt", "client-scheduler.crt"].map(|name| (tls.join(name), END));
        assert_eq!(seen(NodeRole::Server), own, "what an older k3s left there is never renewed");
        assert_eq!(seen(NodeRole::Agent), []);
    }

    #[test]
    fn an_unreadable_directory_is_reported_but_is_not_a_fault() {
        let dir = tempfile::tempdir().unwrap();
        let facts = looking_at(&dir.path().join("missing")).look();
        assert!(facts.empty_files.is_empty() && facts.certificates.is_empty() && !facts.keys_seen);
        assert!(facts.unseen.iter().any(|line| line.contains("missing")));
    }
}
