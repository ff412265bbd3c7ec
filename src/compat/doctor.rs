//! Keeps the public API `zeta_bft::doctor` of earlier releases working.

use super::config::Settings;
use super::ownership::Node;
use crate::protocol::roster::Roster;
use crate::wire::v1::{HistoryEntry, QuorumView};
use accounts::{Accounts, Cast};
use finding::Section;
use std::collections::BTreeMap;
use units::UnitFacts;
use zeta_bft_core::compat::wire::recode;
use zeta_bft_doctor as doctor;
use zeta_bft_host::paths::Paths;

pub mod accounts;
pub mod port;
pub mod runtime;

released! {
    bus = zeta_bft_doctor::bus::{BusProbeResults as Answers, SOCKET, check, is_systemd_running as is_pid_1};
    filter = zeta_bft_doctor::filter::{IpFilter as Filter};
    finding = zeta_bft_doctor::finding::{Finding, CheckGroup as Group, FindingLevel as Level, DoctorReport as Report, ReportSection as Section};
    host = zeta_bft_doctor::host::{HostClocks as Clocks, FreeSpace as Space, check_clocks as clock, check_disk_space as disk, check_kernel as kernel};
    tools = zeta_bft_doctor::tools::{read_output as ask, find_value as value};
}

/// The warden's responses to the queries that `doctor` needs, or why each could not be read.
#[derive(Debug)]
pub struct Asked {
    pub view: Result<QuorumView, String>,
    pub history: Result<Vec<HistoryEntry>, String>,
}

impl Asked {
    fn current(&self) -> doctor::WardenAnswers {
        doctor::WardenAnswers {
            view: self.view.clone().map(|view| recode(&view)),
            history: self.history.clone().map(|entries| entries.iter().map(recode).collect()),
        }
    }
}

/// Runs all checks, one section per group.
pub async fn examine(paths: &Paths, asked: &Asked) -> Vec<Section> {
    doctor::examine(paths, &asked.current()).await
}

pub mod k3s {
    pub use zeta_bft_doctor::k3s::AgentUnit as Agent;

    use super::{Accounts, BTreeMap, Cast, Node, Section, Settings, UnitFacts, doctor};
    use crate::config::k3s::K3sConfig;
    use crate::protocol::types::SubjectName;

    #[derive(Debug)]
    pub struct Facts<'a> {
        pub node: &'a Node,
        pub cast: &'a Cast,
        pub accounts: &'a Accounts,
        pub agents: &'a [Agent<'a>],
        /// Seconds since the Unix epoch.
        pub now: u64,
    }

    pub fn check(facts: &Facts<'_>, configured: &BTreeMap<SubjectName, K3sConfig>) -> Section {
        let Facts { node, cast, accounts, agents, now } = *facts;
        doctor::k3s::check(
            &doctor::k3s::K3sCheckInputs { file_system: node, daemon_users: &cast.current(), accounts, agents, now },
            configured,
        )
    }

    pub fn agents<'a>(
        settings: &'a Settings,
        cast: &'a Cast,
        accounts: &'a Accounts,
        said: Option<&'a BTreeMap<String, UnitFacts>>,
    ) -> Vec<Agent<'a>> {
        let cast = cast.current();
        let subjects = settings.policy.subjects.values();
        subjects
            .filter_map(|subject| doctor::k3s::agent_unit(&subject.kind, &subject.unit, &cast, accounts, said))
            .collect()
    }
}

pub mod lookout {
    pub use zeta_bft_doctor::collector::check;

    use super::{Settings, doctor};

    pub fn of(settings: &Settings) -> Vec<(crate::protocol::types::SubjectName, crate::k3s::lookout::Lookout)> {
        doctor::collector::report_files(&settings.current())
    }
}

pub mod mode {
    use super::{Asked, Section, Settings, doctor};

    pub fn check(settings: &Settings, asked: &Asked) -> Section {
        doctor::mode::check(&settings.current(), &asked.current())
    }
}

pub mod rights {
    use super::sudoers::SudoRights;
    use super::{Accounts, BTreeMap, Cast, Node, Section, Settings, doctor};

    pub fn check_users(
        node: &Node,
        cast: &Cast,
        accounts: &Accounts,
        said_by_sudo: &BTreeMap<String, SudoRights>,
        section: &mut Section,
    ) {
        doctor::rights::check_users(node, &cast.current(), accounts, said_by_sudo, section);
    }

    pub fn check_files(
        node: &Node,
        settings: Option<&Settings>,
        program: &std::path::Path,
        unit_files: &[String],
        accounts: &Accounts,
        section: &mut Section,
    ) {
        let settings = settings.map(Settings::current);
        doctor::rights::check_files(node, settings.as_ref(), program, unit_files, accounts, section);
    }
}

pub mod set_up {
    pub use zeta_bft_doctor::set_up::report_load_error as unreadable;

    use super::{Accounts, Cast, Node, Section, Settings, doctor};
    use crate::config::paths::Paths;

    pub fn check_owners(node: &Node, paths: &Paths, cast: &Cast, accounts: &Accounts, section: &mut Section) {
        doctor::set_up::check_owners(node, paths, &cast.current(), accounts, section);
    }

    pub fn check(node: &Node, settings: &Settings) -> Section {
        doctor::set_up::check(node, &settings.current())
    }
}

pub mod sudoers;
pub mod tcp {
    use super::{BTreeMap, Roster, Section, Settings, UnitFacts, doctor};

    pub fn check(settings: &Settings, roster: Option<&Roster>, now: u64, section: &mut Section) {
        doctor::tcp::check(&settings.current(), roster, now, section);
    }

    pub fn filters(settings: &Settings, said: &BTreeMap<String, UnitFacts>, section: &mut Section) {
        doctor::tcp::check_ip_filters(&settings.current(), said, section);
    }
}

pub mod units {
    pub use zeta_bft_doctor::units::{
        UnitPropertyMap as UnitFacts, UnitRole as Part, parse_properties as parse, query_properties as ask,
        unit_files as files,
    };

    use super::{Accounts, BTreeMap, Cast, Section, Settings, doctor};

    pub fn check(
        wanted: &BTreeMap<String, Part>,
        said: &BTreeMap<String, UnitFacts>,
        cast: &Cast,
        accounts: &Accounts,
    ) -> Section {
        doctor::units::check(wanted, said, &cast.current(), accounts)
    }

    pub fn wanted(settings: &Settings) -> BTreeMap<String, Part> {
        doctor::units::required_units(&settings.current())
    }
}

pub mod users {
    use super::{Accounts, Cast, Section, doctor};

    pub fn check(cast: &Cast, accounts: &Accounts, may_share: bool) -> Section {
        doctor::users::check(&cast.current(), accounts, may_share)
    }
}
