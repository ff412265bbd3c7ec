//! Finds rules that the CLI cannot load, and guard hooks that cannot start. This needs no saved copy, so it also covers
//! root's files, the first tick and a ladder without `rollback`. It only warns.

use crate::process::{CommandRunner, own_secrets, probe};
use std::collections::BTreeMap;
use zeta_bft_harness::ProcessEnd;
use zeta_bft_harness::rule_errors::RuleErrors;
use zeta_bft_harness::settings::PersonaSettings;
use zeta_bft_harness::settings_files::{ignored_files, validation_arguments};
use zeta_bft_rollback::{RuleFiles, SettingsKeeper};

/// The most hooks whose error is remembered.
const MAX_DEAD_HOOKS: usize = 32;

/// Tracks which of the CLI's rules and hooks are not in force. Secrets are masked in the errors that it keeps.
#[derive(Debug, Default)]
pub(crate) struct RulesCheck {
    files: RuleFiles,
    /// Identifies the CLI's release. It is `None` until a tick is about to start the CLI. No validation starts it
    /// earlier, because it may be an update that kills the wrapper.
    program_fingerprint: Option<String>,
    /// The stamp of the files when the CLI last loaded them without a model.
    validated_stamp: Option<u64>,
    validation_error: Option<String>,
    tick_error: Option<String>,
    /// An error lasts until its hook runs or the files change, because a tick may not call the hook's tool.
    dead_hooks: BTreeMap<String, String>,
}

impl RulesCheck {
    /// Records the CLI's release. A new one validates the settings again, because it may load them differently.
    pub(crate) fn set_program(&mut self, program: Option<String>) {
        if program != self.program_fingerprint {
            self.program_fingerprint = program;
            self.validated_stamp = None;
        }
    }

    /// Reads the settings files, and tells `keeper` which of them the CLI ignores. Returns true if a run of the model
    /// is needed to show whether the CLI loads them.
    pub(crate) async fn reload_and_validate(
        &mut self,
        settings: &PersonaSettings,
        runner: &CommandRunner<'_>,
        keeper: &mut SettingsKeeper,
    ) -> bool {
        let persona = settings.clone();
        let read = tokio::task::spawn_blocking(move || RuleFiles::read(&persona));
        let Ok(Ok(files)) = tokio::time::timeout(probe::TIME_LIMIT, read).await else { return false };

        let has_changed = files.stamp != self.files.stamp;
        let needs_tick = files.managed_stamp != self.files.managed_stamp || (has_changed && self.tick_error.is_some());
        if has_changed {
            self.dead_hooks.clear();
            self.validation_error = None;
            self.validated_stamp = None;
        }
        self.files = files;

        keeper.lacks_validation = false;
        let is_unvalidated = self.program_fingerprint.is_some() && self.files.stamp != self.validated_stamp;
        if is_unvalidated || keeper.needs_validation() {
            self.validate(settings, runner, keeper).await;
        }
        needs_tick
    }

    /// Has a preset's CLI load its settings without a model, if it has such a check. Records any rule that it could not
    /// load, and tells `keeper` which files it ignores.
    async fn validate(&mut self, settings: &PersonaSettings, runner: &CommandRunner<'_>, keeper: &mut SettingsKeeper) {
        let is_preset = settings.work.ends_with_prompt;
        if !is_preset {
            return;
        }
        let Some(arguments) = settings.harness.and_then(validation_arguments) else { return };
        let argv: Vec<_> =
            settings.command.iter().take(1).cloned().chain(arguments.iter().map(|&word| word.into())).collect();

        let run = runner.run_check(&argv, probe::TIME_LIMIT).await;
        let has_timed_out = run.as_ref().is_some_and(|run| run.ended == ProcessEnd::TimedOut);
        let Some(run) = run.filter(|run| matches!(run.ended, ProcessEnd::Exited(_))) else {
            keeper.lacks_validation = keeper.needs_validation();
            // A CLI that hangs must not delay every check.
            self.validated_stamp = if has_timed_out { self.files.stamp } else { None };
            return;
        };

        self.validated_stamp = self.files.stamp;
        self.validation_error = run.capture.rule_errors().load_error.map(|line| own_secrets::mask(&line, runner.env));
        if keeper.needs_validation() {
            keeper.record_ignored_files(ignored_files(&run.capture.stderr().lines().join("\n"))).await;
        }
    }

    /// Records the rule errors that a tick printed. A failed tick does not clear an earlier load error, because it may
    /// have ended before it loaded the rules.
    pub(crate) fn record_tick_errors(&mut self, errors: &RuleErrors, is_good: bool, runner: &CommandRunner<'_>) {
        let mask = |line: &String| own_secrets::mask(line, runner.env);
        if is_good || errors.load_error.is_some() {
            self.tick_error = errors.load_error.as_ref().map(mask);
        }

        for (hook, error) in &errors.hook_start_errors {
            self.dead_hooks.remove(hook);
            if let Some(error) = error
                && self.dead_hooks.len() < MAX_DEAD_HOOKS
            {
                self.dead_hooks.insert(hook.clone(), mask(error));
            }
        }
    }

    /// Why some rules are not in force. The CLI's own lines come first.
    pub fn errors(&self) -> impl Iterator<Item = &String> {
        let unloaded = self.validation_error.iter().chain(&self.tick_error);
        unloaded.chain(self.dead_hooks.values()).chain(&self.files.hook_start_error)
    }

    /// Whether the persona's files have deny rules, and root's have none.
    pub(crate) const fn has_only_own_deny_rules(&self) -> bool {
        self.files.only_persona_has_deny_rules
    }
}
