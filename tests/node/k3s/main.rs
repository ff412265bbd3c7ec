//! Tests the Debian package beside a real k3s, which the user supplies in the directory `ZETA_BFT_K3S`.
//!
//! Each script in `scenarios` is one test, and is read at run time. It runs on the host, with the functions of
//! `library`, and asks this process for its [`machines`].

mod machines;

use libtest_mimic::{Arguments, Failed, Trial};
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode, Stdio};
use std::{env, fs};
use testkit::system::lab::Lab;

/// Set to a directory of other scenarios, to try one out.
const SCENARIOS: &str = "ZETA_BFT_SCENARIOS";
/// A k3s takes a whole core while it starts, and a scenario has up to four.
const AT_ONCE: usize = 2;

fn main() -> ExitCode {
    let mut arguments = Arguments::from_args();
    arguments.test_threads.get_or_insert(AT_ONCE);

    let k3s = env::var("ZETA_BFT_K3S").ok().filter(|directory| !directory.is_empty());
    if k3s.is_none() {
        eprintln!("skipped: ZETA_BFT_K3S does not name a directory with k3s; see tests/README.md");
    }

    let trials = scenarios().into_iter().map(|script| {
        let name = script.file_stem().expect("a script has a name").to_string_lossy().into_owned();
        let is_skipped = k3s.is_none();
        let k3s = k3s.clone();
        Trial::test(name.clone(), move || play(&name, &script, &k3s.ok_or("ZETA_BFT_K3S is not set")?))
            .with_ignored_flag(is_skipped)
    });
    libtest_mimic::run(&arguments, trials.collect()).exit_code()
}

fn scenarios() -> Vec<PathBuf> {
    let directory = env::var(SCENARIOS).unwrap_or_else(|_| "tests/node/k3s/scenarios".to_owned());
    let entries = fs::read_dir(testkit::in_repository(&directory)).expect("the scenarios can be listed");

    let mut scripts: Vec<_> = entries.flatten().map(|entry| entry.path()).collect();
    scripts.retain(|path| path.extension().is_some_and(|extension| extension == "sh"));
    scripts.sort();
    scripts
}

fn play(name: &str, script: &Path, k3s: &str) -> Result<(), Failed> {
    let logs = testkit::scratch().join("k3s").join(name);
    if logs.exists() {
        fs::remove_dir_all(&logs)?;
    }
    fs::create_dir_all(&logs)?;

    let mut command = Command::new(testkit::in_repository("tests/node/k3s/play"));
    command.arg(script).arg(testkit::in_repository(k3s)).arg(testkit::program()).arg(&logs);
    command.current_dir(testkit::repository()).stdin(Stdio::piped()).stdout(Stdio::piped());

    let lab = Lab::open()?.frugal();
    let status = machines::serve(&lab, command, &logs);
    lab.close();

    if status?.success() { Ok(()) } else { Err(format!("its logs are in {}", logs.display()).into()) }
}
