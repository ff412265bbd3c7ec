//! Tests the module's defaults for pages and ladders.

use crate::nix::{Node, evaluate, node};
use std::path::Path;
use std::process::Command;
use zeta_bft_host::paths::Paths;

fn active(options: &str) -> Node {
    node(&format!("{{ zeta.bft = {{ active = true; {options} }}; }}"))
}

fn parse(node_toml: &str) -> Result<zeta_bft_config::Settings, String> {
    let parsed = zeta_bft_config::parse(node_toml, "node.toml", &Paths::below(Path::new("/nowhere")));
    parsed.map_err(|error| error.to_string())
}

/// Compares all settings after parsing, so a key that `init` gains fails this test until the module has it too.
#[test]
fn the_manuals_first_node_has_the_settings_of_inits_file() {
    let directory = tempfile::tempdir().unwrap();
    let mut init = Command::new(testkit::program());
    let output = init.arg("--dir").arg(directory.path()).args(["init", "--node", "nixos"]).output().unwrap();
    assert!(output.status.success(), "{output:?}");
    let written = std::fs::read_to_string(Paths::below(directory.path()).node_toml()).unwrap();

    // The personas of the manual's first configuration.
    let module = active(
        r#"personas = builtins.mapAttrs (_: harness: { inherit harness; brief = true; quietInterval = "1h"; tickLimit = "10m"; })
             { otto = "claude"; lior = "gemini"; vera = "codex"; };"#,
    );

    let [of_init, of_module] = [written, module.node_toml()].map(|text| format!("{:#?}", parse(&text).unwrap()));
    let difference = of_init.lines().zip(of_module.lines()).find(|(left, right)| left != right);
    assert_eq!(difference, None, "the first line that differs between `init` and the module");
}

#[test]
fn severities_and_the_digest_need_no_page_destination_and_yield_to_the_operators_values() {
    for (options, has_severities, digest) in [
        ("", true, Some("08:00:00")),
        ("page = null;", true, Some("08:00:00")),
        (r#"page.slack = "secret";"#, true, Some("08:00:00")),
        (r#"page = { slack = "secret"; digest = "06:30"; };"#, true, Some("06:30:00")),
        ("page.digest = null;", true, None),
        (r#"page.digest = "off";"#, true, None),
        ("page.severities = false;", false, Some("08:00:00")),
    ] {
        let page = parse(&active(options).node_toml()).expect(options).page;
        let time = page.digest_time.map(|time| time.to_string());
        assert_eq!((page.has_severities, time.as_deref()), (has_severities, digest), "{options}");
    }
}

#[test]
fn the_removed_option_recommended_names_what_changes() {
    let node = evaluate("{ zeta.bft = { active = true; recommended = true; }; }").unwrap();
    let failed = node.failed();
    assert!(failed.iter().any(|message| message.contains("tickLimit returns to 30m")), "{failed:?}");
}

#[test]
fn a_destination_that_is_only_half_configured_is_still_refused() {
    for options in [r#"page.secrets.slack-url = "/run/secrets/slack";"#, r#"page.limit = "5s";"#] {
        let error = parse(&active(options).node_toml()).expect_err(options);
        assert!(error.contains("[page] needs a destination"), "{error}");
    }
}
