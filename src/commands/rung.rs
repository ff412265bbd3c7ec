//! `zeta-bft rung`: runs one repair step.

use crate::commands::error::Failure;
use std::process::ExitCode;
use zeta_bft_host::paths::Paths;
use zeta_bft_setup::root_policy;

/// Run one repair step (started by `zeta-bft-rung@.service`).
///
/// The action comes from the configuration. Its output is saved for the repair's receipt.
#[derive(Debug, clap::Args)]
pub struct Args {
    /// Subject and rung number, such as `otto-1`.
    instance: String,
    /// Refuse a step that runs as root: `zeta-bft-user-rung@.service` is not sandboxed for root.
    #[arg(long)]
    persona_only: bool,
}

/// Runs the step in this process, for unit files that do not use the `zeta-bft-root` binary.
pub fn run(paths: &Paths, args: &Args) -> Result<ExitCode, Failure> {
    let store = root_policy::new_store(paths);
    let program = std::env::current_exe()?;
    zeta_bft_root::run_step(&store, &program, &args.instance, args.persona_only)
        .map_err(super::hand::to_cli_failure)?;
    Ok(ExitCode::SUCCESS)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A node whose subject `tunnel` has one step, which prints `done`.
    fn node() -> (tempfile::TempDir, Paths) {
        let dir = tempfile::tempdir().unwrap();
        let paths = Paths::below(dir.path());
        std::fs::create_dir_all(paths.config()).unwrap();
        let rung = "[subjects.tunnel]\nkind = \"unit\"\nunit = \"tunnel.service\"\n[[subjects.tunnel.ladder]]\n\
            action = \"run\"\nargv = [\"/bin/echo\", \"done\"]\nlimit = \"1m\"\n";
        let id = |name: &str| zeta_bft_core::protocol::types::NodeId::new(name).unwrap();
        let cluster = zeta_bft_core::protocol::types::ClusterId::new("c").unwrap();
        let text = zeta_bft_config::default_node_toml(&cluster, &id("n"));
        std::fs::write(paths.node_toml(), format!("{text}\n{rung}")).unwrap();
        (dir, paths)
    }

    fn carry_out_rung(paths: &Paths, instance: &str) -> Result<ExitCode, Failure> {
        run(paths, &Args { instance: instance.into(), persona_only: false })
    }

    #[test]
    fn a_step_succeeds_even_if_its_output_cannot_be_saved() {
        let (_dir, paths) = node();
        carry_out_rung(&paths, "tunnel-0").unwrap();
        let file = paths.rung_output("tunnel-0");
        assert_eq!(std::fs::read_to_string(&file).unwrap(), "done\n");
        // Simulate a full disk: the temporary file cannot be created.
        std::fs::create_dir(file.with_extension("new")).unwrap();
        carry_out_rung(&paths, "tunnel-0").unwrap();
        assert!(!file.exists(), "the previous output is gone");
    }

    #[test]
    fn a_step_that_fails_to_start_leaves_no_output_from_its_previous_run() {
        let (_dir, paths) = node();
        carry_out_rung(&paths, "tunnel-0").unwrap();
        std::fs::write(paths.node_toml(), "this is no configuration").unwrap();
        carry_out_rung(&paths, "tunnel-0").unwrap_err();
        assert!(!paths.rung_output("tunnel-0").exists());
    }

    #[test]
    fn a_repair_steps_instance_name_cannot_be_a_file_path() {
        let (_dir, paths) = node();
        std::fs::create_dir_all(paths.run().join("rung")).unwrap();
        for path in ["../../etc/node.toml", "..", ""] {
            carry_out_rung(&paths, path).unwrap_err();
        }
        assert!(paths.node_toml().exists());
    }
}
