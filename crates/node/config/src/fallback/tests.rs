use super::*;
use crate::loaded::{self, Daemon};
use crate::wrapper::WrapperSettings;
use crate::{default_up_toml, load, unapplied};
use zeta_bft_core::protocol::types::PersonaId;
use zeta_bft_host::paths::{last_valid_config_path, with_config_fallback};

struct Node {
    paths: Paths,
    text: String,
    _dir: tempfile::TempDir,
}

impl Node {
    /// Sets up a node in act mode, and saves its configuration as the last valid copy.
    fn new() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let paths = with_config_fallback(Paths::below(dir.path()));
        let text = default_up_toml(false);
        assert!(text.contains("mode = \"act\""));
        for directory in [&paths.conf_d(), paths.state()] {
            fs::create_dir_all(directory).unwrap();
        }
        fs::write(paths.node_toml(), &text).unwrap();
        let settings = load(&paths).unwrap();
        let public = || zeta_bft_net::keys::generate().public();
        let personas = settings.personas.keys().map(|persona| (persona.clone(), public())).collect();
        let operator = zeta_bft_net::keys::generate();
        let keys = roster::RosterKeys { operator: &operator, warden: public(), personas };
        let signed =
            roster::sign(&settings, 1, zeta_bft_core::protocol::types::Digest([0; 32]), &keys, &Proto).unwrap();
        roster::write(&paths.roster(), &signed).unwrap();
        save_last_valid_copy(&paths).unwrap();
        Self { paths, text, _dir: dir }
    }

    /// Writes a configuration file, then updates the last valid copy if the configuration is valid.
    fn write(&self, name: &str, text: &str) {
        fs::write(self.paths.config().join(name), text).unwrap();
        save_last_valid_copy(&self.paths).unwrap();
    }

    fn per_day(&self) -> u32 {
        load(&self.paths).unwrap().policy.node_per_day.unwrap()
    }
}

fn per_day(count: u32) -> String {
    format!("[policy]\nnode_per_day = {count}\n")
}

#[test]
fn the_last_valid_configuration_replaces_all_config_files_while_one_is_invalid() {
    let node = Node::new();
    node.write("conf.d/a.toml", &per_day(7));
    assert_eq!((node.per_day(), find_fault(&node.paths)), (7, None));

    node.write("conf.d/b.toml", "\n[page]\nwebhok = 'https://example.org/hunter2'\n");
    node.write("conf.d/a.toml", &per_day(8));
    assert_eq!(node.per_day(), 7, "a valid file beside an invalid one has no effect");
    let file = node.paths.conf_d().join("b.toml");
    let expected = format!("{}:3 has an error; the last valid configuration is in use", file.display());
    assert_eq!(find_fault(&node.paths).unwrap().to_string(), expected);
    assert!(load(&Paths::below(node.paths.dir().unwrap())).is_err(), "only some commands fall back");

    fs::remove_file(file).unwrap();
    assert_eq!((node.per_day(), find_fault(&node.paths)), (8, None), "a valid edit needs no copy");
}

#[test]
fn files_that_are_missing_empty_or_do_not_match_the_roster_are_invalid() {
    let node = Node::new();
    let renamed = node.text.replace("personas.otto", "personas.oto");
    for text in ["", "\0", &renamed] {
        node.write("node.toml", text);
        assert_eq!(find_fault(&node.paths).unwrap().substitute, SubstituteConfig::LastValid, "{text}");
        assert!(load(&node.paths).unwrap().personas.keys().any(|name| name.as_str() == "otto"));
    }
    fs::remove_file(node.paths.node_toml()).unwrap();
    assert!(load(&node.paths).is_ok());
    fs::remove_file(node.paths.roster()).unwrap();
    assert!(
        load(&node.paths).is_err() && find_fault(&node.paths).is_none(),
        "a node without a roster does not use the copy"
    );
}

#[test]
fn a_config_error_is_reported_if_the_last_valid_copy_is_unusable_too() {
    let node = Node::new();
    node.write("conf.d/typo.toml", "moed = 1");
    let copy = fs::read_to_string(last_valid_config_path(&node.paths)).unwrap();
    let newer = copy.replace("\"version\":1", "\"version\":2");
    for damaged in [&copy[..100], &newer, &copy.replace("personas.otto", "personas.oto")] {
        fs::write(last_valid_config_path(&node.paths), damaged).unwrap();
        assert!(load(&node.paths).unwrap_err().to_string().contains("typo.toml:1"));
        assert_eq!(find_fault(&node.paths).unwrap().substitute, SubstituteConfig::None);
    }
}

#[test]
fn an_invalid_config_that_sets_observe_mode_still_turns_repairs_off() {
    let node = Node::new();
    for (line, forbids) in [
        ("mode = \"observe\"", true),
        ("  'mode'='observe'  # for now\r", true),
        ("mode = observe", true),
        ("mode = \"observe\"x", true),
        ("mode = \"obsreve\"", true),
        ("mode = \"observe", true),
        ("mode = \"observe\"\nmode = \"act\"", true),
        ("# mode = \"observe\"", false),
        ("mode = \"act\" # or \"observe\"", false),
        ("mdoe = \"act\"", false),
    ] {
        node.write("node.toml", &(node.text.replace("mode = \"act\"", &format!("{line}\n")) + "\ntypo\n"));
        assert_eq!(forbids_repairs(&node.paths), forbids, "{line}");
    }
    node.write("node.toml", &format!("{}\nmode = \"observe\"\n", node.text));
    assert!(forbids_repairs(&node.paths), "the line is in the wrong table");
}

#[test]
fn in_an_invalid_config_the_last_file_that_sets_a_mode_decides_whether_repairs_run() {
    let node = Node::new();
    let observing = node.text.replace("mode = \"act\"", "mode = \"observe\"");
    node.write("conf.d/mode.toml", "mode = 'act'");
    node.write("node.toml", &observing);
    node.write("node.toml", &format!("{observing}\ntypo"));
    assert!(find_fault(&node.paths).is_some() && !forbids_repairs(&node.paths));
    node.write("conf.d/z.toml", "mode = 'observe'");
    assert!(forbids_repairs(&node.paths));
}

#[test]
fn the_world_readable_check_covers_symlink_targets_and_their_parent_directories() {
    let dir = tempfile::tempdir_in("/tmp").unwrap();
    let [inner, file, link] = ["inner", "inner/file", "link"].map(|name| dir.path().join(name));
    fs::create_dir(&inner).unwrap();
    fs::write(&file, "").unwrap();
    std::os::unix::fs::symlink(&file, &link).unwrap();
    let chmod = |path: &Path, mode| fs::set_permissions(path, Permissions::from_mode(mode)).unwrap();
    chmod(dir.path(), 0o755);
    for (directory_mode, file_mode, private) in
        [(0o711, 0o644, None), (0o755, 0o640, Some(&link)), (0o750, 0o644, Some(&inner))]
    {
        chmod(&inner, directory_mode);
        chmod(&file, file_mode);
        assert_eq!(find_private_path(&link).as_ref(), private);
    }
}

#[test]
fn an_edit_of_the_policy_is_reported_after_a_minute_until_it_is_applied() {
    let node = Node::new();
    let warden = |paths: &Paths| zeta_bft_status::problems::SurveyedNode {
        paths: paths.clone(),
        policy: load(paths).unwrap().policy,
    };
    let after = |seconds, warden: &_| {
        let now = zeta_bft_host::clock::since_unix_epoch() + std::time::Duration::from_secs(seconds);
        let problem = unapplied::problem_if_overdue(unapplied::unapplied_edit_problem(warden, &[])?, &node.paths, now)?;
        Some((problem.cause.as_str(), problem.severity.as_str()))
    };
    let started = warden(&node.paths);
    node.write("conf.d/a.toml", &per_day(7));
    assert_eq!(after(0, &started), None);
    assert_eq!(after(61, &started), Some(("config_unapplied", "warning")));
    assert_eq!(after(61, &warden(&node.paths)), None);
}

#[test]
fn a_wrapper_with_old_settings_is_a_notice_unless_it_runs_another_build() {
    let node = Node::new();
    let paths = &node.paths;
    let policy = load(paths).unwrap().policy;
    let warden = zeta_bft_status::problems::SurveyedNode { paths: paths.clone(), policy };
    let otto = PersonaId::new("otto").unwrap();
    let wrapper = Daemon::Wrapper(otto.clone());
    let start = || {
        loaded::publish_wrapper_stamp(
            paths,
            &otto,
            &WrapperSettings::for_persona(&load(paths).unwrap(), &otto).unwrap(),
        )
    };
    let after = |seconds| {
        let running = [(wrapper.clone(), loaded::read_stamp(paths, &wrapper).unwrap())];
        let now = zeta_bft_host::clock::since_unix_epoch() + std::time::Duration::from_secs(seconds);
        let problem = unapplied::problem_if_overdue(unapplied::unapplied_edit_problem(&warden, &running)?, paths, now)?;
        Some(format!("{}: {}", problem.severity.as_str(), problem.text))
    };
    let notice = Some("notice: the configuration was edited but not applied to otto's wrapper".to_owned());

    start();
    assert_eq!(after(61), None);
    fs::write(paths.conf_d().join("a.toml"), "personas.otto.tick_interval = '1h'").unwrap();
    assert_eq!(after(61), None, "the edit has no date until it is saved");
    save_last_valid_copy(paths).unwrap();
    assert_eq!(after(0), None);
    assert_eq!(after(61), notice);

    let file = paths.run().join("wrap-otto/loaded.json");
    fs::write(&file, fs::read_to_string(&file).unwrap().replace("\"bytes\":", "\"bytes\":1")).unwrap();
    assert_eq!(after(61), None);

    start();
    assert_eq!(after(61), None);
}
