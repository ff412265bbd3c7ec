//! Finds what depends on which file system, so that a full disk's page inhibits only the pages about its own effects.

use super::{FullDisk, paged_directories};
use crate::problems::SurveyedNode;
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use zeta_bft_alerter::DiskDependencies;
use zeta_bft_core::protocol::policy::SubjectKind;
use zeta_bft_published::wrapper_notes::WrapperNotes;

#[derive(Clone, Debug, Default)]
pub struct K3sDirectories {
    /// The `mounts` of each k3s subject.
    pub checked: BTreeMap<String, Vec<PathBuf>>,
    /// The directories whose file systems have the kubelet's eviction thresholds.
    pub kubelet: Vec<PathBuf>,
}

/// Finds the file systems on which the journal, the kubelet and each subject depend. It blocks on a hung mount.
///
/// A subject is left out if one of its full file systems gets no page of its own, so that its own page is still sent.
pub fn find_disk_dependencies(node: &SurveyedNode, k3s: &K3sDirectories) -> DiskDependencies {
    let has_page = |key: &String| {
        paged_directories(&node.paths).into_iter().filter_map(mount_point_key).any(|paged| paged == *key)
    };
    let mut subjects = BTreeMap::new();

    for (name, directories) in &k3s.checked {
        if directories
            .iter()
            .filter_map(|directory| FullDisk::detect(directory))
            .all(|disk| has_page(&disk.problem_key()))
        {
            subjects.insert(name.clone(), mount_point_keys(directories));
        }
    }
    for (name, subject) in &node.policy.subjects {
        if let SubjectKind::Wrapper(persona) = &subject.kind
            && let Some(notes) = WrapperNotes::read(&node.paths, persona)
            && notes.full_disks.iter().all(has_page)
        {
            subjects.insert(name.to_string(), notes.full_disks);
        }
    }

    DiskDependencies { journal: mount_point_key(node.paths.state()), kubelet: mount_point_keys(&k3s.kubelet), subjects }
}

fn mount_point_keys(directories: &[PathBuf]) -> BTreeSet<String> {
    directories.iter().filter_map(|directory| mount_point_key(directory)).collect()
}

fn mount_point_key(directory: &Path) -> Option<String> {
    Some(zeta_bft_host::disks::mount_point(directory).ok()?.display().to_string())
}
