//! Checks the host's clocks, disk space and kernel features.

use super::finding::{CheckGroup, ReportSection};
use procfs_core::{FromBufRead as _, MountEntry};
use std::path::Path;
use std::time::Duration;
use zeta_bft_host::ownership::{FileReadError, FileSystemView};
use zeta_bft_journal::{MAX_FILE, RESERVE};
use zeta_bft_settings::manual;
use zeta_bft_settings::platform::current_platform;

/// 2026-01-01 as Unix time. This program was released later, so an earlier system time must be wrong.
const FIRST_RELEASE: Duration = Duration::from_secs(1_767_225_600);
const LOW_FREE_BYTES: u64 = 64 * 1024 * 1024;
const LOW_FREE_INODES: u64 = 1000;
const SYNCHRONISED_MARKER: &str = "/run/systemd/timesync/synchronized";
const MIN_KERNEL: (u32, u32) = (5, 3);

/// One reading of each of the host's clocks.
#[derive(Clone, Debug)]
pub(crate) struct HostClocks {
    /// The time since boot, including suspends (`CLOCK_BOOTTIME`).
    pub boottime: Duration,
    /// `CLOCK_MONOTONIC`, read just before `boottime`. On a correct system it is therefore never greater than
    /// `boottime`.
    pub monotonic: Duration,
    /// The time since the Unix epoch.
    pub unix: Duration,
    /// The executable's modification time, since the Unix epoch.
    pub program_made: Option<Duration>,
    /// `NTPSynchronized` from `timedatectl`, if it answered.
    pub synchronised: Option<bool>,
}

/// Checks that the boot ID is readable, and that the clocks are consistent, not in the past, and synchronised.
pub(crate) fn check_clocks(file_system: &FileSystemView, clocks: &HostClocks) -> ReportSection {
    let mut section = ReportSection::new(CheckGroup::Clock);
    let file = "/proc/sys/kernel/random/boot_id";
    let problem = match file_system.read(file).as_deref().map(str::trim) {
        Ok(text) if is_uuid(text) => None,
        Ok(text) => Some((format!("{file} contains {text:?}, which is not a UUID"), "mount procfs on /proc")),
        Err(error) => Some((format!("cannot read {file} ({error})"), "mount /proc")),
    };
    if let Some((problem, fix)) = problem {
        section.error("boot-id", "boot_id", format!("{problem}; the daemons cannot start"), fix);
    }

    if clocks.boottime.is_zero() || clocks.boottime < clocks.monotonic {
        section.error(
            "boottime",
            "CLOCK_BOOTTIME",
            format!(
                "reads {:.1} s while CLOCK_MONOTONIC reads {:.1} s, so vote and heartbeat ages would be wrong",
                clocks.boottime.as_secs_f64(),
                clocks.monotonic.as_secs_f64()
            ),
            "run outside the time namespace, or update the kernel",
        );
    }

    let earliest = clocks.program_made.map_or(FIRST_RELEASE, |made| made.max(FIRST_RELEASE));
    if clocks.unix < earliest {
        let [now_text, earliest] = [clocks.unix, earliest].map(|time| zeta_bft_host::dates::rfc3339_s(time.as_secs()));
        section.error(
            "clock-past",
            "system time",
            format!(
                "{now_text} is earlier than this program's build date ({earliest}); TLS certificates and vendor logins \
                 will fail, and receipts get wrong dates"
            ),
            format!("{}; if this recurs, replace the hardware clock's battery", current_platform().sync_clock_advice()),
        );
    }

    match clocks.synchronised {
        Some(true) => {}
        None if file_system.look(Path::new(SYNCHRONISED_MARKER)).is_ok() => {}
        Some(false) => section.warning(
            "clock-unsynchronised",
            "system time",
            "not synchronised; drift makes receipt dates wrong and can break vendor logins",
            format!("{}, or install chrony", current_platform().sync_clock_advice()),
        ),
        None => section.skipped(
            "clock-unsynchronised",
            "system time",
            "synchronisation not checked: no answer from `timedatectl`",
        ),
    }

    section.summed_up("boot ID is readable, clocks are consistent and synchronised")
}

fn is_uuid(text: &str) -> bool {
    let hex = text.bytes().filter(|b| *b != b'-');
    text.len() == 36 && hex.clone().count() == 32 && hex.clone().all(|b| b.is_ascii_hexdigit())
}

/// The free space of one file system.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct FreeSpace {
    /// Bytes available to unprivileged users.
    pub bytes: u64,
    /// Free inodes; `None` if the file system does not count them.
    pub files: Option<u64>,
    pub read_only: bool,
}

impl FreeSpace {
    /// Measures the file system that holds `path`.
    pub fn measure(path: &Path) -> Result<Self, FileReadError> {
        let space = zeta_bft_host::disks::DiskSpace::measure(path)?;
        let files = (space.inodes.total > 0).then_some(space.inodes.free);
        Ok(Self { bytes: space.bytes.free, files, read_only: space.looks_read_only })
    }
}

/// Checks the free space of each directory, and the journal's size in bytes.
pub(crate) fn check_disk_space(
    spaces: &[(String, Result<FreeSpace, FileReadError>)],
    journal_bytes: &Result<u64, FileReadError>,
) -> ReportSection {
    let mut section = ReportSection::new(CheckGroup::Disk);
    let mut free = Vec::new();
    for (path, space) in spaces {
        let Some(space) = section.ok_or_record_skip("disk", path, space.clone()) else { continue };
        let free_text = format_mebibytes(space.bytes);
        free.push(format!("{free_text} in {path}"));

        if space.read_only {
            let text = "mounted read-only; repairs stop when the journal cannot be written";
            section.error(
                "disk-read-only",
                path,
                text,
                "check `journalctl -k` for disk errors, then remount it read-write",
            );
        }

        let fix = format!("find the disk with `df -h {path}`, and free some space on it or enlarge it");
        if space.bytes < RESERVE {
            let text = format!("only {free_text} free; repairs stop when the journal cannot be written");
            section.error("disk-full", path, text, fix);
        } else if space.bytes < LOW_FREE_BYTES {
            let text = format!(
                "only {free_text} free; k3s and the vendor CLIs may fail, and on ZFS or bcachefs so may the journal"
            );
            section.warning("disk-low", path, text, fix);
        }

        if let Some(files) = space.files.filter(|files| *files < LOW_FREE_INODES) {
            let text = format!("only {files} inodes are free");
            section.warning(
                "inodes-low",
                path,
                text,
                "find the directory with the most files: `du --inodes -x / | sort -n`",
            );
        }
    }

    // Treat a missing journal as empty here, because the configuration checks already report it.
    let size = section.present_or_record_skip("journal-size", "journal", journal_bytes.clone()).unwrap_or(0);
    let size_text = format_mebibytes(size);
    let limit = format_mebibytes(MAX_FILE);
    if size > MAX_FILE {
        let text = format!("its size is {size_text}, above the limit of {limit}; the warden will not start");
        let fix =
            format!("restore the journal from a backup, or start a new one (see {})", manual::page_path("recovery.md"));
        section.error("journal-size", "journal", text, fix);
    } else if size > MAX_FILE / 2 {
        let text = format!("its size is {size_text}; the warden should have compacted it");
        section.warning("journal-size", "journal", text, "restart the warden: `systemctl restart zeta-bft-warden`");
    }

    section.summed_up(format!("free: {}", free.join(", ")))
}

fn format_mebibytes(bytes: u64) -> String {
    format!("{:.1} MiB", bytes as f64 / (1024.0 * 1024.0))
}

/// Checks the kernel's version, its scheduler statistics, and how cgroups and `/proc` are mounted.
pub(crate) fn check_kernel(file_system: &FileSystemView) -> ReportSection {
    let mut section = check_kernel_for_up(file_system);
    match file_system.read("/proc/self/mounts") {
        Ok(mounts) => check_mounts(&mounts, &mut section),
        Err(error) => section.skipped("mounts", "/proc/self/mounts", error.to_string()),
    }
    section.summary.push_str(", cgroup v2, /proc is not restricted");
    section
}

/// Checks only the kernel features that `zeta-bft up` needs. The cgroup and `hidepid` checks are left out, because `up`
/// uses no cgroups and runs everything as one user.
pub(super) fn check_kernel_for_up(file_system: &FileSystemView) -> ReportSection {
    let mut section = ReportSection::new(CheckGroup::Kernel);
    if let Err(error) = file_system.read("/proc/self/schedstat") {
        let text = format!(
            "cannot be read ({error}); a hung process cannot be told from one that waits for a CPU, so hangs \
             are not repaired"
        );
        section.warning("schedstat", "/proc/PID/schedstat", text, "use a kernel with CONFIG_SCHED_INFO");
    }

    let release = section.ok_or_record_skip("kernel-old", "kernel", file_system.read("/proc/sys/kernel/osrelease"));
    let Some(release) = release.as_deref().map(str::trim) else { return section };
    match parse_kernel_version(release) {
        Some(version) if version < MIN_KERNEL => section.error(
            "kernel-old",
            "kernel",
            format!("{release} is too old: pidfd_open needs Linux 5.3 or newer"),
            "update the kernel",
        ),
        Some(_) => {}
        None => section.skipped("kernel-old", "kernel", format!("cannot parse kernel release `{release}`")),
    }
    section.summed_up(format!("Linux {release}, scheduler statistics are readable"))
}

/// The major and minor version in a release such as `6.1.0-18-amd64`.
fn parse_kernel_version(release: &str) -> Option<(u32, u32)> {
    let mut numbers = release.split(|c: char| !c.is_ascii_digit()).map(str::parse);
    Some((numbers.next()?.ok()?, numbers.next()?.ok()?))
}

/// Checks in the mount table `mounts` that cgroup v2 is mounted, and that `/proc` does not hide other users' processes.
fn check_mounts(mounts: &str, section: &mut ReportSection) {
    let mut has_cgroup_v2 = false;
    let mut hidepid_option = None;
    for mount in Vec::<MountEntry>::from_buf_read(mounts.as_bytes()).unwrap_or_default() {
        // Let the last entry for each path win, because a later mount hides an earlier one.
        match (mount.fs_file.as_str(), mount.fs_vfstype.as_str()) {
            ("/sys/fs/cgroup", kind) => has_cgroup_v2 = kind == "cgroup2",
            ("/proc", "proc") => {
                let level = mount.fs_mntops.get("hidepid").cloned().flatten();
                hidepid_option =
                    level.filter(|level| level != "0" && level != "off").map(|level| format!("hidepid={level}"));
            }
            _ => {}
        }
    }

    if !has_cgroup_v2 {
        section.error(
            "cgroup",
            "/sys/fs/cgroup",
            "cgroup v2 is not mounted; the units need it for resource limits and to kill process trees",
            "boot with systemd.unified_cgroup_hierarchy=1",
        );
    }

    if let Some(option) = hidepid_option {
        section.warning(
            "hidepid",
            "/proc",
            format!("mounted with {option}, so agents cannot see the wrappers' processes and do not vote on them"),
            "remove hidepid from /etc/fstab, then run `mount -o remount,hidepid=0 /proc`",
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::finding::FindingLevel;
    use proptest::prelude::*;
    use zeta_bft_host::ownership::fixture::Tree;

    const UUID: &str = "0b7f2f3e-7a1e-4c43-9d5e-0d7a5d2f9a11\n";
    const BOOT_ID: &str = "/proc/sys/kernel/random/boot_id";

    fn ids(section: ReportSection) -> Vec<(&'static str, FindingLevel)> {
        section.findings.iter().map(|finding| (finding.id, finding.level)).collect()
    }

    fn clocks() -> HostClocks {
        let second = Duration::from_secs(1);
        HostClocks {
            boottime: second * 100,
            monotonic: second * 90,
            unix: FIRST_RELEASE + second * 1000,
            program_made: Some(FIRST_RELEASE + second),
            synchronised: Some(true),
        }
    }

    #[test]
    fn correct_clocks_have_no_findings() {
        assert_eq!(ids(check_clocks(&Tree::new().file(BOOT_ID, UUID).node(), &clocks())), []);
    }

    #[test]
    fn a_missing_or_malformed_boot_id_is_an_error() {
        assert_eq!(ids(check_clocks(&Tree::new().node(), &clocks())), [("boot-id", FindingLevel::Error)]);
        for text in ["", "not a uuid", "0b7f2f3e-7a1e-4c43-9d5e-0d7a5d2f9aé", &"-".repeat(36)] {
            let tree = Tree::new().file(BOOT_ID, text);
            assert_eq!(ids(check_clocks(&tree.node(), &clocks())), [("boot-id", FindingLevel::Error)], "{text:?}");
        }
    }

    #[test]
    fn a_time_before_the_build_date_is_an_error_and_an_unsynchronised_clock_is_a_warning() {
        let node = Tree::new().file(BOOT_ID, UUID);
        let past = HostClocks { unix: Duration::from_secs(86_400), ..clocks() };
        assert_eq!(ids(check_clocks(&node.node(), &past)), [("clock-past", FindingLevel::Error)]);
        let before = HostClocks { program_made: Some(clocks().unix + Duration::from_secs(1)), ..clocks() };
        assert_eq!(ids(check_clocks(&node.node(), &before)), [("clock-past", FindingLevel::Error)]);
        let free = HostClocks { synchronised: Some(false), ..clocks() };
        assert_eq!(ids(check_clocks(&node.node(), &free)), [("clock-unsynchronised", FindingLevel::Warning)]);
    }

    #[test]
    fn the_clock_sync_check_is_skipped_if_the_sync_state_is_unknown() {
        let unknown = HostClocks { synchronised: None, ..clocks() };
        let tree = Tree::new().file(BOOT_ID, UUID);
        assert_eq!(ids(check_clocks(&tree.node(), &unknown)), [("clock-unsynchronised", FindingLevel::Skipped)]);
        assert_eq!(ids(check_clocks(&tree.file(SYNCHRONISED_MARKER, "").node(), &unknown)), []);
    }

    #[test]
    fn a_boottime_behind_the_monotonic_clock_is_an_error() {
        let behind = HostClocks { boottime: Duration::from_secs(1), ..clocks() };
        assert_eq!(
            ids(check_clocks(&Tree::new().file(BOOT_ID, UUID).node(), &behind)),
            [("boottime", FindingLevel::Error)]
        );
    }

    fn of_disk(space: FreeSpace, journal: Result<u64, FileReadError>) -> Vec<(&'static str, FindingLevel)> {
        ids(check_disk_space(&[("/var".into(), Ok(space))], &journal))
    }

    #[test]
    fn low_space_a_read_only_disk_and_an_oversized_journal_are_reported() {
        let ample = FreeSpace { bytes: 1 << 40, files: None, read_only: false };
        assert_eq!(of_disk(ample, Ok(1000)), []);
        assert_eq!(of_disk(FreeSpace { bytes: 1 << 25, ..ample }, Ok(0)), [("disk-low", FindingLevel::Warning)]);
        assert_eq!(of_disk(FreeSpace { bytes: 0, ..ample }, Ok(0)), [("disk-full", FindingLevel::Error)]);
        assert_eq!(of_disk(FreeSpace { files: Some(3), ..ample }, Ok(0)), [("inodes-low", FindingLevel::Warning)]);
        assert_eq!(of_disk(FreeSpace { read_only: true, ..ample }, Ok(0)), [("disk-read-only", FindingLevel::Error)]);
        assert_eq!(of_disk(ample, Ok(MAX_FILE)), [("journal-size", FindingLevel::Warning)]);
        assert_eq!(of_disk(ample, Ok(MAX_FILE + 1)), [("journal-size", FindingLevel::Error)]);
        assert_eq!(of_disk(ample, Err(FileReadError::Denied)), [("journal-size", FindingLevel::Skipped)]);
        assert_eq!(
            ids(check_disk_space(&[("/var".into(), Err(FileReadError::Denied))], &Ok(0))),
            [("disk", FindingLevel::Skipped)]
        );
    }

    const MOUNTS: &str = "proc /proc proc rw,nosuid 0 0\ncgroup2 /sys/fs/cgroup cgroup2 rw 0 0\n";

    fn machine() -> Tree {
        Tree::new()
            .file("/proc/self/mounts", MOUNTS)
            .file("/proc/self/schedstat", "1 2 3")
            .file("/proc/sys/kernel/osrelease", "6.1.0-18-amd64\n")
    }

    #[test]
    fn a_kernel_with_all_required_features_has_no_findings() {
        assert_eq!(ids(check_kernel(&machine().node())), []);
    }

    #[test]
    fn hidepid_a_missing_cgroup_v2_and_an_old_kernel_are_reported() {
        let tree = machine().file("/proc/self/mounts", &MOUNTS.replace("nosuid", "hidepid=invisible"));
        assert_eq!(ids(check_kernel(&tree.node())), [("hidepid", FindingLevel::Warning)]);
        let tree = machine().file("/proc/self/mounts", &MOUNTS.replace("nosuid", "hidepid=off"));
        assert_eq!(ids(check_kernel(&tree.node())), []);
        let tree = machine().file("/proc/self/mounts", &MOUNTS.replace("cgroup2 rw", "tmpfs rw"));
        assert_eq!(ids(check_kernel(&tree.node())), [("cgroup", FindingLevel::Error)]);
        assert_eq!(ids(check_kernel_for_up(&tree.node())), []);
        assert_eq!(
            ids(check_kernel(&machine().gone("/proc/self/schedstat").node())),
            [("schedstat", FindingLevel::Warning)]
        );
        let tree = machine().file("/proc/sys/kernel/osrelease", "4.19.0");
        assert_eq!(ids(check_kernel(&tree.node())), [("kernel-old", FindingLevel::Error)]);
        let tree = machine().file("/proc/sys/kernel/osrelease", "rolling");
        assert_eq!(ids(check_kernel(&tree.node())), [("kernel-old", FindingLevel::Skipped)]);
    }

    proptest! {
        #[test]
        fn the_mount_table_parser_never_panics(text in any::<String>()) {
            check_mounts(&text, &mut ReportSection::new(CheckGroup::Kernel));
            let _ = (parse_kernel_version(&text), is_uuid(&text));
        }
    }
}
