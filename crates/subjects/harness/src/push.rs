//! Tells how a tick's last `git push` went.
//!
//! git's output decides, and not the exit status. A pipeline hides that status, gemini does not report it, and in
//! `git commit && git push` it may be that of a commit with nothing to commit.

use super::pattern::Pattern;
use super::transcript::Transcript;
use zeta_bft_published::tick_log::LoggedCall;

static PUSH: Pattern = Pattern::new(r"(^|[\s;&|(/])git(\s+-c\s+[!-~]+|\s+--[!-~]+)*\s+push\b");
/// The line about a ref that a push has updated, or that needed no update.
static PUSHED: Pattern =
    Pattern::new(r"^ +([+ ] *[0-9a-f]+\.\.\.?[0-9a-f]+|\* \[new (branch|tag)\]) +[!-~]+ -> |^Everything up-to-date");
/// A refusal, or a failure to reach the remote. Another git command in the same call can print other fatal errors.
static REFUSED: Pattern = Pattern::new(concat!(
    r"^ ! \[(remote )?(rejected|failure)\]|^error: failed to push|^fatal: (unable to (access|fork|connect)|could not read|",
    r"authentication failed|repository |the remote end|the (current|upstream) branch|no configured push|you are not currently on|",
    r"[ -~]* does not appear to be a git repository)",
));
/// A push whose exit status is not that of the whole call.
static STATUS_HIDDEN: Pattern = Pattern::new(r"\bpush\b[\x00-\x7f]*[;|\n]");

/// The result of the last push, with git's error if it failed. `None` if no push is known to have run.
pub fn last_push_result(transcript: &Transcript) -> Option<Result<(), String>> {
    transcript.commands().filter(|call| call.input.contains("push") && PUSH.is_match(&call.input)).find_map(push_result)
}

fn push_result(call: &LoggedCall) -> Option<Result<(), String>> {
    let mut result = None;
    // A fetch prints the same lines about refs, after `From`.
    let mut is_fetch = false;
    for line in call.output.lines() {
        is_fetch = line.starts_with("From ") || (is_fetch && line.starts_with(' '));
        if REFUSED.is_match(line) && !is_fetch {
            // The first line of a failure has its cause.
            result = result.filter(Result::is_err).or_else(|| Some(Err(line.trim().to_owned())));
        } else if PUSHED.is_match(line) && !is_fetch {
            result = Some(Ok(()));
        }
    }

    // `git push --quiet` prints nothing.
    let has_succeeded = call.result.as_deref() == Some("ok") && !STATUS_HIDDEN.is_match(call.input.trim_end());
    result.or(has_succeeded.then_some(Ok(())))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tool_use::{ToolCall, ToolEnd, ToolKind};

    /// The outputs are constructed, in the form that git 2.39 prints.
    #[test]
    fn gits_output_decides_how_a_push_went() {
        let rejected =
            "To /srv/r.git\n ! [rejected]        main -> main (fetch first)\nerror: failed to push some refs\n";
        let fetched = "From /srv/r\n   1a2b3c4..5d6e7f8  main       -> origin/main\n";
        let pushed = "To /srv/r.git\n   5d6e7f8..9a8b7c6  main -> main\n";
        let refusal = Some(Err("! [rejected]        main -> main (fetch first)"));
        let no_login = "fatal: could not read Username for 'https://example.org'";
        let good = ToolEnd::Succeeded;
        let bad = ToolEnd::Exited(1);

        for (command, end, output, wanted) in [
            ("git push", good, pushed.to_owned(), Some(Ok(()))),
            ("git -C work push -q origin main", good, String::new(), Some(Ok(()))),
            ("git push", bad, rejected.to_owned(), refusal),
            ("git push 2>&1 | tail", good, rejected.to_owned(), refusal),
            ("/usr/bin/git push", bad, no_login.to_owned(), Some(Err(no_login))),
            ("git push || git pull", good, format!("{rejected}{fetched}"), refusal),
            ("git push || (git pull -r && git push)", good, format!("{rejected}{fetched}{pushed}"), Some(Ok(()))),
            ("git commit -am x && git push", bad, "nothing to commit, working tree clean".to_owned(), None),
            ("git push; git show nope", bad, format!("{pushed}fatal: ambiguous argument 'nope'"), Some(Ok(()))),
            ("git commit -m x && git push", bad, "fatal: unable to auto-detect email address".to_owned(), None),
            ("git push -q 2>/dev/null || echo failed", good, "failed".to_owned(), None),
            ("git stash push", bad, no_login.to_owned(), None),
        ] {
            let mut transcript = Transcript::default();
            let input = &serde_json::Value::Null;
            transcript.begin_call(ToolCall { id: "1", tool: "Bash", kind: ToolKind::Shell, argument: command, input });
            transcript.end_call("1", end, &output);
            assert_eq!(last_push_result(&transcript), wanted.map(|result| result.map_err(str::to_owned)), "{command}");
        }
    }
}
