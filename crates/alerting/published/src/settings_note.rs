//! What a wrapper reports about damaged or restored settings files. The persona can write these notes, so their paths
//! are quoted, and are never part of a next step.

use serde::{Deserialize, Serialize};
use std::fmt;
use zeta_bft_untrusted as untrusted;

/// The rejected files of this many restores are kept, each in a numbered directory.
pub const REJECTED_SLOTS: u8 = 10;

/// A wrapper's note that a persona's settings files are damaged or were restored.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SettingsNote {
    /// The paths of the files, separated by commas.
    pub files: String,
    /// What is wrong with the first file.
    pub damage: SettingsDamage,
    pub stage: SettingsStage,
    /// `None` unless the damage keeps a restriction of the good copy out of force.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub exposure: Option<RestrictionExposure>,
}

/// What the persona does while a restriction in its settings is not in force.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RestrictionExposure {
    /// No model is started.
    Halted,
    /// The node is in observe mode, so ticks go on.
    Running,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum SettingsDamage {
    Syntax,
    Hook,
    McpServer,
    Rejected,
    /// The file parses, but the CLI says that it ignores all of it.
    Ignored,
    /// The file had restrictions, and a tick deleted it or cut them off.
    Deleted,
    /// The file has restrictions, and the persona's user cannot read it.
    Unreadable,
    /// A hook's script is missing, has lost its run bit, or has a syntax error.
    Script,
    /// The file shows no damage, but the persona began to fail after changing it.
    Changed,
}

/// How far the restore of damaged settings has come, or what it waits for.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum SettingsStage {
    AwaitsVotes,
    AwaitsApproval,
    /// A restore needs approval, because git tracks the file or personas share it.
    IsShared,
    /// A restore needs approval, because it may remove a restriction.
    MayLoosen,
    /// A restore needs approval, because another file has lost a restriction that votes cannot bring back.
    OtherFileLoosened,
    /// The file does not parse, so a restore would lose its new rule. Only an edit can repair it.
    HasMistypedRule,
    AwaitsEdit {
        copy: String,
    },
    Restored {
        kept_in: String,
        slot: u8,
        /// Whether a tick may have gone on without some of its restrictions.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        was_exposed: bool,
    },
    PutBack,
    /// The file works, but a tick has removed or loosened the settings in `keys`.
    Loosened {
        keys: String,
    },
}

impl SettingsDamage {
    /// Describes the damage, as the words that follow the file's name. `has_or_had` sets their tense.
    fn describe(self, has_or_had: &str) -> String {
        match self {
            Self::Syntax => format!("{has_or_had} a syntax error"),
            Self::Hook => format!("{has_or_had} a new hook whose script cannot start"),
            Self::McpServer => format!("{has_or_had} a new or changed MCP server that cannot start"),
            Self::Rejected => format!("{has_or_had} a change that the CLI rejects"),
            Self::Ignored => format!("{has_or_had} an invalid entry, for which the CLI ignores the whole file"),
            Self::Deleted => format!("{has_or_had} been deleted or cut short by a tick"),
            Self::Unreadable => format!("{has_or_had} become unreadable"),
            Self::Script => {
                format!("(a hook's script) {has_or_had} been deleted, lost its run bit or been given a syntax error")
            }
            Self::Changed => "changed just before ticks began to fail".to_owned(),
        }
    }
}

impl SettingsNote {
    pub(crate) fn sanitise(&mut self) {
        self.files = untrusted::safe_line(&self.files);
        if let SettingsStage::AwaitsEdit { copy: text }
        | SettingsStage::Restored { kept_in: text, .. }
        | SettingsStage::Loosened { keys: text } = &mut self.stage
        {
            *text = untrusted::safe_line(text);
        }
    }
}

impl fmt::Display for SettingsNote {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let files = untrusted::safe_quote(&self.files);
        let damage = self.damage.describe("has");

        match self.exposure {
            Some(RestrictionExposure::Halted) => f.write_str("halted, because its restrictions are not in force: ")?,
            Some(RestrictionExposure::Running) => f.write_str("it runs without some of its restrictions: ")?,
            None => {}
        }
        match &self.stage {
            SettingsStage::Loosened { keys } => {
                write!(f, "a tick removed or loosened a restriction in {files}: {}", untrusted::safe_quote(keys))
            }
            SettingsStage::AwaitsEdit { .. } if self.damage == SettingsDamage::Unreadable => {
                write!(f, "{files} {damage}; check its mode and that of its directory")
            }
            SettingsStage::AwaitsVotes => write!(f, "{files} {damage}; a rollback restores it"),
            SettingsStage::AwaitsApproval => {
                write!(f, "{files} {damage}; the edit may be deliberate, so a restore needs your approval")
            }
            SettingsStage::IsShared => {
                write!(f, "{files} {damage}; git tracks it or others use it too, so a restore needs your approval")
            }
            SettingsStage::MayLoosen => write!(
                f,
                "{files} {damage}; a restore may remove a deny rule, a hook or another limit, so it needs your approval"
            ),
            SettingsStage::OtherFileLoosened => write!(
                f,
                "{files} {damage}; another of the persona's files may have lost a deny rule, a hook or another limit, \
                 so a restore needs your approval"
            ),
            SettingsStage::AwaitsEdit { copy } => write!(
                f,
                "{files} {damage}; a restore would change a key, a deny rule or another user's file. The last good \
                 version is {}",
                untrusted::safe_quote(copy)
            ),
            SettingsStage::Restored { .. } if self.damage == SettingsDamage::Deleted => {
                write!(f, "{files} {} and was restored", self.damage.describe("had"))
            }
            SettingsStage::Restored { kept_in, .. } => {
                let damage = self.damage.describe("had");
                write!(
                    f,
                    "{files} {damage} and was restored; the rejected file is in {}",
                    untrusted::safe_quote(kept_in)
                )
            }
            SettingsStage::HasMistypedRule => write!(
                f,
                "{files} {damage} and seems to have a new rule, which a restore would lose; until the file is \
                 corrected, the CLI may ignore all of its rules"
            ),
            SettingsStage::PutBack => {
                write!(f, "{files} {damage}; restoring it did not help, so the rejected file was put back")
            }
        }
    }
}
