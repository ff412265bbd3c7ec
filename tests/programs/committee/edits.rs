//! Tests how `mode`, `apply`, `member` and `rotate-key` edit the files of a stopped committee.

use std::fs;
use std::path::PathBuf;
use testkit::committee::{Config, command};

struct Files(tempfile::TempDir);

impl Files {
    fn new(node_toml: &str) -> Self {
        let files = Self(tempfile::tempdir().unwrap());
        fs::create_dir_all(files.path("conf.d")).unwrap();
        fs::write(files.path("node.toml"), node_toml).unwrap();
        files.ok(&["init"]);
        files
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().join("etc").join(name)
    }

    fn read(&self, name: &str) -> String {
        fs::read_to_string(self.path(name)).unwrap()
    }

    fn run(&self, args: &[&str], code: i32) -> String {
        let output = command(self.0.path()).args(args).output().unwrap();
        let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        assert_eq!(output.status.code(), Some(code), "{args:?}: {text}");
        text
    }

    fn ok(&self, args: &[&str]) -> String {
        self.run(args, 0)
    }
}

#[test]
fn commands_that_edit_node_toml_keep_its_comments_and_line_ends() {
    let example = include_str!("../../../deploy/node.toml");
    for before in [example.to_owned(), format!("\u{feff}{}", example.trim_end().replace('\n', "\r\n"))] {
        let files = Files::new(&before);
        files.ok(&["mode", "act"]);
        let acting = before.trim_start_matches('\u{feff}').replace("\nmode = \"observe\"", "\nmode = \"act\"");
        assert_eq!(files.read("node.toml"), acting);

        files.ok(&["member", "add", "riven", "--vendor", "xai-grok", "--harness", "grok"]);
        let added = files.read("node.toml");
        assert!(added.starts_with(&acting) && added.contains("harness = \"grok\""), "{added}");
        assert!(["prompt = ", "brief = true", "quiet_interval"].iter().all(|key| added[acting.len()..].contains(key)));
        assert_eq!(added.contains('\r'), added.matches('\n').count() == added.matches("\r\n").count());

        files.ok(&["member", "remove", "otto"]);
        let removed = files.read("node.toml");
        let changed: Vec<_> = added.lines().zip(removed.lines()).filter(|(old, new)| old != new).collect();
        assert_eq!((changed.len(), removed.lines().count()), (9, added.lines().count()), "{changed:?}");
        assert!(changed.iter().all(|(old, new)| *new == format!("# {old}")), "{changed:?}");
        files.ok(&["check-config"]);
    }
}

#[test]
fn mode_edits_the_conf_d_file_that_sets_the_mode_and_keeps_its_symlink() {
    let files = Files::new(&Config::default().text());
    fs::write(files.path("managed"), "mode   =   'act'   # why\n").unwrap();
    std::os::unix::fs::symlink("../managed", files.path("conf.d/mode.toml")).unwrap();
    files.ok(&["mode", "observe"]);
    assert_eq!(files.read("managed"), "mode   =   \"observe\"   # why\n");
    assert!(files.path("conf.d/mode.toml").is_symlink());
    assert_eq!(files.read("node.toml"), Config::default().text());
}

#[test]
fn member_remove_handles_or_refuses_every_toml_layout() {
    let files = Files::new(&Config::default().text().replace("q = 2\n", ""));
    let fragment = files.path("conf.d/riven.toml");
    let keys = "vendor = 'xai-grok', command = ['true']";
    for layout in [
        "personas.riven.vendor = 'xai-grok'\npersonas.\"riven\".command = [\n  'sh', '-c', '''\n[x]\n''',\n]\n",
        &format!("[personas]\nriven = {{ {keys} }}\n"),
        "[personas.riven]\nvendor = 'xai-grok'\ncommand = ['true']\n[[personas.riven.ladder]]\naction = 'restart'\n\
         [policy]\nnode_per_day = 9\n[[personas.riven.ladder]]\naction = 'page'\n[subjects.'riven/agent'.budget]\ncapacity = 1",
    ] {
        fs::write(&fragment, layout).unwrap();
        assert!(files.ok(&["apply"]).contains("riven (xai-grok) was added"));
        assert!(files.ok(&["member", "remove", "riven", "--quorum", "2"]).contains("riven was removed"));
        assert_eq!(files.read("conf.d/riven.toml").replace("# ", ""), layout);
    }
    assert!(files.read("conf.d/riven.toml").contains("\n[policy]\nnode_per_day = 9\n"));
    assert!(files.read("node.toml").contains("\nq = 2\nmode = "));

    let shared_line = format!("personas = {{ riven = {{ {keys} }}, otto = {{ tick_limit = '5m' }} }}\n");
    fs::write(&fragment, &shared_line).unwrap();
    files.ok(&["apply"]);
    assert!(files.run(&["member", "remove", "riven"], 1).contains("because of its layout"));
    assert_eq!(files.read("conf.d/riven.toml"), shared_line);
}

#[test]
fn a_change_interrupted_between_two_file_writes_is_completed() {
    let add = ["member", "add", "riven", "--vendor", "xai-grok"];
    for file in ["node.toml", "keys/riven.pem", "port-offsets.toml", "roster.1", "roster"] {
        let files = Files::new(&Config::default().text());
        // Make only the write of `file` fail, by creating a directory at the path of its temporary file.
        let obstacle = files.path(&format!("{file}.new"));
        fs::create_dir(&obstacle).unwrap();
        assert!(files.run(&add, 1).contains("run the same command again"), "{file}");
        fs::remove_dir(obstacle).unwrap();
        assert!(files.ok(&add).contains("done: mode act, roster 2, 4 vendors"), "{file}");
        files.ok(&["check-config"]);
    }
}

#[test]
fn resuming_an_interrupted_change_does_not_overwrite_a_manual_edit() {
    let files = Files::new(&Config::default().text());
    fs::create_dir(files.path("node.toml.new")).unwrap();
    files.run(&["mode", "observe"], 1);
    fs::remove_dir(files.path("node.toml.new")).unwrap();
    let edited = files.read("node.toml") + "# mine\n";
    fs::write(files.path("node.toml"), &edited).unwrap();
    assert!(files.run(&["mode", "observe"], 1).contains("was edited after `zeta-bft mode observe` began"));
    assert_eq!(files.read("node.toml"), edited);
}

#[test]
fn rotate_key_changes_nothing_until_it_is_given_the_operator_and_ca_keys() {
    let files = Files::new(&Config::default().with("[tcp.otto]\nlisten = \"127.0.0.1:9484\"\n").text());
    let [operator, ca] = ["operator.pem", "ca.pem"].map(|name| {
        fs::rename(files.path("keys").join(name), files.0.path().join(name)).unwrap();
        files.0.path().join(name).display().to_string()
    });
    let state = || [files.read("keys/otto.pem"), files.read("tls/otto.crt")];
    let before = state();
    assert!(files.run(&["rotate-key", "otto"], 1).contains("--operator-key FILE"));
    assert!(files.run(&["rotate-key", "otto", "--operator-key", &operator], 1).contains("--ca-key FILE"));
    assert!(files.run(&["rotate-key", "oto"], 1).contains("did you mean `otto`?"));
    assert!(files.run(&["rotate-key", "riven"], 1).contains("the members are lior, otto, vera"));
    assert_eq!(state(), before);
    files.ok(&["rotate-key", "otto", "--operator-key", &operator, "--ca-key", &ca]);
    assert!(state().iter().zip(&before).all(|(new, old)| new != old));
    let paths = zeta_bft_host::paths::Paths::below(files.0.path());
    let roster = zeta_bft_config::roster::load(&paths.roster(), &zeta_bft_core::wire::Proto).unwrap();
    zeta_bft_setup::certificates::check_agents(&paths, &roster).unwrap();
}
