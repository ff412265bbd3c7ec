//! Checks that each persona's program, its script interpreter and its working directory exist, and that it can be
//! rolled back.
//!
//! Files are only inspected, never run: the persona may own them, and `doctor` runs as root.

pub(crate) mod checkout;

use super::accounts::{Account, Accounts, DaemonRole, DaemonUsers, EXECUTE};
use super::finding::{Finding, FindingLevel, ReportSection};
use super::runtime;
use super::units::{UnitPropertyMap, property};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use zeta_bft_config::Settings;
use zeta_bft_core::protocol::types::{PersonaId, SubjectName};
use zeta_bft_harness::script_interpreter;
use zeta_bft_harness::settings::PersonaSettings;
use zeta_bft_host::ownership::{FileKind, FileReadError, FileSystemView};
use zeta_bft_host::paths::ServiceManager;
use zeta_bft_settings::manual;
use zeta_bft_settings::platform::current_platform;
use zeta_bft_setup::activation::stop_personas_instruction;
use zeta_bft_untrusted as untrusted;

/// The `PATH` of a unit that sets none (systemd.exec(5)).
const SYSTEMD_PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";

/// The environment in which a persona's ticks run.
struct TickEnvironment<'a> {
    file_system: &'a FileSystemView,
    search_path: String,
    working_dir: PathBuf,
    /// The persona's user; `None` under `up`, where ticks run as the caller.
    user: Option<(&'a Account, Accounts)>,
}

/// Why a program cannot be started.
#[derive(Debug, PartialEq)]
enum ExecProblem {
    Missing,
    NotExecutable(PathBuf),
    /// The permission bits deny access, although an ACL may still allow it.
    Forbidden(PathBuf),
    Unknown(FileReadError),
}

/// Checks that each persona's program, script interpreter and working directory exist. `units` has each unit's
/// properties from systemd, and is empty under `zeta-bft up`. Returns the personas whose CLI is missing.
pub(super) async fn check(
    file_system: &FileSystemView,
    settings: &Settings,
    units: &BTreeMap<String, UnitPropertyMap>,
    (daemon_users, accounts): (&DaemonUsers, &Accounts),
    section: &mut ReportSection,
) -> Vec<PersonaId> {
    checkout::check(file_system, settings, section).await;
    for (id, persona) in &settings.personas {
        let subject = settings.policy.subject(&SubjectName::wrapper(id));
        if let Some(fault) = zeta_bft_report::environment_file::describe_dropped_line(&settings.paths, id) {
            let fix =
                "correct that line and restart the persona. systemd has logged the line, so replace any key in it";
            section.error("environment-line-dropped", id.as_str(), fault, fix);
        }
        let unit = subject.and_then(|subject| units.get(&subject.unit));
        let environment = match (read_process_environment(file_system, &settings.paths.wrapper_socket(id)).await, unit)
        {
            (Some(running), _) => Ok(running),
            // Skip a persona whose unit is disabled or not loaded. It needs no CLI, and the `units` check already
            // reports it.
            (None, Some(unit))
                if property(unit, "LoadState") != "loaded" || property(unit, "UnitFileState") == "disabled" =>
            {
                continue;
            }
            (None, Some(unit)) => read_unit_environment(file_system, unit),
            (None, None) if ServiceManager::for_paths(&settings.paths) == ServiceManager::Up => {
                Ok((std::env::var("PATH").unwrap_or_default(), std::env::current_dir().unwrap_or_default()))
            }
            (None, None) => Err(FileReadError::Other("systemd did not report its unit".into())),
        };

        match environment {
            Ok((search_path, dir)) => {
                let groups = unit.map_or("", |unit| property(unit, "SupplementaryGroups"));
                let account = daemon_users.account(&DaemonRole::Wrapper(id.clone()), accounts);
                let user = account.map(|user| (user, accounts.joined(&user.name, groups.split_whitespace())));
                let dir = persona.working_dir.clone().unwrap_or(dir);

                let context = TickEnvironment { file_system, search_path, working_dir: dir, user };
                context.check_startable(id, persona, section);
                if subject.is_some_and(|subject| subject.ladder.iter().any(|step| step.action.is_rollback())) {
                    context.check_rollback(id, persona, section);
                }
            }
            Err(error) => section.skipped("cli-missing", id.as_str(), format!("its PATH is unknown: {error}")),
        }
    }

    let lacks_cli = |id: &&PersonaId| {
        section.findings.iter().any(|finding| is_missing_cli(finding) && finding.subject == id.as_str())
    };
    let without_cli: Vec<_> = settings.personas.keys().filter(lacks_cli).cloned().collect();
    if ServiceManager::for_paths(&settings.paths) == ServiceManager::Systemd {
        append_stop_advice(settings, &without_cli, section);
    }
    without_cli
}

fn is_missing_cli(finding: &Finding) -> bool {
    finding.id == "cli-missing" && finding.level == FindingLevel::Error
}

/// Extends the fix of the last `cli-missing` finding with the step that stops all `personas` that lack a CLI.
fn append_stop_advice(settings: &Settings, personas: &[PersonaId], section: &mut ReportSection) {
    let last = section.findings.iter_mut().rfind(|finding| is_missing_cli(finding));
    let Some(fix) = last.and_then(|finding| finding.fix.as_mut()) else { return };

    let names: Vec<_> = personas.iter().map(PersonaId::as_str).collect();
    *fix = format!(
        "{fix}. To guard this node without {}, {}",
        names.join(", "),
        stop_personas_instruction(settings, personas)
    );
}

/// `PATH` and working directory of the wrapper that listens on `socket`.
async fn read_process_environment(file_system: &FileSystemView, socket: &Path) -> Option<(String, PathBuf)> {
    let process = Path::new("/proc").join(runtime::peer_credentials(socket).await.ok()?.pid()?.to_string());
    let environment = file_system.read(process.join("environ")).ok()?;
    let search_path = environment.split('\0').find_map(|entry| entry.strip_prefix("PATH="))?;
    Some((search_path.to_owned(), std::fs::read_link(process.join("cwd")).ok()?))
}

/// `PATH` and working directory that a unit would start with. `EnvironmentFile=` overrides `Environment=`.
fn read_unit_environment(
    file_system: &FileSystemView,
    unit: &UnitPropertyMap,
) -> Result<(String, PathBuf), FileReadError> {
    // Look for `PATH=` both unquoted and quoted, because systemctl quotes an assignment that contains a space.
    let variables = format!(" {}", property(unit, "Environment"));
    let value = |start: &str, end: char| variables.split_once(start)?.1.split(end).next();
    let mut search_path = value(" PATH=", ' ').or_else(|| value(" \"PATH=", '"')).unwrap_or(SYSTEMD_PATH).to_owned();
    for file in property(unit, "EnvironmentFiles").lines().filter_map(|line| line.split(" (ignore_errors=").next()) {
        let text = match file_system.read(file) {
            Err(FileReadError::Absent) => continue,
            text => text?,
        };
        if let Some(value) = text.lines().rev().find_map(|line| line.trim().strip_prefix("PATH=")) {
            search_path = value.trim_matches(['"', '\'']).to_owned();
        }
    }
    Ok((search_path, Path::new("/").join(property(unit, "WorkingDirectory").trim_start_matches(['!', '-']))))
}

impl TickEnvironment<'_> {
    /// Checks that the persona's working directory exists, and that its program and the program's interpreter can run.
    fn check_startable(&self, id: &PersonaId, persona: &PersonaSettings, section: &mut ReportSection) {
        if let Some(dir) = &persona.working_dir
            && self.is_missing_directory(dir)
        {
            let text = format!("working_dir {} is not a directory, so every tick fails", dir.display());
            section.error(
                "working-dir-missing",
                id.as_str(),
                text,
                format!("create it, or correct {}", current_platform().persona_table_name(id)),
            );
        }

        let Some(program) = persona.command.first() else { return };
        let file = match self.find_executable(program) {
            Ok(file) => file,
            Err(problem) => return self.report_exec_problem(id, &format!("`{program}`"), program, problem, section),
        };

        if let Ok(text) = self.file_system.read(&file)
            && let Some(interpreter) = script_interpreter(&text)
            && let Err(problem) = self.find_executable(interpreter)
        {
            let what = format!("`{}`, the interpreter of {},", untrusted::safe_line(interpreter), file.display());
            self.report_exec_problem(id, &what, interpreter, problem, section);
        }
    }

    /// Whether `path` is absent or is not a directory. False if it cannot be inspected.
    fn is_missing_directory(&self, path: &Path) -> bool {
        match self.file_system.look(path) {
            Ok(info) => info.kind != FileKind::Folder,
            Err(error) => error == FileReadError::Absent,
        }
    }

    /// Warns if the persona's user does not own the CLI and its directory. A rollback replaces the CLI as that user.
    fn check_rollback(&self, id: &PersonaId, persona: &PersonaSettings, section: &mut ReportSection) {
        let Some((user, accounts)) = &self.user else { return };
        let mut installed = persona.install_paths.clone();
        if installed.is_empty() {
            installed.extend(persona.command.first().and_then(|program| self.find_executable(program).ok()));
        }

        let files = installed.iter().filter_map(|path| self.file_system.look(path).ok());
        let foreign = files.filter_map(|file| {
            let directory = self.file_system.look(file.path.parent()?).ok()?;
            [file, directory].into_iter().find(|file_or_directory| file_or_directory.uid != user.uid)
        });
        for file_or_directory in foreign {
            let owner = accounts.name_of(file_or_directory.uid);
            let text = format!(
                "{} belongs to {owner}, so a bad update cannot be rolled back",
                file_or_directory.path.display()
            );
            let table = current_platform().persona_table_name(id);
            let fix = format!(
                "install the CLI as user {} and set `program` in {table} (see {}). Until then, \
                 `rollback` restores only its settings",
                user.name,
                manual::page_path("personas.md")
            );
            section.warning("cli-no-rollback", id.as_str(), text, fix);
        }
    }

    /// Looks `program` up as execvp(3) does: the first candidate that can be executed wins.
    fn find_executable(&self, program: &str) -> Result<PathBuf, ExecProblem> {
        // A name with a slash is not searched for. The empty entry stands for the working directory.
        let dirs = if program.contains('/') { "" } else { &self.search_path };
        let mut problem = ExecProblem::Missing;
        for file in dirs.split(':').map(|dir| self.working_dir.join(dir).join(program)) {
            let path_components = match self.file_system.steps(&file) {
                Ok(path_components) => path_components,
                Err(FileReadError::Absent) => continue,
                Err(error) => {
                    problem = ExecProblem::Unknown(error);
                    continue;
                }
            };

            let is_executable =
                path_components.last().is_some_and(|last| last.kind == FileKind::File && last.mode & 0o111 != 0);
            if !is_executable {
                problem = ExecProblem::NotExecutable(file);
            } else if self
                .user
                .as_ref()
                .is_some_and(|(user, accounts)| !accounts.reaches(user, &path_components, EXECUTE))
            {
                problem = ExecProblem::Forbidden(file);
            } else {
                return Ok(file);
            }
        }
        Err(problem)
    }

    /// Adds the finding for a `program` that cannot be started. `program_description` names the program in the message.
    fn report_exec_problem(
        &self,
        id: &PersonaId,
        program_description: &str,
        program: &str,
        problem: ExecProblem,
        section: &mut ReportSection,
    ) {
        let user = self.user.as_ref().map_or(String::new(), |(user, _)| format!(" for user {}", user.name));
        let install = current_platform().install_cli_advice(id.as_str(), &user);
        let guide = manual::page_path("personas.md");
        let fix = format!(
            "{install} (see {guide}), or correct `program` or `command` in {}",
            current_platform().persona_table_name(id)
        );

        match problem {
            ExecProblem::Missing => {
                let place = if program.contains('/') {
                    String::new()
                } else {
                    format!(" in the persona's PATH ({})", untrusted::safe_line(&self.search_path))
                };
                section.error("cli-missing", id.as_str(), format!("{program_description} was not found{place}"), fix);
            }
            ExecProblem::NotExecutable(file) => {
                let text = format!("{program_description} cannot be run: {} is not an executable file", file.display());
                section.error("cli-not-executable", id.as_str(), text, fix);
            }
            ExecProblem::Forbidden(file) => {
                let text = format!("{program_description} is not executable{user}, unless an ACL allows it");
                let fix = format!("check the permissions with `namei -l {}`", file.display());
                section.warning("cli-forbidden", id.as_str(), text, fix);
            }
            ExecProblem::Unknown(error) => {
                section.skipped("cli-missing", id.as_str(), format!("{program_description} not checked: {error}"))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::accounts::fixture::{PASSWD, cast};
    use crate::finding::CheckGroup;
    use crate::units;
    use zeta_bft_config as config;
    use zeta_bft_host::ownership::fixture::Tree;
    use zeta_bft_host::paths::Paths;

    const CLI: &str = "/home/zeta/.bun/bin/claude";
    const UNIT: &str = "LoadState=loaded\nEnvironment=XPATH=/x PATH=/usr/bin:/home/zeta/.bun/bin A=b";

    fn installed(text: &str) -> Tree {
        Tree::new().mode("/", 0o755).file(CLI, text).mode(CLI, 0o755)
    }

    /// The findings for the persona otto when its stopped unit has the properties in `unit`.
    async fn found(tree: &Tree, unit: &str) -> Vec<&'static str> {
        let paths = Paths::below("/nonexistent".as_ref());
        let settings = config::parse(&config::default_up_toml(true), "node.toml", &paths).unwrap();
        let units = units::parse_properties(&format!("Id=zeta-otto.service\n{unit}"));
        let accounts = Accounts::parse(PASSWD, "");
        let mut section = ReportSection::new(CheckGroup::Configuration);
        check(&tree.node(), &settings, &units, (&cast(), &accounts), &mut section).await;
        section.findings.iter().filter(|finding| finding.subject == "otto").map(|finding| finding.id).collect()
    }

    #[tokio::test]
    async fn the_program_is_looked_up_in_the_path_of_the_unit() {
        let tree = installed("");
        assert_eq!(found(&tree, UNIT).await, [""; 0]);
        assert_eq!(found(&tree, "LoadState=loaded\nEnvironment=\"PATH=/a b:/home/zeta/.bun/bin\"").await, [""; 0]);
        assert_eq!(found(&tree, "LoadState=loaded").await, ["cli-missing"]);
        assert_eq!(found(&tree, "LoadState=masked").await, [""; 0]);
        let files = "EnvironmentFiles=/etc/a (ignore_errors=yes)\nEnvironmentFiles=/etc/b (ignore_errors=yes)";
        let tree = tree.file("/etc/a", "KEY=1\nPATH=\"/usr/bin\"\n");
        assert_eq!(found(&tree, &format!("{UNIT}\n{files}")).await, ["cli-missing"]);
    }

    #[tokio::test]
    async fn one_fix_has_the_command_that_stops_every_persona_without_a_cli() {
        let parsed = config::parse(&config::default_up_toml(true), "node.toml", &Paths::below("/d".as_ref())).unwrap();
        let settings = Settings { paths: Paths::system(), ..parsed };
        let units = ["lior", "otto", "vera"].map(|name| format!("Id=zeta-{name}.service\n{UNIT}"));
        let units = units::parse_properties(&units.join("\n\n"));
        let known = (&cast(), &Accounts::parse(PASSWD, ""));
        let mut section = ReportSection::new(CheckGroup::Configuration);

        let without_cli = check(&installed("").node(), &settings, &units, known, &mut section).await;

        assert_eq!(without_cli, ["lior", "vera"].map(|name| PersonaId::new(name).unwrap()));
        let commands = section.findings.iter().filter_map(Finding::command).filter(|it| it.contains("systemctl"));
        assert_eq!(
            commands.collect::<Vec<_>>(),
            ["sh -c 'install -d /etc/zeta-bft/stopped/ && cd /etc/zeta-bft/stopped/ && touch lior vera && \
              systemctl disable --now zeta-lior.service zeta-vera.service'"]
        );
    }

    #[tokio::test]
    async fn a_program_that_cannot_start_is_reported_by_cause() {
        assert_eq!(found(&installed("").gone(CLI).link(CLI, "/gone"), UNIT).await, ["cli-missing"]);
        assert_eq!(found(&installed("").mode(CLI, 0o644), UNIT).await, ["cli-not-executable"]);
        assert_eq!(found(&installed("").mode("/home/zeta", 0o700), UNIT).await, ["cli-forbidden"]);
        assert_eq!(found(&installed("#!/usr/bin/env ts-node\n"), UNIT).await, ["cli-missing"]);
        for line in ["#!/usr/bin/env node\n", "#! /usr/bin/env -S node --no-warnings\n", "#!/usr/bin/node\n"] {
            let tree = installed(line);
            assert_eq!(found(&tree, UNIT).await, ["cli-missing"], "{line}");
            assert_eq!(found(&tree.file("/usr/bin/node", "").mode("/usr/bin/node", 0o755), UNIT).await, [""; 0]);
        }
    }
}
