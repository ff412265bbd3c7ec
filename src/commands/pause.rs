//! `zeta-bft pause` and `zeta-bft resume`

use super::ask::{ask_overview, block_on, query};
use super::config_failure;
use super::names::select_ticking_personas;
use std::collections::BTreeSet;
use std::process::ExitCode;
use std::time::Duration;
use zeta_bft_causes::Cause;
use zeta_bft_cli::error::Failure;
use zeta_bft_config::Settings;
use zeta_bft_config::loaded::{self, Daemon};
use zeta_bft_core::protocol::types::PersonaId;
use zeta_bft_host::clock;
use zeta_bft_host::dates::rfc3339_s;
use zeta_bft_host::paths::Paths;
use zeta_bft_net::grpc::client::sudo_uid;
use zeta_bft_net::v1::wrapper_service_client::WrapperServiceClient;
use zeta_bft_net::v1::{QuorumRequest, TicksRequest, TicksResponse};
use zeta_bft_posts::commands::hold::HeldTicks;
use zeta_bft_published::pause::{Pause, TickOrders, read_pauses, restore_modes};
use zeta_bft_settings::duration;
use zeta_bft_status::health::Health;
use zeta_bft_status::person::user_name;
use zeta_bft_status::problems::activity;

/// How long a command waits for the daemons to follow it.
const WAIT_LIMIT: Duration = Duration::from_secs(15);
const POLL_INTERVAL: Duration = Duration::from_millis(100);
const MAX_REASON_CHARS: usize = 200;

/// End a pause, so that the persona's ticks run again.
#[derive(Debug, clap::Args)]
pub(super) struct ResumeArgs {
    #[command(flatten)]
    target: Personas,
}

#[derive(Debug, clap::Args)]
#[group(required = true, multiple = false)]
struct Personas {
    /// The persona.
    name: Option<String>,
    /// Every persona.
    #[arg(long)]
    all: bool,
}

/// Let a persona's running tick finish, and start no other.
///
/// The pause outlasts a reboot. Its failing ticks are neither repaired nor paged, but a wrapper that crashes or hangs is still repaired.
#[derive(Debug, clap::Args)]
pub(super) struct Args {
    #[command(flatten)]
    target: Personas,
    /// End the pause after this time, such as `2h` or `30m`. Default: until `zeta-bft resume`.
    #[arg(long = "for", value_name = "TIME", value_parser = duration::parse_argument)]
    duration: Option<Duration>,
    /// The reason, shown by `status`.
    #[arg(long, value_parser = parse_reason)]
    reason: Option<String>,
    /// Also end the running tick. It does not count as failed.
    #[arg(long)]
    now: bool,
}

fn parse_reason(text: &str) -> Result<String, String> {
    if text.chars().count() > MAX_REASON_CHARS || text.chars().any(char::is_control) {
        return Err(format!("expected one line of at most {MAX_REASON_CHARS} characters"));
    }
    Ok(zeta_bft_untrusted::safe_line(text))
}

pub(super) fn run(paths: &Paths, args: Args) -> Result<ExitCode, Failure> {
    let length = args.duration;
    if length.is_some_and(|length| length.is_zero()) {
        return Err(Failure::new("--for must be longer than 0 s").hint("omit --for to pause until resumed").code(2));
    }
    let settings = load_as_operator(paths)?;
    let personas = select_ticking_personas(&settings, args.target.name.as_deref())?;

    let now_ms = clock::unix_ms();
    let pause = Pause {
        since_ms: now_ms,
        until_ms: length.map(|length| now_ms.saturating_add(length.as_millis().try_into().unwrap_or(u64::MAX))),
        by: user_name(sudo_uid().unwrap_or_else(|| rustix::process::geteuid().as_raw())),
        reason: args.reason.filter(|reason| !reason.is_empty()),
        ends_running_tick: args.now,
    };
    for persona in &personas {
        pause_persona(paths, persona, pause.clone())?;
    }

    personas.iter().for_each(|persona| follow_running_tick(&settings, persona, args.now));
    await_warden(paths);
    Ok(ExitCode::SUCCESS)
}

/// Records the pause. Like a hold, it never shortens one that is in force.
fn pause_persona(paths: &Paths, persona: &PersonaId, mut pause: Pause) -> Result<(), Failure> {
    let orders = TickOrders::try_read(paths, persona.as_str()).unwrap_or_default();
    let end = |pause: &Pause| pause.until_ms.unwrap_or(u64::MAX);
    let longer = orders.pause.filter(|earlier| end(earlier) > end(&pause));
    let note = if longer.is_some() { " An earlier, longer pause stays." } else { "" };
    if let Some(longer) = longer {
        pause = Pause { ends_running_tick: pause.ends_running_tick, ..longer };
    }

    let until =
        pause.until_ms.map_or_else(|| format!("you run `zeta-bft resume {persona}`"), |ms| rfc3339_s(ms / 1000));
    write_orders(paths, persona, &TickOrders { pause: Some(pause), tick_asked_ms: orders.tick_asked_ms })?;
    wake_wrapper(paths, persona);
    say!("{persona} is paused until {until}.{note}");
    Ok(())
}

/// Waits for the persona's running tick to end if it `must_end`. Otherwise says that it goes on.
fn follow_running_tick(settings: &Settings, persona: &PersonaId, must_end: bool) {
    let paths = &settings.paths;
    let plan = settings.posts.as_ref().map(|posts| &posts.plan);
    let is_running = || wake_wrapper(paths, persona).is_some_and(|ticks| ticks.running_since_ns.is_some());

    if !must_end {
        if is_running() {
            say!("{persona}'s running tick finishes first. `--now` would end it.");
        }
    } else if let Some(ticks) = plan.and_then(|plan| HeldTicks::for_subject(plan, Some(persona.as_str()))) {
        ticks.wait_until_stopped(paths, None);
    } else if !wait_until(|| !is_running()) {
        complain!("warning: {persona}'s tick is still running after {WAIT_LIMIT:?}");
    }
}

pub(super) fn resume(paths: &Paths, args: &ResumeArgs) -> Result<ExitCode, Failure> {
    let settings = load_as_operator(paths)?;
    let restored = restore_modes(paths)
        .map_err(|error| Failure::new(format!("cannot make the pause records readable: {error}")))?;
    for path in &restored {
        say!("The daemons can read {} again.", path.display());
    }

    let mut paused: Vec<_> = read_pauses(paths, []).into_keys().collect();
    if let Some(typed) = &args.target.name {
        // A persona that was removed may still have a pause.
        let is_paused = paused.iter().any(|persona| persona.as_str() == typed);
        let named =
            if is_paused { vec![PersonaId::new(typed)?] } else { select_ticking_personas(&settings, Some(typed))? };
        paused.retain(|persona| named.contains(persona));
    }

    if paused.is_empty() {
        say!(
            "{} paused.",
            args.target.name.as_ref().map_or_else(|| "No persona is".to_owned(), |name| format!("{name} is not"))
        );
    }
    for persona in &paused {
        write_orders(paths, persona, &TickOrders { pause: None, ..TickOrders::read(paths, persona.as_str()) })?;
        say!("{persona} is no longer paused.");
    }

    let stalled = if restored.is_empty() { paused } else { activity::members(&settings.policy).cloned().collect() };
    for persona in &stalled {
        wake_wrapper(paths, persona);
    }
    await_warden(paths);
    Ok(ExitCode::SUCCESS)
}

/// Loads the settings, unless this user may not give orders. Under `up`, the directory's mode decides that.
pub(super) fn load_as_operator(paths: &Paths) -> Result<Settings, Failure> {
    if paths.dir().is_none() && !rustix::process::geteuid().is_root() {
        return Err(Failure::new("only root can pause, resume or start a persona's ticks").hint("run it with sudo"));
    }
    zeta_bft_config::load(paths).map_err(config_failure)
}

pub(super) fn write_orders(paths: &Paths, persona: &PersonaId, orders: &TickOrders) -> Result<(), Failure> {
    let failure = |error| Failure::new(format!("cannot record the order for {persona}: {error}"));
    orders.write(paths, persona.as_str()).map_err(failure)?;

    if loaded::read_stamp(paths, &Daemon::Wrapper(persona.clone())).is_some_and(|stamp| stamp.is_old_version(paths)) {
        complain!("warning: {persona} still runs an earlier build, which may ignore this");
        complain!("hint: run `zeta-bft apply`");
    }
    Ok(())
}

/// Has the persona's wrapper read its orders again, and returns the state of its ticks. `None` if it does not answer.
pub(super) fn wake_wrapper(paths: &Paths, persona: &PersonaId) -> Option<TicksResponse> {
    let wake = async |channel| WrapperServiceClient::new(channel).ticks(TicksRequest { reread_orders: true }).await;
    block_on(async { Ok(query(&paths.wrapper_socket(persona), wake).await.ok()) }).ok()?
}

/// Waits until a running warden shows the pauses that are in force, so that `status` and repairs agree with the command.
fn await_warden(paths: &Paths) {
    wait_until(|| {
        let asked = block_on(async { Ok(ask_overview(paths, QuorumRequest::default()).await.ok()) });
        let Ok(Some(overview)) = asked else { return true };

        let records = read_pauses(paths, []);
        let listed = |cause: Cause| overview.problems.iter().filter(move |problem| problem.cause == cause);
        let listed_pauses: BTreeSet<_> = listed(Cause::Paused).filter_map(|pause| pause.subject.as_deref()).collect();
        let pauses = records.iter().filter(|(_, pause)| pause.is_ok()).map(|(name, _)| name.as_str());
        let mut shown = overview.view.subjects.iter().filter(|subject| subject.assessment().health == Health::Paused);

        listed_pauses.into_iter().eq(pauses)
            && (listed(Cause::PauseUnreadable).next().is_none() || records.values().any(Result::is_err))
            && shown.all(|subject| records.keys().any(|name| name.as_str() == subject.name))
    });
}

/// Whether `is_done` comes to hold within [`WAIT_LIMIT`].
fn wait_until(is_done: impl Fn() -> bool) -> bool {
    let deadline = clock::now() + WAIT_LIMIT;
    while !is_done() {
        if clock::now() >= deadline {
            return false;
        }
        std::thread::sleep(POLL_INTERVAL);
    }
    true
}
