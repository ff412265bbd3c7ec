//! Reads a model's shell command, far enough to tell whether a failure is just its answer.

use super::settings_files::SHELL_FILES;

const SHELLS: &[&str] = &["sh", "bash", "dash", "zsh"];
/// Programs that answer "no" with their exit status.
const QUERIES: &[&str] = &[
    "[", "[[", "cat", "cmp", "command", "diff", "egrep", "fgrep", "find", "grep", "ls", "pgrep", "pidof", "rg", "stat",
    "type", "which",
];
/// Those of them that always say why.
const EXPLAINING_QUERIES: &[&str] = &["cat", "find", "ls", "stat"];
/// Subcommands that answer in that way. Those of git are listed apart, because its other arguments are often file names.
const GIT_QUERIES: &[&str] = &["diff", "grep", "merge-base", "show-ref"];
const SUBCOMMAND_QUERIES: &[&str] = &["is-active", "is-enabled", "is-failed", "--check"];
/// Words in the name of a program, script or target that tests or checks code.
const CHECKS: &[&str] = &[
    "bats",
    "check",
    "clippy",
    "ctest",
    "eslint",
    "jest",
    "lint",
    "mocha",
    "mypy",
    "nextest",
    "phpunit",
    "pytest",
    "rspec",
    "ruff",
    "shellcheck",
    "test",
    "tests",
    "tox",
    "tsc",
    "unittest",
    "vet",
    "vitest",
];
/// Programs whose first arguments name what they run.
const RUNNERS: &[&str] = &[
    "bash", "bazel", "bun", "bundle", "cargo", "deno", "dotnet", "go", "gradle", "gradlew", "just", "make", "mix",
    "mvn", "nix", "node", "npm", "npx", "pnpm", "poetry", "python", "python3", "rake", "sh", "uv", "yarn",
];
/// Programs that only prepare a command or shape its output.
const HELPERS: &[&str] = &["cd", "cut", "echo", "export", "head", "set", "sort", "tail", "tee", "uniq", "wc"];

/// The command inside `bash -lc '...'`, which is how Codex reports it. Any other command is returned as it is.
pub(super) fn without_shell(command: &str) -> String {
    match shlex::split(command).as_deref() {
        Some([shell, flag, inner]) if SHELLS.contains(&file_name(shell)) && matches!(&**flag, "-c" | "-lc") => {
            inner.clone()
        }
        _ => command.to_owned(),
    }
}

/// Whether `command` does nothing but run tests and look things up.
pub(super) fn only_checks(command: &str) -> bool {
    every_command(command, is_check)
}

/// Whether a check can answer "no" without a word, as `grep` does. A test suite or `ls` cannot, unless it is redirected.
pub(super) fn may_fail_silently(command: &str) -> bool {
    let is_redirected = command.replace("2>&1", "").contains(['<', '>']);
    is_redirected || !every_command(command, |words| !is_silent_query(words))
}

/// Whether the output of a failed `command` shows that it ran. A shell that exits in a start-up file prints nothing,
/// that file's error, or any message that the file chooses.
pub(super) fn has_run(command: &str, output: &str) -> bool {
    let Some(last_line) = output.lines().rfind(|line| !line.trim().is_empty()) else { return false };
    let is_start_up_error = last_line.split_once(':').is_some_and(|(source, _)| is_start_up_file(source));

    // A query names itself in its errors.
    let is_unnamed_query = |words: &[&str]| {
        let program = words.first().map_or("", |path| file_name(path));
        QUERIES.contains(&program) && !output.contains(&format!("{program}: "))
    };
    !is_start_up_error && (output.contains("cd: ") || !every_command(command, is_unnamed_query))
}

fn is_start_up_file(path: &str) -> bool {
    path.starts_with('/') && SHELL_FILES.contains(&file_name(path))
}

/// Whether `command` has simple commands other than [`HELPERS`], and all of them pass `test`.
fn every_command(command: &str, test: impl Fn(&[&str]) -> bool) -> bool {
    let Some(lines) = command.lines().map(shlex::split).collect::<Option<Vec<_>>>() else { return false };
    let is_operator = |word: &String| matches!(&**word, "&&" | "||" | "|" | "|&") || word.ends_with(';');

    let simple_commands = lines.iter().flat_map(|words| words.split_inclusive(is_operator)).map(program_and_arguments);
    let mut deciding = simple_commands.filter(|words| words.first().is_some_and(|it| !HELPERS.contains(it))).peekable();
    deciding.peek().is_some() && deciding.all(|words| test(&words))
}

/// Drops leading variables, and prefixes such as `timeout 60`.
fn program_and_arguments(words: &[String]) -> Vec<&str> {
    let is_prefix = |word: &&String| {
        word.contains('=') || matches!(word.as_str(), "env" | "time" | "timeout") || word.starts_with(char::is_numeric)
    };
    words.iter().skip_while(is_prefix).map(|word| word.trim_end_matches(';')).collect()
}

fn is_check(words: &[&str]) -> bool {
    let Some((path, arguments)) = words.split_first() else { return false };
    let names_check = |word: &&str| word.split(|c: char| !c.is_ascii_alphabetic()).any(|part| CHECKS.contains(&part));

    match file_name(path) {
        _ if is_silent_query(words) => true,
        runner if RUNNERS.contains(&runner) && arguments.iter().take(2).any(names_check) => true,
        program => {
            EXPLAINING_QUERIES.contains(&program)
                || names_check(&program)
                || (!path.starts_with('/') && names_check(path))
        }
    }
}

fn is_silent_query(words: &[&str]) -> bool {
    let Some((path, arguments)) = words.split_first() else { return false };

    match file_name(path) {
        "git" => arguments.first().is_some_and(|subcommand| GIT_QUERIES.contains(subcommand)),
        "test" => true,
        program if QUERIES.contains(&program) => !EXPLAINING_QUERIES.contains(&program),
        _ => arguments.iter().any(|word| SUBCOMMAND_QUERIES.contains(word)),
    }
}

fn file_name(path: &str) -> &str {
    path.rsplit('/').next().unwrap_or(path)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tests_and_searches_are_checks_and_other_work_is_not() {
        for command in [
            "grep -rE 'TODO|FIXME' src",
            "/bin/bash -lc 'cd app && RUST_LOG=off timeout 60 cargo test 2>&1 | tail -5'",
            "cd app; python3 -m pytest -q",
            "./tests/run",
            "sh run-tests.sh",
            "npm run lint\nnpm test",
            "test -s queue.txt",
            "git diff --quiet",
            "systemctl is-active k3s",
        ] {
            assert!(only_checks(&without_shell(command)), "{command}");
        }
        for command in [
            "",
            "echo hi",
            "sh work.sh",
            "git commit -m 'add test'",
            "git pull && cargo test",
            "kubectl get pods -n test | grep web",
            "/srv/test/deploy",
            "grep 'unclosed",
        ] {
            assert!(!only_checks(&without_shell(command)), "{command}");
        }
    }
}
