//! Finds the shell script that an `ExecStart=` runs: inline after `-c`, or in a file.

use super::{AdoptionRefusal, shell};
use std::fs::Metadata;
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use zeta_bft_host::files;

const MAX_SCRIPT_BYTES: u64 = 64 * 1024;
/// A script may do nothing but start another script. This limits how many such hand-overs are followed.
const MAX_CHAINED_SCRIPTS: usize = 4;

/// A script and how it is started. The text may hold secrets, so this type is not `Debug`.
#[derive(Default)]
pub(super) struct ShellScript {
    /// The shell and its options, without `-c`.
    pub(super) shell: Vec<String>,
    /// Whether the shell is a login shell (`-l`), which reads the user's profile first.
    pub(super) is_login_shell: bool,
    /// Whether the script's text is passed on the command line with `-c`.
    is_inline: bool,
    pub(super) text: String,
    /// The script's arguments, from `$1` on.
    pub(super) args: Vec<String>,
    /// The script's path; `None` for an inline script.
    pub(super) file: Option<String>,
    /// Whether the script, or a script that starts it, is not world-readable.
    pub(super) is_private: bool,
}

impl ShellScript {
    /// Reads the script of a service that runs `argv` as user `uid`. If that script only starts another one, returns
    /// the inner script. Refuses a script that relies on systemd to expand variables, or has Windows line endings.
    pub(super) fn from_exec_start(argv: &[String], uid: u32) -> Result<Self, AdoptionRefusal> {
        let mut script = Self::read_from_command_line(argv, uid)?;
        let uses_variables = script.args.iter().chain(&script.file).any(|word| word.contains('$'));
        if uses_variables || (script.file.is_none() && has_quoted_variable(&script.text)) {
            return Err(AdoptionRefusal("ExecStart= relies on systemd to expand a `${VARIABLE}`".into()));
        }
        if script.file.is_none() {
            // Undo systemd's `$$` escape. `${NAME}` is left for the shell to expand.
            script.text = script.text.replace("$$", "$");
        }

        for _ in 0..MAX_CHAINED_SCRIPTS {
            let Some(argv) = script.delegated_command() else { break };
            let mut inner = Self::read_from_command_line(&argv, uid)?;
            inner.is_private |= script.is_private;
            if script.is_login_shell && !inner.is_login_shell {
                inner.is_login_shell = true;
                inner.shell.push("-l".into());
            }
            script = inner;
        }

        if script.text.contains('\r') {
            return Err(AdoptionRefusal(format!("{} has Windows line endings", script.location())));
        }
        Ok(script)
    }

    /// The script's location, for messages.
    pub(super) fn location(&self) -> &str {
        self.file.as_deref().unwrap_or("the script in ExecStart=")
    }

    /// If the script only runs one program, by absolute path, with constant arguments and no redirection, returns that
    /// command line.
    fn delegated_command(&self) -> Option<Vec<String>> {
        let statements = shell::parse(&self.text).ok()?;
        let [statement] = &statements[..] else { return None };
        let [command] = &statement.commands[..] else { return None };
        let words: Vec<_> = command.words.iter().map(shell::ShellWord::literal).collect::<Option<_>>()?;
        let argv: Vec<_> = words.into_iter().skip_while(|word| word == "exec").collect();
        let is_absolute = argv.first()?.starts_with('/');
        if is_absolute && command.redirects.is_empty() { Some(argv) } else { None }
    }

    /// Reads the script that the command line `argv` runs as user `uid`, either through a shell or through a `#!` line.
    fn read_from_command_line(argv: &[String], uid: u32) -> Result<Self, AdoptionRefusal> {
        let (program, args) = argv.split_first().ok_or_else(|| AdoptionRefusal("it has no ExecStart=".into()))?;
        let Some((mut script, operands)) = Self::parse_shell_options(argv)? else {
            // `program` is no shell, so it must be a script whose `#!` line names one.
            let ScriptFile { text, is_private } = read_script(program, uid)?;
            let shebang = text.lines().next().and_then(|line| line.strip_prefix("#!")).unwrap_or_default();
            let interpreter: Vec<_> = shebang.split_whitespace().map(str::to_owned).collect();
            let Some((script @ Self { is_inline: false, .. }, [])) = Self::parse_shell_options(&interpreter)? else {
                return Err(not_a_script(program));
            };
            return Ok(Self { text, is_private, file: Some(program.clone()), args: args.to_vec(), ..script });
        };

        let (first, rest) =
            operands.split_first().ok_or_else(|| AdoptionRefusal("its shell is given no script".into()))?;
        if script.is_inline {
            // Skip the first argument after an inline script, because the shell takes it as `$0`.
            script.text = first.clone();
            script.args = rest.iter().skip(1).cloned().collect();
        } else {
            let file = read_script(first, uid)?;
            script.text = file.text;
            script.is_private = file.is_private;
            script.file = Some(first.clone());
            script.args = rest.to_vec();
        }
        Ok(script)
    }

    /// If `argv` starts `sh`, `bash` or `dash`, returns a script without text that holds the shell and its options, and
    /// the arguments after the options. Refuses an unsupported option.
    fn parse_shell_options(argv: &[String]) -> Result<Option<(Self, &[String])>, AdoptionRefusal> {
        let file_name = |index: usize| argv.get(index).and_then(|word| word.rsplit('/').next()).unwrap_or_default();
        let shell_index = if file_name(0) == "env" { 1 } else { 0 };
        if !matches!(file_name(shell_index), "sh" | "bash" | "dash") {
            return Ok(None);
        }

        let mut script = Self { shell: argv[..=shell_index].to_vec(), ..Self::default() };
        let mut rest = &argv[shell_index + 1..];
        while let Some((option, after)) = rest.split_first().filter(|(word, _)| word.starts_with('-')) {
            rest = after;
            let letters = if option == "--login" { "l" } else { &option[1..] };
            if !letters.chars().all(|letter| "celuxo".contains(letter)) {
                return Err(AdoptionRefusal("its shell has an option other than -c, -e, -l, -o, -u and -x".into()));
            }

            script.is_inline |= letters.contains('c');
            script.is_login_shell |= letters.contains('l');
            script.shell.extend(letters.chars().filter(|letter| !"co".contains(*letter)).map(|c| format!("-{c}")));
            if letters.contains('o')
                && let Some((value, after)) = rest.split_first()
            {
                script.shell.extend(["-o".to_owned(), value.clone()]);
                rest = after;
            }
        }

        Ok(Some((script, rest)))
    }
}

/// Whether a `${NAME}` is in single quotes, where systemd expands it and the shell does not.
fn has_quoted_variable(text: &str) -> bool {
    let statements = shell::parse(&text.replace("$$", "")).unwrap_or_default();
    let words = statements.iter().flat_map(|statement| &statement.commands).flat_map(|command| &command.words);
    words.flat_map(|word| &word.parts).any(|part| matches!(part, shell::WordPart::Text(text) if text.contains("${")))
}

fn not_a_script(program: &str) -> AdoptionRefusal {
    AdoptionRefusal(format!("{program} is not a sh or bash script"))
}

struct ScriptFile {
    text: String,
    /// Whether the file is not world-readable.
    is_private: bool,
}

/// Reads the script at the absolute `path`. Refuses a script that user `uid` cannot read.
fn read_script(path: &str, uid: u32) -> Result<ScriptFile, AdoptionRefusal> {
    if !path.starts_with('/') {
        return Err(AdoptionRefusal("its script is not named by an absolute path".into()));
    }
    let (text, meta) = read_text_and_metadata(path.as_ref()).map_err(|error| match error.kind() {
        io::ErrorKind::InvalidData | io::ErrorKind::FileTooLarge => not_a_script(path),
        _ => AdoptionRefusal(format!("cannot read {path}: {error}")),
    })?;
    let is_private = meta.mode() & 0o004 == 0;

    // Require that the unit's user can already read the script, because its lines may be copied to a file that this
    // user can read. Otherwise the user could obtain a secret file by replacing the script with a link to it.
    let group_may_read = meta.mode() & 0o040 != 0;
    let user_may_read =
        !is_private || uid == 0 || meta.uid() == uid || (group_may_read && is_in_group(uid, meta.gid()));
    if !user_may_read {
        return Err(AdoptionRefusal(format!("the unit's user cannot read {path}")));
    }
    Ok(ScriptFile { text, is_private })
}

fn is_in_group(uid: u32, gid: u32) -> bool {
    let groups = uzers::get_user_by_uid(uid).and_then(|user| user.groups());
    groups.unwrap_or_default().iter().any(|group| group.gid() == gid)
}

/// Reads a small regular text file. Never blocks on a pipe.
pub(super) fn read_text_and_metadata(path: &Path) -> io::Result<(String, Metadata)> {
    let file = files::open_no_follow(&path.canonicalize()?)?;
    let meta = file.metadata()?;
    let text = io::read_to_string(&files::read_limited(file, MAX_SCRIPT_BYTES)?[..])?;
    Ok((text, meta))
}
