//! Finds the file that a tick's command starts, and reads it if it is a script.

use std::ffi::OsString;
use std::io::Read as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use zeta_bft_harness::script_interpreter;
use zeta_bft_host::files;

const MAX_READ_BYTES: u64 = 16 * 1024;
const SHELLS: &[&str] = &["sh", "bash", "dash", "zsh"];

/// An executable file or a script that a command names.
pub(crate) struct ProgramFile {
    pub path: PathBuf,
    /// The start of the file. Empty if it is unreadable.
    head: String,
}

impl ProgramFile {
    /// Finds the program `name` and reads its start. A name with a slash is a path, and any other is looked up in
    /// `PATH`. An executable file is preferred.
    pub(crate) async fn find(name: &str, working_dir: Option<&Path>) -> Option<Self> {
        // An empty search path has one entry, which stands for `base`.
        let search_path =
            if name.contains('/') { OsString::new() } else { std::env::var_os("PATH").unwrap_or_default() };
        let base = working_dir.unwrap_or(Path::new("."));
        let candidates: Vec<_> = std::env::split_paths(&search_path).map(|dir| base.join(dir).join(name)).collect();

        let search = tokio::task::spawn_blocking(move || {
            let found = candidates.into_iter().filter(|path| path.is_file());
            let path = found.min_by_key(|path| rustix::fs::access(path, rustix::fs::Access::EXEC_OK).is_err())?;

            let mut bytes = Vec::new();
            let file = path.canonicalize().and_then(|real| files::open_no_follow(&real));
            let _ = file.and_then(|file| file.take(MAX_READ_BYTES).read_to_end(&mut bytes));
            Some(Self { path, head: String::from_utf8_lossy(&bytes).into_owned() })
        });
        search.await.ok()?
    }

    /// The program in the script's `#!` line. `None` if the script is cut off within that line.
    pub(crate) fn interpreter(&self) -> Option<&str> {
        script_interpreter(self.head.split_once('\n')?.0)
    }

    /// The words of each command in a shell script that passes on the script's arguments with `$@`.
    pub(crate) fn commands_forwarding_arguments(&self) -> impl Iterator<Item = Vec<String>> {
        self.shell_commands().filter(|words| words.iter().any(|word| word == "$@")).map(|mut words| {
            // Here `--` can belong to `set` or `env`, and so does not end the CLI's options.
            words.retain(|word| word != "--");
            words
        })
    }

    /// The words of each line, without their quotes, if the program is a shell script.
    pub(crate) fn shell_commands(&self) -> impl Iterator<Item = Vec<String>> {
        let is_shell = self.interpreter().is_some_and(|path| SHELLS.iter().any(|name| Path::new(path).ends_with(name)));
        let lines = self.head.lines().filter(move |line| is_shell && !line.trim_start().starts_with('#'));

        lines.map(|line| line.split_whitespace().map(|word| word.trim_matches(['"', '\'']).to_owned()).collect())
    }
}

/// A value that changes when the program of `argv` is replaced or edited. `None` if there is no such program.
pub(crate) async fn fingerprint(argv: &[String], working_dir: Option<&Path>) -> Option<String> {
    let file = metadata(argv, working_dir).await?;
    Some(format!("{} {} {}.{}", file.ino(), file.len(), file.mtime(), file.mtime_nsec()))
}

/// The metadata of the program that `argv` starts.
pub(crate) async fn metadata(argv: &[String], working_dir: Option<&Path>) -> Option<std::fs::Metadata> {
    let found = ProgramFile::find(argv.first()?, working_dir).await?;
    tokio::task::spawn_blocking(move || found.path.metadata()).await.ok()?.ok()
}
