//! Checks that only root can change what a command executes. Repair steps, runbook checks and probes follow this rule.

use crate::ownership::{FileKind, FileSystemView, NonRootWriter, weaknesses};
use std::path::{Path, PathBuf};

/// Programs that never execute the files in their arguments. Those files are therefore exempt from the rule that a
/// command may name only files that root alone can change.
const FILE_TOOLS: [&str; 8] = ["[", "cmp", "grep", "mv", "rm", "stat", "test", "touch"];

/// A file that is missing, or that a user other than root could replace.
#[derive(Debug)]
pub struct UntrustedFile {
    pub program: PathBuf,
    /// The offending directory, link or file on the program's path.
    pub offending_path: PathBuf,
    pub why: String,
    /// A command or edit that makes the path writable by root only.
    pub fix: String,
}

/// Returns the part of `argv` whose files must be writable only by root. Normally that is all of it. For one of the
/// `FILE_TOOLS` it is just the program, because those tools never execute the files in their arguments.
pub fn arguments_to_check(argv: &[String]) -> &[String] {
    let name = argv.first().and_then(|program| program.rsplit('/').next());
    if name.is_some_and(|name| FILE_TOOLS.contains(&name)) { &argv[..1] } else { argv }
}

/// Checks that only root can modify the program. Does the same for each argument that is the absolute path of a file,
/// such as a script or a package.
pub fn check_only_root_can_change(
    file_system: &FileSystemView,
    program: &str,
    arguments: &[String],
) -> Result<(), UntrustedFile> {
    check_program(file_system, program.as_ref())?;

    for path in arguments.iter().map(Path::new) {
        if path.is_absolute() && file_system.look(path).is_ok_and(|info| info.kind == FileKind::File) {
            check_program(file_system, path)?;
        }
    }
    Ok(())
}

/// Checks that only root can change or replace `program`.
fn check_program(file_system: &FileSystemView, program: &Path) -> Result<(), UntrustedFile> {
    let refused = |step: &Path, why, fix| {
        let program = program.to_owned();
        let step = step.to_owned();
        Err(UntrustedFile { program, offending_path: step, why, fix })
    };
    let components = match file_system.steps(program) {
        Ok(components) => components,
        Err(error) => return refused(program, error.to_string(), "install it, or change the step's argv".into()),
    };

    if let Some(weakness) = weaknesses(&components).first() {
        let why = match weakness.writer {
            NonRootWriter::User(uid) => format!("belongs to uid {uid}"),
            NonRootWriter::Group(gid) => format!("is writable by group {gid}"),
            NonRootWriter::Everybody => "is world-writable".into(),
        };
        return refused(&weakness.path, why, weakness.fix());
    }

    match components.last() {
        Some(target) if target.kind == FileKind::File => Ok(()),
        _ => refused(program, "is not a regular file".into(), "change the step's argv".into()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ownership::fixture::Tree;

    #[test]
    fn root_refuses_a_program_that_another_user_can_replace() {
        let tree = || Tree::new().file("/usr/bin/tar", "x").link("/bin", "usr/bin").mode("/usr/bin/tar", 0o755);
        let check = |tree: &Tree| check_program(&tree.node(), Path::new("/bin/tar"));
        check(&tree()).unwrap();
        let step = |tree: Tree| {
            let UntrustedFile { offending_path: step, fix, .. } = check(&tree).unwrap_err();
            (step.display().to_string(), fix.rsplit('`').nth(1).unwrap_or_default().to_owned())
        };
        assert_eq!(step(tree().mode("/usr", 0o775).owner("/usr", 0, 50)), ("/usr".into(), "chmod g-w /usr".into()));
        assert_eq!(step(tree().mode("/usr/bin/tar", 0o757)).0, "/usr/bin/tar");
        assert_eq!(step(tree().owner("/usr/bin", 1001, 0)), ("/usr/bin".into(), "chown -h root /usr/bin".into()));
        assert_eq!(step(tree().mode("/", 0o1777).owner("/bin", 1001, 0)).0, "/bin", "the link's owner can replace it");
        assert_eq!(step(tree().gone("/usr/bin/tar")).0, "/bin/tar");
        // A group-writable directory with the sticky bit, like /nix/store, is accepted: others cannot replace its
        // entries.
        check(&tree().mode("/usr", 0o1775)).unwrap();
    }
}
