//! Reports that a runbook has rolled k3s back, so that it does not run as the operator installed it.
//!
//! `deploy/k3s/runbooks/override.sh` makes the overrides. This looks at the drop-in or the replaced file itself, so the
//! problem ends with the override, whatever ended it.

use super::{Problem, Severity, SurveyedNode};
use std::io::ErrorKind;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use zeta_bft_causes::Cause;
use zeta_bft_core::protocol::policy::SubjectKind;
use zeta_bft_host::files;
use zeta_bft_host::paths::ServiceManager;

const DROP_IN_PREFIX: &str = "zz-zeta-bft-";
/// The runbook that rolls back the configuration has this in the names of its drop-in and its records.
const CONFIG_RUNBOOK_NAME: &str = "roll-back-config";

/// One warning for each drop-in or replaced file with which a runbook keeps a k3s rolled back.
pub(super) fn problems(node: &SurveyedNode) -> Vec<Problem> {
    if ServiceManager::for_paths(&node.paths) == ServiceManager::Up {
        return Vec::new();
    }

    let mut problems = Vec::new();
    for (name, subject) in node.policy.subjects.iter().filter(|(_, subject)| subject.kind == SubjectKind::K3s) {
        let unit = &subject.unit;
        let records = files_in(&Path::new("/var/lib/zeta-bft-replaced").join(unit));
        let replaced = records.filter_map(|record| read_replacement(&record));

        for rollback in find_drop_ins(Path::new("/run"), unit).into_iter().chain(replaced) {
            let text = format!("{name} is rolled back: {}", rollback.text);
            let cause = if rollback.is_configuration { Cause::K3sConfigRolledBack } else { Cause::K3sRolledBack };
            let problem = Problem::new(cause, Severity::Warning, text, rollback.next_step);
            problems.push(Problem { key: Some(rollback.file), ..problem.with_subject(name.as_str()) });
        }
    }
    problems
}

struct RollbackOverride {
    file: String,
    is_configuration: bool,
    text: String,
    next_step: String,
}

fn files_in(directory: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    std::fs::read_dir(directory).into_iter().flatten().flatten().map(|entry| entry.path())
}

/// Finds the systemd drop-ins below `run_dir` with which a runbook overrides `unit`, each with the step that ends it.
fn find_drop_ins(run_dir: &Path, unit: &str) -> Vec<RollbackOverride> {
    let generated = run_dir.join(format!("systemd/generator/{unit}.d"));
    let sources = run_dir.join(format!("zeta-bft-overrides/{unit}"));
    // Earlier releases wrote the drop-in directly.
    let written = run_dir.join(format!("systemd/system/{unit}.d"));

    let describe = |drop_in: PathBuf, sources: &Path| {
        let name = drop_in.file_name()?.to_str().filter(|name| name.starts_with(DROP_IN_PREFIX))?;
        let is_configuration = name.contains(CONFIG_RUNBOOK_NAME);
        let wanted = if is_configuration { "a configuration" } else { "a k3s" };

        Some(RollbackOverride {
            file: drop_in.display().to_string(),
            is_configuration,
            text: format!("{} overrides its unit until the unit changes or the node reboots", drop_in.display()),
            next_step: format!(
                "Deploy {wanted} that works before the next reboot. To end the rollback now, run \
                 `rm {} && systemctl daemon-reload && systemctl try-restart {unit}`.",
                sources.join(name).display()
            ),
        })
    };
    let current = files_in(&generated).filter_map(|drop_in| describe(drop_in, &sources));
    current.chain(files_in(&written).filter_map(|drop_in| describe(drop_in, &written))).collect()
}

/// Reads the runbook's `record` of a replaced file. `None` if the replacement is no longer in place.
///
/// The record holds the file's path, and on the next line the inode and modification time of its replacement.
fn read_replacement(record: &Path) -> Option<RollbackOverride> {
    let is_configuration = record.file_name()?.to_str()?.starts_with(CONFIG_RUNBOOK_NAME);
    let record = files::read_text(record, files::SMALL_FILE).ok()?;
    let (file, identity) = record.trim_end().split_once('\n')?;
    let rejected = format!("{file}.zeta-bft-aside");

    let is_in_place = match std::fs::symlink_metadata(file) {
        Ok(metadata) => {
            let is_ours = identity == format!("{} {}.{:09}", metadata.ino(), metadata.mtime(), metadata.mtime_nsec());
            is_ours && std::fs::symlink_metadata(&rejected).is_ok()
        }
        // The directory is private. The runbook removes its record when the replacement has ended.
        Err(error) => error.kind() == ErrorKind::PermissionDenied,
    };
    if !is_in_place {
        return None;
    }

    let next_step = if is_configuration {
        format!(
            "k3s failed with your edit, which is now in {rejected}; its log says why. Apply a corrected edit and \
             restart k3s, or delete that file to drop the edit."
        )
    } else {
        format!("Install a version that works. To stay with this one, delete the rejected {rejected}.")
    };

    Some(RollbackOverride {
        file: file.to_owned(),
        is_configuration,
        text: format!("{file} was replaced with its last healthy version"),
        next_step,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;

    #[test]
    fn only_our_drop_ins_are_listed_each_with_the_file_that_ends_it() {
        let run = tempfile::tempdir().unwrap();
        for directory in ["generator", "system"] {
            let directory = run.path().join(format!("systemd/{directory}/k3s.service.d"));
            fs::create_dir_all(&directory).unwrap();
            fs::write(directory.join("zz-zeta-bft-roll-back.conf"), "").unwrap();
            fs::write(directory.join("override.conf"), "").unwrap();
        }

        let found = find_drop_ins(run.path(), "k3s.service");
        assert_eq!(found.len(), 2);
        assert!(found[0].next_step.contains("/zeta-bft-overrides/k3s.service/zz-zeta-bft-roll-back.conf &&"));
        assert!(found[1].next_step.contains("/systemd/system/k3s.service.d/zz-zeta-bft-roll-back.conf &&"));
    }
}
