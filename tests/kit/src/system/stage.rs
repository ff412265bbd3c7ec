//! What the system tests start from: a plain Debian image, zeta-bft's `.deb` package, and a disk with that package
//! installed.

use super::lab::{Lab, Layer, Machine, Release, Unavailable, run};
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, OnceLock};
use std::time::Duration;

/// systemd, D-Bus, polkit, and the tools that the tests use.
const PACKAGES: [&str; 10] = [
    "systemd",
    "systemd-sysv",
    "dbus",
    "polkitd",
    "libpam-systemd",
    "libnss-systemd",
    "iproute2",
    "procps",
    "curl",
    "adduser",
];
/// Generators that have nothing to do in a container. systemd would run them at each boot and each reload.
const IDLE_GENERATORS: [&str; 9] = [
    "cryptsetup",
    "debug",
    "gpt-auto",
    "hibernate-resume",
    "integritysetup",
    "rc-local",
    "run",
    "system-update",
    "veritysetup",
];
/// The path of the Debian package inside a test machine.
pub const PACKAGE: &str = "/root/zeta-bft.deb";
/// A drop-in that counts starts: each appends a line to `/run/starts/UNIT`.
pub const COUNTED: &str =
    "[Service]\nExecStartPre=+/bin/sh -c 'mkdir -p /run/starts; echo \"$$INVOCATION_ID\" >>/run/starts/%n'\n";

/// The container environment and the disk layers of one Debian release.
#[derive(Debug)]
pub struct Stage {
    pub lab: Lab,
    pub release: Release,
    pub debian: Layer,
    /// The program that the package is built from.
    pub binary: String,
    package: OnceLock<Result<PathBuf, Unavailable>>,
    installed: OnceLock<Result<Layer, Unavailable>>,
    names: Mutex<u32>,
}

impl Stage {
    /// Like [`Stage::set`], for another build of zeta-bft. The stage lives as long as the process.
    pub fn of_build(binary: String) -> Result<&'static Self, Unavailable> {
        Ok(Box::leak(Box::new(Self { binary, ..Self::set(Lab::open()?)? })))
    }

    /// Like [`Stage::on`], for the release that `ZETA_BFT_DEBIAN` selects, by default Debian 12.
    pub fn set(lab: Lab) -> Result<Self, Unavailable> {
        Self::on(lab, Release::selected()?.unwrap_or(Release::Debian12))
    }

    /// Builds the base image of `release`, unless it is cached. On failure, removes this test run's machines and files.
    pub fn on(lab: Lab, release: Release) -> Result<Self, Unavailable> {
        match lab.debian(release, &PACKAGES) {
            Ok(debian) => Ok(Self {
                lab,
                release,
                debian,
                binary: crate::program().to_owned(),
                package: OnceLock::new(),
                installed: OnceLock::new(),
                names: Mutex::new(0),
            }),
            Err(unavailable) => {
                lab.close();
                Err(unavailable)
            }
        }
    }

    /// A booted machine with the package at [`PACKAGE`], not yet installed.
    pub fn with_package(&'static self) -> Result<Machine<'static>, Unavailable> {
        self.with_package_under(&[])
    }

    /// Like [`Stage::with_package`], with the disk layers in `above` stacked on top.
    pub fn with_package_under(&'static self, above: &[&Layer]) -> Result<Machine<'static>, Unavailable> {
        let package = self.package.get_or_init(|| self.build()).as_ref().map_err(Unavailable::clone)?;
        let machine = self.lab.machine(&self.name(), &[above, &[&self.debian]].concat())?;
        machine.boot()?;
        fs::copy(package, machine.file(PACKAGE))?;
        Ok(machine)
    }

    /// A machine with the package installed and `zeta-bft init` done. It has not booted, and `zeta-bft.target` is
    /// disabled.
    pub fn with_committee(&'static self) -> Result<Machine<'static>, Unavailable> {
        self.with_committee_under(&[])
    }

    /// Like [`Stage::with_committee`], with the disk layers in `above` stacked on top.
    pub fn with_committee_under(&'static self, above: &[&Layer]) -> Result<Machine<'static>, Unavailable> {
        let installed = self.installed.get_or_init(|| self.install()).as_ref().map_err(Unavailable::clone)?;
        self.lab.machine(&self.name(), &[above, &[installed, &self.debian]].concat())
    }

    /// A program that was built inside another checkout is packaged with that checkout's units.
    fn build(&self) -> Result<PathBuf, Unavailable> {
        let binary = &self.binary;
        let checkouts = Path::new(binary).ancestors().chain([crate::repository()]);
        let mut scripts = checkouts.map(|checkout| checkout.join("deploy/debian/build"));
        let build = scripts.find(|script| script.exists()).expect("this checkout has the script").display().to_string();

        let done =
            run(Duration::from_secs(120), &[&build, "--fast", "--binary", binary, "--output", &self.lab.place()]);
        if !done.ok() {
            return Err(Unavailable(done.to_string()));
        }
        Ok(done.out.lines().last().unwrap_or_default().into())
    }

    fn install(&'static self) -> Result<Layer, Unavailable> {
        let machine = self.with_package()?;
        install(&machine)?;
        let init = machine.exec(&["zeta-bft", "init"]);
        if !init.ok() {
            return Err(Unavailable(init.to_string()));
        }
        let units = ["otto", "lior", "vera"]
            .map(|persona| [format!("zeta-{persona}.service.d"), format!("zeta-bft-agent@{persona}.service.d")]);
        for directory in units.concat() {
            fs::create_dir_all(machine.file(&format!("/etc/systemd/system/{directory}")))?;
            fs::write(machine.file(&format!("/etc/systemd/system/{directory}/counted.conf")), COUNTED)?;
        }
        for words in [&["systemctl", "disable", "zeta-bft.target"][..], &["rm", PACKAGE]] {
            let done = machine.exec(words);
            if !done.ok() {
                return Err(Unavailable(done.to_string()));
            }
        }
        if self.lab.is_frugal() {
            mask_idle_generators(&machine)?;
        }
        machine.into_layer()
    }

    fn name(&self) -> String {
        let mut names = self.names.lock().expect("the lock is not poisoned");
        *names += 1;
        format!("node{names}")
    }
}

fn mask_idle_generators(machine: &Machine<'_>) -> std::io::Result<()> {
    let directory = machine.file("/etc/systemd/system-generators");
    fs::create_dir_all(&directory)?;

    let mask = |name| std::os::unix::fs::symlink("/dev/null", directory.join(format!("systemd-{name}-generator")));
    IDLE_GENERATORS.into_iter().try_for_each(mask)
}

/// Installs the package. That fails if the binary needs a newer C library than the node has.
pub fn install(machine: &Machine<'_>) -> Result<(), Unavailable> {
    let done = machine.exec(&["dpkg", "-i", PACKAGE]);
    if done.ok() { Ok(()) } else { Err(Unavailable(done.to_string())) }
}
