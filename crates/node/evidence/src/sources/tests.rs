//! The files in these tests are constructed.

use super::configuration::UnitConfiguration;
use super::*;
use crate::document::{DocumentSection, EvidenceDocument, MAX_BYTES};
use std::path::Path;
use tempfile::TempDir;
use zeta_bft_k3s::settings::discovery::secrets::read_tokens;
use zeta_bft_untrusted::mask::KnownSecrets;

fn root_with(files: &[(&str, &str)]) -> TempDir {
    let root = tempfile::tempdir().unwrap();
    for (path, content) in files {
        let path = root.path().join(path);
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(path, content).unwrap();
    }
    root
}

#[test]
fn configured_secrets_are_hidden_and_are_masked_wherever_they_are_quoted() {
    let unit =
        "[Service]\nEnvironmentFile=/env\nExecStart=/bin/k3s server -t PLANTED-a --node-ip 10.0.0.1 --new=PLANTED";
    let config = "token: PLANTED-b\ndatastore-endpoint: postgres://k3s:PLANTED-c@db\nnode-name: one\n  x:PLANTED\n\
                  kubelet-arg: [max-pods=5, other=PLANTED]\nserver: https://u:PLANTED-d@lb\ndisable: [traefik]\nx:PLANTED: 1";
    let root = root_with(&[
        ("etc/systemd/system/k3s.service", unit),
        ("env", "K3S_AGENT_TOKEN=PLANTED-e\nOTHER=PLANTED"),
        ("etc/rancher/k3s/config.yaml", config),
        ("etc/rancher/k3s/config.yaml.d/a.yaml", "token: PLANTED-f\ndisable+: [servicelb]"),
        ("etc/rancher/k3s/config.yaml.d/b.yaml", "agent-token: \"PLANTED-g"),
        ("etc/rancher/k3s/registries.yaml", "configs:\n  hub:\n    auth:\n      password: 'PLANTED-h' # old"),
        ("etc/rancher/node/password", "PLANTED-i\n"),
        ("data/server/token", "K10abcdef01::server:PLANTED-j\n"),
    ]);
    let data = root.path().join("data");
    let mut found = UnitConfiguration::read(root.path(), "k3s.service", Some(&data));
    for token in read_tokens(&found.token_files) {
        found.secrets.learn("token", &token);
    }

    let mut document = EvidenceDocument::new("k3s", &found.secrets);
    document.add(DocumentSection::Configuration, Ok(found.lines));
    document.add(DocumentSection::Status, Ok(('a'..='j').map(|letter| format!("rejected PLANTED-{letter}")).collect()));
    document.add(DocumentSection::Node, Err("already shortened: PLANTED…".to_owned()));
    let text = document.into_text();

    assert!(!text.contains("PLANTED"), "{text}");
    for wanted in [
        "node-ip: 10.0.0.1",
        "disable: traefik, servicelb",
        "max-pods=5, other=[not shown]",
        "b.yaml is not valid YAML",
    ] {
        assert!(text.contains(wanted), "{wanted}: {text}");
    }
}

#[test]
fn a_known_value_never_hides_another_secret_from_the_patterns() {
    let mut secrets = KnownSecrets::default();
    secrets.learn("A_PASS", "password");
    secrets.learn("B_PASS", "one,PLANTED");
    secrets.learn_if_random("PLANTED-0a1b2c");
    assert_eq!(secrets.mask("bad PLANTED-0a1b2c in app:v1@sha256:12ab"), "bad [masked] in app:v1@sha256:12ab");
    secrets.learn("TLS_KEY", "/etc/app/tls.key");

    let masked = secrets.mask("password=PLANTED token=one,PLANTED /etc/app/tls.key");
    assert_eq!(masked, "[masked]=[masked] token=[masked] /etc/app/tls.key");
}

#[test]
fn a_plain_units_arguments_are_hidden() {
    let unit = "[Service]\nEnvironment=DB=PLANTED\nExecStart=/bin/app PLANTED -pPLANTED --port 80 --login PLANTED";
    let root = root_with(&[("etc/systemd/system/app.service", unit)]);

    let lines = UnitConfiguration::read(root.path(), "app.service", None).lines;
    assert_eq!(lines, ["program: /bin/app", "login: [not shown]", "port: 80", "environment DB: [not shown]"]);
}

#[test]
fn every_section_is_masked_and_a_flood_in_all_leaves_space_for_the_log() {
    use DocumentSection::*;
    let secrets = KnownSecrets::default();
    let mut document = EvidenceDocument::new("k3s", &secrets);
    let of_k3s = [Status, Changes, Pods, Containerd, Unit, Configuration, Versions, Node, Datastore];
    for section in of_k3s.into_iter().chain([Disks, Memory, Kernel, Clock, Network, Ports]) {
        document.add(section, Ok(vec!["token=PLANTED".to_owned(); 200]));
    }
    document.add(Log, Ok(vec!["@".repeat(100); 300]));

    let text = document.into_text();
    assert!(text.len() <= MAX_BYTES && !text.contains("PLANTED"));
    assert!(text.matches('@').count() > 6000, "{text}");
}

#[test]
fn a_mount_is_read_only_by_its_own_or_its_file_systems_options() {
    let table = "1 0 8:1 / / rw - ext4 /dev/a rw,errors=remount-ro\n2 1 8:1 /a /bound rw - ext4 /dev/a rw\n\
                 3 1 8:1 /b /a\\040b ro - ext4 /dev/a rw\n4 1 8:2 / /broken rw - ext4 /dev/b ro\n\
                 5 1 0:5 / /proc rw - proc proc rw\n6 1 0:6 / /net rw - autofs x rw";

    let mounts = disks::merge_mounts(&zeta_bft_host::disks::Mount::parse_table(table));
    let found: Vec<_> = mounts.iter().map(|mount| (mount.first.path.as_str(), mount.first.is_read_only)).collect();
    assert_eq!(found, [("/", false), ("/a b", true), ("/broken", true)]);
}

#[test]
fn a_damaged_line_or_an_unusual_mount_hides_no_other_mount() {
    let table = "1 0 8:1 / /a rw shared:1 unknown:2 - ext4 /dev/a rw\n2 1 8:2 / /cut rw\n\
                 3 1 0:3 / /no-source rw - tmpfs  rw\n4 1 8:4 / /caf\u{fffd} rw - ext4 /dev/b rw,emergency_ro";

    let mounts = disks::merge_mounts(&zeta_bft_host::disks::Mount::parse_table(table));
    let found: Vec<_> = mounts.iter().map(|mount| (mount.first.path.as_str(), mount.first.is_read_only)).collect();
    assert_eq!(found, [("/a", false), ("/caf\u{fffd}", true), ("/no-source", false)]);
}

#[test]
fn the_holder_of_a_port_that_an_error_names_comes_first() {
    let table =
        "0: 00000000:0016 00000000:0000 0A 0:0 0:0 0 0 0 11\n1: 0100007F:192B 00000000:0000 0A 0:0 0:0 0 0 0 12";
    let root = root_with(&[
        ("proc/net/tcp", table),
        ("proc/net/udp", ""),
        ("proc/7/comm", "haproxy\n"),
        ("proc/7/cmdline", "haproxy\0PLANTED"),
        ("proc/7/cgroup", "0::/system.slice/lb.service\n"),
        ("proc/7/fd/0", ""),
    ]);
    std::os::unix::fs::symlink("socket:[12]", root.path().join("proc/7/fd/3")).unwrap();

    let lines = ports::read(root.path(), "listen tcp :6443: address already in use").unwrap();
    assert_eq!(lines[0], "127.0.0.1:6443/tcp held by haproxy (pid 7, lb.service)");
}

#[test]
fn a_missing_default_route_and_an_unreadable_source_are_stated() {
    let root = root_with(&[("proc/net/route", "eth0 0002000A 00000000 0001 0 0 0 00FFFFFF 0 0 0")]);

    let text = network::read(root.path()).unwrap().join("\n");
    assert!(text.contains("default routes: none") && text.contains("route 10.0.2.0/24 dev eth0"), "{text}");
    assert!(host::read_memory_and_load(Path::new("/nonexistent")).unwrap_err().contains("meminfo"));
}

#[tokio::test]
async fn the_datastore_is_described_without_its_content() {
    let root = root_with(&[
        ("server/db/etcd/member/snap/db", r#"PLANTED{"peerURLs":["https://10.0.0.2:2380"]}"#),
        ("server/db/etcd/member/wal/0-0.wal", ""),
        ("server/db/etcd/config", "initial-cluster: a=https://10.0.0.1:2380\ninitial-cluster-token: PLANTED\nname: a"),
        ("server/db/snapshots/etcd-snapshot-a-1", "PLANTED"),
    ]);

    let text = datastore::read(root.path(), None).await.unwrap().join("\n");
    for wanted in ["snap/db (45 bytes", "0-0.wal (0 bytes", "etcd-snapshot-a-1", "https://10.0.0.2:2380"] {
        assert!(text.contains(wanted) && !text.contains("PLANTED"), "{wanted}: {text}");
    }
}
