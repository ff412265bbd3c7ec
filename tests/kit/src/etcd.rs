//! Runs Debian's etcd on loopback.

use crate::debian;
use crate::local::{Process, wait_until};
use crate::ports::free_ports;
use std::process::{Command, Output};

/// The command `etcd` or `etcdctl`.
pub fn command(program: &str) -> Command {
    let mut command = Command::new(debian::program(program, &["etcd-server", "etcd-client"]));
    command.env_clear();
    command
}

/// A single-member etcd without TLS.
pub struct Etcd {
    pub url: String,
    peer_url: String,
    directory: tempfile::TempDir,
    pub process: Option<Process>,
}

impl Etcd {
    pub fn started() -> Self {
        let port = free_ports();
        let [url, peer_url] = [port, port + 1].map(|port| format!("http://127.0.0.1:{port}"));
        let mut etcd = Self { url, peer_url, directory: tempfile::tempdir().unwrap(), process: None };
        etcd.start();
        etcd
    }

    pub fn start(&mut self) {
        let mut etcd = command("etcd");
        etcd.args(["--listen-client-urls", &self.url, "--advertise-client-urls", &self.url]);
        etcd.args(["--listen-peer-urls", &self.peer_url]).args(self.identity());
        self.process = Some(Process::spawn(&mut etcd, &self.directory.path().join("etcd.log")));
        wait_until("etcd answers", || self.try_ctl(&["get", "x"]).status.success());
    }

    fn identity(&self) -> [String; 3] {
        [
            format!("--data-dir={}/data", self.directory.path().display()),
            format!("--initial-advertise-peer-urls={}", self.peer_url),
            format!("--initial-cluster=default={}", self.peer_url),
        ]
    }

    pub fn stop(&mut self) {
        self.process = None;
    }

    fn try_ctl(&self, args: &[&str]) -> Output {
        command("etcdctl").current_dir(&self.directory).args(["--endpoints", &self.url]).args(args).output().unwrap()
    }

    pub fn ctl(&self, args: &[&str]) -> String {
        let done = self.try_ctl(args);
        assert!(done.status.success(), "etcdctl {args:?}: {}", String::from_utf8_lossy(&done.stderr));
        String::from_utf8(done.stdout).unwrap()
    }

    pub fn save_snapshot(&self) {
        self.ctl(&["snapshot", "save", "snapshot.db"]);
    }

    /// Restarts etcd from the saved snapshot.
    pub fn restore_snapshot(&mut self) {
        self.stop();
        std::fs::remove_dir_all(self.directory.path().join("data")).unwrap();
        let [data, advertised, cluster] = self.identity();
        self.ctl(&["snapshot", "restore", "snapshot.db", &data, &advertised, &cluster]);
        self.start();
    }

    /// The `[fleet]` table for a node that uses this etcd.
    pub fn table(&self, more: &str) -> String {
        format!("[fleet]\nendpoints = [\"{}\"]\n{more}\n", self.url)
    }
}
