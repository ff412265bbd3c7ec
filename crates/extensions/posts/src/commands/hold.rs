//! The `hold` and `release` commands for guard posts (docs/posts.md). Posts notice a hold only by polling, so the
//! `hold` command waits until every running post has applied the hold.

use crate::board::format_time;
use crate::plan::PostsPlan;
use crate::{holds, layout, status};
use std::process::ExitCode;
use std::time::Duration;
use zeta_bft_cli::error::Failure;
use zeta_bft_host::clock;
use zeta_bft_host::paths::Paths;

const STOP_LIMIT: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The personas or posts whose ticks a hold stops.
pub struct HeldTicks {
    post_count: u32,
    /// The names of the held personas and posts.
    names: Vec<String>,
    description: String,
}

impl HeldTicks {
    /// Finds the ticks that a hold on `subject` stops. A hold without a subject stops all ticks. Returns `None` if
    /// `plan` has no guard post or persona of that name.
    pub fn for_subject(plan: &PostsPlan, subject: Option<&str>) -> Option<Self> {
        let posts: Vec<_> = (1..=plan.post_count).map(|post| layout::post_subject(post).to_string()).collect();
        let (names, description) = match subject.map(str::to_owned) {
            None => (posts, "all ticks on this node".to_owned()),
            Some(name) if posts.contains(&name) => (vec![name.clone()], format!("the ticks at {name}")),
            Some(name) => (vec![plan.persona(&name)?.name.clone()], format!("the ticks of {name} on every vendor")),
        };
        Some(Self { post_count: plan.post_count, names, description })
    }

    pub fn notice_text(&self) -> String {
        format!("guard posts: the hold also stops {}", self.description)
    }

    /// Waits until the ticks that a newly placed hold covers have ended and no guard post can start another. Returns
    /// early if the hold expires, and gives up with a warning after [`STOP_LIMIT`].
    pub fn wait_until_stopped(&self, paths: &Paths, hold_lasts: Option<Duration>) {
        let placed = clock::now();
        while !status::have_all_posts_applied_holds(paths, self.post_count, &self.names, placed) {
            let waited = clock::now().saturating_since(placed);
            if hold_lasts.is_some_and(|lasts| waited >= lasts) {
                return;
            }
            if waited >= STOP_LIMIT {
                complain!("warning: the hold is in force, but a tick may still be running after {STOP_LIMIT:?}");
                complain!("hint: see `zeta-bft posts`");
                return;
            }
            std::thread::sleep(POLL_INTERVAL);
        }
    }
}

/// Returns `name` if it is a persona without a wrapper or agent of its own. The warden does not know such personas, so
/// their holds are stored in files.
pub fn persona_without_wrapper<'a>(plan: Option<&'a PostsPlan>, name: Option<&str>) -> Option<&'a str> {
    let persona = plan?.persona(name?)?;
    persona.vendor.is_none().then_some(persona.name.as_str())
}

/// Writes the hold file of a persona without a wrapper of its own, and prints when the hold ends.
///
/// A timed hold does not replace one that lasts longer.
pub fn hold_persona(paths: &Paths, persona: &str, for_seconds: Option<u64>, reason: &str) -> Result<ExitCode, Failure> {
    let until = for_seconds.map(|seconds| clock::unix_ms().saturating_add(seconds.saturating_mul(1000)));
    let has_longer_hold = until.is_some_and(|until| holds::is_held(paths, persona, until));
    if has_longer_hold {
        let end = holds::read(paths, persona, clock::unix_ms()).and_then(|hold| hold.until_ms);
        say!("{persona} is held until {}. An earlier, longer hold stays", hold_end_text(end));
        return Ok(ExitCode::SUCCESS);
    }

    let message = format!("{persona} is held until {}", hold_end_text(until));
    report_result(paths, holds::place_hold(paths, persona, until, reason), &message)
}

fn hold_end_text(until_ms: Option<u64>) -> String {
    until_ms.map_or_else(|| "released".to_owned(), format_time)
}

/// Removes the hold file of a persona without a wrapper of its own, and prints which hold that ended.
///
/// The message names no user: a hold file records none, because only its directory's owner can write one.
pub fn release_persona(paths: &Paths, persona: &str) -> Result<ExitCode, Failure> {
    let ended = match holds::read(paths, persona, clock::unix_ms()) {
        Some(hold) => format!("That ended the operator's hold: {}", zeta_bft_untrusted::safe_line(&hold.reason)),
        None => format!("No hold had been placed on {persona}"),
    };
    report_result(paths, holds::release(paths, persona), &format!("{persona} is released. {ended}"))
}

/// Ends the waits that follow vendor failures, so that the persona `subject` (or every persona) retries at once.
pub fn end_cooldowns(paths: &Paths, plan: &PostsPlan, subject: Option<&str>) {
    let personas = plan.personas.iter().map(|persona| persona.name.as_str());
    for name in personas.filter(|name| subject.is_none_or(|subject| subject == *name)) {
        if let Err(error) = holds::record_release(paths, name, clock::unix_ms()) {
            let dir = layout::holds_dir(paths);
            complain!("warning: the cool-downs of {name} continue: cannot write in {}: {error}", dir.display());
        }
    }
}

/// Prints `message` if the change to a hold file succeeded. Otherwise turns its error into the command's failure.
fn report_result(paths: &Paths, result: std::io::Result<()>, message: &str) -> Result<ExitCode, Failure> {
    let dir = layout::holds_dir(paths);
    result.map_err(|error| {
        let failure = Failure::new(format!("cannot write in {}: {error}", dir.display()));
        if error.kind() == std::io::ErrorKind::PermissionDenied { failure.hint("run it as root") } else { failure }
    })?;
    say!("{message}");
    Ok(ExitCode::SUCCESS)
}
