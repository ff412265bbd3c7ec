//! Searches a program's output for the lock files that blocked it.
//!
//! Only locks that block by existing are of interest. A lock taken with flock(2) ends with its process, so it is never
//! stale.

const MAX_LOCKS: usize = 8;
const COMPLAINTS: &[&str] = &["file exists", "already exists", "eexist", "lock exists"];
/// Files named `*.lock` that list a project's dependencies.
const DEPENDENCY_LISTS: &[&str] =
    &["Cargo", "Chart", "Gemfile", "Pipfile", "bun", "composer", "deno", "flake", "mix", "poetry", "uv", "yarn"];

/// Adds the locks that errors in `output` name. The paths are untrusted, and may be relative.
pub(super) fn collect_lock_paths(output: &str, locks: &mut Vec<String>) {
    for path in output.lines().filter_map(lock_path_in) {
        if locks.len() < MAX_LOCKS && !locks.contains(&path) {
            locks.push(path);
        }
    }
}

/// The path of the lock file, if `line` is a program's own error that this file already exists.
fn lock_path_in(line: &str) -> Option<String> {
    // A program starts its own error with a label such as `fatal:`. A line that is quoted from a log starts with a
    // time, or with a file name and a line number.
    let (label, message) = line.split_once(": ")?;
    if !label.chars().all(|c| c.is_ascii_alphabetic() || "./-_".contains(c)) {
        return None;
    }

    let lower = message.to_ascii_lowercase();
    if !COMPLAINTS.iter().any(|complaint| lower.contains(complaint)) {
        return None;
    }
    if let Some((_, rest)) = message.split_once("could not lock config file ") {
        let (config_file, _) = rest.split_once(": ")?;
        return Some(format!("{config_file}.lock"));
    }

    let quoted = message.split(['\'', '"', '`', '‘', '’']).skip(1).step_by(2);
    let words = message.split(' ').map(|word| word.trim_matches(['\'', '(', ')', ':', ',']).trim_end_matches('.'));
    quoted.chain(words).find(|path| looks_like_lock_file(path)).map(str::to_owned)
}

/// Whether `path` ends with `.lock`, `.lck` or `/lock`, and is not a list of dependencies such as `Cargo.lock`.
fn looks_like_lock_file(path: &str) -> bool {
    let name = path.rsplit('/').next().unwrap_or(path);
    match name.rsplit_once('.') {
        Some((stem, "lock" | "lck")) => !DEPENDENCY_LISTS.contains(&stem),
        _ => path.ends_with("/lock"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_programs_own_complaint_names_a_lock() {
        for (line, lock) in [
            ("fatal: Unable to create '/my work/.git/index.lock': File exists.", Some("/my work/.git/index.lock")),
            ("Output: fatal: cannot lock ref 'HEAD': Unable to create '/a.lock': File exists.", Some("/a.lock")),
            ("error: could not lock config file .git/config: File exists", Some(".git/config.lock")),
            ("mkdir: cannot create directory ‘job.lock’: File exists", Some("job.lock")),
            ("Error: EEXIST: file already exists, mkdir '/a/lock'", Some("/a/lock")),
            ("deploy.sh: /a/deploy.lck already exists", Some("/a/deploy.lck")),
            ("Dec 28 11:00:00 node ci[7]: fatal: Unable to create '/a.lock': File exists.", None),
            ("ci.log:3:fatal: Unable to create '/a.lock': File exists.", None),
            ("ln: failed to create symbolic link 'Cargo.lock': File exists", None),
            ("fatal: Unable to create '/a/.git/index.lock': Permission denied", None),
        ] {
            assert_eq!(lock_path_in(line).as_deref(), lock, "{line}");
        }
    }
}
