//! Finds the Node package that contains a program, and its hoisted dependencies: those installed beside the package
//! instead of inside it.
//!
//! bun installs the dependencies of all global packages side by side, so restoring one in place could downgrade another
//! CLI. The saved copy therefore puts them in a private `node_modules` inside the package. Node resolves imports from a
//! module's real path, so these dependencies still load each other, not the versions nested in the package.

use crate::error::{AtPath as _, RollbackError};
use crate::tree::FileTree;
use encoding_rs::UTF_8;
use std::collections::BTreeSet;
use std::io::Read as _;
use std::path::{Component, Path, PathBuf};

const NODE_MODULES: &str = "node_modules";
/// Where the saved copy keeps dependencies that were installed beside the package (hoisted). Relative to the package's
/// `node_modules`.
const PRIVATE_MODULES: &str = ".zeta-bft/node_modules";
const PACKAGE_JSON_MAX: u64 = 4 << 20;

#[derive(Debug)]
pub(super) struct NpmPackage {
    pub dir: PathBuf,
    /// The `node_modules` directory that contains the package.
    modules: PathBuf,
}

impl NpmPackage {
    /// The outermost npm package that contains `file`.
    pub(crate) fn containing(file: &Path) -> Option<Self> {
        let modules = file.ancestors().filter(|dir| dir.ends_with(NODE_MODULES)).last()?;
        let below = file.strip_prefix(modules).ok()?;
        // A scoped package, `@scope/name`, is two directories deep.
        let depth = if below.as_os_str().as_encoded_bytes().starts_with(b"@") { 2 } else { 1 };
        let dir = modules.join(below.iter().take(depth).collect::<PathBuf>());
        if !dir.join("package.json").is_file() {
            return None;
        }
        Some(Self { dir, modules: modules.to_owned() })
    }

    /// Adds the package's hoisted dependencies (those installed beside it) to `tree`, in a private `node_modules`
    /// inside the package.
    pub(crate) fn add_hoisted_dependencies(&self, tree: &mut FileTree) -> Result<(), RollbackError> {
        for name in self.hoisted_dependencies()? {
            let private = Path::new(PRIVATE_MODULES).join(&name);
            tree.add(&self.modules.join(&name), &Path::new(NODE_MODULES).join(&private))?;
            // Link the dependency into the package's `node_modules`. The link of `@scope/name` is one level deeper.
            let to_modules = if name.contains('/') { ".." } else { "" };
            tree.add_link_if_absent(&Path::new(NODE_MODULES).join(&name), Path::new(to_modules).join(private));
        }
        Ok(())
    }

    /// The names of the package's direct and indirect dependencies that are installed beside it.
    fn hoisted_dependencies(&self) -> Result<BTreeSet<String>, RollbackError> {
        let mut hoisted = BTreeSet::new();
        let mut seen = BTreeSet::from([self.dir.clone()]);
        let mut pending = vec![self.dir.clone()];
        while let Some(dir) = pending.pop() {
            for name in read_dependency_names(&dir)? {
                let places = dir.ancestors().map(|above| above.join(NODE_MODULES).join(&name));
                // Skip a dependency that is not installed, such as an optional one for another platform.
                let Some(found) = places.filter(|place| place.starts_with(&self.modules)).find(|place| place.is_dir())
                else {
                    continue;
                };

                let real = found.canonicalize().at(&found)?;
                if real != found && !real.starts_with(&self.dir) {
                    return Err(RollbackError::LinkedDependency(found));
                }
                if seen.insert(real.clone()) {
                    if real == self.modules.join(&name) {
                        hoisted.insert(name);
                    }
                    pending.push(real);
                }
            }
        }

        Ok(hoisted)
    }
}

/// The content of a package's `package.json`, if it has one.
pub(super) fn read_package_json(package: &Path) -> Result<Option<serde_json::Value>, RollbackError> {
    let path = package.join("package.json");
    if !path.exists() {
        return Ok(None);
    }
    let mut bytes = Vec::new();
    zeta_bft_host::files::open_no_follow(&path)
        .and_then(|file| file.take(PACKAGE_JSON_MAX).read_to_end(&mut bytes))
        .at(&path)?;
    serde_json::from_str(&UTF_8.decode_with_bom_removal(&bytes).0).at(&path)
}

fn read_dependency_names(package: &Path) -> Result<Vec<String>, RollbackError> {
    let json = read_package_json(package)?.unwrap_or_default();
    let tables = ["dependencies", "optionalDependencies", "peerDependencies"].map(|key| json[key].as_object());
    Ok(tables
        .into_iter()
        .flatten()
        .flat_map(|table| table.keys())
        .filter(|name| is_package_name(name))
        .cloned()
        .collect())
}

/// Whether a dependency's name has the form `name` or `@scope/name`, so that its path cannot escape `node_modules`.
fn is_package_name(name: &str) -> bool {
    let parts = || Path::new(name).components();
    let expected_parts = if name.starts_with('@') { 2 } else { 1 };
    parts().all(|part| matches!(part, Component::Normal(_))) && parts().count() == expected_parts
}
