//! Evaluates the flake's outputs, with a stub of nixpkgs in place of both its nixpkgs inputs. Nothing is built, and the
//! VM test is not booted.

use crate::configuration::settings;
use crate::nix::{evaluate_with_rust, node};
use testkit::repository;

/// The Rust version in nixos-25.11, which is too old to build zeta-bft.
const OLD_RUST: &str = "1.91.1";

/// A Nix module that imports the node configuration from the flake's VM test. The flake's inputs, `nixpkgs` and
/// `nixpkgs-rust`, are stubs. Only the second can build the package, and it names it
/// `from-flake`. That name shows the test that the package came from the flake.
const VM_NODE: &str = r#"{ lib, pkgs, ... }:
let
  input = packages: { inherit lib; legacyPackages.x86_64-linux = packages; };
  self = (import ./flake.nix).outputs {
    inherit self;
    nixpkgs = input { testers.runNixOSTest = test: test; };
    nixpkgs-rust = input {
      callPackage = file: args: pkgs.callPackage file args // { inherit (pkgs.writeText "from-flake" "") outPath; };
    };
  };
  test = self.checks.x86_64-linux.vm;
in
assert test.testScript != "";
{ imports = test.nodes.machine.imports ++ [ test.nodes.machine.specialisation.changed.configuration ]; }"#;

#[test]
fn the_vm_tests_node_gets_the_flakes_package() {
    let node = evaluate_with_rust(VM_NODE, OLD_RUST).unwrap_or_else(|error| panic!("{error}"));
    assert_eq!(node.failed(), [""; 0]);
    assert!(node.exec_start("zeta-otto").contains("-from-flake/bin/zeta-bft "));
    assert_eq!(node.environment("zeta-otto", "ADDED"), "later");
    assert_eq!(settings(&node.node_toml()).personas.len(), 3);
}

/// `vm-unstable` stays on `nixpkgs-rust`, because `nixpkgs` may follow a system of another release.
#[test]
fn each_released_check_runs_the_vm_test_on_its_input() {
    let module = r#"{ lib, ... }:
let
  systems = [ "x86_64-linux" "aarch64-linux" ];
  input = name: {
    inherit lib;
    legacyPackages = lib.genAttrs systems (system: { testers.runNixOSTest = test: [ name system test.testScript ]; });
  };
  self = (import ./flake.nix).outputs { inherit self; nixpkgs = input "nixpkgs"; nixpkgs-rust = input "nixpkgs-rust"; };
  script = (import ./tests/services/nixos/vm self.nixosModules.default).testScript;
  runs = system: check: name: self.checks.${system}.${check} == [ name system script ];
in
assert builtins.all (system: runs system "vm" "nixpkgs" && runs system "vm-unstable" "nixpkgs-rust") systems;
{ }"#;
    node(module);
}

#[test]
fn an_old_rust_without_the_flake_is_explained() {
    let error = evaluate_with_rust("{ zeta.bft.active = true; }", OLD_RUST).err().expect("the build would fail");
    let expected = format!("needs Rust {}, but this nixpkgs has {OLD_RUST}", env!("CARGO_PKG_RUST_VERSION"));
    assert!(error.contains(&expected), "{error}");
}

#[test]
fn the_manuals_examples_evaluate() {
    let manual = std::fs::read_to_string(repository().join("deploy/nixos/README.md")).unwrap();
    let examples: Vec<_> = manual.split("```nix\n").skip(1).filter_map(|rest| rest.split("```").next()).collect();
    let example = |word: &str| *examples.iter().find(|example| example.contains(word)).expect(word);
    let installed = node(example("k3s.enable"));
    assert_eq!(installed.0["warnings"], serde_json::json!([]));
    for (persona, package) in [("otto", "claude-code"), ("lior", "gemini-cli"), ("vera", "codex")] {
        let name = format!("zeta-{persona}");
        let in_login_shell = installed.0["users"][&name]["packages"][0].as_str().unwrap();
        assert!(in_login_shell.ends_with(package), "{in_login_shell}");
        assert!(installed.environment(&name, "PATH").starts_with(&format!("{in_login_shell}/bin:")), "{persona}");
    }
    assert_eq!(installed.environment("zeta-lior", "GEMINI_CLI_TRUST_WORKSPACE"), "true");
    let first = settings(&installed.node_toml());
    assert_eq!((first.personas.len(), first.k3s.len()), (3, 1));
    assert!(first.page.has_severities);
    assert_eq!(installed.0["settings"]["personas"]["otto"]["tick_limit"], "10m");
}
