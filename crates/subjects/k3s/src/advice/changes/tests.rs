//! Tests change detection with synthetic files and logs.

use super::record::StabilityRecord;
use super::*;
use crate::collector::report::fingerprint::VolumeIdentity;
use crate::collector::report::network::HostNetwork;
use crate::decision::classify::Finding;
use crate::diagnose::input;
use std::os::unix::fs::{PermissionsExt as _, symlink};
use std::path::{Path, PathBuf};
use std::time::Duration;
use zeta_bft_core::protocol::types::{BootId, Timestamp};
use zeta_bft_host::paths::Paths;
use zeta_bft_outages::Boot;

const CONFIG: &str = "etc/rancher/k3s/config.yaml";
const PASSWORD: &str = "etc/rancher/node/password";
const BINARY: &str = "usr/local/bin/k3s";
const KERNEL: &str = "proc/sys/kernel/osrelease";
const HOST_NAME: &str = "proc/sys/kernel/hostname";
const BOOTS: &str = "run/warden/outages.json";
const DATA: &str = "/var/lib/rancher/k3s";
const UNIT: &str = "etc/systemd/system/k3s.service";

/// A simulated node: a temporary root directory, and one agent's record of the k3s setup that last worked.
struct Node {
    root: tempfile::TempDir,
    record: Option<StabilityRecord>,
    boot: u8,
    run: u32,
    now: Timestamp,
    /// Edits what was read from the host.
    host: fn(&mut HostFacts),
}

impl Node {
    fn new() -> Self {
        let mut node = Self {
            root: tempfile::tempdir().unwrap(),
            record: None,
            boot: 0,
            run: 0,
            now: Timestamp::ZERO,
            host: |_| {},
        };
        node.write(UNIT, "[Service]\nEnvironmentFile=-/etc/k3s.env\nExecStart=/usr/local/bin/k3s server\n");
        node.write("etc/k3s.env", "K3S_AGENT_TOKEN=hunter2\n");
        node.write(CONFIG, "token: hunter2\n");
        node.write(PASSWORD, &"0a".repeat(16));
        node.write(BINARY, "\x7fELF one");
        node.write(KERNEL, "6.12.1\n");
        node.write(HOST_NAME, "node-1\n");
        node.boot();
        node
    }

    fn path(&self, path: &str) -> PathBuf {
        let path = self.root.path().join(path);
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        path
    }

    fn write(&self, path: &str, text: &str) {
        std::fs::write(self.path(path), text).unwrap();
        std::fs::set_permissions(self.path(path), std::fs::Permissions::from_mode(0o600)).unwrap();
    }

    fn switch_to(&self, number: u32) {
        let system = format!("/nix/store/{}-nixos-system-node-26.05", number.to_string().repeat(16));
        let _ = std::fs::remove_file(self.path("run/current-system"));
        symlink(&system, self.path("run/current-system")).unwrap();
        symlink(&system, self.path(&format!("nix/var/nix/profiles/system-{number}-link"))).unwrap();
    }

    fn restart_agent(&mut self) {
        let paths = Paths::below(self.root.path());
        self.record = Some(StabilityRecord::open(self.path("state/k3s.json"), &paths, BootId([self.boot; 16])));
    }

    /// Publishes the record of boots, as the warden does when it starts.
    fn start_warden(&self, is_unclean: bool) {
        let id = BootId([self.boot; 16]).to_string();
        let mut record = zeta_bft_outages::OutageRecord::default();
        record.boots.push(Boot { id: id.clone(), is_unclean, ..Boot::default() });
        record.boot_id = Some(id);
        self.write(BOOTS, &serde_json::to_string(&record).unwrap());
    }

    fn boot(&mut self) {
        self.boot_without_warden();
        self.start_warden(false);
    }

    fn boot_without_warden(&mut self) {
        self.boot += 1;
        self.run += 1;
        zeta_bft_host::files::remove(&self.path(BOOTS)).unwrap();
        self.restart_agent();
    }

    fn cut_power(&mut self) {
        self.boot_without_warden();
        self.start_warden(true);
    }

    fn fingerprint(&self) -> Fingerprint {
        let root = self.root.path();
        let run = Some(self.run.to_string());
        let mut fingerprint = Fingerprint::read_for_unit(root, "k3s.service", Path::new(DATA), run);
        fingerprint.refresh_host_facts(root, Path::new(DATA));
        fingerprint.host.network = Some(network("192.0.2.1", Some("on eth0")));
        fingerprint.host.volumes.insert(DATA.into(), volume("/var/lib/rancher", 1));
        (self.host)(&mut fingerprint.host);
        fingerprint
    }

    /// Takes one sample a minute for `minutes`, and returns the changes that are reported after the last sample.
    fn sample(&mut self, minutes: u32, healthy: bool) -> Option<ChangeSummary> {
        let fingerprint = self.fingerprint();
        let record = self.record.as_mut().unwrap();
        for _ in 0..minutes {
            self.now = self.now + Duration::from_secs(60);
            record.note_fingerprint(&fingerprint);
            record.note_health(self.now, healthy);
            if let Some(save) = record.take_pending_write(&record.experience()) {
                save();
            }
        }
        record.changes_for(&Finding::unknown())
    }

    fn fails(&mut self) -> Option<String> {
        self.run += 1;
        self.sample(1, false).map(|changes| format!("{} | {}", changes.what, changes.way_back))
    }
}

fn network(address: &str, default_route: Option<&str>) -> HostNetwork {
    HostNetwork { addresses: [address.parse().unwrap()].into(), default_route: default_route.map(str::to_owned) }
}

fn volume(mount_point: &str, created: u64) -> VolumeIdentity {
    VolumeIdentity { mount_point: mount_point.into(), created: Some(created) }
}

/// The finding for a k3s that keeps exiting with `line`.
fn crash_loop(line: &str) -> Finding {
    let config = crate::settings::config::K3sConfig::new(crate::settings::NodeRole::Server);
    crate::diagnose::diagnose(
        &config,
        crate::diagnose::AssumedState::CrashLoop,
        &input::read_saved_log(line.as_bytes()).unwrap().runs,
    )
}

fn after(edit: impl FnOnce(&Node)) -> Option<String> {
    let mut node = Node::new();
    assert_eq!(node.sample(1, true), None);
    edit(&node);
    node.boot();
    Some(node.fails()?.strip_prefix("Since k3s was last stable, ").unwrap().to_owned())
}

#[test]
fn each_kind_of_change_is_reported_with_undo_advice_after_a_reboot() {
    for (path, text, said) in [
        (BINARY, "\x7fELF two", "the k3s binary changed. | Reinstall k3s in its previous version."),
        (KERNEL, "6.18.2\n", "the kernel changed from 6.12.1 to 6.18.2. | Boot kernel 6.12.1."),
        (
            HOST_NAME,
            "node-2\n",
            "the host name changed from node-1 to node-2. | Set the host name, or k3s's node-name, to node-1.",
        ),
        (CONFIG, "token: [", "/etc/rancher/k3s/config.yaml changed. | Undo the edit and restart k3s."),
        ("etc/k3s.env", "", "/etc/k3s.env changed."),
        ("etc/rancher/k3s/config.yaml.d/a.yaml", "", "/etc/rancher/k3s/config.yaml.d/a.yaml was added."),
        ("etc/systemd/system/k3s.service.d/a.conf", "", "/etc/systemd/system/k3s.service.d/a.conf was added."),
        ("var/lib/rancher/k3s/agent/etc/containerd/config.toml.tmpl", "", "/var/lib/rancher/k3s/agent/etc/containerd/"),
    ] {
        let found = after(|node| node.write(path, text)).unwrap();
        assert!(found.starts_with(said), "{found}");
    }
    assert!(after(|node| std::fs::remove_file(node.path(CONFIG)).unwrap()).unwrap().contains("was removed"));
}

#[test]
fn unchanged_content_and_unreadable_files_are_not_reported_as_changes() {
    assert_eq!(after(|_| {}), None);
    assert_eq!(after(|node| node.write(CONFIG, "token: hunter2\n")), None);
    assert_eq!(after(|node| node.write(BINARY, "\x7fELF one")), None);
    assert_eq!(after(|node| node.write(PASSWORD, &"0b".repeat(16))), None, "the hashes have another key");
    assert_eq!(after(|node| node.write(UNIT, "")), None, "the unit is masked");
    assert_eq!(after(|node| std::fs::remove_file(node.path(KERNEL)).unwrap()), None);
}

#[test]
fn on_nixos_the_advice_is_to_switch_to_the_earlier_generation() {
    let mut node = Node::new();
    node.switch_to(41);
    node.sample(1, true);
    node.switch_to(42);
    node.write(KERNEL, "6.18.2\n");
    let found = node.fails().unwrap();
    assert!(found.contains("the NixOS generation changed from 41 to 42; the kernel changed"), "{found}");
    assert!(found.contains("system -G 41 && ") && found.ends_with("switch` and reboot."), "{found}");
    assert_eq!(zeta_bft_untrusted::safe_line(found.split(" | ").last().unwrap()), found.split(" | ").last().unwrap());
}

#[test]
fn a_config_change_is_reported_throughout_a_crash_loop_until_k3s_stays_healthy() {
    let mut node = Node::new();
    node.sample(1, true);
    node.write(CONFIG, "token: other\n");
    for _ in 0..3 {
        assert!(node.fails().is_some());
        assert!(node.sample(9, true).is_some());
    }
    assert_eq!(node.sample(24 * 60, true), None);
    node.boot();
    assert_eq!(node.fails(), None);
}

/// A node whose k3s has been healthy for `minutes` since an upgrade.
fn upgraded(minutes: u32) -> Node {
    let mut node = Node::new();
    node.sample(1, true);
    node.write(BINARY, "\x7fELF two");
    node.run += 1;
    node.sample(minutes, true);
    node
}

#[test]
fn an_upgrade_that_has_worked_is_listed_but_gets_a_way_back_only_if_the_error_points_at_it() {
    let timeout = "FATA[0001] apiserver exited: context deadline exceeded";
    for (minutes, error, worked, is_blamed) in [
        (13, timeout, "worked for over 10 min.", false),
        (2, "FATA[0001] bind: address already in use", "worked for over 1 min.", false),
        (90, "panic: runtime error: index out of range", "worked for over 1 h.", true),
        (0, timeout, "binary changed.", true),
    ] {
        let mut node = upgraded(minutes);
        node.boot();
        node.fails();

        let changes = node.record.as_ref().unwrap().changes_for(&crash_loop(error)).unwrap();
        assert!(changes.what.contains("the k3s binary changed") && changes.what.ends_with(worked), "{changes}");
        assert_eq!((changes.way_back.contains("Reinstall"), changes.has_new_binary), (is_blamed, is_blamed));
    }
}

#[test]
fn only_a_change_that_can_cause_the_fault_gets_a_way_back() {
    let mut node = upgraded(0);
    node.write(CONFIG, "token: other");
    node.fails();

    for (error, way_back) in [
        ("unknown flag: --old", "Reinstall k3s in its previous version. Undo the edit and restart k3s."),
        ("bind: address already in use", "Undo the edit and restart k3s."),
        ("failed to get CA certs: connection refused", "Undo the edit and restart k3s."),
        ("inotify_init: too many open files", "Not needed. The cause lies elsewhere."),
        ("database disk image is malformed", "None. Undoing a change does not repair a damaged datastore."),
    ] {
        let changes = node.record.as_ref().unwrap().changes_for(&crash_loop(&format!("FATA[0001] {error}"))).unwrap();
        assert!(changes.what.contains("the k3s binary changed"), "{changes}");
        assert_eq!(changes.way_back, way_back, "{error}");
        assert_eq!(changes.has_new_binary, way_back.contains("Reinstall"), "{error}");
    }
}

#[test]
fn a_change_of_the_host_is_named_when_the_next_start_fails_however_long_the_old_run_outlived_it() {
    type Edit = fn(&mut HostFacts);
    let changes: [(Edit, &str); 4] = [
        (
            |host| host.network = Some(network("192.0.2.2", Some("on eth0"))),
            "address changed from 192.0.2.1 to 192.0.2.2",
        ),
        (|host| host.network = Some(network("192.0.2.1", None)), "the default route on eth0 was removed"),
        (|host| host.iptables = Some("nft".into()), "the iptables back end changed from bundled to nft"),
        (
            |host| host.volumes = [(DATA.into(), volume("/", 1))].into(),
            "is now on the file system at /, and was on the one at /var/lib/rancher",
        ),
    ];
    for (change, said) in changes {
        let mut node = Node::new();
        node.sample(2, true);
        node.host = change;
        assert_eq!(node.sample(25 * 60, true), None);

        let found = node.fails().unwrap();
        assert!(found.contains(said) && !found.contains("not needed"), "{found}");
    }
}

#[test]
fn an_additional_address_is_no_change() {
    let mut node = Node::new();
    node.sample(2, true);
    node.host =
        |host| host.network.as_mut().unwrap().addresses.extend(["192.0.2.9".parse::<std::net::IpAddr>().unwrap()]);
    assert_eq!(node.fails(), None);
}

#[test]
fn the_iptables_back_end_is_read_from_the_programs_real_name() {
    let node = Node::new();
    node.write("usr/sbin/xtables-legacy-multi", "");
    symlink("xtables-legacy-multi", node.path("usr/sbin/iptables")).unwrap();
    assert_eq!(node.fingerprint().host.iptables.as_deref(), Some("legacy"));
}

#[test]
fn on_the_wrong_disk_no_advice_treats_the_data() {
    for error in ["FATA[0001] etcd cluster join failed: duplicate node name found", "panic: walpb: crc mismatch"] {
        let mut node = Node::new();
        node.sample(2, true);
        node.host = |host| host.volumes = [(DATA.into(), volume("/var/lib/rancher", 2))].into();
        node.boot();
        node.fails();

        let mut finding = crash_loop(error);
        let record = node.record.as_ref().unwrap();
        assert!(record.has_data_volume_changed());
        crate::decision::datastore::warn_of_wrong_volume(&mut finding);

        let changes = record.changes_for(&finding).unwrap();
        assert!(changes.what.contains("another file system was mounted at /var/lib/rancher"), "{changes}");
        assert!(changes.way_back.contains("mount the earlier file system"), "{changes}");
        assert!(finding.says.contains("Mount the right one") && !finding.says.contains("recovery.md"), "{finding}");
    }
}

#[test]
fn after_an_upgrade_that_has_worked_only_a_newer_edit_is_to_be_undone() {
    let mut node = upgraded(2);
    node.write(CONFIG, "token: [");
    let wanted = format!("Since k3s last worked, /{CONFIG} changed. | Undo the edit and restart k3s.");
    assert_eq!(node.fails(), Some(wanted));
}

#[test]
fn a_config_edit_made_while_k3s_runs_is_reported_if_the_next_start_fails() {
    let mut node = Node::new();
    node.sample(1, true);
    node.write(CONFIG, "token: other\n");
    node.restart_agent();
    assert_eq!(node.sample(60, true), None);
    assert!(node.fails().unwrap().contains("config.yaml changed"));
}

#[test]
fn an_unclean_shutdown_is_reported_until_k3s_is_stable_again() {
    let mut node = Node::new();
    node.sample(1, true);
    node.restart_agent();
    assert_eq!(node.fails(), None, "only the agent was killed");
    node.cut_power();
    assert!(node.fails().unwrap().contains("without a clean shutdown"));
    node.boot();
    assert!(node.sample(5, true).is_some());
    assert_eq!(node.sample(6, true), None);
}

#[test]
fn an_unclean_shutdown_counts_once_even_if_the_warden_starts_late() {
    let mut node = Node::new();
    node.sample(1, true);
    node.boot_without_warden();
    assert_eq!(node.fails(), None);

    node.start_warden(true);
    assert!(node.fails().unwrap().contains("without a clean shutdown"));

    node.sample(11, true);
    node.restart_agent();
    assert_eq!(node.fails(), None);
}

/// The marker is constructed, as release 0.7.0 wrote it.
#[test]
fn a_marker_of_the_last_release_counts_once_if_it_is_from_another_boot() {
    for (left_by, is_unclean) in [(1, true), (2, false)] {
        let mut node = Node::new();
        node.sample(1, true);
        node.write("state/k3s.running", &BootId([left_by; 16]).to_string());
        node.boot();
        assert_eq!(node.fails().is_some_and(|text| text.contains("without a clean shutdown")), is_unclean);

        node.sample(11, true);
        node.boot();
        assert_eq!(node.fails(), None);
    }
}

#[test]
fn a_damaged_record_of_the_last_working_setup_is_ignored() {
    let mut node = Node::new();
    node.sample(1, true);
    node.write("state/k3s.json", "{\"stable\":");
    node.write(CONFIG, "");
    node.boot();
    assert_eq!(node.fails(), None);
}

#[test]
fn without_the_node_password_a_token_cannot_be_guessed_from_a_fingerprint() {
    let content = |node: &Node| node.fingerprint().files.unwrap()[&format!("/{CONFIG}")].content.clone();
    let node = Node::new();
    let other = Node::new();
    assert!(!serde_json::to_string(&node.fingerprint()).unwrap().contains("hunter2"));
    other.write(PASSWORD, &"0b".repeat(16));
    assert_ne!(content(&node), content(&other));
    other.write(PASSWORD, "short");
    assert_eq!(content(&other), None);
    std::fs::set_permissions(node.path(PASSWORD), std::fs::Permissions::from_mode(0o644)).unwrap();
    assert_eq!(content(&node), None);

    let script = |token: &str| {
        node.write(BINARY, &format!("#!/bin/sh\nexec k3s.real --token {token}"));
        node.fingerprint().binary.unwrap()
    };
    assert_eq!(script("hunter2"), script("hunter3"));
}

#[test]
fn a_config_write_is_reported_even_without_a_node_password_to_hash_the_file_with() {
    let found = after(|node| {
        node.write(PASSWORD, "");
        node.write(CONFIG, "token: another\n");
    });
    assert!(found.unwrap().starts_with("/etc/rancher/k3s/config.yaml was written to."));
}

/// Builds the log of a k3s that starts at `hour` o'clock and logs its last line `minutes` later.
fn run(version: &str, hour: u32, minutes: u32) -> String {
    let k3s = |minute, text: &str| {
        format!("Jan 02 {hour:02}:{minute:02}:00 n k3s[8]: time=\"x\" level=info msg=\"{text}\"\n")
    };
    format!("Jan 02 {hour:02}:00:00 n systemd[1]: Starting Lightweight Kubernetes...\n")
        + &k3s(0, &format!("Starting k3s {version} (1829eaae)"))
        + &k3s(0, "k3s is up and running")
        + &k3s(minutes, "COMPACT deleted 0 rows")
}

#[test]
fn a_k3s_upgrade_and_an_unclean_reboot_are_detected_in_the_log() {
    let old = "v1.33.4+k3s1";
    let new = "v1.34.1+k3s1";
    let stop = "Jan 02 01:59:00 n systemd[1]: Stopping Lightweight Kubernetes...\n";
    let boot = "-- Boot 6169 --\n";
    let changes = |parts: &[&str]| input::read_saved_log(parts.concat().as_bytes()).unwrap().changes;

    let upgrade =
        changes(&[&run("v1.32.0+k3s1", 0, 30), &run(old, 1, 30), stop, boot, &run(new, 2, 1), &run(new, 3, 1)]);
    let ChangeSummary { what, way_back, has_new_binary } = upgrade.unwrap();
    assert!(has_new_binary);
    assert_eq!(what, "Since an earlier run in this log, k3s changed from v1.33.4+k3s1 to v1.34.1+k3s1.");
    assert!(
        way_back.starts_with("On a server, copy server/db first. Reinstall k3s v1.33.4+k3s1. A server may also need"),
        "{way_back}"
    );
    assert_eq!(changes(&[&run(old, 1, 30), &run(new, 2, 30), &run(new, 3, 1)]), None, "the new version was stable");

    let power_cut = [&*run(old, 1, 30), boot, &run(old, 2, 1)].concat();
    assert!(changes(&[&power_cut]).unwrap().what.ends_with("without a clean shutdown."));
    let filtered: Vec<_> = power_cut.split_inclusive('\n').filter(|line| !line.contains("systemd")).collect();
    assert_eq!(changes(&filtered), None, "the stop may have been filtered out");

    let kernel = |release| format!("Jan 02 01:00:00 n kernel: Linux version {release} (gcc)\n");
    let found = changes(&[&kernel("6.12.1"), &run(old, 1, 30), stop, boot, &kernel("6.18.2"), &run(old, 2, 1)]);
    assert_eq!(found.unwrap().way_back, "Boot kernel 6.12.1.");
}

/// Releases 0.5.0 and 0.7.0 wrote the files; see `tests/fixtures/released/README.md`.
#[test]
fn a_released_record_is_read_whole_and_still_names_its_change() {
    assert_record_is_kept(include_str!("../../../../../../tests/fixtures/released/0.5.0/files/k3s-stable.json"));
    assert_record_is_kept(include_str!("../../../../../../tests/fixtures/released/0.7.0/files/k3s-stable.json"));
}

fn assert_record_is_kept(released: &str) {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("k3s.json");
    std::fs::write(&path, released).unwrap();
    let mut record = StabilityRecord::open(path.clone(), &Paths::below(dir.path()), BootId([1; 16]));

    let experience = record.experience();
    assert_eq!(Vec::from_iter(&experience.nodes), ["node-1", "node-2"]);
    assert!(experience.service.is_some() && experience.service_outage.is_some());

    // A record is written only after a change.
    for experience in [Default::default(), experience] {
        record.take_pending_write(&experience).unwrap()();
    }
    let written: serde_json::Value = serde_json::from_slice(&std::fs::read(path).unwrap()).unwrap();
    testkit::whole::assert_whole(&written, released);

    record.note_fingerprint(&serde_json::from_value(written["worked"]["with"].clone()).unwrap());
    let changes = record.changes_for(&Finding::unknown()).unwrap();
    assert!(changes.what.contains("from node-1 to node-2") && changes.what.contains("10 s"), "{changes}");
}

#[test]
fn a_drop_in_is_a_change_unless_an_earlier_release_did_not_look_for_it() {
    let node = Node::new();
    let before = node.fingerprint();
    node.write(&format!("{}/agent/etc/kubelet.conf.d/pods.conf", DATA.trim_start_matches('/')), "maxPods: 9");
    let now = node.fingerprint();

    assert!(ChangeSummary::between(&before, &now, false).unwrap().what.ends_with("pods.conf was added."));
    assert_eq!(ChangeSummary::between(&Fingerprint { covers_drop_ins: false, ..before }, &now, false), None);
}
