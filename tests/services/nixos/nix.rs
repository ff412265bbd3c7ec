//! Evaluates the NixOS module with `nix-instantiate`.

use serde_json::Value;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use testkit::repository;

/// The Nix evaluator. Debian ships it in the package nix-bin.
const PROGRAM: &str = "nix-instantiate";

/// Runs `nix-instantiate` without reading any configuration or writing to the store.
fn instantiate(words: &[&str]) -> Result<String, String> {
    let private = tempfile::tempdir().unwrap();
    let mut command = Command::new(PROGRAM);
    command.args(words).current_dir(repository()).stdin(Stdio::null());
    for name in ["NIX_STATE_DIR", "NIX_LOG_DIR", "NIX_CONF_DIR", "NIX_LOCALSTATE_DIR", "HOME"] {
        command.env(name, private.path());
    }
    command.env_remove("NIX_PATH").env_remove("NIX_REMOTE");
    let output = command.output().expect("nix-instantiate is installed");
    let text = |bytes| String::from_utf8_lossy(bytes).into_owned();
    if output.status.success() { Ok(text(&output.stdout)) } else { Err(text(&output.stderr)) }
}

/// Checks that a file parses as Nix.
pub fn parse(file: &Path) -> Result<(), String> {
    instantiate(&["--parse", &file.display().to_string()]).map(drop)
}

/// Evaluates the module with this `configuration.nix`. The error is Nix's output.
pub fn evaluate(configuration: &str) -> Result<Node, String> {
    evaluate_with_rust(configuration, env!("CARGO_PKG_RUST_VERSION"))
}

/// Like [`evaluate`], with a nixpkgs that has this version of Rust.
pub fn evaluate_with_rust(configuration: &str, rust: &str) -> Result<Node, String> {
    let words = ["--eval", "--strict", "--json", "--store", "dummy://"];
    let stub = ["tests/services/nixos/stub.nix", "--arg", "user", configuration, "--argstr", "rust", rust];
    let json = instantiate(&[&words[..], &stub[..]].concat())?;
    Ok(Node(serde_json::from_str(&json).unwrap()))
}

/// Like [`evaluate`], but panics on an error, a failed assertion, or a store path that has lost its string context.
pub fn node(configuration: &str) -> Node {
    let node = evaluate(configuration).unwrap_or_else(|error| panic!("{configuration}\n{error}"));
    assert_eq!(node.failed(), [""; 0], "{configuration}");
    assert_eq!(strings(&node.0["withoutContext"]), [""; 0], "{configuration}");
    node
}

pub struct Node(pub Value);

impl Node {
    pub fn failed(&self) -> Vec<&str> {
        strings(&self.0["failed"])
    }

    /// The generated `node.toml`.
    pub fn node_toml(&self) -> String {
        toml::to_string(&self.0["settings"]).expect("every value of the module has a form in TOML: no null")
    }

    pub fn service(&self, name: &str) -> &Value {
        let service = &self.0["services"][name];
        assert!(service.is_object(), "there is no service {name}");
        service
    }

    pub fn services(&self) -> Vec<&str> {
        self.0["services"].as_object().unwrap().keys().map(String::as_str).collect()
    }

    /// The store path of a package that `stub.nix` lists.
    pub fn package(&self, name: &str) -> &str {
        self.0["pkgs"][name].as_str().unwrap()
    }

    pub fn exec_start(&self, service: &str) -> &str {
        self.service(service)["serviceConfig"]["ExecStart"].as_str().unwrap()
    }

    /// The hash by which the rollout tells whether a service is outdated.
    pub fn generation(&self, service: &str) -> &str {
        let drop_in = &self.0["dropIns"][format!("/lib/systemd/system/{service}.service.d/zeta-bft-generation.conf")];
        drop_in.as_str().expect(service).split_once("ZETA_BFT_GENERATION=").unwrap().1.trim()
    }

    /// The value of a variable in a service's environment.
    pub fn environment(&self, service: &str, name: &str) -> &str {
        let start = format!("{name}=");
        let words = strings(&self.service(service)["serviceConfig"]["Environment"]);
        words.into_iter().find_map(|word| word.strip_prefix(&start)).unwrap_or_else(|| panic!("no {name}"))
    }
}

pub fn strings(list: &Value) -> Vec<&str> {
    list.as_array().unwrap().iter().map(|text| text.as_str().unwrap()).collect()
}

/// Every nix file of the checkout.
pub fn nix_files() -> Vec<PathBuf> {
    let directories = ["", "deploy/nixos", "deploy/nixos/examples", "tests/services/nixos", "tests/services/nixos/vm"]
        .map(|directory| repository().join(directory));
    let entries = directories.iter().flat_map(|directory| std::fs::read_dir(directory).unwrap());
    let files: Vec<_> = entries.map(|entry| entry.unwrap().path()).collect();
    files.into_iter().filter(|path| path.extension().is_some_and(|extension| extension == "nix")).collect()
}
