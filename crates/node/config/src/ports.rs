//! Keeps each persona's default metrics ports stable when other personas are added or removed.
//!
//! Each persona has an offset, which is added to the base ports in `metrics.agents` and `metrics.wrappers`. The first
//! roster's personas get their offsets in name order. `roster sign` saves the offsets beside the roster, and a new
//! persona takes the lowest free one.

use super::{ConfigError, roster};
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;
use zeta_bft_core::wire::Proto;
use zeta_bft_host::files;
use zeta_bft_host::paths::Paths;

const HEADER: &str = "# Each persona's offset from the first port in [metrics]. Written with each new roster.\n";

pub type PortOffsets = BTreeMap<String, u16>;

pub fn offsets_file(paths: &Paths) -> PathBuf {
    paths.config().join("port-offsets.toml")
}

/// Loads the saved offsets of `personas`, and assigns a free offset to each persona that has none.
pub fn load_offsets<'a>(paths: &Paths, personas: impl Iterator<Item = &'a str>) -> Result<PortOffsets, ConfigError> {
    let path = offsets_file(paths);
    let known = match super::files::read(&path) {
        Ok(source) => toml::from_str(&source.text).map_err(|error| ConfigError::Whole {
            file: path.display().to_string(),
            message: format!("{}; write one `NAME = OFFSET` per line, or delete the file", error.message()),
        })?,
        Err(ConfigError::Unreadable { source, .. })
            if matches!(source.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory) =>
        {
            // Without the offsets file, derive the offsets from the roster. Ignore a missing or damaged roster here,
            // because the commands that need it report the error.
            let roster = roster::load(&paths.roster(), &Proto).ok();
            let members = roster.iter().flat_map(|roster| roster.members()).map(|member| member.persona.as_str());
            assign_offsets(PortOffsets::new(), members.collect())
        }
        Err(error) => return Err(error),
    };
    Ok(assign_offsets(known, personas.collect()))
}

/// Keeps only the offsets of `personas`, and gives the lowest free offset to each persona that has none.
fn assign_offsets(mut offsets: PortOffsets, personas: BTreeSet<&str>) -> PortOffsets {
    offsets.retain(|name, _| personas.contains(name.as_str()));
    let taken: BTreeSet<_> = offsets.values().copied().collect();
    let mut free = (0..=u16::MAX).filter(|offset| !taken.contains(offset));
    for persona in personas {
        offsets.entry(persona.to_owned()).or_insert_with(|| free.next().unwrap_or(u16::MAX));
    }
    offsets
}

pub fn save_offsets(paths: &Paths, offsets: &PortOffsets) -> io::Result<()> {
    files::replace(&offsets_file(paths), offsets_toml(offsets)?.as_bytes(), 0o644)
}

pub fn offsets_toml(offsets: &PortOffsets) -> io::Result<String> {
    Ok(HEADER.to_owned() + &toml::to_string(offsets).map_err(io::Error::other)?)
}

/// The metrics address that a running `daemon` has published.
pub fn read_metrics_address(paths: &Paths, daemon: &str) -> Option<SocketAddr> {
    const MAX_BYTES: u64 = 128;

    let file = files::open_no_follow(&paths.metrics_address(daemon)).ok()?;
    let bytes = files::read_limited(file, MAX_BYTES).ok()?;
    String::from_utf8(bytes).ok()?.trim().parse().ok()
}
