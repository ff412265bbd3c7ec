//! Tests bad configurations, keys, rosters and journals, as well as ports and sockets that are in use. A refused
//! command must give a clear error and change no persistent file.

mod probes;
mod sizes;

use rustix::process::Signal;
use std::collections::BTreeMap;
use std::io::{BufRead as _, Read as _, Seek as _, SeekFrom, Write as _};
use std::os::unix::fs::PermissionsExt as _;
use std::os::unix::net::UnixListener;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};
use std::time::Duration;
use testkit::process::kill;
use zeta_bft_config::roster;
use zeta_bft_core::protocol::roster::RosterStatement;
use zeta_bft_core::protocol::statement::{Codec, Envelope};
use zeta_bft_core::protocol::types::{PersonaId, PublicKey};
use zeta_bft_core::wire::{Proto, encode_envelope};
use zeta_bft_host::clock;
use zeta_bft_host::paths::Paths;
use zeta_bft_net::keys;

const LIMIT: Duration = Duration::from_secs(30);
const PAUSE: Duration = Duration::from_millis(20);

const NODE: &str = r#"cluster = "test"
node = "test"
mode = "act"
f = 1
q = 2

[personas.otto]
vendor = "anthropic"
command = ["echo", "done"]

[personas.lior]
vendor = "google-gemini"
command = ["echo", "done"]

[personas.vera]
vendor = "openai"
command = ["echo", "done"]

[metrics]
warden = "127.0.0.1:0"
agents = "127.0.0.1:0"
wrappers = "127.0.0.1:0"
"#;

struct TestDir {
    dir: tempfile::TempDir,
    paths: Paths,
}

impl TestDir {
    /// A directory with only `node.toml`.
    fn configured(node_toml: &str) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let paths = Paths::below(dir.path());
        std::fs::create_dir_all(paths.config()).unwrap();
        std::fs::write(paths.node_toml(), node_toml).unwrap();
        Self { dir, paths }
    }

    /// A directory after `init`.
    fn ready() -> Self {
        let directory = Self::configured(NODE);
        let output = directory.run(&["init"]);
        assert!(output.status.success(), "{}", text(&output));
        directory
    }

    fn change_config(&self, from: &str, to: &str) {
        let before = std::fs::read_to_string(self.paths.node_toml()).unwrap();
        assert!(before.contains(from), "{before}");
        std::fs::write(self.paths.node_toml(), before.replacen(from, to, 1)).unwrap();
    }

    fn command(&self, words: &[&str]) -> Command {
        let mut command = Command::new(testkit::program());
        command.arg("--dir").arg(self.dir.path()).args(words).stdin(Stdio::null());
        command.env_remove("ZETA_BFT_DIR").env_remove("NOTIFY_SOCKET").env("RUST_LOG", "warn");
        command
    }

    fn run(&self, words: &[&str]) -> Output {
        self.command(words).output().unwrap()
    }

    /// Runs a command that must fail without changing a persistent file, and returns its output.
    fn refused(&self, words: &[&str]) -> String {
        let before = self.files();
        let output = self.run(words);
        let said = text(&output);
        assert_eq!(output.status.code(), Some(1), "{words:?}: {said}");
        assert!(!said.contains("panicked"), "{said}");
        assert!(said.contains("error: "), "{said}");
        assert_eq!(self.files(), before, "{words:?} changed files");
        said
    }

    /// The contents of all persistent files: configuration, keys, roster and journal.
    fn files(&self) -> BTreeMap<PathBuf, Vec<u8>> {
        // A running warden records each subject's start.
        let is_being_written =
            |path: &Path| path.to_string_lossy().contains("outages.json") && self.paths.warden_socket().exists();
        let mut found = BTreeMap::new();
        let mut directories = vec![self.paths.config().to_owned(), self.paths.state().to_owned()];
        while let Some(directory) = directories.pop() {
            for entry in std::fs::read_dir(directory).into_iter().flatten() {
                let path = entry.unwrap().path();
                if path.is_dir() {
                    directories.push(path);
                } else if path.extension().is_none_or(|kind| kind != "lock") && !is_being_written(&path) {
                    // Read only regular files below 1 GiB, because some tests replace a file with a pipe, a device or a
                    // huge sparse file.
                    let is_readable = path.metadata().is_ok_and(|meta| meta.is_file() && meta.len() < 1 << 30);
                    found.insert(path.clone(), if is_readable { std::fs::read(&path).unwrap() } else { Vec::new() });
                }
            }
        }
        found
    }

    fn up(&self) -> Up {
        let mut child = self.command(&["up"]).stdout(Stdio::piped()).stderr(Stdio::null()).spawn().unwrap();
        let lines = std::io::BufReader::new(child.stdout.take().expect("it was asked for")).lines();
        Up { child, lines }
    }

    /// The exit code and JSON output of `quorum`. `None` if the command printed no JSON.
    fn quorum(&self) -> Option<(Option<i32>, serde_json::Value)> {
        let output = self.run(&["quorum", "--json"]);
        let view = serde_json::from_slice(&output.stdout).ok()?;
        Some((output.status.code(), view))
    }

    /// Applies an invalid `change` to the roster, and signs it with the operator's key.
    fn sign_roster(&self, change: impl FnOnce(&mut RosterStatement)) {
        let key = keys::load(&self.paths.operator_key()).unwrap();
        let envelope = roster::read_envelope(&self.paths.roster()).unwrap();
        let mut statement = Codec::<RosterStatement>::decode(&Proto, &envelope.payload).unwrap();
        change(&mut statement);
        let signed = Envelope::seal(&statement, &key, &Proto);
        std::fs::write(self.paths.roster(), encode_envelope(&signed)).unwrap();
    }
}

fn text(output: &Output) -> String {
    String::from_utf8_lossy(&output.stdout).into_owned() + &String::from_utf8_lossy(&output.stderr)
}

/// A running `up`, which is stopped on drop.
struct Up {
    child: Child,
    lines: std::io::Lines<std::io::BufReader<std::process::ChildStdout>>,
}

impl Up {
    fn until_ready(&mut self) -> String {
        let ready = |line: &String| line.starts_with("ready:");
        self.lines.by_ref().map_while(Result::ok).find(ready).expect("it says that it is ready")
    }

    fn stop(&mut self) {
        kill(self.child.id(), Signal::TERM);
        until("it stops", || matches!(self.child.try_wait(), Ok(Some(_))));
    }
}

impl Drop for Up {
    fn drop(&mut self) {
        if matches!(self.child.try_wait(), Ok(None)) {
            kill(self.child.id(), Signal::TERM);
            let end = clock::now() + LIMIT;
            while clock::now() < end && matches!(self.child.try_wait(), Ok(None)) {
                std::thread::sleep(PAUSE);
            }
        }
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

fn until(what: &str, mut holds: impl FnMut() -> bool) {
    let end = clock::now() + LIMIT;
    while !holds() {
        assert!(clock::now() < end, "it never came to this: {what}");
        std::thread::sleep(PAUSE);
    }
}

#[track_caller]
fn assert_contains(said: &str, parts: &[&str]) {
    for part in parts {
        assert!(said.contains(part), "`{part}` is missing in:\n{said}");
    }
}

#[test]
fn a_config_typo_is_shown_with_its_position_and_a_suggestion() {
    let directory = TestDir::ready();
    directory.change_config("vendor = \"openai\"", "vendr = \"openai\"");
    for words in [&["check-config"][..], &["up"], &["warden"], &["agent", "--persona", "otto"]] {
        let said = directory.refused(words);
        assert_contains(
            &said,
            &["node.toml:16:1: unknown field `vendr`\n  16 | vendr = \"openai\"\n     | ^^^^^ did you mean `vendor`?"],
        );
    }
}

#[test]
fn an_f_that_is_too_high_is_refused_with_the_required_vendor_count() {
    let directory = TestDir::configured(&NODE.replace("f = 1\nq = 2", "f = 2\nq = 3"));
    for words in [["check-config"], ["init"], ["up"]] {
        let said = directory.refused(&words);
        assert_contains(
            &said,
            &["node.toml:4:5: f = 2 needs at least 5 distinct vendors, but there are 3", "4 | f = 2"],
        );
    }
    assert!(
        !directory.paths.roster().exists() && !directory.paths.journal().exists() && !directory.paths.keys().exists()
    );
}

#[test]
fn an_unknown_persona_is_refused_with_the_configured_names() {
    let directory = TestDir::ready();
    assert_contains(
        &directory.refused(&["wrap", "--persona", "oto"]),
        &["persona `oto` is not configured", "lior, otto, vera"],
    );
    assert_contains(&directory.refused(&["agent", "--persona", "oto"]), &["oto"]);
}

#[test]
fn a_directory_too_long_for_a_socket_path_is_refused_with_a_hint() {
    let directory = TestDir::ready();
    let deep = directory.dir.path().join("x".repeat(100));
    let mut command = Command::new(testkit::program());
    let output = command.arg("--dir").arg(&deep).arg("up").env_remove("ZETA_BFT_DIR").output().unwrap();
    let said = text(&output);
    assert_eq!(output.status.code(), Some(1), "{said}");
    assert!(!deep.exists(), "nothing was made there");
    assert_contains(&said, &["error: socket path ", "too long for a Unix socket", "hint: choose a shorter --dir"]);
}

#[test]
fn a_huge_file_a_pipe_or_a_device_in_place_of_any_input_is_refused() {
    let directory = TestDir::ready();
    std::fs::create_dir_all(directory.paths.conf_d()).unwrap();
    let fragment = directory.paths.conf_d().join("x.toml");
    let offsets = directory.paths.config().join("port-offsets.toml");
    for empty in [&fragment, &offsets] {
        std::fs::write(empty, "").unwrap();
    }

    let paths = &directory.paths;
    for (path, limit) in [
        (paths.node_toml(), 4 << 20),
        (fragment, 4 << 20),
        (offsets, 4 << 20),
        (paths.roster(), 128 << 10),
        (paths.warden_key(), 4096),
    ] {
        let name = path.to_str().unwrap();
        let saved = directory.dir.path().join("saved");
        let refused_with = |reason: &str| {
            for words in [["check-config"], ["up"], ["warden"]] {
                assert_contains(&directory.refused(&words), &[name, reason]);
            }
            std::fs::remove_file(&path).unwrap();
        };

        std::fs::rename(&path, &saved).unwrap();
        std::fs::copy(&saved, &path).unwrap();
        std::fs::File::options().write(true).open(&path).unwrap().set_len(3 << 30).unwrap();
        refused_with(&format!("larger than the limit of {limit} bytes"));

        assert!(Command::new("mkfifo").arg(&path).status().unwrap().success());
        refused_with("not a regular file");

        std::os::unix::fs::symlink("/dev/zero", &path).unwrap();
        refused_with("not a regular file");

        std::fs::rename(&saved, &path).unwrap();
    }
}

/// Puts a huge file, a pipe and a device at `path` in turn. The command must refuse each, and name the file and the
/// reason.
fn refuses_unbounded_files(directory: &TestDir, path: &Path, words: &[&str], limit: u64) {
    let refused_with = |reason: &str| {
        let output = directory.run(words);
        assert!(!output.status.success(), "{words:?}: {}", text(&output));
        assert_contains(&text(&output), &[path.file_name().unwrap().to_str().unwrap(), reason]);
        std::fs::remove_file(path).unwrap();
    };
    std::fs::create_dir_all(path.parent().unwrap()).unwrap();
    std::fs::File::create(path).unwrap().set_len(limit).unwrap();
    assert!(!text(&directory.run(words)).contains("larger than the limit"), "{words:?}");
    for size in [limit + 1, 3 << 30] {
        std::fs::File::create(path).unwrap().set_len(size).unwrap();
        refused_with(&format!("larger than the limit of {limit} bytes"));
    }
    assert!(Command::new("mkfifo").arg(path).status().unwrap().success());
    refused_with(if words[0] == "verify" { "nothing was written" } else { "not a regular file" });
    std::os::unix::fs::symlink("/dev/zero", path).unwrap();
    refused_with("not a regular file");
}

#[test]
fn verify_apply_and_fleet_enroll_refuse_huge_or_endless_input_files() {
    let directory = TestDir::ready();
    let given = directory.dir.path().join("given");
    let roster = directory.paths.roster();
    let name = given.to_str().unwrap();
    let journal = directory.paths.journal();
    refuses_unbounded_files(&directory, &given, &["verify", "--roster", name, journal.to_str().unwrap()], 128 * 1024);
    let pending = directory.paths.keys().join("pending-change.json");
    refuses_unbounded_files(&directory, &pending, &["apply"], 64 << 20);

    let nodes = directory.paths.config().join("fleet/nodes");
    let key = keys::generate().public().to_string();
    std::fs::write(directory.paths.node_toml(), format!("{NODE}[fleet]\nendpoints = [\"http://127.0.0.1:1\"]\n"))
        .unwrap();
    refuses_unbounded_files(&directory, &nodes, &["fleet", "enroll", "other", &key], 1 << 20);

    assert!(Command::new("mkfifo").arg(&given).status().unwrap().success());
    for (file, reason) in [(name, "empty"), ("/dev/zero", "not a regular file")] {
        let output = directory.run(&["verify", "--roster", roster.to_str().unwrap(), file]);
        assert!(!output.status.success());
        assert_contains(&text(&output), &[reason]);
    }
}

#[test]
fn a_config_can_be_read_from_a_pipe_unless_the_pipe_is_endless_or_has_no_writer() {
    let directory = TestDir::ready();
    let fifo = directory.dir.path().join("fifo");
    assert!(Command::new("mkfifo").arg(&fifo).status().unwrap().success());
    for (file, reason) in [(fifo.to_str().unwrap(), "nothing was written"), ("/dev/zero", "not a regular file")] {
        assert_contains(&directory.refused(&["check-config", file]), &[reason]);
        assert_contains(&directory.refused(&["up", "--config", file]), &[reason]);
    }
    for (writer, expected) in [("cat etc/node.toml", "OK: node"), ("yes", "larger than the limit")] {
        let mut shell = Command::new("sh");
        shell.args(["-c", &format!("{writer} | \"$0\" --dir . check-config /dev/stdin"), testkit::program()]);
        assert_contains(&text(&shell.current_dir(directory.paths.dir().unwrap()).output().unwrap()), &[expected]);
    }
}

#[test]
fn two_personas_with_one_key_are_refused_by_name() {
    let directory = TestDir::configured(NODE);
    std::fs::create_dir_all(directory.paths.keys()).unwrap();
    let file = directory.paths.persona_key(&PersonaId::new("otto").unwrap());
    assert!(directory.run(&["keygen", file.to_str().unwrap()]).status.success());
    std::fs::copy(&file, directory.paths.persona_key(&PersonaId::new("lior").unwrap())).unwrap();
    let output = directory.run(&["init"]);
    let said = text(&output);
    assert_eq!(output.status.code(), Some(1), "{said}");
    assert_contains(&said, &["error: invalid roster: lior and otto share a key; each needs its own"]);
    assert!(!said.contains("because:"), "it says so once: {said}");
    assert!(!directory.paths.roster().exists(), "nothing was signed");

    // Sign a roster with a duplicate key anyway. Every command that reads this roster must refuse it.
    let directory = TestDir::ready();
    directory.sign_roster(|roster| roster.members[0].key = roster.members[1].key);
    for words in [["check-config"], ["up"], ["warden"]] {
        assert_contains(&directory.refused(&words), &["share a key"]);
    }
}

/// An operator who has lost the journal runs `init` again to create a new warden key. That must work even if the CA's
/// key is stored offline.
#[test]
fn init_works_again_without_the_ca_key_and_reports_a_mismatched_certificate() {
    let directory = TestDir::configured(&format!("{NODE}\n[tcp.otto]\nlisten = \"127.0.0.1:9484\"\n"));
    assert!(directory.run(&["init"]).status.success());
    std::fs::remove_file(directory.paths.ca_key()).unwrap();
    let again = |key: PathBuf| {
        for path in [directory.paths.roster(), directory.paths.journal(), key] {
            std::fs::remove_file(path).unwrap();
        }
        directory.run(&["init"])
    };
    let output = again(directory.paths.warden_key());
    assert!(output.status.success(), "{}", text(&output));

    let output = again(directory.paths.persona_key(&PersonaId::new("vera").unwrap()));
    let said = text(&output);
    assert_eq!(output.status.code(), Some(1), "{said}");
    assert_contains(
        &said,
        &["error: certificate ", "vera.crt does not match its owner's key", "hint: `zeta-bft certify --ca-key FILE`"],
    );
    assert!(directory.paths.roster().exists() && said.contains("next:"), "the rest is done: {said}");
}

#[test]
fn a_weak_key_in_a_roster_is_refused_by_name() {
    let directory = TestDir::ready();
    // Use the curve's neutral element as a key. Anyone can forge signatures for this key.
    let weak = PublicKey(std::array::from_fn(|at| u8::from(at == 0)));
    directory.sign_roster(|roster| roster.members[0].key = weak);
    for words in [["check-config"], ["up"], ["warden"]] {
        assert_contains(&directory.refused(&words), &["error: invalid roster: ", "lior", "weak"]);
    }
}

#[test]
fn a_key_file_that_others_can_read_is_refused_with_its_mode_and_the_remedy() {
    let directory = TestDir::ready();
    let file = directory.paths.persona_key(&PersonaId::new("lior").unwrap());
    std::fs::set_permissions(&file, std::fs::Permissions::from_mode(0o644)).unwrap();
    let wanted = format!(
        "other users can access key file {0} (mode 0644): if only its owner needs it, run `chmod 600 {0}`",
        file.display()
    );
    for words in [&["check-config"][..], &["up"], &["agent", "--persona", "lior"]] {
        let said = directory.refused(words);
        assert_contains(&said, &[&format!("error: {wanted}")]);
        assert!(!said.contains("exited with status"), "nothing was started for it: {said}");
    }
}

#[test]
fn a_persona_missing_from_the_roster_is_refused_by_name() {
    let directory = TestDir::ready();
    directory.change_config(
        "[metrics]",
        "[personas.alexa]\nvendor = \"alibaba-qwen\"\ncommand = [\"echo\", \"done\"]\n\n[metrics]",
    );
    for words in [["check-config"], ["up"], ["warden"]] {
        assert_contains(
            &directory.refused(&words),
            &["persona alexa is in node.toml but not in the roster: sign a new roster"],
        );
    }
}

#[test]
fn a_malformed_or_tampered_roster_is_refused() {
    let directory = TestDir::ready();
    let good = std::fs::read(directory.paths.roster()).unwrap();
    std::fs::write(directory.paths.roster(), "members = [\"otto\"]\n").unwrap();
    for words in [["check-config"], ["up"], ["warden"]] {
        assert_contains(&directory.refused(&words), &["etc/roster is not a valid roster: malformed message"]);
    }
    let at = good.windows(6).position(|bytes| bytes == b"openai").unwrap();
    let mut changed = good;
    changed[at] ^= 1;
    std::fs::write(directory.paths.roster(), changed).unwrap();
    for words in [["check-config"], ["up"], ["warden"]] {
        assert_contains(&directory.refused(&words), &["the roster was changed after it was signed"]);
    }
}

#[test]
fn a_lost_journal_is_not_replaced_by_an_empty_one() {
    let directory = TestDir::ready();
    std::fs::remove_file(directory.paths.journal()).unwrap();
    for words in [["up"], ["warden"]] {
        let said = directory.refused(&words);
        assert_contains(&said, &["error: the journal ", "state/warden/warden.journal is missing", "restore it"]);
    }
    assert!(!directory.paths.journal().exists());
}

#[test]
fn a_damaged_journal_pauses_repairs_with_advice_and_is_not_modified() {
    let directory = TestDir::ready();
    for _ in 0..2 {
        let mut up = directory.up();
        up.until_ready();
        up.stop();
    }
    let mut file = std::fs::OpenOptions::new().write(true).open(directory.paths.journal()).unwrap();
    // Damage the first record. Valid records then follow it, so the damage cannot be mistaken for a torn final write.
    file.seek(SeekFrom::Start(64)).unwrap();
    file.write_all(&[0xff; 4]).unwrap();
    drop(file);
    let damaged = std::fs::read(directory.paths.journal()).unwrap();

    let mut up = directory.up();
    let otto = |view: &serde_json::Value| {
        let subjects = view["subjects"].as_array().unwrap();
        subjects.iter().find(|subject| subject["name"] == "otto").unwrap().clone()
    };
    let held = |view: &serde_json::Value| {
        let subjects = view["subjects"].as_array().unwrap();
        view["verified"] == true && subjects.iter().all(|subject| subject["held_by"] == "journal")
    };
    until("all is held, and otto runs", || {
        directory.quorum().is_some_and(|(_, view)| held(&view) && otto(&view)["pid"].is_number())
    });
    let (code, view) = directory.quorum().unwrap();
    assert!(matches!(code, Some(1 | 2)), "{code:?}");
    assert_contains(&view["notes"].to_string(), &["the journal is damaged", "at byte ", "restore"]);
    let pid = otto(&view)["pid"].as_u64().unwrap();
    kill(u32::try_from(pid).unwrap(), Signal::KILL);
    until("otto is dead", || otto(&directory.quorum().unwrap().1)["pid"].is_null());
    let end = clock::now() + Duration::from_secs(3);
    while clock::now() < end {
        assert!(otto(&directory.quorum().unwrap().1)["pid"].is_null(), "nothing acts");
        std::thread::sleep(PAUSE * 5);
    }
    let order = directory.run(&["hold", "otto", "--reason", "to see"]);
    assert!(!order.status.success(), "an order that cannot be kept is not taken");
    up.stop();
    assert_eq!(std::fs::read(directory.paths.journal()).unwrap(), damaged);
}

#[test]
fn a_second_up_or_daemon_on_the_same_directory_is_refused() {
    let directory = TestDir::ready();
    let mut up = directory.up();
    up.until_ready();
    assert_contains(
        &directory.refused(&["up"]),
        &["error: another `zeta-bft up` is running in this directory", "hint: stop the other `up`"],
    );
    assert_contains(
        &directory.refused(&["warden"]),
        &["warden.journal is locked by another warden", "hint: stop the other warden"],
    );
    assert_contains(
        &directory.refused(&["agent", "--persona", "otto"]),
        &["agent-otto/agent.sock is in use by a running process (pid ", "hint: stop the other agent"],
    );
    assert_contains(
        &directory.refused(&["wrap", "--persona", "otto"]),
        &["wrap-otto/wrap.sock is in use by a running process (pid ", "hint: "],
    );

    // On a busy machine a verdict can be stale for a moment.
    let is_healthy = || directory.quorum().is_some_and(|(code, view)| code == Some(0) && view["status"] == "healthy");
    assert!(testkit::poll::until(LIMIT, PAUSE, is_healthy), "{:?}", directory.quorum());
}

#[test]
fn a_scrape_port_in_use_is_named_and_nothing_is_left_running() {
    let directory = TestDir::ready();
    let taken = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let address = taken.local_addr().unwrap().to_string();
    directory.change_config("warden = \"127.0.0.1:0\"", &format!("warden = \"{address}\""));
    let said = directory.refused(&["warden"]);
    assert_contains(&said, &["error: ", &address, "in use"]);
    let output = directory.run(&["up"]);
    let said = text(&output);
    assert_eq!(output.status.code(), Some(1), "{said}");
    assert_contains(&said, &[&address, "`warden` exited with status 1 during start-up"]);
    let left = std::fs::read_dir(directory.paths.run()).unwrap().map(|entry| entry.unwrap().path());
    let left: Vec<_> = left.filter(|path| !path.is_dir() || path.read_dir().unwrap().next().is_some()).collect();
    assert!(left.is_empty(), "{left:?} is left");
}

#[test]
fn a_socket_in_use_is_refused_and_a_stale_one_is_replaced() {
    let directory = TestDir::ready();
    let socket = directory.paths.warden_socket();
    std::fs::create_dir_all(socket.parent().unwrap()).unwrap();
    let stranger = UnixListener::bind(&socket).unwrap();
    let said = directory.refused(&["up"]);
    assert_contains(&said, &["error: socket ", "warden.sock is still in use", "hint: stop that process"]);
    let said = directory.refused(&["warden"]);
    assert_contains(&said, &["warden.sock is in use by a running process (pid "]);
    drop(stranger);
    assert!(socket.exists(), "left behind");
    let mut up = directory.up();
    assert_contains(&up.until_ready(), &["ready: 3 vendors"]);
}

#[test]
fn a_file_where_a_socket_should_be_is_not_removed() {
    let directory = TestDir::ready();
    let place = directory.paths.agent_socket(&PersonaId::new("otto").unwrap());
    std::fs::create_dir_all(place.parent().unwrap()).unwrap();
    std::fs::write(&place, "somebody's").unwrap();
    assert_contains(
        &directory.refused(&["agent", "--persona", "otto"]),
        &["agent-otto/agent.sock exists and is not a socket"],
    );
    assert_eq!(read(&place), "somebody's");
}

fn read(path: &Path) -> String {
    let mut text = String::new();
    std::fs::File::open(path).unwrap().read_to_string(&mut text).unwrap();
    text
}
