//! Tells whether a persona's unit runs `zeta-bft wrap` or something else, such as a shell loop.
//!
//! Only the wrapper answers pings, so any other program would look hung. Restarting it would not help. Such a unit is
//! reported as [`Enablement::NotFound`], so agents, the warden and the executor all leave it alone. The decision does
//! not depend on whether the process ever answered a ping, so a wrapper that hangs at startup is still repaired.
//!
//! * While the unit runs, the name of its main process decides. `ExecStart=` is unreliable then: it may name a launcher
//!   script, or may have changed since the start.
//! * While the unit is down, `ExecStart=` decides. If that does not name the wrapper, the last process seen decides. If
//!   no process was seen, a `Type=notify` unit is assumed to run the wrapper.

use zbus::Variant;
use zeta_bft_policy::evidence::{Enablement, ExitZero, UnitReading, UnitState, classify_unit};
use zeta_bft_policy::types::Timestamp;

/// The exit status of a wrapper that only needs systemd to start it again. That gets no vote, and spends no budget.
pub const RESTART_STATUS: u8 = 75;
/// The kernel keeps this many bytes of a process name.
const NAME_MAX: usize = 15;

/// The unit properties that show which program a service starts.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ServiceDefinition {
    /// The words of `ExecStart=`, including those inside a `sh -c` argument.
    words: Vec<String>,
    is_notify_type: bool,
}

impl ServiceDefinition {
    /// Parses the text of `ExecStart=`.
    pub fn from_exec_start(exec_start: &str) -> Self {
        let words = exec_start.split(|c: char| c.is_whitespace() || "'\";".contains(c));
        Self { words: words.filter(|word| !word.is_empty()).map(str::to_owned).collect(), is_notify_type: false }
    }

    /// Stores the D-Bus property `Type` or `ExecStart`. Of `ExecStart`, it keeps the words of all commands' arguments.
    pub(super) fn set_property(&mut self, name: &str, value: &Variant<'_>) {
        match (name, value) {
            ("Type", Variant::Str(kind)) => self.is_notify_type = kind.starts_with("notify"),
            ("ExecStart", Variant::Array(commands)) => {
                let mut text = String::new();
                for command in commands.iter() {
                    let Variant::Structure(command) = command else { continue };
                    let Some(Variant::Array(argv)) = command.fields().get(1) else { continue };
                    for word in argv.iter() {
                        if let Variant::Str(word) = word {
                            text.extend([word.as_str(), " "]);
                        }
                    }
                }
                self.words = Self::from_exec_start(&text).words;
            }
            _ => {}
        }
    }

    /// The program before the word `wrap` in `ExecStart=`, and the value of `--persona`.
    fn wrapper_program_and_persona(&self) -> Option<(&str, &str)> {
        let wrap_index = self.words.iter().position(|word| word == "wrap")?;
        let mut options = self.words[wrap_index..].iter().skip_while(|word| !word.starts_with("--persona"));
        let persona = match options.next()?.split_once('=') {
            Some((_, value)) => value,
            None => options.next()?,
        };

        let program = self.words.get(wrap_index.checked_sub(1)?)?;
        Some((program.as_str(), persona))
    }

    pub(super) fn starts_a_wrapper(&self) -> bool {
        self.wrapper_program_and_persona().is_some()
    }

    /// Whether `ExecStart=` runs the wrapper of `persona`. If the value of `--persona` is a variable, such as `$P`, it
    /// matches any persona.
    pub fn starts_wrapper_for(&self, persona: &str) -> bool {
        self.wrapper_program_and_persona().is_some_and(|(_, named)| named == persona || named.contains('$'))
    }

    /// Whether a process with this name is the wrapper. `None` if systemd has forked it but not yet executed a program.
    fn is_wrapper_name(&self, process: &str) -> Option<bool> {
        if process.starts_with('(') || process.starts_with("systemd") || process.parse::<u32>().is_ok() {
            return None;
        }
        let program = self.wrapper_program_and_persona().and_then(|(program, _)| program.rsplit('/').next());
        // Nix's `wrapProgram` renames the binary to `.zeta-bft-wrapped`.
        let mut names = ["zeta-bft", ".zeta-bft-wrapped"].into_iter().chain(program);
        Some(names.any(|name| name.bytes().take(NAME_MAX).eq(process.bytes())))
    }

    /// Whether the live process `pid` is the wrapper, or `None` if that is unknown.
    pub fn is_wrapper_process(&self, pid: u32) -> Option<bool> {
        // Read `comm`, because reading `cmdline` blocks while the process is stuck in memory reclaim.
        let name = std::fs::read(format!("/proc/{pid}/comm")).ok()?;
        self.is_wrapper_name(String::from_utf8_lossy(&name).trim_end())
    }
}

/// Tracks whether one persona's unit runs the wrapper.
#[derive(Debug)]
pub(super) struct WrapperCheck {
    persona: String,
    last_process_was_wrapper: Option<bool>,
}

impl WrapperCheck {
    pub(super) fn new(persona: &str) -> Self {
        Self { persona: persona.to_owned(), last_process_was_wrapper: None }
    }

    /// Whether the unit's last known main process was a program other than the wrapper. Such a unit must be polled,
    /// because the process may still `exec` the wrapper, which causes no D-Bus signal.
    pub(super) fn saw_other_process(&self) -> bool {
        self.last_process_was_wrapper == Some(false)
    }

    /// Marks `state` as [`Enablement::NotFound`] if the unit runs something other than the wrapper, so that it is never
    /// repaired. The state of a unit that the operator masked or stopped is returned unchanged.
    pub(super) fn mark_if_not_wrapper(
        &mut self,
        state: UnitState,
        definition: &ServiceDefinition,
        now: Timestamp,
    ) -> UnitState {
        let is_wrapper = match state.main_pid {
            Some(pid) if state.is_running() => definition.is_wrapper_process(pid),
            _ => None,
        };
        self.mark_not_found_unless_wrapper(state, definition, is_wrapper, now)
    }

    /// Marks `state` as [`Enablement::NotFound`] if the unit does not run this persona's wrapper, unless the operator
    /// has masked or stopped it. `is_wrapper` says whether the main process is the wrapper, if that is known.
    ///
    /// If `ExecStart=` names no wrapper, it may be a launcher script. The last process seen then decides, or else
    /// `Type=notify`.
    fn mark_not_found_unless_wrapper(
        &mut self,
        state: UnitState,
        definition: &ServiceDefinition,
        is_wrapper: Option<bool>,
        now: Timestamp,
    ) -> UnitState {
        self.last_process_was_wrapper = is_wrapper.or(self.last_process_was_wrapper);
        let runs_wrapper = match definition.wrapper_program_and_persona() {
            Some(_) => definition.starts_wrapper_for(&self.persona) && is_wrapper != Some(false),
            None => definition.words.is_empty() || self.last_process_was_wrapper.unwrap_or(definition.is_notify_type),
        };
        let by_operator = matches!(classify_unit(&state, ExitZero::Operator, now), UnitReading::Operator(_));
        if runs_wrapper || state.enablement == Enablement::Masked || (by_operator && !state.is_running()) {
            return state;
        }
        UnitState { enablement: Enablement::NotFound, ..state }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use zeta_bft_policy::evidence::{Activity, LastExit};
    use zeta_bft_policy::types::Incarnation;

    const WRAPPER: &str = "/usr/bin/zeta-bft wrap --persona otto";
    const LOOP: &str = "/bin/bash -c while true; do claude -p 'wrap up'; sleep 60; done";
    const LAUNCHER: &str = "/usr/local/bin/start-otto";

    /// Whether the unit is reported as having no wrapper. `process` is its main process's name, or `None` after a
    /// crash.
    fn is_marked(check: &mut WrapperCheck, exec_start: &str, process: Option<&str>) -> bool {
        let idle = UnitState::never_started(Incarnation::default());
        let state = match process {
            Some(_) => UnitState { activity: Activity::Active, main_pid: Some(7), ..idle },
            None => UnitState { activity: Activity::Failed, last_exit: LastExit::Signal(9), ..idle },
        };
        let definition = ServiceDefinition::from_exec_start(exec_start);
        let process = process.and_then(|name| definition.is_wrapper_name(name));
        check.mark_not_found_unless_wrapper(state, &definition, process, Timestamp::ZERO).enablement
            == Enablement::NotFound
    }

    #[test]
    fn only_a_unit_that_runs_another_program_is_reported_as_having_no_wrapper() {
        for (exec_start, process, marked) in [
            (WRAPPER, Some("zeta-bft"), false),
            (WRAPPER, Some("(zeta-bft)"), false),
            (WRAPPER, None, false),
            (WRAPPER, Some("bash"), true),
            ("/opt/zeta-bft-0.2.0-amd64 wrap --persona=otto", Some("zeta-bft-0.2.0-"), false),
            ("/bin/sh -lc exec zeta-bft wrap --persona \"$P\"", Some("zeta-bft"), false),
            ("/usr/bin/zeta-bft wrap --persona lior", Some("zeta-bft"), true),
            (LAUNCHER, Some("zeta-bft"), false),
            (LOOP, Some("bash"), true),
            (LOOP, Some("(bash)"), true),
            (LOOP, None, true),
        ] {
            let found = is_marked(&mut WrapperCheck::new("otto"), exec_start, process);
            assert_eq!(found, marked, "{exec_start} as {process:?}");
        }
    }

    #[test]
    fn a_wrapper_started_by_a_launcher_is_still_recognised_after_a_crash() {
        let mut check = WrapperCheck::new("otto");
        assert!(is_marked(&mut check, LAUNCHER, Some("start-otto")) && check.saw_other_process());
        assert!(!is_marked(&mut check, LAUNCHER, Some("zeta-bft")));
        assert!(!is_marked(&mut check, LAUNCHER, None));
    }

    #[test]
    fn a_stopped_or_masked_unit_without_a_wrapper_keeps_its_state() {
        let stopped = UnitState::never_started(Incarnation::default());
        for state in [stopped, UnitState { enablement: Enablement::Masked, activity: Activity::Active, ..stopped }] {
            assert_eq!(
                WrapperCheck::new("otto").mark_not_found_unless_wrapper(
                    state,
                    &ServiceDefinition::from_exec_start(LOOP),
                    None,
                    Timestamp::ZERO
                ),
                state
            );
        }
    }
}
