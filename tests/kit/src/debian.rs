//! Gets servers from Debian's packages. They are unpacked instead of installed, so that no service is set up.

use std::path::{Path, PathBuf};
use std::process::Command;

/// A script that downloads the Debian package `$2` and unpacks it into the directory `$1`. If `$3` names a Debian
/// suite, the package comes from there, using temporary apt lists instead of the host's.
const UNPACK: &str = r#"
set -eu
part=$(mktemp -d "$1.XXXXXX"); trap 'rm -rf "$part"' EXIT; cd "$part"
mkdir -p root lists/partial cache
if [ -n "$3" ]; then
    echo "deb [signed-by=/usr/share/keyrings/debian-archive-keyring.gpg] ${ZETA_BFT_MIRROR:-http://deb.debian.org/debian} $3 main" >sources.list
    own() {
        apt-get -q -o Dir::Etc::SourceList="$part/sources.list" -o Dir::Etc::SourceParts=- -o Dir::State::Lists="$part/lists" \
            -o Dir::Cache="$part/cache" -o Acquire::Languages=none "$@"
    }
    own update; own download "$2"
else
    apt-get -q download "$2" || { apt-get -q -o DPkg::Lock::Timeout=300 update || true; apt-get -q download "$2"; }
fi
dpkg-deb -x ./*.deb root
mv -T root "$1"
"#;

/// The program `name` from `PATH`, or else from the first of the host's `packages` that has it.
pub fn program(name: &str, packages: &[&str]) -> PathBuf {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let unpacked = packages.iter().map(|package| unpack(package, None).join("usr/bin"));

    let mut candidates = std::env::split_paths(&path).chain(unpacked).map(|directory| directory.join(name));
    candidates.find(|program| program.exists()).unwrap_or_else(|| panic!("{name} is not in {packages:?}"))
}

/// The files of a package, from `suite` or the host's release. The first call downloads it.
pub fn unpack(package: &str, suite: Option<&str>) -> PathBuf {
    assert!(Path::new("/etc/debian_version").exists(), "this test needs {package} on the PATH, or Debian");
    let unpacked = crate::scratch().join(package);

    // Tests run side by side, in threads or in processes.
    let lock = std::fs::File::create(crate::scratch().join("apt.lock")).unwrap();
    lock.lock().unwrap();
    if !unpacked.exists() {
        let mut script = Command::new("timeout");
        script.args(["600", "sh", "-c", UNPACK, "sh"]).arg(&unpacked).args([package, suite.unwrap_or_default()]);
        let done = script.output().unwrap();
        assert!(done.status.success(), "cannot fetch {package}: {}", String::from_utf8_lossy(&done.stderr));
    }
    unpacked
}
