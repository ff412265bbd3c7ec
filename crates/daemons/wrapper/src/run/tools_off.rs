//! Turns the model's tools off in a tick that only reports, because its brief can quote what a pod has logged.

use crate::job::TickJob;
use crate::process::CommandRun;
use std::io;
use std::os::unix::fs::FileExt as _;
use zeta_bft_harness::{Harness, question, sessions, tools_off};
use zeta_bft_host::files;
use zeta_bft_published::wrapper_notes::KeptTools;
use zeta_bft_rollback::home::{cli_home, path_variable};

/// The flags that turn the tools off for one tick, and what is known about their effect.
#[derive(Default)]
pub(super) struct ToolSwitch {
    /// Empty unless the tick only reports.
    pub flags: Vec<String>,
    kept: Option<KeptTools>,
}

impl ToolSwitch {
    /// Finds the flags for the job's CLI, and writes the file that they need.
    pub async fn prepare(job: &TickJob, cli: Harness) -> Self {
        if !job.is_default_report {
            return Self::default();
        }
        if !question::runs_without_tools(cli) {
            return Self { flags: Vec::new(), kept: Some(KeptTools::NoFlag) };
        }

        let argv = job.argv.clone();
        let directory = job.wrapper.paths.wrapper_socket(&job.wrapper.persona).with_file_name("");
        let preparing = tokio::task::spawn_blocking(move || {
            let directory = std::path::absolute(directory)?;
            let user_dir = cli.adapter().files.user_dir.path(&cli_home(), path_variable);
            let read_config =
                |name: &str| files::read_text(&user_dir.join(name), files::SMALL_FILE).unwrap_or_default();

            let extras = tools_off::for_tick(cli, &argv, &directory, read_config);
            if let Some((name, text)) = extras.file {
                files::create_fresh(&directory.join(name), 0o600)?.write_all_at(text.as_bytes(), 0)?;
            }
            io::Result::Ok(extras.arguments)
        });

        match preparing.await.unwrap_or_else(|error| Err(error.into())) {
            Ok(flags) => Self { flags, kept: None },
            Err(error) => {
                tracing::warn!(%error, "cannot write the file that turns the CLI's tools off");
                Self { flags: Vec::new(), kept: Some(KeptTools::FileNotWritten) }
            }
        }
    }

    /// Why the model had tools in `run`, for which the CLI accepted only `accepted_flags`. A release that has retired a
    /// flag may ignore it, which only a working call shows.
    pub fn kept_tools(self, run: &CommandRun, accepted_flags: &[String]) -> Option<KeptTools> {
        if let Some(rejected) = self.flags.iter().find(|flag| !accepted_flags.contains(flag)) {
            return Some(KeptTools::FlagRejected { flag: sessions::flag_name(rejected).to_owned() });
        }
        if !self.flags.is_empty() && run.capture.tool_use().all.any_worked() {
            return Some(KeptTools::CallWorked);
        }
        self.kept
    }
}
