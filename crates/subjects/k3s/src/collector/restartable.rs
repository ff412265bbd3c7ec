//! Finds out whether a restart would start the same k3s again, and whether other servers may count on this one.

use super::etcd_files::is_sole_server;
use super::report::RestartFacts;
use super::stamp::FileStamp;
use crate::settings::discovery::drop_ins::is_generated_by_k3s;
use crate::settings::discovery::inputs::list_start_inputs;
use crate::settings::discovery::{FileSystemRoot, K3sSetup};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;
use zeta_bft_core::protocol::types::Timestamp;

/// How long a search of etcd's database for its members stays valid.
const MEMBERS_LIFETIME: Duration = Duration::from_mins(5);

/// Watches, during one run of k3s, for changes to the binary and the configuration that a restart would pick up.
#[derive(Default)]
pub(super) struct RestartWatch {
    /// The binary and the configuration files when they were first seen. This shows a deleted file or a changed link.
    first_stamps: Option<Vec<(PathBuf, FileStamp)>>,
    /// Whether the server is alone, and when that was read.
    cached_is_sole: Option<(Timestamp, bool)>,
}

impl RestartWatch {
    /// Reads the facts that a planned restart depends on. Returns `None` if k3s is not running, or its binary or
    /// configuration has changed since it started.
    pub(super) fn read_restart_facts(
        &mut self,
        root: &Path,
        unit: &str,
        setup: &K3sSetup,
        now: Timestamp,
    ) -> Option<RestartFacts> {
        let run_link = root.join(format!("run/systemd/units/invocation:{unit}")).symlink_metadata().ok()?;
        let inputs = list_start_inputs(root, unit, &setup.data_dir)?;
        let mut kubelet_files = setup.kubelet_arguments.config_files(root);
        kubelet_files.retain(|file| !is_generated_by_k3s(file, &setup.data_dir));

        let paths = inputs
            .programs
            .iter()
            .chain(&inputs.files)
            .chain(&kubelet_files)
            .map(|path| FileSystemRoot(root).join(path));
        let stamps: Vec<_> = paths.filter_map(|path| FileStamp::read(&path).ok().map(|stamp| (path, stamp))).collect();

        let is_changed_since_start = |metadata: std::fs::Metadata| {
            (metadata.ctime(), metadata.ctime_nsec()) > (run_link.mtime(), run_link.mtime_nsec())
        };
        let is_edited = stamps.iter().any(|(path, _)| path.metadata().is_ok_and(is_changed_since_start));
        let first_seen = self.first_stamps.get_or_insert_with(|| stamps.clone());
        if is_edited || *first_seen != stamps {
            return None;
        }

        Some(RestartFacts {
            is_server: setup.server,
            has_peers: setup.server && !self.is_known_sole_server(setup, now),
        })
    }

    /// Whether this server is known to be the only one of its cluster. The answer is cached for [`MEMBERS_LIFETIME`].
    fn is_known_sole_server(&mut self, setup: &K3sSetup, now: Timestamp) -> bool {
        self.cached_is_sole.take_if(|(at, _)| now.saturating_since(*at) >= MEMBERS_LIFETIME);
        if self.cached_is_sole.is_none() {
            // Nothing is cached for a new server that has no datastore yet.
            self.cached_is_sole = is_sole_server(&setup.data_dir, &setup.etcd).map(|is_sole| (now, is_sole));
        }
        self.cached_is_sole.is_some_and(|(_, is_sole)| is_sole)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::settings::discovery::discover;

    const CONFIG: &str = "etc/rancher/k3s/config.yaml";
    const SQLITE: (&str, &str) = ("data/server/db/state.db", "");
    const ETCD: &str = "data/server/db/etcd/member/snap/db";
    const MEMBER: &str = r#"{"peerURLs":["https://192.0.2.1:2380"]}"#;

    fn write(root: &Path, (path, text): (&str, &str)) {
        std::fs::create_dir_all(root.join(path).parent().unwrap()).unwrap();
        std::fs::write(root.join(path), text).unwrap();
    }

    fn started(files: &[(&str, &str)]) -> tempfile::TempDir {
        let root = tempfile::tempdir().unwrap();
        let unit = format!("[Service]\nExecStart=/bin/k3s server -d {}/data\n", root.path().display());

        for file in [("etc/systemd/system/k3s.service", &*unit), ("bin/k3s", "1"), (CONFIG, "")].iter().chain(files) {
            write(root.path(), *file);
        }
        write(root.path(), ("run/systemd/units/invocation:k3s.service", ""));
        root
    }

    fn read(watch: &mut RestartWatch, root: &Path) -> Option<RestartFacts> {
        watch.read_restart_facts(root, "k3s.service", &discover(root, "k3s.service").unwrap(), Timestamp::ZERO)
    }

    #[test]
    fn any_change_since_the_start_rules_out_a_restart() {
        let changes: [fn(&Path); 4] = [
            |root| write(root, (CONFIG, "debug: true")),
            |root| write(root, ("etc/rancher/k3s/config.yaml.d/new.yaml", "debug: true")),
            |root| write(root, ("bin/k3s", "22")),
            |root| std::fs::remove_file(root.join(CONFIG)).unwrap(),
        ];
        for change in changes {
            let root = started(&[]);
            let mut watch = RestartWatch::default();
            assert!(read(&mut watch, root.path()).is_some());

            change(root.path());
            assert_eq!(read(&mut watch, root.path()), None);
        }
    }

    #[test]
    fn a_drop_in_rules_out_a_restart_unless_k3s_writes_it_or_does_not_read_it() {
        for (file, is_edit) in [
            ("kubelet.conf.d/50-pods.conf", true),
            ("kubelet.conf.d/site/pods.conf", true),
            ("containerd/config-v3.toml.d/gpu.toml", true),
            ("containerd/config.toml.d/gpu.toml", true),
            ("/etc/kubelet.yaml", true),
            ("kubelet.conf.d/00-k3s-defaults.conf", false),
            ("kubelet.conf.d/10-cli-config.conf", false),
            ("kubelet.conf.d/20-cli-config-dir/pods.conf", false),
            ("kubelet.conf.d/50-pods.conf.zeta-bft-aside", false),
            ("containerd/config.toml", false),
        ] {
            let root = started(&[(CONFIG, "kubelet-arg: config=/etc/kubelet.yaml")]);
            let mut watch = RestartWatch::default();
            assert!(read(&mut watch, root.path()).is_some());

            let path = root.path().join("data/agent/etc").join(file);
            write(root.path(), (path.to_str().unwrap().trim_start_matches('/'), ""));
            assert_eq!(read(&mut watch, root.path()).is_none(), is_edit, "{file}");
        }
    }

    #[test]
    fn an_edit_before_the_collector_started_rules_out_a_restart() {
        let root = started(&[]);
        let start = std::fs::File::open(root.path().join("run/systemd/units/invocation:k3s.service")).unwrap();

        start.set_modified(std::time::SystemTime::UNIX_EPOCH).unwrap();
        assert_eq!(read(&mut RestartWatch::default(), root.path()), None);
    }

    #[test]
    fn only_sqlite_or_an_etcd_with_one_member_shows_a_sole_server() {
        let two = MEMBER.to_owned() + &MEMBER.replace(".1:", ".2:");
        for (files, has_peers) in [
            (&[SQLITE][..], false),
            (&[SQLITE, ("data/server/db/etcd/name", "a-1b2c3d4e")], false),
            (&[SQLITE, ("data/server/db/etcd/member/wal/0.tmp", "")], true),
            (&[SQLITE, (ETCD, MEMBER)], false),
            (&[SQLITE, (ETCD, &two)], true),
            (&[(ETCD, MEMBER), (CONFIG, "server: https://192.0.2.2:6443")], true),
            (&[SQLITE, (CONFIG, "datastore-endpoint: postgres://db")], true),
            (&[], true),
        ] {
            let found = read(&mut RestartWatch::default(), started(files).path());
            assert_eq!(found.unwrap().has_peers, has_peers, "{files:?}");
        }
    }
}
