//! A container that boots systemd.

use super::command::{Done, await_true, must, run_command};
use super::host::remove_cgroup;
use super::{Lab, Layer, Unavailable};
use std::fmt::Write as _;
use std::fs::{self, File};
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::Mutex;
use std::time::Duration;

/// The default time limit of a command in a machine.
const LIMIT: Duration = Duration::from_secs(60);

/// A script that mounts the machine's disk and runs `systemd-nspawn`. It must run in a private mount namespace, because
/// it replaces a cgroup v1 or hybrid tree with a pure cgroup v2 tree.
const BOOT: &str = r#"
set -eu
echo $$ >"$1/cgroup.procs"
if [ "$(stat -fc %T /sys/fs/cgroup)" != cgroup2fs ]; then
    umount -R /sys/fs/cgroup
    mount -t cgroup2 none /sys/fs/cgroup
fi
mount -t overlay overlay -o "lowerdir=$2,upperdir=$3/upper,workdir=$3/work" "$3/root"
shift 3
exec systemd-nspawn "$@"
"#;

/// A script that runs a command in the machine's namespaces and cgroup. Joining the cgroup means that the command is
/// frozen and killed with the machine.
const ENTER: &str = r#"
echo $$ >"$1/cgroup.procs" || exit 125
leader=$2
shift 2
exec nsenter -t "$leader" -m -u -i -n -p -C --root --wd -- /usr/bin/env -i HOME=/root LANG=C.UTF-8 TERM=dumb \
    PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin "$@"
"#;

/// A script that adds a network namespace with a small TCP hash table of its own. Otherwise each read of `/proc/net/tcp`
/// scans the host's table. The size is a setting of the parent namespace, since Linux 6.1, so run it in a temporary one.
const ADD_SMALL_NETWORK: &str = r#"
{ echo 1024 >/proc/sys/net/ipv4/tcp_child_ehash_entries; } 2>/dev/null
exec ip netns add "$1"
"#;

/// A machine's disk, network namespace and processes. All are removed on drop.
#[derive(Debug)]
pub struct Machine<'lab> {
    lab: &'lab Lab,
    name: String,
    directory: PathBuf,
    layers: Vec<PathBuf>,
    runs_containers: bool,
    /// Arguments of `systemd-nspawn` that mount the host's directories.
    mounts: Vec<String>,
    running: Mutex<Option<Running>>,
}

#[derive(Debug)]
struct Running {
    supervisor: Child,
    /// The host's pid of the machine's init process.
    leader: u32,
}

impl<'lab> Machine<'lab> {
    pub(super) fn new(lab: &'lab Lab, name: &str, layers: &[&Layer]) -> Result<Self, Unavailable> {
        let directory = lab.directory().join(name);
        let layers = layers.iter().map(|layer| layer.path().to_owned()).collect();
        for part in ["upper", "work", "root"] {
            fs::create_dir_all(directory.join(part))?;
            fs::set_permissions(directory.join(part), fs::Permissions::from_mode(0o755))?;
        }
        let machine = Self {
            lab,
            name: name.to_owned(),
            directory,
            layers,
            runs_containers: false,
            mounts: Vec::new(),
            running: Mutex::new(None),
        };
        let space = machine.network_namespace();
        if lab.is_frugal() {
            must(&["unshare", "--net", "sh", "-c", ADD_SMALL_NETWORK, "sh", &space])?;
        } else {
            must(&["ip", "netns", "add", &space])?;
        }
        must(&["ip", "-n", &space, "link", "set", "lo", "up"])?;
        let id = fs::read_to_string("/proc/sys/kernel/random/uuid")?.replace('-', "");
        machine.prepare("/etc/machine-id", &id)?;
        machine.prepare("/etc/hostname", &format!("{name}\n"))?;
        Ok(machine)
    }

    /// Allows the system calls that runc needs, from the next boot.
    pub fn allow_containers(&mut self) {
        self.runs_containers = true;
    }

    /// Keeps a directory outside the machine's overlay, from the next boot, so that it can hold overlays itself.
    pub fn add_volume(&mut self, path: &str) -> Result<(), Unavailable> {
        let volume = self.directory.join(format!("volume-{}", self.mounts.len()));
        fs::create_dir(&volume)?;
        self.mounts.push(format!("--bind={}:{path}", volume.display()));
        Ok(())
    }

    /// The name that `ip netns` has for the machine's network.
    pub fn network_namespace(&self) -> String {
        self.lab.own_name(&self.name)
    }

    /// Writes a file to the disk before the machine boots. Parent directories keep their owner and mode.
    pub fn prepare(&self, path: &str, text: &str) -> Result<(), Unavailable> {
        let inside = Path::new(path.trim_start_matches('/'));
        let upper = self.directory.join("upper");
        let above: Vec<_> = inside.ancestors().skip(1).filter(|part| !part.as_os_str().is_empty()).collect();
        for part in above.into_iter().rev() {
            let here = upper.join(part);
            if here.exists() {
                continue;
            }
            fs::create_dir(&here)?;
            if let Some(like) = self.layers.iter().find_map(|layer| fs::metadata(layer.join(part)).ok()) {
                fs::set_permissions(&here, like.permissions())?;
                std::os::unix::fs::chown(&here, Some(like.uid()), Some(like.gid()))?;
            }
        }
        Ok(fs::write(upper.join(inside), text)?)
    }

    /// Boots, and waits until systemd has finished starting up. An error includes the end of the console output.
    pub fn boot(&self) -> Result<(), Unavailable> {
        self.boot_until(&["systemctl", "is-system-running"], &["running", "degraded"])
    }

    /// Boots, and waits until `query` prints one of `answers`.
    pub fn boot_until(&self, query: &[&str], answers: &[&str]) -> Result<(), Unavailable> {
        let mut running = self.running.lock().expect("the lock is not poisoned");
        assert!(running.is_none(), "{} runs already", self.name);
        let cgroup = self.cgroup();
        fs::create_dir_all(cgroup.join("exec"))?;

        let layers: Vec<_> = self.layers.iter().map(|layer| layer.display().to_string()).collect();
        let own_name = self.lab.own_name(&self.name);
        let mut boot = Command::new("unshare");
        boot.args(["--mount", "--propagation", "private", "sh", "-c", BOOT, "sh"]);
        boot.arg(&cgroup).arg(layers.join(":")).arg(&self.directory);
        boot.args(["--quiet", "--register=no", "--keep-unit", "--boot", "--console=read-only", "--resolv-conf=off"]);
        boot.args(["--timezone=off", "--link-journal=no", "--capability=CAP_NET_ADMIN,CAP_IPC_LOCK,CAP_WAKE_ALARM"]);
        boot.args(self.runs_containers.then_some("--system-call-filter=bpf @keyring"));
        boot.args(&self.mounts);
        boot.arg(format!("--directory={}/root", self.directory.display()));
        boot.arg(format!("--machine={own_name}")).arg(format!("--hostname={}", self.name));
        boot.arg(format!("--network-namespace-path=/run/netns/{own_name}"));

        let console = File::create(self.directory.join("console"))?;
        let mut supervisor = boot.stdin(Stdio::null()).stdout(console.try_clone()?).stderr(console).spawn()?;

        let mut leader = None;
        await_true(Duration::from_secs(30), || {
            leader = leader_of(supervisor.id());
            leader.is_some() || supervisor.try_wait().is_ok_and(|status| status.is_some())
        });
        let Some(leader) = leader else {
            remove_cgroup(&cgroup);
            let _ = supervisor.wait();
            return Err(self.broken("did not start systemd"));
        };
        *running = Some(Running { supervisor, leader });
        drop(running);

        let mut state = String::new();
        let up = await_true(Duration::from_secs(90), || {
            state = self.exec(query).out;
            answers.contains(&state.trim())
        });
        if up { Ok(()) } else { Err(self.broken(&format!("is stuck in `{}`", state.trim()))) }
    }

    fn broken(&self, what: &str) -> Unavailable {
        let console = fs::read_to_string(self.directory.join("console")).unwrap_or_default();
        let lines: Vec<_> = console.lines().collect();
        let mut message = format!("the machine {} {what}; its console ends:", self.name);
        for line in &lines[lines.len().saturating_sub(15)..] {
            let _ = write!(message, "\n  {line}");
        }
        Unavailable(message)
    }

    /// Runs a command in the machine as root, for at most a minute.
    pub fn exec(&self, words: &[&str]) -> Done {
        self.exec_within(LIMIT, words)
    }

    /// Runs a command in the machine as root, for at most `limit`.
    pub fn exec_within(&self, limit: Duration, words: &[&str]) -> Done {
        let leader = self.leader().expect("the machine runs");
        let mut enter = Command::new("timeout");
        enter.arg("--kill-after=5").arg(limit.as_secs_f64().to_string());
        enter.args(["sh", "-c", ENTER, "sh"]).arg(self.cgroup().join("exec")).arg(leader.to_string()).args(words);
        run_command(&mut enter, words)
    }

    /// The text of a script that runs its arguments in the machine as root. It is valid until the machine stops.
    pub fn exec_script(&self) -> String {
        let leader = self.leader().expect("the machine runs");
        format!("#!/bin/sh\nset -- '{}' {leader} \"$@\"{ENTER}", self.cgroup().join("exec").display())
    }

    /// The host's path to a file in the running machine. The path must not contain an absolute symbolic link.
    pub fn file(&self, path: &str) -> PathBuf {
        let leader = self.leader().expect("the machine runs");
        PathBuf::from(format!("/proc/{leader}/root{path}"))
    }

    /// The host's pid of the machine's init process, or `None` while it is off.
    pub fn leader(&self) -> Option<u32> {
        self.running.lock().expect("the lock is not poisoned").as_ref().map(|running| running.leader)
    }

    /// Kills all of the machine's processes at once, as a power loss would. Unlike in a real power loss, unsynced
    /// writes survive.
    pub fn kill(&self) {
        let Some(mut running) = self.running.lock().expect("the lock is not poisoned").take() else { return };
        remove_cgroup(&self.cgroup());
        let _ = running.supervisor.wait();
    }

    /// Shuts down cleanly. Fails after two minutes.
    pub fn off(&self) -> Result<(), Unavailable> {
        let mut running = self.running.lock().expect("the lock is not poisoned");
        let Some(Running { supervisor, leader }) = running.as_mut() else { return Ok(()) };
        // SIGRTMIN+4 asks systemd to power off: systemd(1).
        must(&["kill", "-s", "RTMIN+4", &leader.to_string()])?;
        if !await_true(Duration::from_secs(120), || supervisor.try_wait().is_ok_and(|status| status.is_some())) {
            return Err(self.broken("does not shut down"));
        }
        *running = None;
        remove_cgroup(&self.cgroup());
        Ok(())
    }

    /// Freezes every process, including systemd, until [`Machine::thaw`].
    pub fn freeze(&self) {
        self.set_frozen(true);
    }

    pub fn thaw(&self) {
        self.set_frozen(false);
    }

    fn set_frozen(&self, frozen: bool) {
        let cgroup = self.cgroup();
        fs::write(cgroup.join("cgroup.freeze"), if frozen { "1" } else { "0" }).expect("a machine's cgroup");
        let state = format!("frozen {}", u8::from(frozen));
        let reached = || {
            fs::read_to_string(cgroup.join("cgroup.events")).is_ok_and(|text| text.lines().any(|line| line == state))
        };
        assert!(await_true(Duration::from_secs(20), reached), "{} does not become {state}", self.name);
    }

    /// Shuts down and turns the disk into a layer, without the host name, machine ID and logs.
    pub fn into_layer(self) -> Result<Layer, Unavailable> {
        self.off()?;
        let path = self.lab.directory().join(format!("{}.layer", self.name));
        fs::rename(self.directory.join("upper"), &path)?;
        for name in ["etc/machine-id", "etc/hostname"] {
            fs::remove_file(path.join(name))?;
        }
        for directory in ["var/log/journal", "tmp", "var/tmp"] {
            if path.join(directory).exists() {
                fs::remove_dir_all(path.join(directory))?;
            }
        }
        Ok(Layer::at(path))
    }

    fn cgroup(&self) -> PathBuf {
        self.lab.cgroup().join(&self.name)
    }
}

impl Drop for Machine<'_> {
    fn drop(&mut self) {
        self.kill();
        let own_name = self.lab.own_name(&self.name);
        let _ = must(&["ip", "netns", "del", &own_name]);
        let _ = fs::remove_dir(Path::new("/run/systemd/nspawn/propagate").join(&own_name));
        if let Err(error) = fs::remove_dir_all(&self.directory) {
            eprintln!("system tests: cannot remove {}: {error}", self.directory.display());
        }
    }
}

/// Finds the child of nspawn that has pid 1 in its own namespace.
fn leader_of(supervisor: u32) -> Option<u32> {
    let children = fs::read_to_string(format!("/proc/{supervisor}/task/{supervisor}/children")).ok()?;
    children.split_whitespace().filter_map(|pid| pid.parse().ok()).find(|pid: &u32| {
        let status = fs::read_to_string(format!("/proc/{pid}/status")).unwrap_or_default();
        status.lines().any(|line| line.starts_with("NSpid:") && line.split_whitespace().last() == Some("1"))
    })
}
