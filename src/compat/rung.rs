//! Keeps the public API `zeta_bft::rung` of earlier releases working.

pub use zeta_bft_host::output_tail::{OUTPUT_MAX, OutputTail as Output};
pub use zeta_bft_root::step::{
    AsideTarget as Place, MoveOrCopy as Put, RungError, copy_file, describe_exit as how, move_file,
};

/// Runs the repair step identified by `instance`, the part of its systemd unit name after `@`. Returns the command's
/// output, or a list of the files moved or copied.
pub async fn carry_out(settings: &super::config::Settings, instance: &str) -> Result<String, RungError> {
    let policy = zeta_bft_setup::root_policy::from_settings(&settings.current());
    let program = std::env::current_exe().unwrap_or_default();
    zeta_bft_root::step::carry_out(&policy, &settings.paths, &program, instance).await
}
