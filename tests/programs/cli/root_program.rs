//! Tests `zeta-bft-root rung`, which runs one repair step, with a policy compiled by the real `zeta-bft`.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::path::PathBuf;
use std::process::{Command, Output};
use testkit::program;

fn root_program() -> String {
    Path::new(program()).with_file_name("zeta-bft-root").display().to_string()
}

struct Node(tempfile::TempDir);

impl Node {
    /// A node with a saved configuration and policy. Its only repair step prints `first`.
    fn new() -> Self {
        let node = Self(tempfile::tempdir().unwrap());
        assert!(node.run(program(), &["init", "--node", "test"]).status.success());
        fs::create_dir_all(node.at("etc/conf.d")).unwrap();
        node.configure("first");
        node.save();
        node
    }

    fn at(&self, path: &str) -> PathBuf {
        self.0.path().join(path)
    }

    fn run(&self, program: &str, args: &[&str]) -> Output {
        Command::new(program).args(args).env("ZETA_BFT_DIR", self.0.path()).output().unwrap()
    }

    fn configure(&self, word: &str) {
        let subject = "[subjects.tunnel]\nkind = 'unit'\nunit = 'tunnel.service'\n[[subjects.tunnel.ladder]]";
        let text = format!("{subject}\naction = 'run'\nargv = ['/bin/echo', '{word}']\nlimit = '1m'\n");
        fs::write(self.at("etc/conf.d/tunnel.toml"), text).unwrap();
    }

    fn save(&self) {
        let saved = self.run(program(), &["save-config"]);
        assert!(saved.status.success() && saved.stderr.is_empty(), "{saved:?}");
    }

    /// Runs the step, and returns its output or error.
    fn step(&self, program: &str) -> String {
        let output = self.run(program, &["rung", "tunnel-0"]);
        String::from_utf8(if output.status.success() { output.stdout } else { output.stderr }).unwrap()
    }
}

#[test]
fn after_a_config_edit_the_root_program_runs_no_step_if_it_cannot_recompile_the_policy() {
    let node = Node::new();
    // Copy the root program to a directory without `zeta-bft`, which it needs to compile the policy. Use `cp`, because
    // a write descriptor opened here could leak into another test's child process, and running the copy would then fail
    // with ETXTBSY.
    let alone = node.at("zeta-bft-root").display().to_string();
    assert!(node.run("cp", &[&root_program(), &alone]).status.success());
    node.configure("second");
    assert!(node.step(&alone).starts_with("error: cannot compile the policy: "), "{}", node.step(&alone));
    assert_eq!(node.step(&root_program()), "second\n");
}

#[test]
fn a_repair_step_uses_an_edited_config_even_if_the_compiled_policy_cannot_be_saved() {
    let node = Node::new();
    fs::remove_file(node.at("state/root-policy.json")).unwrap();
    fs::create_dir(node.at("state/root-policy.json")).unwrap();
    node.configure("second");
    assert!(node.run(program(), &["save-config"]).stderr.starts_with(b"warning: cannot write "));
    assert_eq!(node.step(&root_program()), "second\n");
}

#[test]
fn after_an_invalid_edit_a_step_uses_the_last_valid_configuration_or_none() {
    let node = Node::new();
    node.configure("second");
    fs::write(node.at("etc/conf.d/typo.toml"), "moed = 1").unwrap();
    assert_eq!(node.step(&root_program()), "first\n");
    node.save();
    fs::remove_file(node.at("state/last-valid-config.json")).unwrap();
    assert!(node.step(&root_program()).contains("typo.toml:1"), "{}", node.step(&root_program()));
}

#[test]
fn only_its_owner_can_read_a_steps_unmasked_output() {
    let node = Node::new();
    assert_eq!(node.step(&root_program()), "first\n");
    assert_eq!(fs::metadata(node.at("run/rung/tunnel-0")).unwrap().permissions().mode() & 0o777, 0o600);
}

#[test]
fn a_last_valid_configuration_of_16_mib_reaches_the_root_program_and_a_larger_one_is_not_saved() {
    let node = Node::new();
    let pad = |file: usize, bytes: usize| fs::write(node.at(&format!("etc/conf.d/{file}.toml")), "#".repeat(bytes));
    let saved_size = || fs::metadata(node.at("state/last-valid-config.json")).unwrap().len() as usize;
    (0..3).for_each(|file| pad(file, 4 << 20).unwrap());
    pad(3, 0).unwrap();
    node.save();

    let rest = (16 << 20) - saved_size();
    pad(3, rest).unwrap();
    node.save();
    assert_eq!(saved_size(), 16 << 20);

    // This word is one byte longer.
    node.configure("second");
    let refusal = String::from_utf8(node.run(program(), &["save-config"]).stderr).unwrap();
    assert!(refusal.contains("larger than 16777216 bytes"), "{refusal}");
    fs::write(node.at("etc/conf.d/typo.toml"), "moed = 1").unwrap();
    assert_eq!(node.step(&root_program()), "first\n");
}

#[test]
fn a_step_succeeds_even_if_its_output_cannot_be_saved() {
    let node = Node::new();
    let output = node.at("run/rung/tunnel-0");
    node.step(&root_program());
    assert_eq!(fs::read_to_string(&output).unwrap(), "first\n");

    // As on a full disk, the temporary file cannot be created.
    fs::create_dir(output.with_extension("new")).unwrap();
    assert_eq!(node.step(&root_program()), "first\n");
    assert!(!output.exists(), "the previous output is gone");
}

#[test]
fn a_step_that_fails_to_start_leaves_no_output_from_its_previous_run() {
    let node = Node::new();
    assert_eq!(node.step(&root_program()), "first\n");
    fs::write(node.at("etc/node.toml"), "this is no configuration").unwrap();
    fs::remove_file(node.at("state/last-valid-config.json")).unwrap();

    assert!(node.step(&root_program()).starts_with("error: "));
    assert!(!node.at("run/rung/tunnel-0").exists());
}

#[test]
fn a_steps_instance_name_cannot_be_a_file_path() {
    let node = Node::new();
    fs::create_dir_all(node.at("run/rung")).unwrap();
    for path in ["../../etc/node.toml", "..", ""] {
        assert_eq!(node.run(&root_program(), &["rung", path]).status.code(), Some(1), "{path}");
    }
    assert!(node.at("etc/node.toml").exists());
}
