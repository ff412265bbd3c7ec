//! Tests the CLI in a terminal: `status`, colour, width, accepted names, and the display of episodes after a restart.

use regex::Regex;
use rustix::process::Signal;
use serde_json::Value;
use std::path::Path;
use std::process::{Command, Stdio};
use testkit::committee::{Config, Frozen, Node, PATIENCE, TestDir, command, tick};
use testkit::process::kill;

/// The output of a command on a pseudo-terminal that is `columns` wide.
fn on_pty(dir: &Path, columns: usize, variables: &[(&str, &str)], args: &str) -> String {
    let line = format!("stty cols {columns} rows 24; exec \"$PROGRAM\" {args}");
    let mut script = Command::new("script");
    script.args(["--quiet", "--command", &line, "/dev/null"]).env_remove("NO_COLOR").env_remove("COLUMNS");
    script.env("PROGRAM", testkit::program()).env("ZETA_BFT_DIR", dir).env("SHELL", "/bin/sh");
    let output = script.env("TERM", "xterm").envs(variables.iter().copied()).stdin(Stdio::null()).output();
    String::from_utf8(output.expect("util-linux has `script`").stdout).unwrap().replace('\r', "")
}

fn without_colour(text: &str) -> String {
    Regex::new("\x1b\\[[0-9;]*m").unwrap().replace_all(text, "").into_owned()
}

/// Only a command may be wider, and it then has the line to itself.
#[track_caller]
fn assert_fits(text: &str, columns: usize) {
    assert!(!text.trim().is_empty());
    let command = Regex::new("^`[^`]+`[.,;]?$").unwrap();
    for line in without_colour(text).lines().filter(|line| !command.is_match(line)) {
        assert!(line.chars().count() <= columns, "wider than {columns}: {line}\n{text}");
    }
}

/// The exit code and JSON of `status`.
fn status(node: &Node) -> (i32, Value) {
    let output = node.run(&["status", "--json"]);
    (output.status.code().unwrap(), serde_json::from_slice(&output.stdout).unwrap())
}

/// Waits until `status` has this exit code and a problem of this kind, and returns that problem.
fn await_problem(node: &Node, code: i32, kind: &str) -> Value {
    let mut found = None;
    node.wait_until(PATIENCE, &format!("status exits with {code} and lists `{kind}`"), || {
        let (exit, answer) = status(node);
        found = answer["problems"].as_array().unwrap().iter().find(|problem| problem["kind"] == kind).cloned();
        exit == code && found.is_some()
    });
    found.unwrap()
}

fn unix_seconds(time: &Value) -> u64 {
    time.as_str().unwrap().parse::<jiff::Timestamp>().unwrap().as_second().try_into().unwrap()
}

#[test]
fn help_fits_the_terminal_and_the_man_page_has_examples() {
    let dir = Path::new("/none");
    for args in ["--help", "status --help", "hold -h", "fleet init --help", "help up", "hold"] {
        assert_fits(&on_pty(dir, 80, &[], args), 80);
    }
    assert_fits(&on_pty(dir, 60, &[], "--help"), 60);
    assert_fits(&on_pty(dir, 200, &[("COLUMNS", "70")], "--help"), 70);
    assert!(on_pty(dir, 80, &[], "--help").contains('\x1b'));
    assert!(!on_pty(dir, 80, &[("NO_COLOR", "1")], "--help").contains('\x1b'));
    let printed = |args: &[&str]| String::from_utf8(command(dir).args(args).output().unwrap().stdout).unwrap();
    let page = printed(&["man"]);
    assert!(
        page.contains(".SH \"STATUS\"") && page.contains(".SH EXAMPLES\n.nf\n") && !page.contains('\x1b'),
        "{page}"
    );
    assert!(printed(&["completions", "bash"]).contains("zeta__bft,status)"));
}

#[test]
fn five_vendors_with_long_names_fit_80_columns() {
    let long = "a-persona-with-a-rather-long-name";
    let persona = |name: &str, vendor: &str| format!("[personas.{name}]\nvendor = '{vendor}'\n{}", tick("date", "1s"));
    let config = Config::default().with(&persona(long, "xai-grok")).with(&persona("alexandrina", "amazon-nova"));
    let node = TestDir::new().up_unchecked(&config.with("[posts]\n"), &[]);
    node.wait_healthy();
    let old = node.unit(long);
    kill(node.pid(long), Signal::KILL);
    node.wait_replaced(long, &old);
    node.wait_until(PATIENCE, "the repair has its result", || node.ask(&["history"]).contains("ran and helped"));
    node.ask(&["hold", long, "--reason", &"a long reason ".repeat(8)]);

    let explain = format!("explain {long}");
    for args in ["status", "quorum", &explain, "history --operator", "doctor", "posts", "explain typo"] {
        let coloured = on_pty(node.path(), 80, &[], args);
        println!("$ zeta-bft {args}\n{}", without_colour(&coloured));
        assert_fits(&coloured, 80);
        assert!(coloured.contains("\x1b["), "{args}: {coloured}");
        for variable in [("NO_COLOR", "1"), ("TERM", "dumb")] {
            assert!(!on_pty(node.path(), 80, &[variable], args).contains('\x1b'), "{args} with {variable:?}");
        }
    }
    let quorum = on_pty(node.path(), 80, &[], "quorum");
    assert!(quorum.contains(&long.to_uppercase()) && quorum.contains("VERA"), "a column is missing:\n{quorum}");
    let piped = node.ask(&["history", "--operator"]);
    assert!(piped.lines().all(|line| line.starts_with(|c: char| c.is_ascii_digit())), "{piped}");
    assert!(!piped.contains('\x1b') && piped.lines().any(|line| line.len() > 80), "{piped}");
}

/// Waits until a command shows `part` on an 80-column terminal, and returns its output.
fn await_screen(node: &Node, args: &str, part: &str) -> String {
    let mut text = String::new();
    node.wait_until(PATIENCE, &format!("`{args}` shows `{part}`"), || {
        text = on_pty(node.path(), 80, &[("NO_COLOR", "1")], args);
        text.contains(part)
    });
    println!("$ zeta-bft {args}\n{text}");
    assert_fits(&text, 80);
    text
}

#[test]
fn after_one_repair_the_subject_counts_as_recovering_and_explain_fits_25_lines() {
    let node = TestDir::new().up(&Config::default().persona("lior", tick("seq 200 | xargs", "200ms")), &[]);
    node.wait_healthy();
    kill(node.pid("lior"), Signal::KILL);

    await_screen(&node, "status", "degraded: 5 of 6 subjects ok, 1 recovering, 3 of 3");
    let text = await_screen(&node, "explain lior", "): ran and helped");
    assert!(text.lines().count() <= 25 && !text.contains("votes APPROVE"), "{text}");
    await_screen(&node, "explain lior --verbose", "votes APPROVE");
}

#[test]
fn quorum_and_status_name_what_is_missing_once() {
    let node = TestDir::new().up(&Config::default(), &[]);
    node.ask(&["hold", "otto/agent", "--reason", "test"]);
    {
        let _otto = Frozen::new(&[node.pid("otto/agent")]);
        let text = await_screen(&node, "status", "otto/agent: failing");
        assert_eq!(text.matches("Next step:").count(), 2, "one for the agent and one for the hold:\n{text}");
        await_problem(&node, 1, "agent");
        await_problem(&node, 1, "too_few_votes");
        await_screen(&node, "quorum", "otto/agent: failing");

        let _vera = Frozen::new(&[node.pid("vera/agent")]);
        await_screen(&node, "quorum", "lost: 1 of 3 vendors can vote, 2 must agree; nothing can be repaired\n");
    }

    let _warden = Frozen::new(&[node.warden().unwrap()]);
    let text = await_screen(&node, "quorum", "(unverified): the warden does not answer, so nothing is repaired\n");
    assert!(text.contains("Next step: See the output of `zeta-bft up`") && !text.contains("can vote"), "{text}");
}

#[test]
fn the_command_that_saves_a_deleted_journal_works_when_pasted_from_80_columns() {
    let node = TestDir::new().up(&Config::default(), &[]);
    std::fs::remove_file(node.paths.journal()).unwrap();

    let text = await_screen(&node, "status", "`install ");
    let command = text.split('`').find(|part| part.starts_with("install ")).unwrap();
    assert!(Command::new("sh").args(["-c", command]).status().unwrap().success(), "{command}");
    assert!(node.paths.journal().exists());
}

#[test]
fn status_does_not_advise_a_new_login_for_an_account_that_gemini_no_longer_serves() {
    let directory = TestDir::new();
    let broken = directory.file("broken");
    let script = format!("test -e {broken} && echo 'Error authenticating: IneligibleTierError' >&2 && exit 1; date");
    let node = directory.up(&Config::default().observing().persona("lior", tick(&script, "200ms")), &[]);
    std::fs::write(&broken, "").unwrap();
    let blocked = await_problem(&node, 1, "blocked");
    assert!(blocked["next_step"].as_str().unwrap().starts_with("Set GEMINI_API_KEY"), "{blocked}");
}

#[test]
fn status_says_what_is_wrong_since_when_and_what_to_do() {
    let directory = TestDir::new();
    let broken = directory.file("broken");
    let script = format!("test -e {broken} && echo 'Invalid API key. Please run /login' >&2 && exit 1; date");
    let lior = tick(&script, "200ms") + "blocked_retry_max = '300ms'\n";
    let node = directory.up(&Config::default().observing().persona("lior", lior), &[]);
    let healthy = "test: healthy: 6 of 6 subjects ok, 3 of 3 vendors can vote\n\
                   observe mode: faults are recorded but not repaired\n";
    node.wait_until(PATIENCE, "two lines", || node.run(&["status"]).stdout == healthy.as_bytes());

    let before = zeta_bft_host::clock::since_unix_epoch().as_secs();
    std::fs::write(&broken, "").unwrap();
    let blocked = await_problem(&node, 1, "blocked");
    assert_eq!(
        (&blocked["subject"], &blocked["error"]),
        (&"lior".into(), &"Invalid API key. Please run /login".into())
    );
    assert!(blocked["next_step"].as_str().unwrap().contains(", log in."), "{blocked}");
    assert!(
        (before..=zeta_bft_host::clock::since_unix_epoch().as_secs()).contains(&unix_seconds(&blocked["since"])),
        "{blocked}"
    );
    let of_otto = String::from_utf8(node.run(&["status", "Otto"]).stdout).unwrap();
    assert!(of_otto.contains("not shown") && !of_otto.contains("lior: blocked"), "{of_otto}");

    node.ask(&["hold", "--all", "--reason", "upgrade"]);
    let hold = await_problem(&node, 1, "hold");
    assert!(
        unix_seconds(&hold["since"]) >= before && hold["next_step"].to_string().contains("release --all"),
        "{hold}"
    );
    {
        let _warden = Frozen::new(&[node.warden().unwrap()]);
        assert!(await_problem(&node, 3, "warden_down")["text"].to_string().contains("does not answer"));
        assert!(await_problem(&node, 3, "blocked")["text"].to_string().contains("unverified"));
    }
    {
        let _agents = Frozen::new(&[node.pid("otto/agent"), node.pid("vera/agent")]);
        await_problem(&node, 2, "no_quorum");
        await_problem(&node, 2, "agent");
    }

    let (_, directory) = node.stop(Signal::TERM);
    let empty = tempfile::tempdir().unwrap();
    for (dir, text) in [(directory.path(), "the warden is not running"), (empty.path(), "zeta-bft is not set up")] {
        let output = command(dir).arg("status").output().unwrap();
        assert_eq!(output.status.code(), Some(3));
        assert!(String::from_utf8_lossy(&output.stdout).contains(text), "{output:?}");
    }
}

#[test]
fn commands_accept_unit_names_and_episodes_survive_a_warden_restart() {
    let node = TestDir::new().up(&Config::default(), &[]);
    let json = |args: &[&str]| serde_json::from_slice::<Value>(&node.run(args).stdout).unwrap();
    for (typed, name) in [("Lior", "lior"), ("zeta-lior", "lior"), ("zeta-bft-agent@lior.service", "lior/agent")] {
        assert_eq!(json(&["quorum", typed, "--json"])["subjects"][0]["name"], name);
        assert_eq!(json(&["explain", typed, "--json"])["subject"]["name"], name);
        node.ask(&["hold", typed, "--reason", "test"]);
        assert_eq!(node.quorum().view["holds"][0]["subject"], name);
        node.ask(&["release", typed]);
    }
    for args in ["status loir", "quorum loir", "explain loir", "history loir", "hold loir --reason x", "readmit Loir"] {
        let output = node.run(&args.split(' ').collect::<Vec<_>>());
        assert!(!output.status.success() && String::from_utf8_lossy(&output.stderr).contains("did you mean `lior`?"));
    }
    assert_eq!(node.quorum().view["holds"], serde_json::json!([]));
    assert!(String::from_utf8_lossy(&node.run(&["history", "--offline", "loir"]).stderr).contains("mean `lior`?"));
    let readmit = node.run(&["readmit", "zeta-bft-agent@lior.service"]);
    assert!(String::from_utf8_lossy(&readmit.stderr).contains("lior is not quarantined"), "{readmit:?}");

    let old = node.unit("lior");
    kill(node.pid("lior"), Signal::KILL);
    node.wait_replaced("lior", &old);
    let voters = serde_json::from_value::<Vec<String>>(node.history()[0]["voters"].clone()).unwrap().join(", ");
    assert!(node.ask(&["history", "zeta-lior.service"]).contains(&format!(", step 1, votes of {voters}")));
    let episode = node.history()[0]["episode"].as_str().unwrap().to_owned();
    let assert_rebuilt = |text: &str| {
        let certificate = format!("certificate for episode {episode}: the votes of {voters} allow step 1 for CRASH");
        let mut rest = text.split_once("Timeline").unwrap_or_else(|| panic!("{text}")).1;
        for part in
            [" votes APPROVE: CRASH, ", " votes APPROVE: CRASH, ", &certificate, "restart started", "restart: ran"]
        {
            rest = rest.split_once(part).unwrap_or_else(|| panic!("`{part}` is missing or out of order:\n{text}")).1;
        }
    };
    assert!(
        !node.ask(&["explain", "lior", "-v"]).contains("certificate for"),
        "the warden's own timeline is not repeated"
    );

    node.wait_until(PATIENCE, "the result is saved", || node.ask(&["history", "--offline"]).contains("and helped"));
    let (_, directory) = node.stop(Signal::TERM);
    for about in ["Lior", &episode] {
        let output = command(directory.path()).args(["explain", about, "--verbose"]).output().unwrap();
        assert_eq!(output.status.code(), Some(3));
        assert_rebuilt(&String::from_utf8_lossy(&output.stdout));
    }
    let node = directory.up(&Config::default(), &[]);
    assert_rebuilt(&node.ask(&["explain", "lior", "--verbose"]));
    let text = node.ask(&["explain", &episode, "--verbose"]);
    println!("{text}");
    assert_rebuilt(&text);
    assert!(text.starts_with(&format!("Episode {episode} of lior has ended: restart, ran and helped.")), "{text}");
}
