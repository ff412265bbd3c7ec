//! Root's record of what the operator has asked of a persona's ticks: a pause, or a tick now.
//!
//! The wrapper, the guard posts and the warden each read it themselves, so no wrapper's claim excuses its ticks.

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::io;
use std::os::unix::fs::PermissionsExt as _;
use std::path::PathBuf;
use zeta_bft_core::protocol::types::PersonaId;
use zeta_bft_host::clock;
use zeta_bft_host::paths::{Paths, last_valid_config_path};
use zeta_bft_host::stored::StoredFile;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct TickOrders {
    pub pause: Option<Pause>,
    /// When the operator last asked for a tick, in Unix milliseconds.
    pub tick_asked_ms: Option<u64>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Pause {
    /// Unix milliseconds.
    pub since_ms: u64,
    pub until_ms: Option<u64>,
    /// The operator's user name.
    pub by: String,
    pub reason: Option<String>,
    pub ends_running_tick: bool,
}

/// It is beside the last valid configuration, which every daemon's sandbox shows.
fn directory(paths: &Paths) -> PathBuf {
    last_valid_config_path(paths).with_file_name("pauses")
}

fn orders_file(paths: &Paths, persona: &str) -> StoredFile<TickOrders> {
    StoredFile::new(directory(paths).join(format!("{persona}.json"))).public()
}

/// The pauses that are in force, by persona.
pub fn read_pauses(paths: &Paths) -> BTreeMap<PersonaId, Pause> {
    let entries = std::fs::read_dir(directory(paths)).into_iter().flatten().flatten();
    let read = |entry: std::fs::DirEntry| {
        let persona = PersonaId::new(entry.file_name().to_str()?.strip_suffix(".json")?).ok()?;
        let pause = TickOrders::read(paths, persona.as_str()).pause?;
        Some((persona, pause))
    };
    entries.filter_map(read).collect()
}

impl TickOrders {
    /// Reads the orders that are in force. A record that cannot be read counts as a pause.
    pub fn read(paths: &Paths, persona: &str) -> Self {
        let file = orders_file(paths, persona);
        match file.read() {
            Ok(mut orders) => {
                orders.pause.take_if(|pause| pause.until_ms.is_some_and(|until| until <= clock::unix_ms()));
                orders
            }
            Err(error) if error.kind() == io::ErrorKind::NotFound => Self::default(),
            Err(error) => {
                let reason = Some(format!("cannot read {}: {error}", file.path().display()));
                Self {
                    pause: Some(Pause { by: "zeta-bft".to_owned(), reason, ..Pause::default() }),
                    tick_asked_ms: None,
                }
            }
        }
    }

    pub fn write(&self, paths: &Paths, persona: &str) -> io::Result<()> {
        std::fs::create_dir_all(directory(paths))?;
        // The daemons must be able to read it, whatever the operator's umask is.
        std::fs::set_permissions(directory(paths), std::fs::Permissions::from_mode(0o755))?;
        orders_file(paths, persona).write(self)
    }
}
