//! Decides which paths make up a CLI's installation, and whether this persona may replace them.

use super::interpreter;
use super::packages::NpmPackage;
use super::program::{self, ResolvedPath};
use super::release::{UNREADABLE_ID, read_version, release_id};
use super::rewrites::RewrittenFiles;
use crate::error::{AtPath as _, RollbackError};
use crate::target::RollbackTarget;
use crate::tree::{self, FileTree};
use std::collections::BTreeSet;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use zeta_bft_core::protocol::types::PersonaId;
use zeta_bft_harness::preset;

/// Interpreters and launchers, which start a CLI installed elsewhere. Listed without version suffix.
const LAUNCHERS: &[&str] = &[
    "asdf",
    "bash",
    "bun",
    "busybox",
    "dash",
    "deno",
    "env",
    "mise",
    "node",
    "npm-cli.js",
    "npx-cli.js",
    "python",
    "sh",
    "timeout",
    "uv",
    "uvx",
    "volta-shim",
    "zsh",
];
/// Directories that hold logins and settings, as each CLI's own directory does. A rollback may replace a directory
/// inside one of these, but never the whole directory, because that would also roll back the logins and settings.
const SETTINGS_DIRS: [&str; 3] = [".config", ".local", ".local/share"];

struct InstallLayout {
    executable: PathBuf,
    /// The installation's paths in restore order: each link comes after its destination.
    roots: Vec<PathBuf>,
    package: Option<NpmPackage>,
}

/// A vendor CLI's installed files, as they are on disk now.
pub(super) struct Installation {
    /// The file that the program resolves to.
    pub executable: PathBuf,
    /// Each path that a restore replaces, in order, with its content.
    pub trees: Vec<(PathBuf, FileTree)>,
    /// The paths among them that are there only for the CLI's interpreter.
    pub interpreter_paths: Vec<PathBuf>,
    pub rewritten_files: RewrittenFiles,
}

impl Installation {
    /// Lists the installed CLI's files. Those that it is known to rewrite in each run do not count as changes.
    pub fn scan(target: &RollbackTarget) -> Result<Self, RollbackError> {
        Self::scan_with_rewrites(target, RewrittenFiles::read(&target.store))
    }

    /// Lists the files of the installed CLI, of its hoisted dependencies and of its own interpreter. The files in
    /// `rewrites` do not count as changes.
    pub(crate) fn scan_with_rewrites(target: &RollbackTarget, rewrites: RewrittenFiles) -> Result<Self, RollbackError> {
        let InstallLayout { executable, roots, package } = find_layout(target)?;
        let interpreter = interpreter_roots(target, &executable, &roots);

        let mut parts = Vec::new();
        for root in roots.into_iter().chain(interpreter.iter().cloned()) {
            let mut tree = FileTree::scan_installed(&root)?;
            if let Some(package) = &package
                && package.dir == root
            {
                package.add_hoisted_dependencies(&mut tree)?;
            }
            tree.mark_rewritten(|name| rewrites.contains(&root.join(name)));
            parts.push((root, tree));
        }
        Ok(Self { executable, trees: parts, interpreter_paths: interpreter, rewritten_files: rewrites })
    }

    /// A stamp for each file, which changes whenever that file is written.
    pub(crate) fn write_stamps(&self) -> BTreeSet<u64> {
        self.trees.iter().flat_map(|(_, tree)| tree.write_stamps()).map(|(_, stamp)| stamp).collect()
    }

    /// The paths that have been written since an earlier scan had these [`Self::write_stamps`].
    pub(crate) fn written_since(&self, earlier_stamps: &BTreeSet<u64>) -> BTreeSet<PathBuf> {
        let mut written = BTreeSet::new();
        for (root, tree) in &self.trees {
            written.extend(
                tree.write_stamps()
                    .filter(|(_, stamp)| !earlier_stamps.contains(stamp))
                    .map(|(name, _)| root.join(name)),
            );
        }
        written
    }

    /// A fingerprint that changes whenever a file or link changes, except for the CLI's [`RewrittenFiles`].
    pub fn fingerprint(&self) -> Vec<(PathBuf, String)> {
        self.trees.iter().map(|(root, tree)| (root.clone(), tree.fingerprint())).collect()
    }

    /// A digest of the installation's paths and metadata. Reads no file.
    pub(crate) fn metadata_id(&self) -> String {
        let identities: Vec<_> = self.trees.iter().map(|(root, tree)| (root.clone(), tree.identity())).collect();
        release_id(&identities)
    }

    /// A digest of the installation's paths and contents. Reads every file.
    pub(crate) fn content_id(&self) -> String {
        let checksums = self.trees.iter().map(|(root, tree)| Ok((root.clone(), tree.checksum()?)));
        match checksums.collect::<Result<Vec<_>, RollbackError>>() {
            Ok(parts) => release_id(&parts),
            Err(_) => UNREADABLE_ID.to_owned(),
        }
    }

    /// The version from `package.json`, or from the executable's name.
    pub fn version(&self) -> Option<String> {
        read_version(&self.trees.first()?.0, &self.executable)
    }
}

/// Checks that the persona's user could roll back its CLI installation. This is safe to call as root, because it opens
/// none of that user's files.
pub fn check_can_roll_back(target: &RollbackTarget) -> Result<(), RollbackError> {
    find_layout(target).map(drop)
}

/// Finds the paths that make up the CLI's installation: the configured `install_paths`, or else its npm package or
/// executable and its helper programs. Fails if the persona may not replace them.
fn find_layout(target: &RollbackTarget) -> Result<InstallLayout, RollbackError> {
    let ResolvedPath { real: executable, mut links } = program::find(&target.cli.program, &target.search_path)?;

    let mut roots = Vec::new();
    let mut package = None;
    if target.cli.install_paths.is_empty() {
        let name = executable.file_name().unwrap_or_default().to_string_lossy();
        if LAUNCHERS.contains(&name.trim_end_matches(|c: char| c.is_ascii_digit() || c == '.')) {
            return Err(RollbackError::Launcher(executable));
        }

        package = NpmPackage::containing(&executable);
        roots.push(package.as_ref().map_or(&executable, |package| &package.dir).clone());
        let companions = find_companions(&executable, &links);
        for binary in find_home_binary(target, &executable).into_iter().chain(companions) {
            if !roots.iter().any(|root| binary.real.starts_with(root)) {
                roots.push(binary.real);
            }
            links.extend(binary.links);
        }
    } else {
        let listed = target.cli.install_paths.iter().map(|path| program::resolve(path));
        let listed = listed.collect::<Result<Vec<_>, _>>()?;
        if !listed.iter().any(|path| executable.starts_with(&path.real)) {
            links.clear();
        }
        for path in listed {
            roots.push(path.real);
            links.extend(path.links);
        }
        roots.sort();
        roots.dedup_by(|inner, outer| inner.starts_with(outer));
    }

    for root in &roots {
        check_owned_by_persona(target, root)?;
        check_affects_only_cli(target, root)?;
    }

    // Add the links to those paths, as far as the persona may replace them.
    for link in links.into_iter().rev() {
        let is_covered = roots.iter().any(|root| link.starts_with(root));
        if !is_covered && check_owned_by_persona(target, &link).is_ok() && check_affects_only_cli(target, &link).is_ok()
        {
            roots.push(link);
        }
    }
    Ok(InstallLayout { executable, roots, package })
}

/// The paths of the CLI's interpreter that the persona may replace, and that `roots` lack. With `install_paths`, the
/// operator decides what is copied.
fn interpreter_roots(target: &RollbackTarget, executable: &Path, roots: &[PathBuf]) -> Vec<PathBuf> {
    let mut paths = interpreter::own_paths(target, executable);
    let may_replace =
        |path: &PathBuf| check_owned_by_persona(target, path).is_ok() && check_affects_only_cli(target, path).is_ok();
    let has_install_paths = !target.cli.install_paths.is_empty();
    if has_install_paths || !paths.first().is_some_and(may_replace) {
        return Vec::new();
    }

    paths.retain(|path| may_replace(path) && !roots.iter().any(|root| path.starts_with(root)));
    paths
}

/// Finds the binary in the persona's home that `executable` starts, if that is a CLI's known launcher script.
fn find_home_binary(target: &RollbackTarget, executable: &Path) -> Option<ResolvedPath> {
    let mut known = preset::adapters().filter_map(|adapter| adapter.installation.home_binary);
    let (_, binary) = known.find(|(script, _)| executable.ends_with(script))?;
    program::resolve(&target.home.as_ref()?.join(binary)).ok()
}

/// Finds the CLI's helper programs beside the executable and beside each link to it.
fn find_companions(executable: &Path, links: &[PathBuf]) -> Vec<ResolvedPath> {
    let program_paths = || links.iter().map(PathBuf::as_path).chain([executable]);
    let adapters = preset::adapters().filter(|adapter| program_paths().any(|path| path.ends_with(adapter.program)));
    let helper_names = adapters.flat_map(|adapter| adapter.installation.companions);
    helper_names
        .flat_map(|name| program_paths().flat_map(move |path| program::resolve(&path.with_file_name(name))))
        .collect()
}

/// Checks that the persona owns `root` and its parent directory. The parent matters because a restore replaces `root`
/// by renaming.
fn check_owned_by_persona(target: &RollbackTarget, root: &Path) -> Result<(), RollbackError> {
    let parent = root.parent().unwrap_or(root);
    if root.symlink_metadata().at(root)?.uid() != target.uid {
        return Err(RollbackError::NotOwned(root.to_owned()));
    }
    if parent.metadata().at(parent)?.uid() != target.uid {
        return Err(RollbackError::NotOwned(parent.to_owned()));
    }
    Ok(())
}

/// Checks that replacing `root` affects only this persona's CLI.
pub(super) fn check_affects_only_cli(target: &RollbackTarget, root: &Path) -> Result<(), RollbackError> {
    let is_inside_root =
        |dir: &PathBuf| dir.starts_with(root) || dir.canonicalize().is_ok_and(|dir| dir.starts_with(root));
    let user_dirs = preset::adapters().map(|adapter| adapter.files.user_dir.name);
    let is_settings = user_dirs.chain(SETTINGS_DIRS).any(|name| root.ends_with(name));
    if is_settings || tree::is_credential(root) || target.protected_dirs.iter().any(is_inside_root) {
        return Err(RollbackError::TooBroad(root.to_owned()));
    }

    match peer_using(target, root) {
        Some(persona) => Err(RollbackError::Shared { path: root.to_owned(), persona: persona.clone() }),
        None => Ok(()),
    }
}

/// Finds another persona whose CLI has a path inside `root`, or around it.
fn peer_using<'a>(target: &'a RollbackTarget, root: &Path) -> Option<&'a PersonaId> {
    for (persona, cli) in &target.peer_clis {
        let listed = cli.install_paths.iter().map(|path| program::resolve(path));
        let found = listed.chain([program::find(&cli.program, &target.search_path)]).flatten();
        let mut used = found.flat_map(|path| path.links.into_iter().chain([path.real]));
        if used.any(|path| path.starts_with(root) || root.starts_with(path)) {
            return Some(persona);
        }
    }
    None
}
