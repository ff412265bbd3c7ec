//! Finds a tick's commits: the entries in the reflogs that the git commands of its [`trace`] have written.
//!
//! An entry belongs to a command if it names that command, and dates from a second in which the command ran. If that
//! fits several, the message among the command's arguments decides.

use super::trace::{self, GitCommand};
use super::{TickCommits, git};
use std::path::Path;
use zeta_bft_published::tick_log::LoggedCommit;

#[derive(Debug, PartialEq)]
struct ReflogEntry<'a> {
    second: i64,
    /// Such as "commit (amend)", "merge task" or "pull --rebase (pick)".
    action: &'a str,
    /// The first line of the commit's message, or a note such as "Fast-forward".
    text: &'a str,
    id: &'a str,
    subject: &'a str,
}

/// The commits that the commands in `trace` have made in any worktree of `dir`, oldest first.
pub(super) async fn find_traced(dir: &Path, trace: &Path) -> TickCommits {
    let trace = trace.to_owned();
    let commands =
        tokio::task::spawn_blocking(move || trace::read(&trace)).await.map_err(|error| error.to_string())??;
    if commands.is_empty() {
        return Ok(Vec::new());
    }

    let reflogs = [
        "log",
        "--walk-reflogs",
        "--max-count=2000",
        "--date=unix",
        "--format=%gd%x00%gs%x00%h%x00%s",
        "--exclude=refs/remotes/*",
        "--exclude=refs/tags/*",
        "--all",
    ];
    Ok(select_commits(&git::read_output(dir, &reflogs).await?, &commands))
}

fn select_commits(reflogs: &str, commands: &[GitCommand]) -> Vec<LoggedCommit> {
    let entries: Vec<_> =
        reflogs.lines().rev().filter_map(ReflogEntry::parse).filter(ReflogEntry::is_new_commit).collect();
    let mut commits: Vec<LoggedCommit> = Vec::new();

    for entry in commands.iter().flat_map(|command| written_entries(command, &entries)) {
        let rebased = entries.iter().rfind(|later| later.is_rebase_of(entry));
        let id = rebased.unwrap_or(entry).id.to_owned();
        // The reflogs of HEAD and of the branch both have the entry, and an amended commit has another.
        match commits.iter_mut().find(|known| known.subject == entry.subject) {
            Some(known) => known.id = id,
            None => commits.push(LoggedCommit { id, subject: entry.subject.to_owned() }),
        }
    }
    commits
}

fn written_entries<'a>(command: &GitCommand, entries: &'a [ReflogEntry<'a>]) -> Vec<&'a ReflogEntry<'a>> {
    let (named, others): (Vec<_>, Vec<_>) = entries
        .iter()
        .filter(|entry| command.seconds.contains(&entry.second))
        .filter(|entry| entry.action.split(' ').next() == Some(&command.name))
        .partition(|entry| command.arguments.iter().any(|argument| entry.has_message(argument)));
    if named.is_empty() { others } else { named }
}

impl<'a> ReflogEntry<'a> {
    fn parse(line: &'a str) -> Option<Self> {
        let [selector, message, id, subject] = line.splitn(4, '\0').collect::<Vec<_>>()[..] else { return None };
        let second = selector.strip_suffix('}')?.rsplit_once("@{")?.1.parse().ok()?;
        let (action, text) = message.split_once(": ")?;
        Some(Self { second, action, text, id, subject })
    }

    /// Such an entry repeats the message's first line, or reports a merge. A pull's merge has the action "pull".
    fn is_new_commit(&self) -> bool {
        let words: Vec<_> = self.text.split_whitespace().collect();
        self.text.starts_with("Merge made by ") || self.subject.split_whitespace().take(words.len()).eq(words)
    }

    fn is_rebase_of(&self, original: &Self) -> bool {
        let is_step = self.action.ends_with("(pick)") || self.action.ends_with("(continue)");
        is_step && self.subject == original.subject && self.second >= original.second
    }

    /// `argument` may begin with its option, as in `--message=TEXT`.
    fn has_message(&self, argument: &str) -> bool {
        let first_line = argument.lines().next().unwrap_or_default();
        !self.text.is_empty() && first_line.split_whitespace().collect::<Vec<_>>().join(" ").ends_with(self.text)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn command(name: &str, argument: &str, second: i64) -> GitCommand {
        GitCommand { name: name.into(), arguments: vec![argument.into()], seconds: second..=second }
    }

    /// The entries are constructed, newest first, in the form that git 2.39 writes.
    #[test]
    fn only_new_commits_count_and_have_their_ids_after_a_rebase() {
        let entries = [
            "HEAD@{7}\0commit: Later\0i\0Later",
            "HEAD@{6}\0pull: Merge made by the 'ort' strategy.\0h\0Merge branch 'main' of ../remote",
            "HEAD@{5}\0merge task: Merge made by the 'ort' strategy.\0g\0Merge branch 'task'",
            "HEAD@{4}\0pull --rebase (finish): returning to refs/heads/main\0f\0Fix it",
            "HEAD@{4}\0pull --rebase (pick): Fix it\0f\0Fix it",
            "HEAD@{4}\0pull --rebase (pick): An older commit\0e\0An older commit",
            "HEAD@{4}\0pull --rebase (start): checkout d\0d\0Theirs",
            "HEAD@{3}\0commit: From a file\0x\0From a file",
            "main@{2}\0commit: Fix it\0c\0Fix it",
            "HEAD@{2}\0commit: Fix it\0c\0Fix it",
            "HEAD@{2}\0commit: A person's\0a\0A person's",
            "HEAD@{1}\0merge origin/main: Fast-forward\0b\0A colleague's",
        ];
        let commands = [
            command("merge", "origin/main", 1),
            command("commit", "--message=Fix  it\n\nIt was broken.", 2),
            command("commit", "--file=-", 3),
            command("merge", "task", 5),
            command("merge", "FETCH_HEAD", 6),
        ];

        let wanted = [("f", "Fix it"), ("x", "From a file"), ("g", "Merge branch 'task'")];
        let wanted = wanted.map(|(id, subject)| LoggedCommit { id: id.into(), subject: subject.into() });
        assert_eq!(select_commits(&entries.join("\n"), &commands), wanted);
    }

    proptest::proptest! {
        #[test]
        fn any_output_of_git_is_read_without_a_panic(
            output in "([#1u?é \\x00\\n:-]|@\\{1\\}\\x00commit: |branch.ab|branch.head|9)*"
        ) {
            proptest::prop_assert!(select_commits(&output, &[command("commit", "é", 1)]).len() <= output.lines().count());
            let files = super::super::snapshot::parse_status(&output).state.changed_files;
            proptest::prop_assert!(files as usize <= output.split('\0').count());
        }
    }
}
