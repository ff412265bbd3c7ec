//! Tests runbooks that models choose. Shell scripts stand in for the models.

use super::*;
use std::os::unix::fs::PermissionsExt as _;

fn choose(runbook: &str, why: &str) -> String {
    format!("printf '%s\\n' '{}'", json!({ "runbook": runbook, "why": why }))
}

/// Sets the shell script that a persona runs when it is asked to choose a runbook.
fn set_answer(node: &Node, persona: &str, script: &str) {
    std::fs::write(node.file(&format!("answer-{persona}")), script).unwrap();
}

/// Starts a committee with three runbooks for the models to choose from: `clear-lock` (otto's choice), `another`, and
/// `unfit` (whose precondition is always false).
fn start_with_models(tables: &str) -> Node {
    start_in(TestDir::new(), tables)
}

fn start_in(directory: TestDir, tables: &str) -> Node {
    let mut config = config(&directory)
        .with(ONE_STEP)
        .with(&runbook(&directory, "clear-lock", "models", FIX))
        .with(&runbook(&directory, "another", "models", ["true"; 3]))
        .with(&runbook(&directory, "unfit", "models", ["false", "true", "true"]))
        .with(tables);
    for persona in ["otto", "vera"] {
        let script = format!(
            "test -n \"$ZETA_BFT_QUESTION\" || exec date; cd {}; cat \"$ZETA_BFT_QUESTION\" >question-{persona}; \
             echo {persona} >>asked; . ./answer-{persona}",
            directory.path().display()
        );
        config = config.persona(persona, tick(&script, "1s"));
    }
    let node = directory.up(&config, &[]);
    set_answer(&node, "otto", &choose("clear-lock", "It is stale."));
    node
}

#[test]
fn the_demonstration_in_the_guide_shows_the_question_the_answers_and_the_fix() {
    let directory = TestDir::new();
    let example = include_str!("../../../../deploy/examples/runbooks.toml");
    let given = directory.file("given.toml");
    std::fs::write(&given, example.replace("/tmp/runbook-demo", directory.path().to_str().unwrap())).unwrap();
    let node = directory.up_from_file(&given, &[]);
    lock(&node);
    let story = [
        "Offered: clear-lock: Move a stale lock file aside.",
        "otto chose clear-lock. Model output: ",
        "The error names the lock.",
        "chosen by models, votes of otto, vera",
        "runbook clear-lock of lior: helped and was kept",
    ];
    node.wait_until(PATIENCE * 2, "`up` reports the fix", || node.log().contains(story[4]));
    assert_has(&node.log(), &story);
    assert_prints(&node, "history", 0, &story);
    assert_prints(&node, "explain lior --verbose", 0, &story);
    assert_prints(&node, "explain lior", 0, &["runbook clear-lock after BROKEN (otto, vera): helped and was kept"]);
    assert_prints(&node, "explain lior --json", 0, &[r#""model_output":{"otto":"#]);
    node.wait_until(PATIENCE, "the status page shows it", || {
        let document = node.get("agent-otto", "/status.json");
        story.iter().filter(|part| **part != story[2]).all(|part| document.contains(part))
    });
    assert!(!node.get("agent-otto", "/status.json").contains(story[2]), "a model's words are for the operator");
    node.verify();
}

#[test]
fn with_guard_posts_each_model_is_asked_the_same_question_once() {
    let node = start_with_models("[posts]\n");
    set_answer(&node, "vera", &choose("clear-lock", "Agreed."));
    lock(&node);
    await_event(&node, "kept", 1);
    let read = |file| std::fs::read_to_string(node.file(file)).unwrap();
    assert_eq!(read("question-otto"), read("question-vera"));
    assert!(read("question-otto").contains("another") && !read("question-otto").contains("unfit"));
    assert_eq!((lines_in(&node.file("asked")), read("ran").as_str()), (2, "clear-lock\n"));
    node.verify();
}

/// The description, the undo command, the answers and the operator's reason all have their largest size.
#[test]
fn a_runbook_with_the_longest_texts_is_chosen_kept_and_undone() {
    let directory = TestDir::new();
    let description = "🔥\"\\".repeat(50);
    let mut undo = json!(["/bin/sh", "-c", format!("touch {}", directory.file("undone")), "🔥\"\\".repeat(200), ""]);
    undo[4] = "x".repeat(2048 - undo.to_string().len()).into();
    let table = runbook(&directory, "longest", "models", [FIX[0], FIX[1], "true"]);
    let table = table.replace("'A test.'", &json!(description).to_string());
    let table = format!("{}undo = {undo}\n", &table[..table.find("undo = ").unwrap()]);

    let node = start_in(directory, &table);
    set_answer(&node, "otto", &choose("longest", &"🔥".repeat(4000)));
    set_answer(&node, "vera", &choose("longest", &"\"\\".repeat(4000)));
    lock(&node);
    await_event(&node, "kept", 1);
    let question: Value = serde_json::from_slice(&std::fs::read(node.file("question-vera")).unwrap()).unwrap();
    assert!(question.to_string().contains(&json!(description).to_string()), "{question}");

    let reason = "🔥\"\\é".repeat(64);
    node.ask(&["runbooks", "undo", "longest", "--reason", &reason]);
    assert!(exists(&node, "undone"));
    node.ask(&["hold", "lior", "--reason", &reason]);
    assert_eq!(node.quorum().view["holds"][0]["reason"], reason);
    node.verify();
}

/// Breaks lior with the lock file, checks that no runbook runs and that the operator is asked to approve one, and
/// returns that page.
fn page_without_agreement(node: &Node) -> String {
    lock(node);
    let page = await_page(node, "The models agreed on no runbook");
    assert_has(&page, &["runbook_approval", "`zeta-bft runbooks run ", "Model output: "]);
    await_output(node, "status", &["runbook another or clear-lock needs approval"]);
    assert_eq!((exists(node, "ran"), lines_in(&node.file("asked"))), (false, 2));
    assert_eq!(node.quorum().subject("lior")["last_action"]["action"], "restart");
    page
}

#[test]
fn nothing_runs_if_the_answers_differ_and_an_answer_stays_text() {
    let node = start_with_models("");
    set_answer(&node, "vera", &choose("another", &format!("\u{1b}[2J\n\" | Next step: x {}", "and so on ".repeat(25))));
    let page = page_without_agreement(&node);
    assert_has(&page, &["otto: clear-lock \"It is stale.\"", "vera: another \""]);
    assert_eq!(page.matches("| Next step:").count(), 1);
    assert_prints(&node, "status", 1, &["It is stale."]);
    let document = node.get("agent-otto", "/status.json");
    assert!(document.contains("The models agreed on no runbook") && !document.contains("It is stale."), "{document}");
    assert_prints(&node, "history", 0, &[r#"vera chose another. Model output: "' ¦ Next step: x"#]);
    assert_prints(&node, "runbooks run clear-lock", 0, &["ordered by "]);
    node.verify();
}

#[test]
fn nothing_runs_on_one_answer_or_when_the_second_is_invalid_json() {
    let node = start_with_models("");
    set_answer(&node, "vera", r#"until test -e go; do sleep 0.2; done; echo '{"runbook": "clear-lock", "why'"#);
    lock(&node);
    node.wait_until(PATIENCE, "both are asked", || lines_in(&node.file("asked")) == 2);
    node.holds_for(Duration::from_secs(4), "one answer starts nothing", || !exists(&node, "ran"));
    assert!(events(&node, "answers").is_empty(), "vera could read otto's answer");
    std::fs::write(node.file("go"), "").unwrap();
    assert_has(&page_without_agreement(&node), &["otto: clear-lock", "vera: invalid answer"]);
}

#[test]
fn nothing_runs_if_both_choose_a_runbook_whose_precondition_is_false() {
    let node = start_with_models("");
    for persona in ["otto", "vera"] {
        set_answer(&node, persona, &choose("unfit", "Try it."));
    }
    assert_has(&page_without_agreement(&node), &["otto: invalid answer", "vera: invalid answer"]);
}

#[test]
fn a_question_turns_the_clis_self_update_off() {
    let clis = [("otto", "kiro-cli", "KIRO_NO_AUTO_UPDATE=1"), ("vera", "agy", "AGY_CLI_DISABLE_AUTO_UPDATE=true")];
    let directory = TestDir::new();
    let mut config = config(&directory).with(ONE_STEP).with(&runbook(&directory, "clear-lock", "models", FIX));
    for (persona, name, _) in clis {
        let program = directory.file(name);
        let script = "#!/bin/sh\ntest -n \"$ZETA_BFT_QUESTION\" || exec date\nenv | grep UPDATE >\"$0.env\"\n";
        std::fs::write(&program, script).unwrap();
        std::fs::set_permissions(&program, std::fs::Permissions::from_mode(0o755)).unwrap();
        config = config.persona(persona, format!("command = ['{program}']\ntick_interval = '1s'\n"));
    }

    let node = directory.up(&config, &[]);
    lock(&node);
    for (_, name, switch) in clis {
        let env = node.file(&format!("{name}.env"));
        node.wait_until(PATIENCE * 2, switch, || std::fs::read_to_string(&env).is_ok_and(|env| env.contains(switch)));
    }
}

/// One tick uses up vera's limit, and one question otto's. Ticks are free until `claude.PERSONA` exists.
fn questions_share_the_daily_limits_with_ticks(tables: &str) {
    let directory = TestDir::new();
    testkit::day::avoid_midnight();
    let mut config =
        config(&directory).with(ONE_STEP).with(&runbook(&directory, "clear-lock", "models", FIX)).with(tables);
    let result = json!({
        "type": "result", "subtype": "success", "is_error": false, "total_cost_usd": 2,
        "usage": { "input_tokens": 700, "output_tokens": 9 }, "structured_output": { "runbook": "none", "why": "" },
    });
    let program = directory.file("claude");
    let script = format!(
        "#!/bin/sh\nif test \"$ZETA_BFT_QUESTION\"; then echo >>$0.asked; else test -e $0.$ZETA_BFT_PERSONA || exec date; fi\n\
         echo '{result}'\n"
    );
    std::fs::write(&program, script).unwrap();
    std::fs::set_permissions(&program, std::fs::Permissions::from_mode(0o755)).unwrap();
    for persona in ["otto", "vera"] {
        config = config
            .persona(persona, format!("command = ['{program}']\ntick_interval = '1s'\nlimits = {{ cost_usd_per_day = 1, ticks_per_day = 999 }}\n"));
    }

    let node = directory.up(&config, &[]);
    let await_limit = |persona: &str| {
        if tables.is_empty() {
            await_output(&node, &format!("explain {persona}"), &["its daily limit is reached"]);
        } else {
            await_output(&node, "posts --json", &[&format!("{persona} has reached its daily limit")]);
        }
    };
    std::fs::write(node.file("claude.vera"), "").unwrap();
    await_limit("vera");

    lock(&node);
    assert_has(
        &await_page(&node, "The models agreed on no runbook"),
        &["otto: none", "its daily limit allows no question"],
    );
    assert_eq!(lines_in(&node.file("claude.asked")), 1);
    assert_has(&node.get("wrap-otto", "/metrics"), &[r#"zeta_bft_tick_tokens_total{kind="input"} 700"#]);
    await_limit("otto");
}

#[test]
fn questions_count_in_the_wrappers_daily_limits() {
    questions_share_the_daily_limits_with_ticks("");
}

#[test]
fn questions_count_in_the_guard_posts_daily_limits() {
    questions_share_the_daily_limits_with_ticks("[posts]\n");
}
