//! Finds rules that the CLI cannot load, and guard hooks that cannot start. This needs no saved copy, so it also covers
//! root's files, the first tick and a ladder without `rollback`. It only warns.

use crate::process::{Runner, own_secrets, probe};
use std::collections::BTreeMap;
use zeta_bft_harness::Ended;
use zeta_bft_harness::rule_errors::RuleErrors;
use zeta_bft_harness::settings::PersonaSettings;
use zeta_bft_harness::settings_files::{ignored_files, validation_arguments};
use zeta_bft_rollback::{Rules, SettingsKeeper};

/// The most hooks whose error is remembered.
const MAX_DEAD_HOOKS: usize = 32;

/// The errors in it are masked.
#[derive(Debug, Default)]
pub(crate) struct RulesCheck {
    files: Rules,
    /// Identifies the CLI. `None` until a tick is about to start it, because it may be an update that ends the wrapper.
    program: Option<String>,
    /// The stamp of the files when the CLI last loaded them without a model.
    validated: Option<u64>,
    validation_error: Option<String>,
    tick_error: Option<String>,
    /// An error lasts until its hook runs or the files change, because a tick may not call the hook's tool.
    dead_hooks: BTreeMap<String, String>,
}

impl RulesCheck {
    /// Another release may load other settings, so it is asked again.
    pub fn set_program(&mut self, program: Option<String>) {
        if program != self.program {
            self.program = program;
            self.validated = None;
        }
    }

    /// Reads the files, and tells `keeper` which of them the CLI ignores. Returns whether only a run of the model can
    /// show if they load.
    pub async fn check(
        &mut self,
        settings: &PersonaSettings,
        runner: &Runner<'_>,
        keeper: &mut SettingsKeeper,
    ) -> bool {
        let persona = settings.clone();
        let read = tokio::task::spawn_blocking(move || Rules::read(&persona));
        let Ok(Ok(files)) = tokio::time::timeout(probe::LIMIT, read).await else { return false };

        let has_changed = files.stamp != self.files.stamp;
        let needs_tick = files.managed_stamp != self.files.managed_stamp || (has_changed && self.tick_error.is_some());
        if has_changed {
            self.dead_hooks.clear();
            self.validation_error = None;
            self.validated = None;
        }
        self.files = files;

        keeper.lacks_validation = false;
        if (self.program.is_some() && self.files.stamp != self.validated) || keeper.needs_validation() {
            self.validate(settings, runner, keeper).await;
        }
        needs_tick
    }

    /// Has the CLI load its settings without a model, if it has such a check.
    async fn validate(&mut self, settings: &PersonaSettings, runner: &Runner<'_>, keeper: &mut SettingsKeeper) {
        let preset = settings.harness.filter(|_| settings.work.ends_with_prompt);
        let Some(arguments) = preset.and_then(validation_arguments) else { return };
        let argv: Vec<_> =
            settings.command.iter().take(1).cloned().chain(arguments.iter().map(|&it| it.into())).collect();

        let run = runner.run(&argv, probe::LIMIT).await;
        let has_timed_out = run.as_ref().is_some_and(|run| run.ended == Ended::TimedOut);
        let Some(run) = run.filter(|run| matches!(run.ended, Ended::Exited(_))) else {
            keeper.lacks_validation = keeper.needs_validation();
            // A CLI that hangs must not delay every check.
            self.validated = self.files.stamp.filter(|_| has_timed_out);
            return;
        };

        self.validated = self.files.stamp;
        self.validation_error = run.capture.rule_errors().unloaded.map(|line| own_secrets::mask(&line, runner.env));
        if keeper.needs_validation() {
            keeper.set_ignored(ignored_files(&run.capture.stderr().lines().join("\n"))).await;
        }
    }

    /// Records what a tick showed. One that failed may not have got as far as the rules.
    pub fn record(&mut self, errors: &RuleErrors, is_good: bool, runner: &Runner<'_>) {
        let mask = |line: &String| own_secrets::mask(line, runner.env);
        if is_good || errors.unloaded.is_some() {
            self.tick_error = errors.unloaded.as_ref().map(mask);
        }

        for (hook, error) in &errors.hooks {
            self.dead_hooks.remove(hook);
            if let Some(error) = error.as_ref().filter(|_| self.dead_hooks.len() < MAX_DEAD_HOOKS) {
                self.dead_hooks.insert(hook.clone(), mask(error));
            }
        }
    }

    /// Why some rules are not in force. The CLI's own lines come first.
    pub fn errors(&self) -> impl Iterator<Item = &String> {
        let unloaded = self.validation_error.iter().chain(&self.tick_error);
        unloaded.chain(self.dead_hooks.values()).chain(&self.files.dead_hook)
    }

    pub const fn are_only_own(&self) -> bool {
        self.files.are_only_own
    }
}
