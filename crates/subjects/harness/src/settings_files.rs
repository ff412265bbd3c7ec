//! Where each CLI keeps its settings and its instructions.
//!
//! The paths of kiro and agy come from public documentation and reports.

use super::Harness;
use std::path::{Path, PathBuf};

/// The start-up files of shells, in a home directory.
pub const SHELL_FILES: [&str; 8] =
    [".profile", ".bash_profile", ".bash_login", ".bashrc", ".zshenv", ".zprofile", ".zshrc", ".zlogin"];

/// The arguments with which a CLI loads its settings and stops, for lack of a prompt. Only claude needs that check,
/// because it goes on without a file that has one invalid value.
pub fn validation_arguments(cli: Harness) -> Option<&'static [&'static str]> {
    (cli == Harness::Claude).then_some(&["--print", "--no-session-persistence"])
}

/// The lines of that command's stderr about the files that the CLI ignores whole. Each begins with a path.
pub fn ignored_files(stderr: &str) -> Vec<String> {
    let after_heading =
        stderr.lines().map(str::trim).skip_while(|line| !line.starts_with("These settings did not load")).skip(1);
    after_heading.take_while(|line| line.starts_with('/')).map(str::to_owned).collect()
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SettingsFile {
    pub path: PathBuf,
    /// Whether only the CLI writes the file, so that no change of it is the operator's.
    pub is_state: bool,
    /// Whether others use the file too, as they do a project's settings.
    pub is_shared: bool,
}

impl SettingsFile {
    /// A file that people edit.
    pub fn edited(path: PathBuf) -> Self {
        Self { path, is_state: false, is_shared: false }
    }
}

/// A directory from which a CLI loads every file with one extension.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RuleDir {
    pub path: PathBuf,
    pub extension: &'static str,
    /// Whether others use its files too.
    pub is_shared: bool,
}

impl RuleDir {
    pub fn covers(&self, file: &Path) -> bool {
        file.parent() == Some(&self.path) && file.extension().is_some_and(|extension| extension == self.extension)
    }
}

/// The files with rules that only root can write, and the directory with more of them. `None` if they are not known.
pub fn managed_rules(cli: Harness) -> Option<(&'static [&'static str], RuleDir)> {
    let (files, dir, extension): (&[&str], _, _) = match cli {
        Harness::Claude => (&["/etc/claude-code/managed-settings.json"], "/etc/claude-code/managed-settings.d", "json"),
        Harness::Codex => (
            &["/etc/codex/requirements.toml", "/etc/codex/managed_config.toml", "/etc/codex/config.toml"],
            "/etc/codex/rules",
            "rules",
        ),
        Harness::Gemini => (
            &["/etc/gemini-cli/settings.json", "/etc/gemini-cli/system-defaults.json"],
            "/etc/gemini-cli/policies",
            "toml",
        ),
        Harness::Qwen | Harness::Grok | Harness::Kiro | Harness::Agy => return None,
    };
    Some((files, RuleDir { path: dir.into(), extension, is_shared: true }))
}

/// Where a CLI runs.
#[derive(Clone, Copy, Debug)]
pub struct Places<'a> {
    pub home: &'a Path,
    pub working_dir: &'a Path,
    /// Looks up a path in the CLI's environment.
    pub variable: fn(&str) -> Option<PathBuf>,
}

impl Places<'_> {
    /// The settings files of a CLI: the user's, and then the project's.
    pub fn settings(self, cli: Harness) -> Vec<SettingsFile> {
        let (user, project): (&[&str], &[&str]) = match cli {
            Harness::Claude => (&["settings.json"], &[".claude/settings.json", ".mcp.json"]),
            Harness::Codex => (&["config.toml", "hooks.json"], &[".codex/config.toml", ".codex/hooks.json"]),
            Harness::Gemini => (&["settings.json"], &[".gemini/settings.json"]),
            Harness::Qwen => (&["settings.json"], &[".qwen/settings.json"]),
            Harness::Grok => (&["config.toml"], &[".grok/config.toml"]),
            Harness::Kiro => (&["settings/cli.json", "settings/mcp.json"], &[".kiro/settings/mcp.json"]),
            Harness::Agy => (&["antigravity-cli/settings.json", "config/mcp_config.json"], &[]),
        };
        let mut files: Vec<_> = user.iter().map(|name| SettingsFile::edited(self.user_dir(cli).join(name))).collect();

        if cli == Harness::Claude {
            let path = self.dir("CLAUDE_CONFIG_DIR", "").join(".claude.json");
            files.insert(0, SettingsFile { path, is_state: true, is_shared: false });
            files.push(SettingsFile::edited(self.working_dir.join(".claude/settings.local.json")));
        }

        for path in project.iter().map(|name| self.working_dir.join(name)) {
            // A persona that works in its home has one file for both purposes.
            if files.iter().all(|file| file.path != path) {
                files.push(SettingsFile { path, is_state: false, is_shared: true });
            }
        }
        files
    }

    /// The directories with a CLI's rules: the user's, and then the project's. gemini loads no policies from a project.
    pub fn rule_dirs(self, cli: Harness) -> Vec<RuleDir> {
        let of_user = |name, extension| RuleDir { path: self.user_dir(cli).join(name), extension, is_shared: false };
        let mut dirs = match cli {
            Harness::Codex => {
                let path = self.working_dir.join(".codex/rules");
                vec![of_user("rules", "rules"), RuleDir { path, extension: "rules", is_shared: true }]
            }
            Harness::Gemini => vec![of_user("policies", "toml")],
            _ => Vec::new(),
        };
        dirs.dedup_by(|project, user| project.path == user.path);
        dirs
    }

    /// The files whose text a CLI adds to every prompt.
    pub fn instructions(self, cli: Harness) -> Vec<PathBuf> {
        let names: &[&str] = match cli {
            Harness::Claude => &["CLAUDE.md", "CLAUDE.local.md", ".claude/CLAUDE.md", "AGENTS.md"],
            Harness::Codex => &["AGENTS.md", "AGENTS.override.md"],
            Harness::Gemini | Harness::Agy => &["GEMINI.md", "AGENTS.md"],
            Harness::Qwen => &["QWEN.md", "AGENTS.md"],
            Harness::Grok => &["AGENTS.md", "CLAUDE.md"],
            Harness::Kiro => &["AGENTS.md"],
        };
        let user_dir = self.user_dir(cli);
        let dirs = self.working_dir.ancestors().chain([user_dir.as_path()]);

        dirs.flat_map(|dir| names.iter().map(move |name| dir.join(name))).collect()
    }

    /// The CLI's own directory, and the files in it with its login or its environment variables.
    pub fn logins(self, cli: Harness) -> Vec<PathBuf> {
        let names: &[&str] = match cli {
            Harness::Claude => &[".credentials.json"],
            Harness::Codex | Harness::Grok => &["auth.json", ".env"],
            Harness::Gemini | Harness::Qwen | Harness::Agy => &["oauth_creds.json", ".env"],
            Harness::Kiro => &[],
        };
        let user_dir = self.user_dir(cli);
        let mut paths: Vec<_> = names.iter().map(|name| user_dir.join(name)).collect();
        if matches!(cli, Harness::Gemini | Harness::Qwen) {
            paths.extend([self.working_dir, self.home].map(|dir| dir.join(".env")));
        }

        paths.push(user_dir);
        paths
    }

    fn user_dir(self, cli: Harness) -> PathBuf {
        match cli {
            Harness::Claude => self.dir("CLAUDE_CONFIG_DIR", ".claude"),
            Harness::Codex => self.dir("CODEX_HOME", ".codex"),
            Harness::Gemini => self.dir("GEMINI_CLI_HOME", "").join(".gemini"),
            Harness::Qwen => self.dir("QWEN_HOME", ".qwen"),
            Harness::Grok => self.dir("GROK_HOME", ".grok"),
            Harness::Kiro => self.home.join(".kiro"),
            Harness::Agy => self.home.join(".gemini"),
        }
    }

    /// The directory that `variable` names, or else `default` in the home.
    fn dir(self, variable: &str, default: &str) -> PathBuf {
        (self.variable)(variable).map_or_else(|| self.home.join(default), |dir| self.working_dir.join(dir))
    }
}
