//! `zeta-bft page warden`: checks the warden, and pages if it stays down. `zeta-bft-warden-check.timer` starts it.
//! Meanwhile it reads the error lines of crashed units, because only this unit may ask the crash reader, and sends the
//! daily digest when that is due. If all is well, it goes on to [`standby`].
//!
//! `OnFailure=` cannot do this. With `Restart=always`, systemd 252 never triggers it, and 257 does at every exit.

use super::standby::{self, SecretVersion};
use crate::commands::daemon;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;
use zeta_bft_cli::error::Failure;
use zeta_bft_config::Settings;
use zeta_bft_doctor::units::UnitPropertyMap;
use zeta_bft_host::paths::{Paths, ServiceManager};
use zeta_bft_host::service_manager::feed_watchdog;
use zeta_bft_host::systemd::BackendError;
use zeta_bft_host::tools::systemctl;
use zeta_bft_host::{clock, config_watch, files, runtime};
use zeta_bft_paging::courier::Courier;
use zeta_bft_paging::digest::DigestSchedule;
use zeta_bft_paging::pager::outside::{ANSWER_LIMIT, WardenCheck, WardenWatch};
use zeta_bft_report::{client, error_watch};

/// The timer's period. If checks are due more often, one run makes all those of its period.
const PERIOD: Duration = Duration::from_secs(60);
/// How long one run watches for error lines. It is shorter than [`PERIOD`], so that the next run starts on time.
const ERROR_WATCH_TIME: Duration = Duration::from_secs(55);
const SYSTEMD_LIMIT: Duration = Duration::from_secs(10);

const WARDEN_UNIT: &str = "zeta-bft-warden.service";
const TARGET_UNIT: &str = "zeta-bft.target";
const PROPERTIES: &str = "Id,LoadState,UnitFileState,ActiveState,FreezerState,Job,Result,ConditionResult,\
    NRestarts,ExecMainStatus,InactiveExitTimestampMonotonic,ActiveEnterTimestampMonotonic";

pub(super) fn run(paths: &Paths) -> Result<ExitCode, Failure> {
    daemon::start_log();
    if ServiceManager::for_paths(paths) == ServiceManager::Up {
        return Err(Failure::new("`page warden` cannot run with --dir").hint("`zeta-bft up` checks its warden itself"));
    }

    let secret = SecretVersion::read(paths);
    let stamp = configuration_stamp(paths);

    // Do not report the parser's error: it could quote a line with a secret URL.
    let settings = zeta_bft_config::load(paths)
        .map_err(|_| Failure::new("cannot load the configuration").hint("run `zeta-bft check-config`"))?;
    runtime::block_on(async {
        tokio::select! {
            () = watch_warden(Arc::new(settings), secret, stamp) => {}
            never = feed_watchdog() => match never {},
        }
    })?;
    Ok(ExitCode::SUCCESS)
}

/// A value that changes whenever a configuration file does.
fn configuration_stamp(paths: &Paths) -> u64 {
    files::metadata_hash(config_watch::input_files(paths))
}

/// Does one period's work: checks the warden, reads the error lines of crashed units, and sends the digest if it is
/// due. If all is well, then stays on standby until the configuration changes or there is more to do.
async fn watch_warden(settings: Arc<Settings>, secret: Option<SecretVersion>, stamp_at_start: u64) {
    let mut watch = WardenWatch::load(
        &settings.paths,
        Arc::clone(&settings.policy),
        settings.has_fixed_repeats,
        settings.page.routes(),
    );
    let mut digests = DigestSchedule::load(&settings.paths);
    let courier = Courier::new(Arc::clone(&settings), |settings, notice| async move {
        super::deliver(&settings, notice).await.map_err(|failure| BackendError::Refused(failure.to_line()))
    });

    tokio::join!(
        check_for_one_period(&settings, &mut watch, &courier),
        error_watch::run(&settings, ERROR_WATCH_TIME),
        digests.send_due(&settings.page, &courier),
    );

    // Go on standby only if the unit's drop-in, which also sets the watchdog, is installed. Without it, systemd waits
    // for this process to exit.
    if watch.has_nothing_pending() && sd_notify::watchdog_enabled().is_some() {
        // A new run sends the digest, because it has the current time of day, destinations and secrets.
        let needs_new_run = || digests.is_due(&settings.page) || configuration_stamp(&settings.paths) != stamp_at_start;
        standby::run(&settings.paths, watch.check_interval(), secret, needs_new_run).await;
    }
}

/// Checks the warden at each check interval until [`PERIOD`] is over, and lets `watch` page about the results.
async fn check_for_one_period(settings: &Settings, watch: &mut WardenWatch, courier: &Courier) {
    let period_end = clock::now() + PERIOD;

    loop {
        watch.update(&check_warden(&settings.paths).await, courier).await;
        if clock::now() + watch.check_interval() >= period_end {
            return;
        }
        tokio::time::sleep(watch.check_interval()).await;
    }
}

/// Queries the warden, and asks systemd about its unit, to find out whether it works, was stopped or has failed.
async fn check_warden(paths: &Paths) -> WardenCheck {
    let answer = tokio::time::timeout(ANSWER_LIMIT, client::fetch_quorum(paths)).await;

    // If systemd does not answer, the properties are empty, so a silent warden does not count as stopped on purpose.
    let shown = systemctl::show(&[WARDEN_UNIT, TARGET_UNIT], PROPERTIES, SYSTEMD_LIMIT).await;
    let mut units = shown.unwrap_or_default().by_unit();
    let mut unit = |name| SystemdUnitState(units.remove(name).unwrap_or_default());

    let uptime = Duration::from_nanos(clock::monotonic().as_nanos());
    classify_warden(matches!(answer, Ok(Some(_))), &unit(WARDEN_UNIT), &unit(TARGET_UNIT), uptime)
}

/// Decides whether the warden works, was stopped by the operator, or has failed. `answers` is whether it answered.
fn classify_warden(
    answers: bool,
    warden: &SystemdUnitState,
    target: &SystemdUnitState,
    uptime: Duration,
) -> WardenCheck {
    let age = uptime.saturating_sub(Duration::from_micros(warden.numeric_property("ActiveEnterTimestampMonotonic")));
    if answers {
        let has_crashed = warden.numeric_property("NRestarts") > 0;
        return WardenCheck::Answers { since_crash: has_crashed.then_some(age) };
    }

    if warden.is_disabled_or_frozen() || target.is_disabled_or_frozen() || warden.was_stopped_by_operator() {
        return WardenCheck::Stopped;
    }
    WardenCheck::Silent { how: warden.failure_text() }
}

/// A unit's properties, from `systemctl show`.
struct SystemdUnitState(UnitPropertyMap);

impl SystemdUnitState {
    fn property(&self, property: &str) -> &str {
        self.0.get(property).map_or("", String::as_str)
    }

    fn numeric_property(&self, property: &str) -> u64 {
        self.property(property).parse().unwrap_or(0)
    }

    fn is_disabled_or_frozen(&self) -> bool {
        matches!(self.property("UnitFileState"), "disabled" | "masked" | "masked-runtime")
            || self.property("LoadState") == "masked"
            || self.property("FreezerState") == "frozen"
    }

    /// Whether the operator stopped the unit. Once a unit with `Restart=always` has run, it stays down only after a
    /// stop, or when systemd refuses to start it again. A stop that times out leaves it failed.
    fn was_stopped_by_operator(&self) -> bool {
        let state = (self.property("ActiveState"), self.property("Result"));
        let stays_down = matches!(state, ("inactive", _) | ("failed", "timeout")) && self.property("Job").is_empty();
        let can_start = self.property("LoadState") == "loaded" && self.property("ConditionResult") == "yes";
        let has_run = self.numeric_property("InactiveExitTimestampMonotonic") > 0;
        stays_down && can_start && has_run
    }

    /// Says why the warden does not answer, as far as the state of its unit shows.
    fn failure_text(&self) -> String {
        let status = self.numeric_property("ExecMainStatus");
        match self.property("LoadState") {
            "loaded" => {}
            "" => return "it does not answer, and neither does systemd".to_owned(),
            state => return format!("the load state of its unit is {state}"),
        }
        if self.property("ActiveState") == "active" {
            return "it runs, but does not answer".to_owned();
        }
        if self.property("ConditionResult") == "no" {
            return "systemd does not start it; check that /etc/zeta-bft/roster exists".to_owned();
        }

        match self.property("Result") {
            "success" => "it has not finished starting".to_owned(),
            "exit-code" if status > 0 => format!("it exited with status {status}"),
            "signal" | "core-dump" => format!("it was killed by signal {status}"),
            result => format!("its unit failed with result {result}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Constructed properties: those of a stopped warden, with `changes`.
    fn unit(changes: &str) -> SystemdUnitState {
        let stopped = "LoadState=loaded UnitFileState=enabled ActiveState=inactive Result=success ConditionResult=yes \
                       InactiveExitTimestampMonotonic=5";
        let pairs = stopped.split(' ').chain(changes.split(' ')).filter_map(|pair| pair.split_once('='));
        SystemdUnitState(pairs.map(|(key, value)| (key.to_owned(), value.to_owned())).collect())
    }

    #[test]
    fn a_silent_warden_is_excused_only_by_evidence_of_the_operators_intent() {
        let is_excused = |warden: &SystemdUnitState, target| {
            classify_warden(false, warden, &unit(target), Duration::ZERO) == WardenCheck::Stopped
        };

        for intent in [
            "",
            "Result=exit-code",
            "ActiveState=failed Result=timeout",
            "LoadState=masked",
            "ActiveState=activating UnitFileState=disabled",
            "ActiveState=active FreezerState=frozen",
        ] {
            assert!(is_excused(&unit(intent), ""), "{intent}");
        }
        assert!(is_excused(&unit("ActiveState=activating"), "UnitFileState=masked"));

        for fault in [
            "ActiveState=active",
            "ActiveState=activating",
            "ActiveState=deactivating",
            "ActiveState=failed Result=start-limit-hit",
            "Job=12",
            "ConditionResult=no",
            "LoadState=not-found",
            "InactiveExitTimestampMonotonic=0",
        ] {
            assert!(!is_excused(&unit(fault), ""), "{fault}");
        }
        assert!(!is_excused(&SystemdUnitState(UnitPropertyMap::new()), ""), "systemd does not answer");
    }
}
