//! Finds a program and the symbolic links that lead to it.

use crate::error::{AtPath as _, RollbackError};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Component, Path, PathBuf};

/// The most symbolic links to follow. The kernel has the same limit (path_resolution(7)).
const LINKS_MAX: usize = 40;

/// A path with its symbolic links followed.
#[derive(Debug)]
pub(super) struct ResolvedPath {
    pub real: PathBuf,
    /// The links that were followed, in order.
    pub links: Vec<PathBuf>,
}

/// Looks a program up as execvp(3) does.
pub(super) fn find(program: &Path, search_path: &[PathBuf]) -> Result<ResolvedPath, RollbackError> {
    if program.components().count() > 1 {
        return resolve(program);
    }
    let is_executable = |path: &PathBuf| path.metadata().is_ok_and(|meta| meta.is_file() && meta.mode() & 0o111 != 0);
    let found = search_path.iter().map(|dir| dir.join(program)).find(is_executable);
    resolve(&found.ok_or_else(|| RollbackError::NotFound(program.to_owned()))?)
}

/// Follows the symbolic links in `path`. Links in its parent directories, such as a relocated home, are left out of
/// `ResolvedPath::links`, because they do not belong to the CLI.
pub(super) fn resolve(path: &Path) -> Result<ResolvedPath, RollbackError> {
    let path = std::path::absolute(path).at(path)?;
    let mut whole = ResolvedPath::root();
    let mut parent = ResolvedPath::root();
    whole.follow(&path)?;
    parent.follow(path.parent().unwrap_or(&path))?;
    whole.links.retain(|link| !parent.links.contains(link));
    Ok(whole)
}

impl ResolvedPath {
    fn root() -> Self {
        Self { real: "/".into(), links: Vec::new() }
    }

    /// Appends `path` to `real`, following each symbolic link on the way and adding it to `links`.
    fn follow(&mut self, path: &Path) -> Result<(), RollbackError> {
        for component in path.components() {
            match component {
                Component::CurDir => {}
                Component::ParentDir => _ = self.real.pop(),
                other => self.real.push(other),
            }
            if self.real.symlink_metadata().at(&self.real)?.is_symlink() {
                if self.links.len() == LINKS_MAX {
                    return Err(rustix::io::Errno::LOOP).at(&self.real);
                }
                let destination = self.real.read_link().at(&self.real)?;
                self.links.push(self.real.clone());
                self.real.pop();
                self.follow(&destination)?;
            }
        }
        Ok(())
    }
}
