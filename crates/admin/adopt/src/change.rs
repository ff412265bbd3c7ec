//! Implements `zeta-bft adopt --apply` and `--undo`. Either can be interrupted at any point and run again.
//!
//! * The record that lists a persona's new files is written first and deleted last.
//! * A unit is restarted only if it is running and its process differs from its `ExecStart=`.
//! * A marker file in `/run` exists until the daemons have loaded the changed configuration, so the next run knows to
//!   restart them.

use super::AdoptError;
use super::generated::{self, NewFile};
use super::plan::{AdoptionPlan, UnitDecision};
use std::collections::BTreeMap;
use std::fs::{self, File};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};
use zeta_bft_core::protocol::types::{Digest, PersonaId};
use zeta_bft_host::files;
use zeta_bft_host::lock::FileLock;
use zeta_bft_host::paths::Paths;
use zeta_bft_host::stored::StoredFile;
use zeta_bft_policy::steps::STEP_UNIT_PATTERNS;
use zeta_bft_setup::activation::adoption_drop_in;
use zeta_bft_setup::systemctl::{self, UnitStatus};

/// The files that were created to adopt one persona.
#[derive(Debug, serde::Serialize, serde::Deserialize)]
struct AdoptionRecord {
    unit: String,
    /// Whether `adopt` created the unit's drop-in directory.
    created_directory: bool,
    /// The checksum of each file, to notice later edits.
    files: BTreeMap<PathBuf, String>,
    /// The checksum of node.toml, if `adopt` created it.
    node_toml: Option<String>,
}

/// The digest of `bytes`, in lower-case hex.
fn checksum(bytes: &[u8]) -> String {
    data_encoding::HEXLOWER.encode(&Digest::sha256(bytes).0)
}

fn with_suffix(path: &Path, suffix: &str) -> PathBuf {
    let mut path = path.as_os_str().to_owned();
    path.push(suffix);
    path.into()
}

/// The program that a persona's unit runs.
#[derive(Clone, Copy, PartialEq, Eq)]
enum UnitProgram {
    ShellLoop,
    Wrapper,
}

/// Applies and undoes adoptions. It holds a lock, so that only one `zeta-bft adopt` changes the node at a time.
pub struct Adopter<'a> {
    paths: &'a Paths,
    /// Prints a progress message.
    print_line: &'a dyn Fn(&str),
    _lock: FileLock,
}

impl<'a> Adopter<'a> {
    /// Takes the adoption lock. Fails if another `zeta-bft adopt` holds it, or if a repair step is running.
    pub fn lock(paths: &'a Paths, print_line: &'a dyn Fn(&str)) -> Result<Self, AdoptError> {
        fs::create_dir_all(paths.run()).map_err(AdoptError::io(paths.run()))?;
        let path = paths.run().join("adopt.lock");
        let file = File::options().create(true).append(true).mode(0o600).open(&path).map_err(AdoptError::io(&path))?;
        let lock = FileLock::try_acquire(file).map_err(|_| AdoptError::Locked)?;

        // Refuse while a repair step runs, because restarting the executor would leave the repair half done.
        let list_activating = ["list-units", "--no-legend", "--state=activating"];
        let list_running_steps = [&list_activating[..], &STEP_UNIT_PATTERNS].concat();
        if systemctl::is_systemd_running() && !systemctl::run(&list_running_steps)?.trim().is_empty() {
            return Err(AdoptError::RepairRunning);
        }
        Ok(Self { paths, print_line, _lock: lock })
    }

    /// Writes the files of each adoption in `plan`, restarts the daemons, and switches the units to the wrapper.
    pub fn apply(&self, plan: &AdoptionPlan) -> Result<(), AdoptError> {
        let recorded_checksum = self.read_records()?.into_values().find_map(|record| record.node_toml);
        let node_toml_checksum = match &plan.new_node_toml {
            Some(text) => Some(checksum(text.as_bytes())),
            None => recorded_checksum,
        };

        for entry in &plan.personas {
            let UnitDecision::Adopt(adoption) = &entry.decision else { continue };
            self.mark_restart_pending()?;
            // A record that already exists is from an interrupted adoption. Clear its files and start again.
            if let Some(interrupted) = self.read_records()?.get(&entry.persona) {
                self.remove_recorded_files(interrupted)?;
            }

            let record = AdoptionRecord {
                unit: entry.unit.clone(),
                created_directory: !adoption_drop_in(&entry.unit).parent().is_some_and(Path::exists),
                files: adoption.files.iter().map(|file| (file.path.clone(), checksum(file.text.as_bytes()))).collect(),
                node_toml: node_toml_checksum.clone(),
            };
            let text = serde_json::json!(record).to_string();
            self.write_file(&NewFile { path: self.record_path(&entry.persona), text, private_to: Some(0) })?;

            if let Some(text) = &plan.new_node_toml
                && !self.paths.node_toml().exists()
            {
                self.write_file(&NewFile { path: self.paths.node_toml(), text: text.clone(), private_to: None })?;
            }
            adoption.files.iter().try_for_each(|file| self.write_file(file))?;
        }

        let adopted = || {
            plan.personas
                .iter()
                .filter(|entry| matches!(entry.decision, UnitDecision::Adopt(_) | UnitDecision::AlreadyAdopted))
        };
        if adopted().next().is_some() {
            systemctl::run(&["daemon-reload"])?;
        }
        self.restart_daemons_if_pending()?;
        adopted().try_for_each(|entry| self.switch_to_wrapper(&entry.persona, &entry.unit))
    }

    /// Restarts a running unit so that it runs the wrapper. If that fails, restores the unit's original loop.
    fn switch_to_wrapper(&self, persona: &PersonaId, unit: &str) -> Result<(), AdoptError> {
        let status = UnitStatus::read(unit)?;
        let (why, was_restarted) = if status.exec_start_names_wrapper(persona.as_str()) {
            // Mount the wrapper's tmpfs now, because the restart below does not start the unit's dependencies. If
            // mounting fails, the wrapper still runs and `doctor` warns.
            if status.is_started() && status.runs_wrapper() == Some(false) {
                // Remove the wrapper's runtime directory, which `adopt --undo` leaves behind. The mount unit would not
                // mount the tmpfs over an existing directory.
                let _ = fs::remove_dir_all(self.paths.run().join(format!("wrap-{persona}")));
                let _ = systemctl::run(&["start", &format!("zeta-bft-room@wrap-{persona}.service")]);
            }
            match self.restart_if_running(unit, UnitProgram::ShellLoop) {
                Ok(()) => return Ok(()),
                Err(error) => (error.to_string(), true),
            }
        } else {
            ("a later drop-in overrides ExecStart=".to_owned(), false)
        };

        self.undo(std::slice::from_ref(persona))?;

        // The adoption is now undone. If the unit was restarted above, restart it again so that it runs its original
        // shell loop. Leave a stopped unit alone, because the operator must have stopped it meanwhile.
        let status = UnitStatus::read(unit)?;
        if was_restarted && (status.is_failed() || status.is_started()) {
            (self.print_line)(&format!("restarting {unit}"));
            systemctl::run(&["restart", unit])?;
        }

        Err(AdoptError::RolledBack { unit: unit.to_owned(), why })
    }

    /// Undoes the adoption of `personas`, or of all personas if the list is empty, and returns how many it undid. This
    /// works even if the configuration is invalid.
    pub fn undo(&self, personas: &[PersonaId]) -> Result<usize, AdoptError> {
        let mut records = self.read_records()?;
        records.retain(|persona, _| personas.is_empty() || personas.contains(persona));

        let mut first_error = None;
        for (persona, record) in &records {
            self.mark_restart_pending()?;
            self.remove_recorded_file(&adoption_drop_in(&record.unit), record)?;
            if systemctl::is_systemd_running() {
                systemctl::run(&["daemon-reload"])?;
                // If one unit fails to restart, still undo the others.
                if let Err(error) = self.restart_if_running(&record.unit, UnitProgram::Wrapper) {
                    first_error.get_or_insert(error);
                }
            }
            self.remove_recorded_files(record)?;
            self.remove_record(persona, record)?;
        }

        let _ = fs::remove_dir(generated::adoption_directory(self.paths));
        self.restart_daemons_if_pending()?;
        match first_error {
            Some(error) => Err(error),
            None => Ok(records.len()),
        }
    }

    /// Restarts `unit` only if it still runs `old_program`. Skips a unit that is masked or frozen (`systemctl freeze`).
    fn restart_if_running(&self, unit: &str, old_program: UnitProgram) -> Result<(), AdoptError> {
        let status = UnitStatus::read(unit)?;
        let runs_old_program = status.runs_wrapper() == Some(old_program == UnitProgram::Wrapper);
        if !status.is_started() || !runs_old_program {
            return Ok(());
        }
        if status.is_frozen() || status.is_masked() {
            (self.print_line)(&format!("{unit} is frozen or masked; the change takes effect at its next start"));
            return Ok(());
        }
        self.try_restart(&[unit])
    }

    /// Restarts the running daemons if the marker file says that the configuration has changed, and removes the marker.
    fn restart_daemons_if_pending(&self) -> Result<(), AdoptError> {
        let marker = self.restart_marker_path();
        if marker.exists() && systemctl::is_systemd_running() {
            let daemons = ["zeta-bft-hand.service", "zeta-bft-warden.service", "zeta-bft-agent@*.service"];
            let listed = systemctl::run(&[&["list-units", "--plain", "--no-legend", "--full"], &daemons[..]].concat())?;
            let mut running = Vec::new();
            for unit in listed.lines().filter_map(|line| line.split_whitespace().next()) {
                let status = UnitStatus::read(unit)?;
                if status.is_started() && !status.is_masked() && !status.is_frozen() {
                    running.push(unit);
                }
            }
            if !running.is_empty() {
                // Validate the configuration first, because the daemons would fail to start with an invalid one.
                zeta_bft_config::load(self.paths)?;
                self.try_restart(&running)?;
            }
        }
        files::remove(&marker).map_err(AdoptError::io(&marker))
    }

    /// Restarts those of `units` that are running. Unlike a plain restart, this does not start their stopped
    /// dependencies.
    fn try_restart(&self, units: &[&str]) -> Result<(), AdoptError> {
        (self.print_line)(&format!("restarting {}", units.join(" ")));
        systemctl::run(&[&["try-restart", "--job-mode=ignore-requirements"], units].concat())?;
        Ok(())
    }

    fn restart_marker_path(&self) -> PathBuf {
        self.paths.run().join("adopt.pending")
    }

    /// Records that the daemons must restart to load the changed configuration.
    fn mark_restart_pending(&self) -> Result<(), AdoptError> {
        fs::write(self.restart_marker_path(), "").map_err(AdoptError::io(&self.restart_marker_path()))
    }

    fn record_path(&self, persona: &PersonaId) -> PathBuf {
        generated::adoption_directory(self.paths).join(format!("{persona}.json"))
    }

    /// Reads the record of every adopted persona.
    fn read_records(&self) -> Result<BTreeMap<PersonaId, AdoptionRecord>, AdoptError> {
        let mut records = BTreeMap::new();
        for entry in fs::read_dir(generated::adoption_directory(self.paths)).into_iter().flatten().flatten() {
            let name = entry.file_name();
            let path = entry.path();
            let Some(stem) = name.to_str().and_then(|name| name.strip_suffix(".json")) else { continue };
            let Ok(persona) = PersonaId::new(stem) else { continue };
            records.insert(persona, StoredFile::new(&path).read().map_err(AdoptError::io(&path))?);
        }
        Ok(records)
    }

    /// Writes a file atomically, with its directory. A private file gets mode 0600 and belongs to its one reader.
    fn write_file(&self, NewFile { path, text, private_to }: &NewFile) -> Result<(), AdoptError> {
        let mode = if private_to.is_some() { 0o600 } else { 0o644 };
        files::replace_with_parents(path, text.as_bytes(), mode).map_err(AdoptError::io(path))?;
        std::os::unix::fs::lchown(path, *private_to, None).map_err(AdoptError::io(path))?;

        (self.print_line)(&format!("wrote {}", path.display()));
        Ok(())
    }

    /// Deletes a file listed in `record`, and any `.new` file that an interrupted write left beside it. An edited file
    /// is renamed to `.saved` instead, to keep the edit.
    fn remove_recorded_file(&self, path: &Path, record: &AdoptionRecord) -> Result<(), AdoptError> {
        files::remove(&with_suffix(path, ".new")).map_err(AdoptError::io(path))?;
        let bytes = match files::read_regular(path, zeta_bft_config::files::MAX_BYTES) {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(()),
            read => read.map_err(AdoptError::io(path))?,
        };
        if record.files.get(path) == Some(&checksum(&bytes)) {
            files::remove(path).map_err(AdoptError::io(path))?;
            (self.print_line)(&format!("removed {}", path.display()));
        } else {
            let saved = with_suffix(path, ".saved");
            fs::rename(path, &saved).map_err(AdoptError::io(path))?;
            (self.print_line)(&format!("{} was edited; kept as {}", path.display(), saved.display()));
        }
        files::sync_parent(path).map_err(AdoptError::io(path))
    }

    /// Removes all files listed in `record`, and the unit's drop-in directory if `adopt` created it.
    fn remove_recorded_files(&self, record: &AdoptionRecord) -> Result<(), AdoptError> {
        record.files.keys().try_for_each(|path| self.remove_recorded_file(path, record))?;
        if record.created_directory
            && let Some(directory) = adoption_drop_in(&record.unit).parent()
        {
            // Removing the directory fails, as intended, if the operator has added a drop-in.
            let _ = fs::remove_dir(directory);
        }
        Ok(())
    }

    /// Deletes the record of a persona's adoption. If that was the last record, also deletes node.toml, provided that
    /// `adopt` created it, it is unchanged and the node has no roster.
    fn remove_record(&self, persona: &PersonaId, record: &AdoptionRecord) -> Result<(), AdoptError> {
        let node_toml = self.paths.node_toml();
        let unchanged = files::read_regular(&node_toml, zeta_bft_config::files::MAX_BYTES)
            .is_ok_and(|bytes| record.node_toml == Some(checksum(&bytes)));
        if unchanged && !self.paths.roster().exists() && self.read_records()?.len() == 1 {
            files::remove(&node_toml).map_err(AdoptError::io(&node_toml))?;
            (self.print_line)(&format!("removed {}", node_toml.display()));
        }
        let path = self.record_path(persona);
        files::remove(&path).map_err(AdoptError::io(&path))
    }
}
