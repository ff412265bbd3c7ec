//! `up` shuts down on a signal, leaves no process behind, and resumes from its saved state.

use rustix::process::Signal;
use std::process::Command;
use testkit::committee::{Config, PATIENCE, TestDir, comes_true, processes_naming, tick};
use testkit::local::Process;
use testkit::process::{is_alive, kill, pids_in};
use zeta_bft_core::protocol::record::Record;

fn shuts_down_and_resumes(signal: Signal) {
    let directory = TestDir::new();
    let pids = directory.file("pids");
    let ticks =
        format!("date; setsid -f sh -c 'echo $$ >> {pids}; exec sleep 1000'; echo $$ >> {pids}; exec sleep 1000");
    let config = Config::default().all_personas(&tick(&ticks, "10m"));
    let node = directory.up(&config, &[]);
    let old = node.unit("lior");
    kill(node.pid("lior"), Signal::KILL);
    node.wait_replaced("lior", &old);
    node.wait_until(PATIENCE, "every tick runs", || pids_in(&pids).len() >= 8);
    let budgets = |node: &testkit::committee::Node| {
        let quorum = node.quorum();
        ["otto", "lior", "vera"].map(|name| quorum.subject(name)["budget"].clone())
    };
    let spent = budgets(&node);
    let records = node.journal().len();
    let history = node.history();
    assert!(spent[1].as_u64() < spent[0].as_u64(), "{spent:?}");

    let paths = node.paths.clone();
    let (status, directory) = node.stop(signal);
    assert_eq!(status.code(), Some(0));
    assert_eq!(processes_naming(directory.path()), [0_u32; 0]);
    let left: Vec<_> = pids_in(&pids).into_iter().filter(|pid| is_alive(*pid)).collect();
    assert!(left.is_empty(), "ticks {left:?} outlived their committee");
    let run_files = std::fs::read_dir(paths.run()).unwrap().map(|entry| entry.unwrap().path());
    let run_files: Vec<_> =
        run_files.filter(|path| !path.is_dir() || path.read_dir().unwrap().next().is_some()).collect();
    assert!(run_files.is_empty(), "{run_files:?}");

    let node = directory.up(&config, &[]);
    assert_eq!(budgets(&node), spent);
    assert_eq!(node.history(), history);
    let journal = node.journal();
    assert!(journal.len() > records, "the journal was not continued");
    let boots = journal.iter().filter(|record| matches!(record, Record::Boot { .. })).count();
    assert_eq!(boots, 2);
    let old = node.unit("vera");
    kill(node.pid("vera"), Signal::KILL);
    node.wait_replaced("vera", &old);
    node.verify();
    node.assert_no_equivocation();
}

#[test]
fn sigterm_leaves_no_child_and_the_next_up_keeps_the_journal_and_budgets() {
    shuts_down_and_resumes(Signal::TERM);
}

#[test]
fn ctrl_c_leaves_no_child_and_the_next_up_keeps_the_journal_and_budgets() {
    shuts_down_and_resumes(Signal::INT);
}

#[test]
fn killing_up_also_kills_its_repair_and_page_commands() {
    let directory = TestDir::new();
    let page = directory.file("page-pids");
    let rung = directory.file("rung-pids");
    let lingers = |pids: &str| {
        format!("setsid -f sh -c 'echo $$ >> {pids}; exec sleep 1000'; sleep 1000 & echo $! >> {pids}; wait")
    };
    let config = Config::default().with(&format!(
        "[page]\ncommand = [\"/bin/sh\", \"-c\", \"{}\"]\nlimit = \"10m\"\n\
         [[personas.vera.ladder]]\naction = \"page\"\n[[personas.vera.ladder]]\naction = \"restart\"\n\
         [[personas.lior.ladder]]\naction = \"run\"\nargv = [\"/bin/sh\", \"-c\", \"{}\"]\nlimit = \"10m\"\n",
        lingers(&page),
        lingers(&rung)
    ));
    let mut node = directory.up(&config, &["--drill"]);

    kill(node.pid("vera"), Signal::KILL);
    node.wait_until(PATIENCE, "a page is sent", || pids_in(&page).len() >= 2);
    kill(node.pid("lior"), Signal::KILL);
    node.wait_until(PATIENCE, "the step runs", || pids_in(&rung).len() >= 2);

    node.kill_up();
    let running = || [&page, &rung].into_iter().flat_map(|file| pids_in(file)).filter(|pid| is_alive(*pid));
    let ended = comes_true(PATIENCE, &mut || running().count() == 0);
    running().for_each(|pid| kill(pid, Signal::KILL));
    assert!(ended, "a repair or page command outlived `up`");
    assert!(comes_true(PATIENCE, &mut || processes_naming(node.path()).is_empty()), "nothing else is left");
}

#[test]
fn up_works_in_a_pid_namespace_whose_process_group_is_outside() {
    const SCRIPT: &str = r#""$0" up --config "$1" & until "$0" quorum; do sleep 0.2; done; touch "$2""#;
    const NAMESPACE: [&str; 4] = ["--map-root-user", "--pid", "--kill-child", "--mount-proc"];
    if !Command::new("unshare").args(NAMESPACE).arg("true").status().is_ok_and(|status| status.success()) {
        return testkit::skip("this test needs user namespaces");
    }

    let directory = TestDir::new();
    let given = directory.file("given.toml");
    std::fs::write(&given, Config::default().text()).unwrap();

    let healthy = directory.path().join("healthy");
    let mut unshare = Command::new("unshare");
    unshare.args(NAMESPACE).args(["sh", "-c", SCRIPT, testkit::program(), &given]).arg(&healthy);
    let _namespace = Process::spawn(unshare.env("ZETA_BFT_DIR", directory.path()), &directory.path().join("log"));

    assert!(comes_true(PATIENCE, &mut || healthy.exists()), "the node never became healthy");
}
