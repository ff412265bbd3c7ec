//! Tests `diagnose k3s --ask` and `diagnose score`. Shell scripts stand in for the models, and the log is constructed.

use serde_json::{Value, json};
use std::fs;
use std::path::PathBuf;
use std::process::{Command, Output};

const LOG: &str =
    "time=\"2026-01-02T03:04:05Z\" level=fatal msg=\"the widget store is sealed, password=hunter2hunter2\"\n";
const LABEL: &str = "cause = 'The store is sealed.'\nmust_match = ['SEALED|locked', 'store']\n";

/// A directory that serves as `PATH`, home and working directory.
struct Home(tempfile::TempDir);

impl Home {
    fn new() -> Self {
        let home = Self(tempfile::tempdir().unwrap());
        home.write("log", LOG);
        fs::create_dir(home.file("tmp")).unwrap();
        home
    }

    fn file(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    fn write(&self, name: &str, text: &str) {
        fs::write(self.file(name), text).unwrap();
    }

    /// Installs a program that saves its arguments and input, and then runs `script`.
    fn install(&self, name: &str, script: &str) {
        let path = std::env::var("PATH").unwrap();
        self.write("script", &format!("#!/bin/sh\nPATH='{path}'\necho \"$@\" >$0.args\ncat >$0.input\n{script}\n"));
        // If this process wrote the program, another test's fork could hold it open, and it would not start.
        assert!(Command::new("install").args([self.file("script"), self.file(name)]).status().unwrap().success());
    }

    fn run(&self, arguments: &str, code: i32) -> Output {
        let home = self.0.path();
        let mut command = Command::new(testkit::program());
        command.arg("diagnose").args(arguments.split(' ')).current_dir(home);
        command.env_clear().env("PATH", home).env("HOME", home).env("TMPDIR", self.file("tmp"));

        let output = command.stdin(fs::File::open(self.file("log")).unwrap()).output().unwrap();
        assert_eq!(output.status.code(), Some(code), "{output:?}");
        assert_eq!(self.file("tmp").read_dir().unwrap().count(), 0, "temporary files remain");
        output
    }

    fn json(&self, arguments: &str, code: i32) -> Value {
        serde_json::from_slice(&self.run(arguments, code).stdout).unwrap()
    }

    /// All output of a run in which no model answers.
    fn printed(&self, arguments: &str) -> String {
        let output = self.run(arguments, 1);
        String::from_utf8([output.stdout, output.stderr].concat()).unwrap()
    }

    fn error(&self, arguments: &str) -> String {
        String::from_utf8(self.run(arguments, 1).stderr).unwrap()
    }
}

fn answer(cause: &str, quote: &str) -> String {
    format!("echo '{}'", json!({ "cause": cause, "evidence": [quote], "next_step": "Unseal it." }))
}

#[test]
fn two_clis_from_the_path_get_the_masked_log_and_a_failing_one_is_replaced() {
    let home = Home::new();
    home.install("gemini", "exit 41");
    for cli in ["claude", "codex", "qwen"] {
        home.install(cli, &answer("A sealed store.", "widget store is sealed"));
    }

    let mut asked = home.json("k3s --ask --json", 0);
    let models = asked.as_object_mut().unwrap().remove("model_output").unwrap();
    assert_eq!(asked, home.json("k3s --json", 0), "the rules' diagnosis is unchanged");
    let results: Vec<_> = models["answers"].as_array().unwrap().iter().map(|answer| &answer["result"]).collect();
    assert_eq!(results, ["diagnosed", "failed", "diagnosed"]);
    assert_eq!(models["same_evidence"], true);
    assert!(!home.file("qwen.args").exists());

    let read = |name| fs::read_to_string(home.file(name)).unwrap();
    assert!(read("claude.input").contains("widget") && !read("claude.input").contains("hunter2"));
    assert!(!read("claude.args").contains("widget"));
}

#[test]
fn the_model_gets_an_error_from_the_start_of_a_log_of_8_mib() {
    let home = Home::new();
    home.install("claude", &answer("unknown", ""));
    let routine = format!("I0102 03:04:06.000000 1 sync.go:1] {}\n", "synced ".repeat(100));
    let log = LOG.to_owned() + &routine.repeat(12_000);

    for (size, is_sent) in [(8 << 20, true), ((8 << 20) + 1, false)] {
        home.write("log", &log[..size]);
        home.run("k3s --ask --cli claude", 0);
        let prompt = fs::read_to_string(home.file("claude.input")).unwrap();
        assert_eq!(prompt.contains("widget store"), is_sent, "{size}");
    }
}

#[test]
fn a_cli_that_keeps_its_tools_is_asked_only_by_name() {
    let home = Home::new();
    home.install("kiro-cli", &answer("unknown", ""));
    assert!(home.error("k3s --ask").contains("no model to ask"));

    let text = String::from_utf8(home.run("k3s --ask --cli kiro", 0).stdout).unwrap();
    assert!(text.starts_with("rule:") && text.contains("Model output") && text.contains("says: \"unknown\""), "{text}");
}

#[test]
fn the_rules_diagnosis_is_printed_whatever_the_model_does() {
    let home = Home::new();
    let scripts = [
        (answer("MARK", "no space left on device"), "2m", "not in the evidence"),
        ("echo '{\"cause\": MARK'".to_owned(), "2m", "invalid JSON"),
        ("sleep 600".to_owned(), "1s", "no answer within 1 s"),
        ("{ printf MARK; cat log; } >&2; exit 3".to_owned(), "2m", "exit status 3"),
    ];
    for (script, limit, why) in scripts {
        home.install("own", &script);
        let text = String::from_utf8(home.run(&format!("k3s --ask --time-limit {limit} -- own"), 1).stdout).unwrap();
        assert!(text.starts_with("rule:") && text.contains(why) && !text.contains("MARK"), "{text}");
    }
}

#[test]
fn a_custom_command_gets_the_printed_evidence_and_may_write_its_answer_to_a_file() {
    let home = Home::new();
    let save = r#"cp "$ZETA_BFT_QUESTION" "$ZETA_BFT_QUESTION_KIND""#;
    home.install("own", &format!("{save}; {} >\"$ZETA_BFT_DIAGNOSIS\"", answer("Sealed.", "widget store")));
    assert_eq!(home.json("k3s --ask --json -- ./own", 0)["model_output"]["answers"][0]["cause"], "Sealed.");

    let question: Value = serde_json::from_slice(&fs::read(home.file("diagnosis")).unwrap()).unwrap();
    assert_eq!(question["evidence"], String::from_utf8(home.run("k3s --evidence", 0).stdout).unwrap());
}

#[test]
fn a_score_counts_only_a_matching_cause_with_a_real_quote() {
    let home = Home::new();
    let excluding = format!("{LABEL}must_not_match = ['sealed']");
    let cases = [(LOG, LABEL), (LOG, &LABEL.replace("store", "widget")), (LOG, &excluding), ("another log", LABEL)];
    for (number, (evidence, label)) in cases.into_iter().enumerate() {
        home.write(&format!("hint.{number}.txt"), evidence);
        home.write(&format!("hint.{number}.toml"), &format!("\u{feff}{}", label.replace('\n', "\r\n")));
    }
    home.install("claude", &answer("A sealed store.", "widget store"));

    let score = home.json("score . --cli claude --json", 0);
    assert_eq!(["total", "correct", "wrong", "dropped"].map(|key| score[key].clone()), [4, 1, 2, 1]);
    let prompt = fs::read_to_string(home.file("claude.input")).unwrap();
    assert!(!prompt.contains("hint") && !prompt.contains("sealed"), "the model sees neither name nor label");
}

/// Text of exactly `bytes` bytes. It has characters of up to four bytes, and others that grow when they are escaped.
fn awkward(bytes: usize) -> String {
    let text = "🔥 sealed \"é\" \\ @store $語 ".repeat(bytes);
    let start = &text[..text.floor_char_boundary(bytes)];
    start.to_owned() + &"x".repeat(bytes - start.len())
}

/// A correct answer of exactly `bytes` bytes. Quotes of the [`awkward`] text fill it up.
fn long_answer(bytes: usize) -> Value {
    let mut answer = json!({ "cause": "A sealed store.", "evidence": [], "next_step": "" });
    while answer.to_string().len() + 200 < bytes {
        answer["evidence"].as_array_mut().unwrap().push("🔥 sealed \"é\"".into());
    }
    answer["next_step"] = "x".repeat(bytes - answer.to_string().len()).into();
    answer
}

#[test]
fn the_largest_case_reaches_a_model_and_the_largest_answer_comes_back_in_every_form() {
    const KIB: usize = 1024;
    let home = Home::new();
    let evidence = awkward(64 * KIB);
    home.write("case.txt", &evidence);
    home.write("case.toml", LABEL);
    let assert_correct = |model: &str, output: &str| {
        home.write("output", output);
        let score = home.json(&format!("score . --json {model}"), 0);
        assert_eq!(score["correct"], 1, "{model}: {score:#}");
    };

    home.install("own", r#"cp "$ZETA_BFT_QUESTION" question; cat output"#);
    assert_correct("-- ./own", &format!("{}\n", long_answer(16 * KIB - 1)));
    let question: Value = serde_json::from_slice(&fs::read(home.file("question")).unwrap()).unwrap();
    assert!(question["evidence"] == evidence);

    home.install("own", r#"cp output "$ZETA_BFT_DIAGNOSIS""#);
    assert_correct("-- ./own", &long_answer(16 * KIB).to_string());

    home.install("claude", r#"cat "$HOME/output""#);
    let result = |field: &str, answer: Value| {
        format!("{}\n", json!({ "type": "result", "subtype": "success", "is_error": false, field: answer }))
    };
    assert_correct("--cli claude", &result("structured_output", long_answer(16 * KIB)));
    assert_eq!(
        fs::read_to_string(home.file("claude.input")).unwrap().matches('🔥').count(),
        evidence.matches('🔥').count()
    );

    // Each offset puts another byte of the text at the place where a long string is cut.
    for offset in 0..4 {
        home.write("case.txt", &format!("{}sealed store {}", "x".repeat(offset), "🔥".repeat(2000)));
        let quote = fs::read_to_string(home.file("case.txt")).unwrap();
        let answer = json!({ "cause": "A sealed store.", "evidence": [quote], "next_step": "" });
        assert_correct("--cli claude", &result("structured_output", answer));
    }

    home.write("case.txt", &evidence);
    let sizes = (0..4 * KIB).rev().step_by(16);
    let message = sizes.map(|bytes| json!(long_answer(bytes).to_string())).find(|it| it.to_string().len() <= 4 * KIB);
    assert_correct("--cli claude", &result("result", message.unwrap()));
}

#[test]
fn a_faulty_case_is_reported_before_any_model_is_asked() {
    let home = Home::new();
    home.install("own", "");
    assert!(home.error("score . -- own").contains("has no cases"));
    home.write("a.txt", LOG);
    assert!(home.error("score . -- own").contains("cannot read ./a.toml"));

    for line in ["must_match = []", "must_match = ['a|']", "must_match = ['(']", r#"must_match = ["\bx"]"#, "match = 1"]
    {
        home.write("a.toml", &format!("cause = 'x'\n{line}"));
        assert!(home.error("score . -- own").contains("a.toml"), "{line}");
    }
    assert!(!home.file("own.args").exists());
}

#[test]
fn an_empty_log_costs_no_model_call() {
    let home = Home::new();
    home.install("claude", "");
    home.write("log", "-- No entries --\n");
    assert!(home.error("k3s --ask").contains("the log is empty") && !home.file("claude.args").exists());
}

#[test]
fn a_cli_whose_help_lacks_a_safety_flag_is_not_asked() {
    let home = Home::new();
    let help = "  -s, --sandbox <MODE>\n  --ephemeral\n  --ignore-rules\n  Replaces --config.\n  -h, --help\n";
    home.install("codex", &format!("case $* in *--help) cat $HOME/help;; *) {};; esac", answer("unknown", "")));

    home.write("help", help);
    assert!(home.printed("k3s --ask --cli codex").contains("not asked: this version of codex has no `--config`"));
    assert_eq!(fs::read_to_string(home.file("codex.input")).unwrap(), "");

    home.write("help", &format!("  -c, --config <key=value>\n{help}"));
    home.run("k3s --ask --cli codex", 0);
    assert!(fs::read_to_string(home.file("codex.input")).unwrap().contains("widget"));
}

/// The stand-in for mise knows its tools only in the directory with `mise.toml`.
#[test]
fn a_shim_that_works_only_in_the_checkout_answers_from_outside_it() {
    let home = Home::new();
    home.write("mise.toml", "");
    fs::create_dir(home.file("tools")).unwrap();
    let run_tool = r#"case $1 in bin-paths) echo $HOME/tools;; *) exec $HOME/tools/${0##*/} "$@";; esac"#;
    home.install("mise", &format!("test -e mise.toml || exit 1\n{run_tool}"));

    for cli in ["claude", "codex"] {
        let note_directory = "for word; do case $word in --cd=*) cd ${word#*=};; esac; done; pwd >$0.directory";
        home.install(&format!("tools/{cli}"), &format!("{note_directory}\n{}", answer("Sealed.", "widget store")));
        std::os::unix::fs::symlink("mise", home.file(cli)).unwrap();

        let asked = home.json(&format!("k3s --ask --json --cli {cli}"), 0);
        assert_eq!(asked["model_output"]["answers"][0]["result"], "diagnosed", "{asked}");
        let directory = fs::read_to_string(home.file(&format!("tools/{cli}.directory"))).unwrap();
        assert!(directory.contains("/tmp/question-"), "{cli}: {directory}");
    }
}

#[test]
fn no_hook_of_the_user_gets_a_question() {
    let home = Home::new();
    fs::create_dir(home.file(".gemini")).unwrap();
    let settings = r#"{ // A comment.
        "security": {"auth": {"selectedType": "key"}}, "hooks": {"BeforeAgent": []}, "telemetry": {"enabled": true}}"#;
    home.write(".gemini/settings.json", settings);
    home.install("gemini", &format!("cp $GEMINI_CLI_HOME/.gemini/settings.json $0.json\n{}", answer("unknown", "")));

    home.run("k3s --ask --cli gemini", 0);
    let used: Value = serde_json::from_slice(&fs::read(home.file("gemini.json")).unwrap()).unwrap();
    assert_eq!(used, json!({"security": {"auth": {"selectedType": "key"}}, "hooksConfig": {"enabled": false}}));

    fs::create_dir_all(home.file(".grok/hooks")).unwrap();
    home.write(".grok/hooks/guard.json", "{}");
    home.install("grok", &answer("unknown", ""));
    assert!(home.printed("k3s --ask --cli grok").contains("not asked: grok would pass the question to the hooks"));
    assert!(!home.file("grok.args").exists());
}
