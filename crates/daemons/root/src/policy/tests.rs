use super::*;
use crate::executor::Executor;
use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use zeta_bft_host::clock;
use zeta_bft_host::paths::{Paths, last_valid_config_path, root_policy_path};
use zeta_bft_host::systemd::request::ActionRequest;
use zeta_bft_host::systemd::{BackendError, SystemdClient};
use zeta_bft_policy::action::{Action, Consent};
use zeta_bft_policy::evidence::FaultClass;
use zeta_bft_policy::steps::StepId;
use zeta_bft_policy::types::{Digest, Incarnation};

/// A fake policy compiler. Its policy has one step, which prints the text of `node.toml`.
fn compile(paths: &Paths) -> io::Result<CompiledPolicy> {
    let inputs = fingerprint(paths);
    let text = fs::read_to_string(paths.node_toml())?;
    let action = Action::Run { argv: vec!["/bin/echo".into(), text.clone()], limit: Duration::from_secs(60) };
    let subject = Subject {
        name: SubjectName::new("tunnel").unwrap(),
        kind: RootSubjectKind::Other,
        unit: "tunnel.service".into(),
        uid: None,
        exit_zero: ExitZero::Fault,
        k3s_data: "/nonexistent".into(),
        ladder: vec![RungPolicy { action, consent: Consent::Quorum }],
    };
    let policy = RootPolicy {
        digest: Digest::sha256(text.as_bytes()).to_string(),
        acts: true,
        subjects: vec![subject],
        runbooks: Vec::new(),
    };
    Ok(CompiledPolicy { version: VERSION, inputs, forbids_repairs: text == "observe", policy: Ok(policy) })
}

fn no_compiler(_: &Paths) -> io::Result<CompiledPolicy> {
    Err(io::Error::other("no compiler"))
}

fn chmod(path: &Path, mode: u32) {
    fs::set_permissions(path, Permissions::from_mode(mode)).unwrap();
}

fn save(paths: &Paths, compiled: &CompiledPolicy) {
    fs::write(root_policy_path(paths), serde_json::to_vec(compiled).unwrap()).unwrap();
    chmod(&root_policy_path(paths), 0o600);
}

/// A temporary node directory with a `node.toml` that contains the text `old`, and a saved policy compiled from it.
fn node() -> (tempfile::TempDir, Paths) {
    let dir = tempfile::tempdir().unwrap();
    let paths = Paths::below(dir.path());
    for directory in [&paths.conf_d(), paths.state()] {
        fs::create_dir_all(directory).unwrap();
        chmod(directory, 0o755);
    }
    fs::write(paths.node_toml(), "old").unwrap();
    chmod(&paths.node_toml(), 0o644);
    save(&paths, &compile(&paths).unwrap());
    (dir, paths)
}

fn request(text: &str) -> ActionRequest {
    let subject = SubjectName::new("tunnel").unwrap();
    let policy = Digest::sha256(text.as_bytes());
    let run = Incarnation::default();
    let class = FaultClass::Crash;
    ActionRequest { subject, step: StepId::Ladder(0), run, class, policy, ordered_at: clock::now() }
}

#[test]
fn an_up_to_date_saved_policy_is_used_without_compiling_the_configuration() {
    let (_dir, paths) = node();
    assert!(is_saved(&paths));
    assert_eq!(PolicyStore::new(paths.clone(), no_compiler).current().unwrap(), compile(&paths).unwrap());
}

#[test]
fn any_change_to_a_configuration_file_makes_the_saved_policy_stale() {
    let changes: [fn(&Paths); 8] = [
        |paths| fs::write(paths.node_toml(), "new").unwrap(),
        |paths| fs::remove_file(paths.node_toml()).unwrap(),
        |paths| chmod(&paths.node_toml(), 0o600),
        |paths| chmod(&paths.conf_d(), 0o777),
        |paths| chmod(paths.config(), 0o711),
        |paths| fs::write(paths.conf_d().join("more.toml"), "").unwrap(),
        |paths| fs::write(paths.roster(), "").unwrap(),
        |paths| fs::write(last_valid_config_path(paths), "").unwrap(),
    ];
    for (number, change) in changes.into_iter().enumerate() {
        let (_dir, paths) = node();
        let store = PolicyStore::new(paths.clone(), no_compiler);
        store.current().unwrap();
        change(&paths);
        assert!(store.current().is_err() && !is_saved(&paths), "change {number}");
    }
}

#[test]
fn a_saved_policy_that_is_writable_damaged_or_of_another_version_is_ignored() {
    let changes: [fn(&Paths); 4] = [
        |paths| chmod(&root_policy_path(paths), 0o660),
        |paths| chmod(paths.state(), 0o777),
        |paths| fs::write(root_policy_path(paths), "{").unwrap(),
        |paths| save(paths, &CompiledPolicy { version: VERSION + 1, ..compile(paths).unwrap() }),
    ];
    for (number, change) in changes.into_iter().enumerate() {
        let (_dir, paths) = node();
        change(&paths);
        assert!(PolicyStore::new(paths, no_compiler).current().is_err(), "change {number}");
    }
}

#[test]
fn a_policy_is_refused_if_the_files_changed_while_it_was_compiled() {
    let (_dir, paths) = node();
    let store = PolicyStore::new(paths, |paths| {
        let compiled = compile(paths);
        fs::write(paths.node_toml(), fs::read_to_string(paths.node_toml())? + "+")?;
        compiled
    });
    assert!(store.recompile().unwrap_err().to_string().contains("stale"));
}

#[test]
fn a_step_never_runs_the_command_of_a_stale_policy() {
    let (_dir, paths) = node();
    let run = |compile| crate::program::run_step(&PolicyStore::new(paths.clone(), compile), "tunnel-0", false);
    let output = || fs::read_to_string(paths.rung_output("tunnel-0")).ok();
    // Alter the saved policy but keep its fingerprint valid. The step must compile a new policy and ignore the saved
    // one.
    let saved = fs::read_to_string(root_policy_path(&paths)).unwrap();
    assert!(saved.contains("\"old\""));
    fs::write(root_policy_path(&paths), saved.replace("\"old\"", "\"wrong\"")).unwrap();
    run(compile).unwrap();
    assert_eq!(output().as_deref(), Some("old\n"));
    fs::write(paths.node_toml(), "new").unwrap();
    assert!(run(no_compiler).unwrap_err().message.contains("no compiler"));
    assert_eq!(output(), None);
    run(compile).unwrap();
    assert_eq!(output().as_deref(), Some("new\n"));
}

#[tokio::test]
async fn the_executor_refuses_requests_while_its_policy_is_stale() {
    let (_dir, paths) = node();
    let policy = compile(&paths).unwrap().policy.unwrap();
    let executor =
        |compile| Executor::new(policy.clone(), PolicyStore::new(paths.clone(), compile), SystemdClient::default());
    let refusal = async |compile| executor(compile).perform(&request("old"), async { panic!("it began") }).await;

    fs::write(paths.node_toml(), "observe").unwrap();
    let stale = refusal(no_compiler).await;
    assert!(matches!(&stale, Err(BackendError::NotAsked(why)) if why.contains("no compiler")), "{stale:?}");
    let observing = refusal(compile).await;
    assert!(matches!(&observing, Err(BackendError::Untouched(why)) if why.contains("observe")), "{observing:?}");
}

#[tokio::test]
async fn the_executor_counts_as_outdated_only_if_a_request_uses_the_newer_configuration_on_disk() {
    let (_dir, paths) = node();
    let policy = compile(&paths).unwrap().policy.unwrap();
    let executor = Executor::new(policy, PolicyStore::new(paths.clone(), compile), SystemdClient::default());
    fs::write(paths.node_toml(), "new").unwrap();
    for (text, outdated) in [("old", false), ("new", true), ("other", false)] {
        assert_eq!(executor.is_outdated(&request(text)).await, outdated, "{text}");
    }
}

#[test]
fn a_step_is_not_started_after_the_configuration_changed() {
    let (_dir, paths) = node();
    let unchanged = |compiled| crate::executor::act::check_policy_unchanged(compiled, &request("old"));
    let old = compile(&paths).unwrap();
    unchanged(old.clone()).unwrap();
    fs::write(paths.node_toml(), "new").unwrap();
    for other in [compile(&paths).unwrap(), CompiledPolicy { policy: Err("invalid".into()), ..old }] {
        assert!(matches!(unchanged(other), Err(BackendError::NotAsked(_))));
    }
}
