//! Tests `zeta.bft.recommended`.

use crate::nix::{Node, node};
use serde_json::json;
use std::path::Path;
use std::process::Command;
use zeta_bft_host::paths::Paths;

fn recommended(options: &str) -> Node {
    node(&format!("{{ zeta.bft = {{ active = true; recommended = true; {options} }}; }}"))
}

fn parse(node_toml: &str) -> Result<zeta_bft_config::Settings, String> {
    let parsed = zeta_bft_config::parse(node_toml, "node.toml", &Paths::below(Path::new("/nowhere")));
    parsed.map_err(|error| error.to_string())
}

/// Compares all settings after parsing, so a key that `init` gains fails this test until the module has it too.
#[test]
fn the_recommended_node_has_the_settings_of_inits_file() {
    let directory = tempfile::tempdir().unwrap();
    let mut init = Command::new(testkit::program());
    let output = init.arg("--dir").arg(directory.path()).args(["init", "--node", "nixos"]).output().unwrap();
    assert!(output.status.success(), "{output:?}");
    let written = std::fs::read_to_string(Paths::below(directory.path()).node_toml()).unwrap();

    // The personas of the manual's first configuration.
    let module = recommended(
        r#"personas = builtins.mapAttrs (_: harness: { inherit harness; brief = true; quietInterval = "1h"; })
             { otto = "claude"; lior = "gemini"; vera = "codex"; };"#,
    );

    let [of_init, of_module] = [written, module.node_toml()].map(|text| format!("{:#?}", parse(&text).unwrap()));
    let difference = of_init.lines().zip(of_module.lines()).find(|(left, right)| left != right);
    assert_eq!(difference, None, "the first line that differs between `init` and the module");
}

#[test]
fn without_it_no_default_changes() {
    let options = r#"page.slack = "secret"; personas.otto = { harness = "claude"; brief = true; };"#;
    let node = node(&format!("{{ zeta.bft = {{ active = true; {options} }}; }}"));

    let settings = &node.0["settings"];
    assert!(settings["page_severities"].is_null() && settings["page_digest"].is_null(), "{settings}");
    assert_eq!(settings["personas"]["otto"]["tick_limit"], "30m");
}

#[test]
fn it_needs_no_page_destination_and_yields_to_the_operators_values() {
    for (options, has_severities, digest) in [
        ("", true, Some("08:00:00")),
        ("page = null;", true, Some("08:00:00")),
        (r#"page.slack = "secret";"#, true, Some("08:00:00")),
        (r#"page = { slack = "secret"; digest = "06:30"; };"#, true, Some("06:30:00")),
        ("page.digest = null;", true, None),
        ("page.severities = false;", false, Some("08:00:00")),
    ] {
        let page = parse(&recommended(options).node_toml()).expect(options).page;
        let time = page.digest_time.map(|time| time.to_string());
        assert_eq!((page.has_severities, time.as_deref()), (has_severities, digest), "{options}");
    }
}

#[test]
fn a_destination_that_is_only_half_configured_is_still_refused() {
    for options in [r#"page.secrets.slack-url = "/run/secrets/slack";"#, r#"page.limit = "5s";"#] {
        let error = parse(&recommended(options).node_toml()).expect_err(options);
        assert!(error.contains("[page] needs a destination"), "{error}");
    }
}

#[test]
fn only_a_persona_that_just_reports_gets_the_shorter_tick_limit() {
    for (options, limit) in [
        ("brief = true;", "10m"),
        (r#"brief = true; permissions = "default";"#, "10m"),
        ("", "30m"),
        (r#"brief = true; prompt = "Fix the build.";"#, "30m"),
        (r#"brief = true; permissions = "full";"#, "30m"),
        (r#"brief = true; command = [ "claude" "--print" "Fix the build." ];"#, "30m"),
        (r#"brief = true; tickLimit = "1h";"#, "1h"),
    ] {
        let node = recommended(&format!(r#"personas.otto = {{ harness = "claude"; {options} }};"#));
        assert_eq!(node.0["settings"]["personas"]["otto"]["tick_limit"], json!(limit), "{options}");
    }
}
