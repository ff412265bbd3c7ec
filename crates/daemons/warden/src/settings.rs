//! The warden's configuration, and callbacks that read the files that it cannot parse itself.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use zeta_bft_core::protocol::policy::Policy;
use zeta_bft_core::protocol::runbook::Runbook;
use zeta_bft_core::protocol::types::SubjectName;
use zeta_bft_diagnosis::settings::DiagnosisSettings;
use zeta_bft_host::paths::Paths;
use zeta_bft_published::staffing::StaffingSummary;
use zeta_bft_status::problems::ProblemSource;
use zeta_bft_status::problems::disk::users::K3sDirectories;

pub struct WardenSettings {
    pub paths: Paths,
    pub policy: Arc<Policy>,
    /// Whether every wrapper and agent runs as its own user.
    pub isolation: bool,
    /// The metrics address, unless systemd passes in a socket.
    pub metrics_address: SocketAddr,
    pub fleet: Option<FleetGateSettings>,
    pub k3s_directories: K3sDirectories,
    pub runbooks: Vec<Runbook>,
    pub diagnosis: Option<DiagnosisSettings>,
    pub file_readers: FileReaders,
}

/// The warden's part of `[fleet]`.
pub struct FleetGateSettings {
    /// The k3s subject, whose repairs need the fleet's permission (a slot).
    pub k3s: Option<SubjectName>,
    /// How long another node may be missing before that is a problem.
    pub page_after: Duration,
    /// The user of the fleet process.
    pub user: &'static str,
    pub socket: PathBuf,
    /// The file in which the warden saves the fleet hold (a fleet-wide pause of repairs).
    pub hold_file: PathBuf,
}

/// Functions that read files, and so may block. Their results feed pages, metrics and the problem list, never a repair.
pub struct FileReaders {
    /// Reads how many guard posts are staffed, given the number configured.
    pub staffing: fn(&Paths, u32) -> StaffingSummary,
    /// The sources of problems that need a crate on which the warden does not depend.
    pub problems: Vec<ProblemSource>,
}
