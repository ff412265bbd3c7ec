//! A persona's CLI: the installed release, its trial and the last good copy. See docs/vendor-clis.md. The warden
//! and the agents, which decide when to roll back, are the real ones.

/// The good ticks after which a release replaces the copy.
const TRIAL_TICKS: u32 = 3;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CliChange {
    /// Installs a release that fails every tick.
    BadRelease,
    GoodRelease,
    /// Damages the copy, which only a restore notices.
    DamageCopy,
    /// The operator runs `restore-cli`.
    RestoreByHand,
}

/// The result of a `rollback` step.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Rollback {
    Restored,
    AlreadyMatches,
    /// Another release was installed after the tick that failed.
    ChangedAgain,
    NoCopy,
}

impl Rollback {
    pub const ALL: [Self; 4] = [Self::Restored, Self::AlreadyMatches, Self::ChangedAgain, Self::NoCopy];

    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Restored => "rollback: restored",
            Self::AlreadyMatches => "rollback: already matches",
            Self::ChangedAgain => "rollback: changed again",
            Self::NoCopy => "rollback: no usable copy",
        }
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Release {
    version: u32,
    is_bad: bool,
}

#[derive(Clone, Debug, Default)]
pub struct Cli {
    installed: Release,
    copy: Option<Release>,
    copy_is_damaged: bool,
    newest_version: u32,
    good_ticks: u32,
    /// The release that failed the last tick while it was on trial.
    failing: Option<Release>,
    /// Whether the installed release has ever failed a tick.
    has_failed: bool,
}

impl Cli {
    pub fn works(&self) -> bool {
        !self.installed.is_bad
    }

    pub fn has_usable_copy(&self) -> bool {
        self.copy.is_some() && !self.copy_is_damaged
    }

    /// Whether the installed release works and has given no reason to doubt it.
    pub fn is_blameless(&self) -> bool {
        self.works() && !self.has_failed
    }

    pub fn change(&mut self, change: CliChange) {
        match change {
            CliChange::BadRelease | CliChange::GoodRelease => {
                self.newest_version += 1;
                self.install(Release { version: self.newest_version, is_bad: change == CliChange::BadRelease });
            }
            CliChange::DamageCopy => self.copy_is_damaged = true,
            CliChange::RestoreByHand => {
                self.failing = None;
                self.roll_back();
            }
        }
    }

    fn install(&mut self, release: Release) {
        self.installed = release;
        self.good_ticks = 0;
        self.has_failed = false;
    }

    fn is_on_trial(&self) -> bool {
        self.copy.is_some_and(|copy| copy != self.installed)
    }

    pub fn tick_succeeded(&mut self) {
        self.failing = None;
        self.good_ticks += 1;

        if self.copy.is_none() || (self.is_on_trial() && self.good_ticks >= TRIAL_TICKS) {
            self.copy = Some(self.installed);
            self.copy_is_damaged = false;
        }
    }

    /// Counts a BROKEN tick. Returns whether the wrapper blames an update for it.
    pub fn tick_failed(&mut self) -> bool {
        self.good_ticks = 0;
        self.has_failed = true;
        self.failing = self.is_on_trial().then_some(self.installed);
        self.failing.is_some()
    }

    pub fn tick_was_blocked(&mut self) {
        self.failing = None;
    }

    pub fn roll_back(&mut self) -> Rollback {
        let Some(copy) = self.copy.filter(|_| !self.copy_is_damaged) else { return Rollback::NoCopy };
        if copy == self.installed {
            return Rollback::AlreadyMatches;
        }
        if self.failing.is_some_and(|failing| failing != self.installed) {
            return Rollback::ChangedAgain;
        }

        self.install(copy);
        self.failing = None;
        Rollback::Restored
    }
}
