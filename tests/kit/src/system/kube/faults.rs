//! Injects real faults into the k3s stand-in.

use super::{Answer, Client, DATASTORE, Kube, TLS};

/// The API server does not start without this key.
pub const SERVING_KEY: &str = "/var/lib/rancher/k3s/server/tls/serving-kube-apiserver.key";
/// A kubelet does not start without this key.
pub const KUBELET_KEY: &str = "/var/lib/rancher/k3s/agent/client-kubelet.key";

impl Kube {
    /// Sets `RestartSec=` of k3s.
    #[track_caller]
    pub fn restart_after(&self, time: &str) {
        self.restarts(&format!("RestartSec={time}"));
    }

    /// Sets `Restart=no` for k3s.
    #[track_caller]
    pub fn restart_never(&self) {
        self.restarts("Restart=no");
    }

    #[track_caller]
    fn restarts(&self, how: &str) {
        let lines = format!(
            "mkdir -p /run/systemd/system/k3s.service.d && cd /run/systemd/system/k3s.service.d &&
             printf '[Service]\n{how}\n' >restart.conf && systemctl daemon-reload"
        );
        self.sh(&lines).expect_ok();
    }

    /// Restarts the API server on another port.
    #[track_caller]
    pub fn listen_on(&self, port: u16) {
        self.sh(&format!("echo K3S_PORT={port} >/etc/default/k3s; systemctl restart k3s.service")).expect_ok();
    }

    /// Starts an unprivileged process on the API server's port that accepts connections and never answers.
    #[track_caller]
    pub fn squat_silently(&self) {
        let lines = "set -e; mkdir -p /run/squat; cd /run/squat
            openssl req -x509 -config TLS/openssl.cnf -extensions server -newkey ec -pkeyopt ec_paramgen_curve:P-256 \
                -nodes -days 30 -subj /CN=stranger -keyout stranger.key -out stranger.crt 2>/dev/null
            chown -R daemon .
            systemd-run --quiet --collect --unit=squatter --uid=daemon --property=WorkingDirectory=/run/squat \
                openssl s_server -accept 127.0.0.1:6443 -www -cert stranger.crt -key stranger.key";
        self.sh(&lines.replace("TLS", TLS)).expect_ok();
        self.await_until("the foreign server answers", || self.get(Client::Anonymous, "/livez").curl == 60);
        self.signal("squatter.service", "STOP");
    }

    /// Starts a healthy stand-in for another node's API server at 127.0.0.2, with a certificate from the same CA.
    #[track_caller]
    pub fn start_other(&self) {
        let lines = "set -e; cd /root
            { cat TLS/openssl.cnf; printf '[other]\nextendedKeyUsage = serverAuth\nsubjectAltName = IP:127.0.0.2\n'; } >other.cnf
            openssl req -new -config other.cnf -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=kube-apiserver \
                -keyout other.key |
            openssl x509 -req -CA TLS/server-ca.crt -CAkey TLS/server-ca.key -days 365 -extfile other.cnf -extensions other \
                -out other.crt
            systemd-run --quiet --collect --unit=other --property=WorkingDirectory=/root \
                openssl s_server -accept 127.0.0.2:6443 -www -cert other.crt -key other.key";
        self.sh(&lines.replace("TLS", TLS)).expect_ok();
    }

    /// Replaces k3s with this shell script from its next start.
    #[track_caller]
    pub fn replace_by(&self, script: &str) {
        std::fs::write(self.file("/usr/local/bin/instead"), script).expect("a script");
        let lines = "mkdir -p /run/systemd/system/k3s.service.d && cd /run/systemd/system/k3s.service.d &&
            printf '[Service]\nExecStart=\nExecStart=/bin/sh /usr/local/bin/instead\n' >instead.conf && systemctl daemon-reload";
        self.sh(lines).expect_ok();
    }

    /// Runs four busy loops and two memory hogs (400 MB each, restarted when they die) in the cgroup of k3s for
    /// `seconds`. Returns at once.
    #[track_caller]
    pub fn exhaust_resources(&self, seconds: u32) {
        let lines = format!(
            "group=/sys/fs/cgroup/system.slice/k3s.service/cgroup.procs; test -e $group
             eat() {{ (echo 0 >$group; exec timeout {seconds} sh -c \"$1\") >/dev/null 2>&1 & }}
             for number in 1 2 3 4; do eat 'while :; do :; done'; done
             for number in 1 2; do eat 'ulimit -v 400000; while :; do tail /dev/zero; done'; done"
        );
        self.sh(&lines).expect_ok();
    }

    /// Leaves k3s only the time that a busy loop on its one CPU does not want. Other processes are not starved.
    /// Clients keep k3s busy, because on a fast host that time is enough to answer the probes.
    #[track_caller]
    pub fn starve(&self) {
        let lines = "pid=$(systemctl show -P MainPID k3s.service)
             cpu=$(awk -F '[-,\t]' '/^Cpus_allowed_list/ { print $NF }' /proc/self/status)
             systemd-run -u spinner -p RuntimeMaxSec=120 -p CPUAffinity=$cpu sh -c 'while :; do :; done'
             taskset --all-tasks --cpu-list --pid $cpu $pid
             chrt --all-tasks --idle --pid 0 $pid
             test ! -e /proc/$pid/autogroup || until echo 19 >/proc/$pid/autogroup; do sleep 0.1; done";
        self.sh(lines).expect_ok();

        let clients = format!(
            "systemd-run -u clients -p RuntimeMaxSec=120 -p StandardOutput=null curl --silent --insecure --http1.1 \
             --cert {TLS}/client-admin.crt --key {TLS}/client-admin.key --parallel --parallel-immediate \
             --parallel-max 16 'https://127.0.0.1:6443/metrics?request=[1-1000]'"
        );
        self.sh(&clients).expect_ok();
    }

    /// Ends [`Kube::starve`].
    #[track_caller]
    pub fn feed(&self) {
        let lines = "pid=$(systemctl show -P MainPID k3s.service)
             systemctl stop spinner clients
             chrt --all-tasks --other --pid 0 $pid
             test ! -e /proc/$pid/autogroup || until echo 0 >/proc/$pid/autogroup; do sleep 0.1; done";
        self.sh(lines).expect_ok();
    }

    /// Truncates a file to zero bytes, as a write to a full disk can. Keeps a copy for [`Kube::refill`].
    #[track_caller]
    pub fn empty(&self, file: &str) {
        self.sh(&format!("cp -p {file} {file}.whole && truncate -s 0 {file}")).expect_ok();
    }

    /// Undoes [`Kube::empty`].
    #[track_caller]
    pub fn refill(&self, file: &str) {
        self.ask(&["mv", &format!("{file}.whole"), file]);
    }

    /// Restarts the API server with a certificate that expires in `days` days. With 0, the certificate has already
    /// expired. As with k3s, the next start renews the certificate.
    #[track_caller]
    pub fn serve_for_days(&self, days: u32) {
        let lines = format!(
            "set -e; cd {TLS}; touch /run/k3s-renews-nothing
             openssl req -new -config openssl.cnf -key serving-kube-apiserver.key -subj /CN=kube-apiserver |
             openssl x509 -req -CA server-ca.crt -CAkey server-ca.key -days {days} -extfile openssl.cnf -extensions server \
                 -out serving-kube-apiserver.crt
             systemctl restart k3s.service; rm /run/k3s-renews-nothing"
        );
        self.sh(&lines).expect_ok();
    }

    /// Restarts the API server with a new CA. The agents still trust the old one.
    #[track_caller]
    pub fn rotate_ca(&self) {
        self.sh(&format!("set -e; cd {TLS}; rm server-ca.* serving-kube-apiserver.crt; systemctl restart k3s.service"))
            .expect_ok();
    }

    /// Replaces the agents' client certificate with one that the API server does not trust.
    #[track_caller]
    pub fn issue_untrusted_credential(&self) {
        let lines = format!(
            "openssl req -x509 -config {TLS}/openssl.cnf -extensions ca -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes \
                 -days 30 -subj /CN=other -keyout /root/other.key -out /root/other.crt"
        );
        self.sh(&lines).expect_ok();
        self.issue_credential("/root/other");
    }

    /// Overwrites pages of etcd's database with random bytes, so that etcd fails to start.
    #[track_caller]
    pub fn damage_datastore(&self) {
        let lines = format!(
            "systemctl stop etcd.service; cd {DATASTORE}/etcd/member/snap && cp db /root/db.whole &&
             dd if=/dev/urandom of=db bs=4096 seek=2 count=40 conv=notrunc status=none; systemctl start etcd.service"
        );
        self.sh(&lines);
    }

    /// Undoes [`Kube::damage_datastore`].
    #[track_caller]
    pub fn restore_datastore(&self) {
        let lines = format!(
            "systemctl stop etcd.service; mv /root/db.whole {DATASTORE}/etcd/member/snap/db; systemctl start etcd.service"
        );
        self.sh(&lines).expect_ok();
    }

    /// Puts the datastore on a small tmpfs. Call it before [`Kube::start`].
    #[track_caller]
    pub fn give_small_disk(&self, megabytes: u32) {
        let lines = format!("mkdir -p {DATASTORE} && mount -t tmpfs -o size={megabytes}M,mode=700 tmpfs {DATASTORE}");
        self.sh(&lines).expect_ok();
    }

    /// Fills the datastore's disk completely.
    #[track_caller]
    pub fn fill_disk(&self) {
        let filled = self.sh(&format!("dd if=/dev/zero of={DATASTORE}/filler bs=4k 2>/dev/null"));
        assert!(!filled.ok(), "the disk is not full");
    }

    /// Undoes [`Kube::fill_disk`].
    #[track_caller]
    pub fn clear_disk(&self) {
        self.ask(&["rm", &format!("{DATASTORE}/filler")]);
    }

    /// Restarts etcd with this storage quota.
    #[track_caller]
    pub fn limit_datastore(&self, bytes: u64) {
        let lines = format!(
            "mkdir -p /run/systemd/system/etcd.service.d &&
             printf '[Service]\nEnvironment=ETCD_QUOTA_BACKEND_BYTES={bytes}\n' >/run/systemd/system/etcd.service.d/quota.conf &&
             systemctl daemon-reload && systemctl restart etcd.service"
        );
        self.sh(&lines).expect_ok();
    }

    /// Makes k3s require a unit that fails.
    #[track_caller]
    pub fn refuse_preflight(&self) {
        let lines = "cd /run/systemd/system && mkdir -p k3s.service.d &&
            printf '[Service]\nType=oneshot\nExecStart=/bin/false\n' >preflight.service &&
            printf '[Unit]\nRequires=preflight.service\nAfter=preflight.service\n' >k3s.service.d/preflight.conf &&
            systemctl daemon-reload";
        self.sh(lines).expect_ok();
    }

    /// Writes 100 kB to the datastore through the API server.
    pub fn write_100_kb(&self, name: &str) -> Answer {
        let much = "x".repeat(100_000);
        let object = format!(
            r#"{{"apiVersion":"v1","kind":"ConfigMap","metadata":{{"name":"{name}"}},"data":{{"much":"{much}"}}}}"#
        );
        let kind = "Content-Type: application/json";
        let url = "https://127.0.0.1:6443/api/v1/namespaces/default/configmaps";
        self.call(Client::Admin, &["-H", kind, "--data-binary", &object, url])
    }
}
