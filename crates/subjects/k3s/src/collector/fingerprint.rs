//! Reads the [`Fingerprint`] of k3s from the node's files.
//!
//! Every local user can read a fingerprint, and a plain hash of `config.yaml` would let them guess a weak token
//! offline. Content hashes are therefore keyed with the node password, which k3s generates and only root can read. If
//! there is no usable password, only the files' metadata is hashed.

use super::report::NODE_PASSWORD;
use super::report::fingerprint::{FileHashes, Fingerprint, HostFacts, NIX_PROFILES, NixosGeneration, VolumeIdentity};
use crate::settings::discovery::FileSystemRoot;
use crate::settings::discovery::inputs::list_start_inputs;
use std::io::Read as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::time::UNIX_EPOCH;
use zeta_bft_core::protocol::types::Digest;
use zeta_bft_host::disks::mount_id;
use zeta_bft_host::files;

/// Maximum size of a configuration file whose content is hashed, in bytes.
const MAX_FILE_BYTES: u64 = 1024 * 1024;
/// How many bytes at the start of the k3s binary are hashed. This is enough to identify it, because Go puts the build
/// id there.
const BINARY_HEAD_BYTES: u64 = 64 * 1024;
/// k3s's node password is the key for hashing configuration files, but only if it has at least this many bytes. k3s
/// generates passwords of this length; a shorter one could be guessed.
const MIN_KEY_BYTES: usize = 32;
/// The directories in which k3s's unit finds the host's `iptables`.
const PROGRAM_DIRECTORIES: [&str; 6] =
    ["/usr/local/sbin", "/usr/local/bin", "/usr/sbin", "/usr/bin", "/sbin", "/run/current-system/sw/bin"];

impl NixosGeneration {
    /// Reads the active NixOS generation, or `None` on another system. If `previous` is still active, it is returned
    /// without a search of the profiles.
    fn read_active(root: &Path, previous: Option<Self>) -> Option<Self> {
        let system = std::fs::read_link(FileSystemRoot(root).join("/run/current-system")).ok()?;
        if let Some(previous) = previous
            && system == Path::new(&previous.system)
        {
            return Some(previous);
        }

        let links = std::fs::read_dir(FileSystemRoot(root).join(NIX_PROFILES)).into_iter().flatten().flatten();
        let links_to_active = links.filter(|link| std::fs::read_link(link.path()).is_ok_and(|target| target == system));
        let parse_number = |name: &str| name.strip_prefix("system-")?.strip_suffix("-link")?.parse().ok();
        let number = links_to_active.filter_map(|link| parse_number(link.file_name().to_str()?)).max();
        Some(Self { system: system.to_str()?.to_owned(), number })
    }
}

impl Fingerprint {
    /// Fingerprints the k3s binary and configuration files that `unit` uses. `root` is `/`, except in tests.
    pub(crate) fn read_for_unit(root: &Path, unit: &str, data_dir: &Path, run: Option<String>) -> Self {
        let Some(inputs) = list_start_inputs(root, unit, data_dir) else { return Self { run, ..Self::default() } };
        let key = read_hash_key(&FileSystemRoot(root).join(NODE_PASSWORD));
        let path_and_hashes = |path: &PathBuf| {
            Some((path.to_str()?.to_owned(), hash_file(&FileSystemRoot(root).join(path), key.as_deref())?))
        };
        Self {
            run,
            binary: inputs.programs.iter().find_map(|path| hash_binary(&FileSystemRoot(root).join(path))),
            files: Some(inputs.files.iter().filter_map(path_and_hashes).collect()),
            covers_drop_ins: true,
            key: key.as_deref().map(|key| hash_parts(&[key, b"key"])),
            ..Self::default()
        }
    }

    /// Updates the facts that can change while k3s is running: the kernel, the NixOS generation and the host.
    pub(crate) fn refresh_host_facts(&mut self, root: &Path, data_dir: &Path) {
        let kernel = |name: &str| {
            let text = files::read_text(&FileSystemRoot(root).join("/proc/sys/kernel").join(name), 256).ok()?;
            Some(text.trim().to_owned())
        };
        let path_and_volume =
            |path: PathBuf| Some((path.to_str()?.to_owned(), identify_volume(&FileSystemRoot(root).join(&path))?));

        self.kernel = kernel("osrelease");
        self.generation = NixosGeneration::read_active(root, self.generation.take());
        self.host = HostFacts {
            name: kernel("hostname"),
            volumes: [data_dir.to_owned(), data_dir.join("server/db")]
                .into_iter()
                .filter_map(path_and_volume)
                .collect(),
            iptables: iptables_back_end(root).map(str::to_owned),
            network: None,
        };
    }
}

/// Identifies the file system that holds `path`, or that would hold it once k3s has created it, by its mount point and
/// that directory's creation time.
fn identify_volume(path: &Path) -> Option<VolumeIdentity> {
    let real = path.ancestors().find_map(|path| path.canonicalize().ok())?;
    let mount = mount_id(&real)?;
    let mount_point = real.ancestors().take_while(|path| mount_id(path) == Some(mount)).last()?;
    let created = mount_point.metadata().ok()?.created().ok().and_then(|time| time.duration_since(UNIX_EPOCH).ok());

    Some(VolumeIdentity { mount_point: mount_point.to_str()?.to_owned(), created: created.map(|time| time.as_secs()) })
}

/// The back end of the `iptables` that k3s would run: `nft`, `legacy`, or `bundled` on a host without one, where k3s
/// uses its own. `None` for a wrapper script.
fn iptables_back_end(root: &Path) -> Option<&'static str> {
    let Some(program) = PROGRAM_DIRECTORIES
        .iter()
        .find_map(|path| FileSystemRoot(root).join(path).join("iptables").canonicalize().ok())
    else {
        return Some("bundled");
    };
    let name = program.file_name()?.to_str()?;
    ["nft", "legacy"].into_iter().find(|back_end| name.contains(back_end))
}

/// Reads the node password as the key for content hashes. `None` if it is too short, or not private to its owner.
fn read_hash_key(password: &Path) -> Option<Vec<u8>> {
    // The low six bits are the permissions of the group and of others.
    let is_private = std::fs::metadata(password).ok()?.mode().trailing_zeros() >= 6;
    let key = files::read_regular(password, 1024).ok()?;
    let is_usable = is_private && key.trim_ascii().len() >= MIN_KEY_BYTES;
    is_usable.then_some(key)
}

/// Hashes several byte strings into one hexadecimal digest. Each is hashed by itself first, so that their boundaries
/// count.
fn hash_parts(parts: &[&[u8]]) -> String {
    let hashed: String = parts.iter().map(|part| Digest::sha256(part).to_string()).collect();
    Digest::sha256(format!("zeta-bft/v1/fingerprint{hashed}").as_bytes()).to_string()
}

/// Hashes a file's metadata and, if there is a `key`, its content. Returns `None` if the file does not exist.
fn hash_file(path: &Path, key: Option<&[u8]>) -> Option<FileHashes> {
    let real = std::fs::canonicalize(path).ok()?;
    let metadata = std::fs::metadata(&real).ok()?;
    let stamp = format!("{} {} {}.{}", real.display(), metadata.len(), metadata.mtime(), metadata.mtime_nsec());
    let content = key.and_then(|key| Some(hash_parts(&[key, &files::read_regular(&real, MAX_FILE_BYTES).ok()?])));
    Some(FileHashes { stamp: hash_parts(&[stamp.as_bytes()]), content })
}

/// Hashes the size and the first [`BINARY_HEAD_BYTES`] of a program. Returns `None` if it cannot be read.
fn hash_binary(path: &Path) -> Option<String> {
    let file = files::open_no_follow(&std::fs::canonicalize(path).ok()?).ok()?;
    let metadata = file.metadata().ok()?;
    let mut head = Vec::new();
    file.take(BINARY_HEAD_BYTES).read_to_end(&mut head).ok()?;

    // Hash only the size of a non-ELF file. It may be a shell script that contains the cluster token. Every local user
    // can read the hash, and could use it to check guesses of the token.
    let head = if head.starts_with(b"\x7fELF") { &head[..] } else { &[] };
    Some(hash_parts(&[&metadata.len().to_le_bytes(), head]))
}
