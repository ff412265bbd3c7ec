//! A directory with a committee's configuration, keys and journal, and wardens that run on it.

use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::Duration;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use zeta_bft_config::default_up_toml;
use zeta_bft_host::paths::Paths;
use zeta_bft_net::grpc::client::{UnixConnection, connect};
use zeta_bft_net::v1;
use zeta_bft_net::v1::inspect_service_client::InspectServiceClient;
use zeta_bft_net::v1::operator_service_client::OperatorServiceClient;
use zeta_bft_net::v1::warden_service_client::WardenServiceClient;
use zeta_bft_setup::initialise;

pub type Channel = tonic::transport::Channel;

pub const LIMIT: Duration = Duration::from_secs(30);
const PAUSE: Duration = Duration::from_millis(10);

pub struct Node {
    _folder: tempfile::TempDir,
    pub paths: Paths,
}

impl Node {
    pub fn new() -> Self {
        let directory = tempfile::tempdir().unwrap();
        let paths = Paths::below(directory.path());
        let text = default_up_toml(false);
        let (head, _) = text.split_once("[metrics]").unwrap();
        let free = ["warden", "agents", "wrappers"].map(|part| format!("{part} = \"127.0.0.1:0\"\n")).concat();
        initialise(&paths, &format!("{head}[metrics]\n{free}")).unwrap();
        Self { _folder: directory, paths }
    }

    /// A node whose first journal record is damaged and followed by a valid one.
    pub async fn with_a_damaged_journal() -> Self {
        let node = Self::new();
        for _ in 0..2 {
            let mut warden = node.start();
            node.booted().await;
            assert!(warden.drained().await.success());
        }
        let journal = std::fs::OpenOptions::new().write(true).open(node.paths.journal()).unwrap();
        let behind_the_head = 64;
        journal.write_all_at(&[0xff; 4], behind_the_head).unwrap();
        node
    }

    fn command(&self) -> Command {
        let mut command = Command::new(testkit::program());
        command.arg("--dir").arg(self.paths.dir().unwrap()).arg("warden");
        command.env_remove("ZETA_BFT_DIR").env_remove("NOTIFY_SOCKET").stdin(Stdio::null()).stdout(Stdio::null());
        command
    }

    pub fn start(&self) -> Process {
        Process(self.command().stderr(Stdio::null()).spawn().unwrap())
    }

    /// Starts a warden whose log writes fail, as they do while journald restarts.
    pub fn start_with_failing_log(&self) -> Process {
        let full = std::fs::OpenOptions::new().write(true).open("/dev/full").unwrap();
        Process(self.command().stderr(full).spawn().unwrap())
    }

    /// Starts a warden whose file writes can be made to fail with [`Process::make_writes_fail`].
    pub fn start_on_a_failing_disk(&self) -> Process {
        // Ignore SIGXFSZ, which would otherwise kill the warden before the write returns an error.
        Process(self.command_after("trap '' XFSZ").stderr(Stdio::null()).spawn().unwrap())
    }

    /// Runs the warden in a restart loop, with its journal on a full tmpfs. Returns `None` if no tmpfs can be mounted.
    pub fn loop_on_a_full_disk(&self) -> Option<FullDisk> {
        const SCRIPT: &str = r#"
            mount -t tmpfs -o size=3m tmpfs "${journal%/*}" && head -c 4096 > "$journal" || exit
            cat /dev/zero > "$journal.filler"
            while echo >> "$starts"; do "$0" "$@" --parent $$; done"#;
        let alone = ["--user", "--map-root-user", "--mount"];
        let mount = Command::new("unshare").args(alone).args(["mount", "-t", "tmpfs", "tmpfs", "/mnt"]).status();
        mount.ok().filter(ExitStatus::success)?;
        let warden = self.command();
        let mut shell = Command::new("unshare");
        let starts = self.paths.run().join("starts");
        shell.args(alone).args(["sh", "-c", SCRIPT]).arg(warden.get_program()).args(warden.get_args());
        shell.env("journal", self.paths.journal()).env("starts", &starts);
        shell.stdin(std::fs::File::open(self.paths.journal()).unwrap()).stdout(Stdio::null());
        shell.env_remove("ZETA_BFT_DIR").env_remove("NOTIFY_SOCKET");
        let shell = Process(shell.stderr(Stdio::null()).spawn().unwrap());
        let filler = format!("/proc/{}/root{}.filler", shell.0.id(), self.paths.journal().display());
        Some(FullDisk { _shell: shell, starts, filler })
    }

    /// Starts another `zeta-bft` daemon with this node's `--dir`.
    pub fn start_other(&self, arguments: &[&str]) -> Process {
        let mut command = Command::new(testkit::program());
        command.arg("--dir").arg(self.paths.dir().unwrap()).args(arguments);
        command.env_remove("ZETA_BFT_DIR").env_remove("NOTIFY_SOCKET").stdin(Stdio::null()).stdout(Stdio::null());
        Process(command.stderr(Stdio::null()).spawn().unwrap())
    }

    /// Starts a warden with `notify` as its sd_notify socket.
    pub fn start_with_notify_socket(&self, notify: &Path) -> Process {
        Process(self.command().env("NOTIFY_SOCKET", notify).stderr(Stdio::null()).spawn().unwrap())
    }

    /// Starts a warden with this limit on open files.
    pub fn start_with_files(&self, most: u32) -> Process {
        Process(self.command_after(&format!("ulimit -n {most}")).stderr(Stdio::null()).spawn().unwrap())
    }

    /// A shell that runs `first` and then execs the warden.
    fn command_after(&self, first: &str) -> Command {
        let command = self.command();
        let mut shell = Command::new("sh");
        shell.args(["-c", &format!(r#"{first}; exec "$0" "$@""#)]);
        shell.arg(command.get_program()).args(command.get_args());
        shell.env_remove("ZETA_BFT_DIR").env_remove("NOTIFY_SOCKET").stdin(Stdio::null()).stdout(Stdio::null());
        shell
    }

    /// Starts a warden with its metrics port passed in by socket activation.
    pub fn start_with_port(&self, port: &std::net::TcpListener) -> Process {
        use std::os::fd::AsRawFd as _;
        rustix::io::fcntl_setfd(port, rustix::io::FdFlags::empty()).unwrap();
        let mut command = self.command();
        command.env("LISTEN_FDS", "1").env("LISTEN_FDS_FIRST_FD", port.as_raw_fd().to_string());
        Process(command.stderr(Stdio::null()).spawn().unwrap())
    }

    /// Runs `zeta-bft` on this node's directory, with umask 077. Returns whether it succeeded, and its stdout followed
    /// by its stderr.
    pub fn run(&self, arguments: &[&str]) -> (bool, String) {
        let mut command = Command::new("sh");
        command.args(["-c", r#"umask 077; exec "$0" "$@""#, testkit::program()]);
        command.arg("--dir").arg(self.paths.dir().unwrap()).args(arguments);
        let output = command.env_remove("ZETA_BFT_DIR").stdin(Stdio::null()).output().unwrap();
        let said = [output.stdout, output.stderr].concat();
        (output.status.success(), String::from_utf8(said).unwrap())
    }

    /// Runs a warden that must fail to start. Returns its exit code and stderr.
    pub fn refused(&self) -> (Option<i32>, String) {
        let output = self.command().output().unwrap();
        (output.status.code(), String::from_utf8(output.stderr).unwrap())
    }

    pub async fn inspect(&self) -> InspectServiceClient<Channel> {
        InspectServiceClient::new(connected(&self.paths.inspect_socket()).await.channel)
    }

    pub async fn operator(&self) -> OperatorServiceClient<Channel> {
        OperatorServiceClient::new(connected(&self.paths.operator_socket()).await.channel)
    }

    pub async fn agents(&self) -> WardenServiceClient<Channel> {
        WardenServiceClient::new(connected(&self.paths.warden_socket()).await.channel)
    }

    pub async fn quorum(&self) -> v1::QuorumView {
        self.inspect().await.quorum(v1::QuorumRequest::default()).await.unwrap().into_inner()
    }

    /// Requests `path` from the warden's metrics port, and returns the status code and body.
    pub async fn http(&self, path: &str) -> std::io::Result<(u16, String)> {
        let address = std::fs::read_to_string(self.paths.metrics_address("warden"))?;
        let mut stream = TcpStream::connect(address.trim()).await?;
        let request = format!("GET {path} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n");
        stream.write_all(request.as_bytes()).await?;
        let mut answer = String::new();
        stream.read_to_string(&mut answer).await?;

        // A warden that is exiting may close the connection without an answer.
        let (head, body) = answer.split_once("\r\n\r\n").ok_or(std::io::ErrorKind::UnexpectedEof)?;
        Ok((head.split(' ').nth(1).unwrap().parse().unwrap(), body.to_owned()))
    }

    pub async fn ready(&self) {
        self.answers_readyz(|code, _| code == 200).await;
    }

    /// Waits until missing unit states are the only reason that the warden is not ready. The warden gets no further,
    /// because these tests have no service manager.
    pub async fn booted(&self) {
        self.answers_readyz(|code, why| code == 503 && why.contains("no unit state from the service manager")).await;
    }

    async fn answers_readyz(&self, expected: fn(u16, &str) -> bool) {
        connected(&self.paths.inspect_socket()).await;
        until(async || self.http("/readyz").await.is_ok_and(|(code, why)| expected(code, &why))).await;
    }
}

/// A shell loop that keeps restarting a warden whose disk is full.
pub struct FullDisk {
    _shell: Process,
    starts: PathBuf,
    filler: String,
}

impl FullDisk {
    /// How many times the warden was started.
    pub fn starts(&self) -> usize {
        std::fs::read(&self.starts).unwrap().len()
    }

    pub fn free_space(&self) {
        std::fs::remove_file(&self.filler).unwrap();
    }
}

/// A child process that is killed on drop.
pub struct Process(Child);

impl Process {
    fn pid(&self) -> rustix::process::Pid {
        rustix::process::Pid::from_child(&self.0)
    }

    /// The resident memory, in KiB.
    pub fn resident(&self) -> u64 {
        testkit::process::resident(self.0.id())
    }

    /// Counts the open file descriptors numbered below `limit`. Higher ones are ignored, because the process may have
    /// inherited them.
    pub fn files_below(&self, limit: u32) -> usize {
        let open = std::fs::read_dir(format!("/proc/{}/fd", self.0.id())).unwrap();
        open.filter(|file| file.as_ref().unwrap().file_name().to_str().unwrap().parse::<u32>().unwrap() < limit).count()
    }

    /// Makes writes past a file's first 512 bytes fail, which includes the next journal record.
    pub fn make_writes_fail(&self) {
        use rustix::process::{Resource, Rlimit, prlimit};
        let limit = Rlimit { current: Some(512), maximum: Some(512) };
        prlimit(Some(self.pid()), Resource::Fsize, limit).unwrap();
    }

    pub async fn drained(&mut self) -> ExitStatus {
        rustix::process::kill_process(self.pid(), rustix::process::Signal::TERM).unwrap();
        self.end().await
    }

    pub async fn end(&mut self) -> ExitStatus {
        let mut status = None;
        until(async || {
            status = self.0.try_wait().unwrap();
            status.is_some()
        })
        .await;
        status.unwrap()
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

pub async fn until(mut holds: impl AsyncFnMut() -> bool) {
    let wait = async {
        while !holds().await {
            tokio::time::sleep(PAUSE).await;
        }
    };
    tokio::time::timeout(LIMIT, wait).await.expect("it never came to hold");
}

pub async fn connected(socket: &Path) -> UnixConnection {
    let attempt = async {
        loop {
            if let Ok(connection) = connect(socket).await {
                return connection;
            }
            tokio::time::sleep(PAUSE).await;
        }
    };
    tokio::time::timeout(LIMIT, attempt).await.expect("the warden never served its socket")
}
