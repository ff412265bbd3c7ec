//! The tests, by area.

mod adopt;
mod bad_releases;
mod changes;
mod collector;
mod crashes;
mod diagnosis;
mod doctor;
mod evidence_recorder;
mod executor;
mod faults;
mod fleet;
mod install;
mod isolation;
mod k3s;
mod k3s_credential;
mod k3s_faults;
mod k3s_pods;
mod k3s_runbooks;
mod k3s_setup;
mod k3s_worker;
mod limits;
mod logs;
mod machines;
mod nixos;
mod operator;
mod outcomes;
mod posts;
mod probes;
mod released;
mod restart_modes;
mod runbook_models;
mod runbooks;
mod self_damage;
mod shapes;
mod steps;
mod vendor_clis;
mod vendor_presets;

use super::TestFn;

type Test = (&'static str, TestFn);

/// All tests except those in `since_systemd_254`. Long tests come first, so that the parallel test threads finish at
/// about the same time.
pub fn all() -> impl Iterator<Item = Test> {
    let light = [
        crashes::TESTS,
        changes::TESTS,
        operator::TESTS,
        probes::TESTS,
        logs::TESTS,
        faults::TESTS,
        install::TESTS,
        adopt::TESTS,
        released::TESTS,
        isolation::TESTS,
        doctor::TESTS,
        steps::TESTS,
        runbooks::TESTS,
        machines::TESTS,
        if evidence_recorder::is_requested() { evidence_recorder::TESTS } else { &[] },
    ];
    shapes::TESTS.iter().chain(outcomes::TESTS).copied().chain(cpu_heavy()).chain(light.into_iter().flatten().copied())
}

/// The CPU-heavy tests: those that run real CLIs, an API server or many units, or that flood a daemon.
fn cpu_heavy() -> impl Iterator<Item = Test> {
    let areas = [
        bad_releases::TESTS,
        fleet::TESTS,
        vendor_clis::TESTS,
        vendor_presets::TESTS,
        self_damage::TESTS,
        runbook_models::TESTS,
        diagnosis::TESTS,
        posts::TESTS,
        limits::TESTS,
        k3s_worker::TESTS,
        k3s_pods::TESTS,
        k3s::TESTS,
        collector::TESTS,
        k3s_faults::TESTS,
        k3s_runbooks::TESTS,
        k3s_setup::TESTS,
        k3s_credential::TESTS,
        executor::TESTS,
    ];
    areas.into_iter().flatten().copied()
}

/// The tests that cannot run on systemd 252: the imitation of NixOS, and those of unit settings that were added in 254.
pub fn since_systemd_254() -> impl Iterator<Item = Test> {
    nixos::TESTS.iter().chain(restart_modes::TESTS).copied()
}

/// The tests that depend on systemd's version: unit states, jobs, D-Bus, sandboxes and the package. The longest is
/// first.
pub fn systemd_facing() -> impl Iterator<Item = Test> {
    let longest = named("units_of_every_shape_are_working_held_or_paged");
    let areas = [
        probes::TESTS,
        operator::TESTS,
        faults::TESTS,
        executor::TESTS,
        install::TESTS,
        isolation::TESTS,
        steps::TESTS,
    ];

    // Skip load tests, slow tests, and tests that mostly exercise zeta-bft's own logic.
    let skipped = [
        "a_stop_that_races_a_repair_leaves_the_unit_stopped",
        "a_hold_survives_a_crash_of_the_warden",
        "a_service_that_hit_its_start_limit_is_repaired",
        "freezing_the_whole_node_causes_no_repair",
        "a_flood_of_refused_requests_delays_no_repair_and_undoes_no_stop",
        "a_killed_or_hung_executor_loses_no_repair",
        "a_stopped_executor_stays_stopped_and_the_warden_pages",
        "the_executor_refuses_every_request_in_observe_mode",
        "a_flood_of_forged_signals_delays_no_repair",
        "an_upgrade_stops_at_the_first_broken_agent_and_a_downgrade_restores_it",
        "a_forged_dbus_signal_is_ignored",
        "a_persona_that_fills_its_runtime_directory_blocks_no_repair",
        "a_shared_user_needs_an_opt_in_and_is_reported_as_no_isolation",
        "a_page_whose_command_fails_is_sent_again",
        "a_page_whose_webhook_is_down_survives_a_reboot_and_carries_its_secrets",
        "a_probe_that_cannot_run_or_never_passed_causes_no_restart",
        "a_disabled_unit_that_hangs_is_not_killed",
        "a_stop_during_an_episode_ends_it",
        "repairs_need_no_polkit",
        "a_sent_page_leaves_no_file_behind",
        "a_step_runs_after_a_boot_on_which_the_policy_cannot_be_saved",
        "units_that_run_zeta_bft_hand_and_rung_still_repair",
        "a_move_aside_step_renames_the_file",
        // The test of shapes covers these on both releases.
        "probes_repair_a_hung_service_and_spare_a_healthy_and_a_slow_one",
        "a_page_is_sent_by_a_separate_unit_and_user",
        "a_damaged_cli_in_a_home_is_rolled_back_as_the_personas_user",
    ]
    .map(|name| named(name).0);
    let others = [
        "a_reboot_in_the_middle_of_an_episode_ends_in_a_healthy_node",
        "repairs_work_after_dbus_polkit_and_systemd_restart",
        "a_unit_that_starts_instantly_is_recorded_as_repaired",
        "a_machine_boots_debian_with_systemd_and_no_route_out",
    ];

    let repeated = areas.into_iter().flatten().copied().filter(move |(name, _)| !skipped.contains(name));
    std::iter::once(longest).chain(repeated).chain(others.map(named))
}

fn named(wanted: &str) -> Test {
    all().find(|(name, _)| *name == wanted).unwrap_or_else(|| panic!("there is no test {wanted}"))
}

/// Lists a module's tests, each under its function's name.
macro_rules! tests {
    ($($name:ident),* $(,)?) => {
        pub const TESTS: &[super::Test] = &[$((stringify!($name), $name)),*];
    };
}
use tests;
