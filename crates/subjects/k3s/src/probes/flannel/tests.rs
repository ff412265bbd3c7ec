//! The files are constructed after k3s's `pkg/agent/flannel/setup.go`.

use super::*;
use crate::collector::flannel::{NET_CONF, SUBNET_FILE};
use std::time::UNIX_EPOCH;

const VXLAN: &str = r#"{"Backend": {"Type": "vxlan"}}"#;

/// The links expected of a k3s that started at second 100, given when each of flannel's files was written.
fn expected(conf: &str, configured: Option<u64>, registered: Option<u64>) -> Vec<String> {
    let root = tempfile::tempdir().unwrap();
    let start = ("run/systemd/units/invocation:k3s.service", Some(100));
    for (name, second) in [start, (NET_CONF, configured), (SUBNET_FILE, registered)] {
        let Some(second) = second else { continue };
        let path = root.path().join(name);
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(&path, conf).unwrap();
        std::fs::File::open(path).unwrap().set_modified(UNIX_EPOCH + Duration::from_secs(second)).unwrap();
    }

    FlannelSetup::read(root.path(), "k3s.service", root.path(), None).map(|created| created.links).unwrap_or_default()
}

#[test]
fn the_expected_links_follow_the_backend_and_the_ip_families() {
    for (conf, links) in [
        (VXLAN, &["flannel.1"][..]),
        (r#"{"EnableIPv4": false, "EnableIPv6": true, "Backend": {"Type": "vxlan"}}"#, &["flannel-v6.1"]),
        (r#"{"EnableIPv6": true, "Backend": {"Type": "vxlan", "VNI": 7}}"#, &["flannel.7", "flannel-v6.7"]),
        (r#"{"Backend": {"Type": "host-gw"}}"#, &[]),
        (r#"{"Backend": {"Type": "wireguard"}}"#, &[]),
        (r#"{"Backend": {"Type": "extension"}}"#, &[]),
        ("", &[]),
    ] {
        assert_eq!(expected(conf, Some(101), Some(102)), links, "{conf}");
    }
}

#[test]
fn no_link_is_expected_unless_flannel_has_started_in_this_run() {
    for (case, configured, registered) in [
        ("flannel is off, or the server has no agent", None, None),
        ("the node has moved to Cilium", Some(1), Some(2)),
        ("flannel now runs in a pod", Some(1), Some(102)),
        ("the first start is not finished", Some(101), None),
        ("a later start is not finished", Some(101), Some(2)),
        ("the file was edited after flannel read it", Some(103), Some(102)),
    ] {
        assert!(expected(VXLAN, configured, registered).is_empty(), "{case}");
    }
}

#[test]
fn a_link_is_lost_until_it_is_seen_again_and_obstacles_to_a_restart_are_named() {
    let mut watch = LinkWatch::default();
    let mut probe = |second, link: &str, parent: &str, invalid_file| {
        let created = FlannelSetup { links: vec![link.into()], parent: Some(parent.into()), ..FlannelSetup::default() };
        let lost = watch.find_lost_link(Timestamp::ZERO + Duration::from_secs(second), &created, invalid_file)?;
        Some((lost.lasted.as_secs(), lost.obstacle))
    };

    assert_eq!(probe(10, "absent0", "lo", None), Some((0, None)));
    assert_eq!(probe(15, "absent0", "absent1", None), Some((5, Some(RestartObstacle::ParentDown("absent1".into())))));
    assert_eq!(probe(20, "lo", "lo", None), None);
    assert_eq!(
        probe(25, "absent0", "lo", Some("config.yaml")),
        Some((0, Some(RestartObstacle::InvalidFile("config.yaml".into()))))
    );
}
