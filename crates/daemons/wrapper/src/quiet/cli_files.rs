//! Notices a change of a CLI's files without starting it. Even `--version` takes gemini more than a second of CPU time.

use crate::program::Program;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use zeta_bft_harness::Harness;

/// A larger package costs more to list than to start.
const MAX_FILES: usize = 20_000;

/// A value that changes with the program `name`, its npm package or its interpreter. `None` if the program may start
/// files that are not known, as a shell script or a version manager's shim does.
pub(crate) async fn stamp(name: &str, working_dir: Option<&Path>) -> Option<u64> {
    let program = Program::find(name, working_dir).await?;
    let is_shell_script = program.shell_commands().next().is_some();
    let interpreter = match program.interpreter() {
        Some(name) => Some(Program::find(name, working_dir).await?.path),
        None => None,
    };

    let read = move || {
        let real = program.path.canonicalize().ok()?;
        let package = real.ancestors().find(|dir| dir.parent().is_some_and(|it| it.ends_with("node_modules")));
        // Nothing that a script in the Nix store starts can change.
        let is_launcher = is_shell_script && !real.starts_with("/nix/store");
        if is_launcher || (package.is_none() && is_shim(&program.path, &real)) {
            return None;
        }

        let interpreter = interpreter.and_then(|path| path.canonicalize().ok());
        hash_trees([package.unwrap_or(&real).to_owned()].into_iter().chain(interpreter).collect())
    };
    tokio::task::spawn_blocking(read).await.ok()?
}

/// Whether `link` leads to a program that serves many names. A native installer's link leads to a path with the CLI's.
fn is_shim(link: &Path, real: &Path) -> bool {
    let real = real.to_string_lossy();
    link.is_symlink() && !Harness::ALL.iter().any(|cli| real.contains(cli.name()))
}

fn hash_trees(mut pending: Vec<PathBuf>) -> Option<u64> {
    let mut hasher = DefaultHasher::new();

    for _ in 0..MAX_FILES {
        let Some(path) = pending.pop() else { return Some(hasher.finish()) };
        let file = path.symlink_metadata().ok()?;
        (&path, file.ino(), file.len(), file.ctime(), file.ctime_nsec()).hash(&mut hasher);

        if file.is_dir() {
            pending.extend(path.read_dir().ok()?.flatten().map(|entry| entry.path()));
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;
    use std::os::unix::fs::symlink;

    #[tokio::test]
    async fn the_stamp_follows_the_package_and_the_interpreter_but_a_launcher_has_none() {
        let dir = tempfile::tempdir().unwrap();
        let file = |name: &str| dir.path().join(name);
        let stamp_of = |name| stamp(name, Some(dir.path()));
        fs::create_dir_all(file("node_modules/cli/lib")).unwrap();
        fs::write(file("node_modules/cli/main.js"), format!("#!{}\n", file("node").display())).unwrap();
        fs::write(file("node"), "runtime").unwrap();
        symlink("node_modules/cli/main.js", file("gemini")).unwrap();

        for changed in ["node_modules/cli/lib/chunk.js", "node"] {
            let before = stamp_of("./gemini").await.unwrap();
            assert_eq!(stamp_of("./gemini").await, Some(before));
            fs::write(file(changed), "cut").unwrap();
            assert_ne!(stamp_of("./gemini").await, Some(before), "{changed}");
        }

        fs::write(file("script"), "#!/bin/sh\nexec ./gemini\n").unwrap();
        fs::write(file("mise"), "binary").unwrap();
        symlink("mise", file("codex")).unwrap();
        assert_eq!([stamp_of("./script").await, stamp_of("./codex").await], [None, None]);
    }
}
