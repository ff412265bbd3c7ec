//! Notices a change of a CLI's files without starting it. Even `--version` takes gemini more than a second of CPU time.

use crate::process::program::ProgramFile;
use std::path::{Path, PathBuf};
use zeta_bft_host::files;

/// A larger package costs more to list than to start.
const MAX_FILES: usize = 20_000;
/// The most words of a launcher's `exec` lines that are looked up.
const MAX_WORDS: usize = 8;

/// A value that changes with a program, its npm package or its interpreter.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct CliFilesStamp(u64);

/// Stamps the program `name`, its interpreter, the programs that it `exec`s, and the npm packages of all these. Returns
/// `None` if there is no such program.
pub(crate) async fn stamp(name: &str, working_dir: Option<&Path>) -> Option<CliFilesStamp> {
    let program = ProgramFile::find(name, working_dir).await?;
    let exec_words =
        program.shell_commands().flat_map(|words| words.into_iter().skip_while(|word| word != "exec").skip(1));
    let names: Vec<_> =
        program.interpreter().map(str::to_owned).into_iter().chain(exec_words.take(MAX_WORDS)).collect();

    let mut helpers = Vec::new();
    for name in names {
        helpers.extend(ProgramFile::find(&name, working_dir).await.map(|found| found.path));
    }

    let read = move || {
        let real = program.path.canonicalize().ok()?;
        let helpers = helpers.into_iter().filter_map(|path| path.canonicalize().ok());
        let roots = helpers.chain([real]).map(|path| npm_package_dir(&path).unwrap_or(&path).to_owned());
        let listed = list_trees(roots.collect());

        // A version manager renews its shims after each installation.
        let shims = program.path.parent().filter(|dir| dir.ends_with("shims")).map(Path::to_owned);
        Some(CliFilesStamp(files::metadata_hash(listed.into_iter().chain(shims))))
    };
    tokio::task::spawn_blocking(read).await.ok()?
}

fn npm_package_dir(file: &Path) -> Option<&Path> {
    file.ancestors().find(|dir| dir.parent().is_some_and(|parent| parent.ends_with("node_modules")))
}

/// The `roots` and what is below them, up to about [`MAX_FILES`].
fn list_trees(roots: Vec<PathBuf>) -> Vec<PathBuf> {
    let mut directories = roots.clone();
    let mut listed = roots;

    while listed.len() < MAX_FILES
        && let Some(directory) = directories.pop()
    {
        for entry in directory.read_dir().into_iter().flatten().flatten() {
            if entry.file_type().is_ok_and(|kind| kind.is_dir()) {
                directories.push(entry.path());
            }
            listed.push(entry.path());
        }
    }
    listed
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;
    use std::os::unix::fs::symlink;

    #[tokio::test]
    async fn the_stamp_follows_the_package_and_the_interpreter_also_through_a_launcher() {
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
        let before = stamp_of("./script").await;
        fs::write(file("node_modules/cli/lib/chunk.js"), "updated").unwrap();
        assert_ne!(stamp_of("./script").await, before, "the package that the launcher starts");
    }
}
