//! Tests what the Nix package installs beside the programs.

use crate::nix::{node, strings};
use std::process::Command;
use testkit::repository;
use zeta_bft_settings::manual;

#[test]
fn the_package_installs_the_manual_the_man_page_and_completions() {
    let node = node("{ zeta.bft.active = true; }");
    let out = tempfile::tempdir().unwrap();
    std::fs::create_dir(out.path().join("bin")).unwrap();
    std::os::unix::fs::symlink(testkit::program(), out.path().join("bin/zeta-bft")).unwrap();

    let mut install = Command::new("bash");
    install.args(["-euc", node.0["package"]["postInstall"].as_str().unwrap()]);
    let output = install.env("out", out.path()).current_dir(repository()).output().unwrap();
    assert!(output.status.success(), "{output:?}");

    // NixOS's system profile has the package's directories that `pathsToLink` lists.
    let hinted = manual::NIXOS_DIRECTORY.strip_prefix("/run/current-system/sw").unwrap();
    assert!(strings(&node.0["pathsToLink"]).contains(&hinted), "{}", node.0["pathsToLink"]);

    for (file, text) in [
        (format!("{hinted}/docs/paging.md").as_str(), "## Severities"),
        (format!("{hinted}/deploy/nixos/examples/from-shell-loops.nix").as_str(), "zeta.bft"),
        ("/share/man/man1/zeta-bft.1", ".SH \"DOCTOR\""),
        ("/share/bash-completion/completions/zeta-bft", "complete -F"),
        ("/share/zsh/site-functions/_zeta-bft", "#compdef zeta-bft"),
        ("/share/fish/vendor_completions.d/zeta-bft.fish", "complete -c zeta-bft"),
    ] {
        assert!(std::fs::read_to_string(out.path().join(&file[1..])).expect(file).contains(text), "{file}");
    }
}

#[test]
fn the_flake_has_a_package_for_each_system_of_meta_platforms() {
    node(
        r#"{ config, lib, ... }:
let
  self = (import ./flake.nix).outputs { inherit self; nixpkgs = { inherit lib; }; nixpkgs-rust = { }; };
in
{
  assertions = [{
    assertion = builtins.attrNames self.packages == builtins.sort builtins.lessThan config.zeta.bft.package.build.meta.platforms;
    message = "the systems differ";
  }];
}"#,
    );
}
