//! Checks the TLS certificates for `[tcp.NAME]`, and that the units' IP filters let peers through.

use super::filter::IpFilter;
use super::finding::ReportSection;
use super::offline_key;
use super::units::UnitPropertyMap;
use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use zeta_bft_config::{self as config, Settings};
use zeta_bft_core::protocol::policy::SubjectKind;
use zeta_bft_core::protocol::roster::Roster;
use zeta_bft_core::protocol::types::PersonaId;
use zeta_bft_host::paths::ServiceManager;
use zeta_bft_host::permissions;
use zeta_bft_net::grpc::tls::issue::RENEW_BEFORE;
use zeta_bft_net::grpc::tls::{TlsMaterial, TlsMaterialError, TlsPaths};
use zeta_bft_settings::platform::current_platform;

const RENEW_FIX: &str = "run `zeta-bft certify --ca-key FILE`; agents reload certificates automatically";
const SECONDS_PER_DAY: u64 = 24 * 3600;

/// Checks the CA and certificates that `[tcp.NAME]` needs. `now` is in seconds since the Unix epoch.
pub fn check(settings: &Settings, roster: Option<&Roster>, now: u64, section: &mut ReportSection) {
    let paths = &settings.paths;
    offline_key::warn_if_on_node("ca-key", "CA", &paths.ca_key(), "it can issue certificates for TCP access", section);
    if settings.tcp.is_empty() {
        return;
    }
    if ServiceManager::for_paths(paths) == ServiceManager::Systemd {
        for path in [paths.tls(), paths.tls_ca(), paths.tls_inspectors()].iter().filter(|path| path.exists()) {
            if let Err(error) = config::check_owned_by_root(path) {
                let place = path.display();
                let text = format!("{error}; it controls which clients can connect over TCP");
                section.error(
                    "tls-insecure",
                    &place.to_string(),
                    text,
                    permissions::change_advice(path, super::finding::IF_UNALTERED, &["chown root", "chmod go-w"]),
                );
            }
        }
    }

    let mut ca_checked = false;
    for persona in settings.personas.keys() {
        let Some(material) = check_agent_certificate(settings, roster, persona, now, section) else { continue };
        if !ca_checked {
            check_ca_expiry(&paths.tls_ca(), material.ca_end(), now, section);
            ca_checked = true;
        }
    }
}

/// Checks an agent's certificate and returns its TLS material, or `None` if that is unusable.
fn check_agent_certificate(
    settings: &Settings,
    roster: Option<&Roster>,
    persona: &PersonaId,
    now: u64,
    section: &mut ReportSection,
) -> Option<TlsMaterial> {
    let path = settings.paths.tls_certificate(persona.as_str());
    let subject = path.display().to_string();
    let tls_paths = TlsPaths::for_agent(&settings.paths, persona);
    let read = TlsMaterial::read(&tls_paths).and_then(|material| {
        if let Some(member) = roster.and_then(|roster| roster.member(persona)) {
            material.check_own(&member.key, &tls_paths)?;
        }
        Ok(material)
    });

    match read {
        Ok(material) => {
            check_expiry(&format!("the certificate of {persona}"), &path, material.own_end(), now, section);
            if material.own_end() > now
                && let Err(error) = material.check_vouched()
            {
                let text = format!("the certificate of {persona} does not verify against the CA: {error}");
                section.error("tls-foreign", &subject, text, RENEW_FIX);
            }
            material.pins_nobody().iter().for_each(|error| report_invalid_inspector(error, section));
            Some(material)
        }
        Err(TlsMaterialError::Unreadable { path, source }) if source.kind() == io::ErrorKind::NotFound => {
            let path = path.display();
            let text = format!("{path} is missing, so {persona} cannot accept or make TCP connections");
            section.error("tls-missing", &subject, text, "run `zeta-bft certify`");
            None
        }
        Err(TlsMaterialError::Unreadable { path, source }) if source.kind() == io::ErrorKind::PermissionDenied => {
            section.skipped("tls-unread", &subject, format!("{} was not checked: {source}", path.display()));
            None
        }
        Err(error) => {
            let text = format!("{error}; {persona} cannot accept or make TCP connections");
            section.error("tls-bad", &subject, text, RENEW_FIX);
            None
        }
    }
}

/// Reports an invalid inspector certificate, which agents ignore.
fn report_invalid_inspector(error: &TlsMaterialError, section: &mut ReportSection) {
    let file = error.path().unwrap_or(Path::new("it")).display().to_string();
    if let TlsMaterialError::Unreadable { source, .. } = error
        && source.kind() == io::ErrorKind::PermissionDenied
    {
        return section.skipped("inspector-unread", &file, format!("{file} was not checked: {source}"));
    }
    let fix = format!(
        "move {file} out of its directory, or replace it with `zeta-bft certify --inspector NAME --into DIR --ca-key FILE`"
    );
    section.warning("inspector-bad", &file, format!("{error}; this inspector file is ignored"), fix);
}

/// Reports a certificate that has expired or is due for renewal. `expires_at` and `now` are in seconds since the Unix
/// epoch.
fn check_expiry(what: &str, path: &Path, expires_at: u64, now: u64, section: &mut ReportSection) {
    let subject = path.display().to_string();
    if expires_at <= now {
        let text = format!("{what} expired {} days ago and is rejected by peers", (now - expires_at) / SECONDS_PER_DAY);
        section.error("tls-ended", &subject, text, RENEW_FIX);
    } else if expires_at - now < RENEW_BEFORE.as_secs() {
        section.warning(
            "tls-ends",
            &subject,
            format!("{what} expires in {} days", (expires_at - now) / SECONDS_PER_DAY),
            RENEW_FIX,
        );
    }
}

/// Checks the expiry of the CA certificate. Expiry is only a warning, because agents use just the CA's key and name
/// (RFC 5280, 6.1.1 d). Other clients may reject an expired CA.
fn check_ca_expiry(path: &Path, expires_at: u64, now: u64, section: &mut ReportSection) {
    let what = "the CA's certificate";
    if expires_at > now {
        return check_expiry(what, path, expires_at, now, section);
    }
    let text = format!(
        "{what} expired {} days ago; agents still accept it, but other clients may not",
        (now - expires_at) / SECONDS_PER_DAY
    );
    section.warning("tls-ended", &path.display().to_string(), text, RENEW_FIX);
}

/// Checks that each agent's IP filter allows its TCP peers; the shipped unit allows only loopback. `properties_by_unit`
/// holds the units' properties.
pub(crate) fn check_ip_filters(
    settings: &Settings,
    properties_by_unit: &BTreeMap<String, UnitPropertyMap>,
    section: &mut ReportSection,
) {
    for policy in settings.policy.subjects.values() {
        let SubjectKind::Agent(persona) = &policy.kind else { continue };
        let unit = &policy.unit;
        // Skip a unit that systemd did not list, because the `units` check already reports it.
        let Some(filter) = properties_by_unit.get(unit).map(IpFilter::from_properties) else { continue };

        let others = settings.tcp.iter().filter(|(other, _)| *other != persona);
        let blocked = filter.list_blocked(others.map(|(_, tcp)| tcp.address.ip()));
        let listen_address =
            settings.tcp.get(persona).map(|tcp| tcp.listen).filter(|listen_address| !listen_address.ip().is_loopback());

        if let Some(blocked) = blocked {
            let text = format!("the unit's IP filter blocks {blocked}, so {persona} cannot reach the agents there");
            let fix =
                format!("run `systemctl edit {unit}`, add IPAddressAllow={blocked} under [Service], and restart it");
            section.warning("tcp-filtered", unit, text, current_platform().allow_addresses_advice(fix, "tcpAllow"));
        } else if let Some(listen_address) =
            listen_address.filter(|listen_address| filter.allows_loopback_alone() && filter.blocks(listen_address.ip()))
        {
            let text = format!("{persona} listens on {listen_address}, but the unit's IP filter allows only loopback");
            let fix = format!(
                "run `systemctl edit {unit}`, add the addresses of peers and inspectors to IPAddressAllow= under \
                 [Service], and restart it"
            );
            section.warning("tcp-filtered", unit, text, current_platform().allow_addresses_advice(fix, "tcpAllow"));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::finding::{CheckGroup, FindingLevel};
    use std::sync::Arc;
    use std::time::Duration;
    use zeta_bft_config::default_up_toml;
    use zeta_bft_host::paths::Paths;
    use zeta_bft_net::grpc::tls::issue::{CA_LIFE, LEAF_LIFE};
    use zeta_bft_setup::certificates::Ca;
    use zeta_bft_setup::initialise;

    const OTTO: &str = "\n[tcp.otto]\nlisten = \"10.0.0.1:9484\"\n";

    fn node(more: &str) -> (tempfile::TempDir, Settings, Arc<Roster>) {
        let dir = tempfile::tempdir().unwrap();
        let paths = Paths::below(dir.path());
        let made = initialise(&paths, &(default_up_toml(false) + more)).unwrap();
        (dir, made.settings, made.roster)
    }

    fn found(settings: &Settings, roster: &Roster, later: Duration) -> Vec<(&'static str, FindingLevel, String)> {
        let mut section = ReportSection::new(CheckGroup::Configuration);
        check(settings, Some(roster), (zeta_bft_host::clock::since_unix_epoch() + later).as_secs(), &mut section);
        let name = |subject: &str| subject.rsplit('/').next().unwrap_or_default().to_owned();
        section.findings.iter().map(|finding| (finding.id, finding.level, name(&finding.subject))).collect()
    }

    fn certified(more: &str, life: Duration) -> (tempfile::TempDir, Settings, Arc<Roster>) {
        let (dir, settings, roster) = node(more);
        let (ca, _) = Ca::load_or_create(&settings.paths, &roster, &settings.paths.ca_key()).unwrap();
        ca.certify_agents(&settings.paths, &roster, life).unwrap();
        std::fs::rename(settings.paths.ca_key(), dir.path().join("offline")).unwrap();
        (dir, settings, roster)
    }

    const NOW: Duration = Duration::ZERO;

    #[test]
    fn agents_need_certificates_only_if_tcp_is_configured() {
        let (_dir, settings, roster) = node("");
        assert_eq!(found(&settings, &roster, NOW), []);
        let (_dir, settings, roster) = node(OTTO);
        let missing = |name: &str| ("tls-missing", FindingLevel::Error, format!("{name}.crt"));
        assert_eq!(found(&settings, &roster, NOW), ["lior", "otto", "vera"].map(missing));
        let (_dir, settings, roster) = certified(OTTO, LEAF_LIFE);
        assert_eq!(found(&settings, &roster, NOW), []);
    }

    #[test]
    fn a_ca_key_left_on_the_node_is_a_warning() {
        let (dir, settings, roster) = certified(OTTO, LEAF_LIFE);
        std::fs::rename(dir.path().join("offline"), settings.paths.ca_key()).unwrap();
        assert_eq!(found(&settings, &roster, NOW), [("ca-key", FindingLevel::Warning, "ca.pem".to_owned())]);
    }

    #[test]
    fn an_expiring_agent_certificate_is_a_warning_and_an_expired_one_is_an_error() {
        let (_dir, settings, roster) = certified(OTTO, LEAF_LIFE);
        let of = |id, level| ["lior", "otto", "vera"].map(|name| (id, level, format!("{name}.crt")));
        let day = Duration::from_secs(SECONDS_PER_DAY);
        assert_eq!(found(&settings, &roster, LEAF_LIFE - day * 31), []);
        assert_eq!(found(&settings, &roster, LEAF_LIFE - day * 29), of("tls-ends", FindingLevel::Warning));
        assert_eq!(found(&settings, &roster, LEAF_LIFE + day), of("tls-ended", FindingLevel::Error));
    }

    #[test]
    fn an_expired_ca_is_only_a_warning() {
        let (_dir, settings, roster) = certified(OTTO, CA_LIFE * 2);
        let day = Duration::from_secs(SECONDS_PER_DAY);
        let of = |id| [(id, FindingLevel::Warning, "ca.crt".to_owned())];
        assert_eq!(found(&settings, &roster, CA_LIFE - day * 31), []);
        assert_eq!(found(&settings, &roster, CA_LIFE - day * 29), of("tls-ends"));
        assert_eq!(found(&settings, &roster, CA_LIFE + day), of("tls-ended"));
    }

    #[test]
    fn a_bad_agent_certificate_and_a_wrong_ca_get_different_findings() {
        let (_dir, settings, roster) = certified(OTTO, LEAF_LIFE);
        let (_other, foreign, _) = certified(OTTO, LEAF_LIFE);
        let file = |settings: &Settings, name: &str| settings.paths.tls_certificate(name);
        let good = std::fs::read(file(&settings, "otto")).unwrap();
        std::fs::copy(file(&settings, "vera"), file(&settings, "otto")).unwrap();
        assert_eq!(found(&settings, &roster, NOW), [("tls-bad", FindingLevel::Error, "otto.crt".to_owned())]);
        std::fs::write(file(&settings, "otto"), "nonsense").unwrap();
        assert_eq!(found(&settings, &roster, NOW), [("tls-bad", FindingLevel::Error, "otto.crt".to_owned())]);
        std::fs::write(file(&settings, "otto"), good).unwrap();
        std::fs::copy(foreign.paths.tls_ca(), settings.paths.tls_ca()).unwrap();
        let of_all = found(&settings, &roster, NOW);
        assert!(of_all.len() == 3 && of_all.iter().all(|(id, ..)| *id == "tls-foreign"), "{of_all:?}");
    }

    #[test]
    fn an_invalid_inspector_file_is_only_a_warning() {
        let (_dir, settings, roster) = certified(OTTO, LEAF_LIFE);
        let directory = settings.paths.tls_inspectors();
        std::fs::create_dir_all(&directory).unwrap();
        std::fs::write(directory.join("bob.crt"), "").unwrap();
        std::fs::copy(settings.paths.tls_certificate("otto"), directory.join("eve.crt")).unwrap();
        let of = |name: &str| ("inspector-bad", FindingLevel::Warning, name.to_owned());
        assert_eq!(found(&settings, &roster, NOW), ["bob.crt", "eve.crt"].map(of));
    }

    /// Returns the findings for a node where every agent's unit has `IPAddressAllow=` set to `allowed`.
    fn filtered(settings: &Settings, allowed: &str) -> Vec<(&'static str, String)> {
        let facts = |unit: &str| {
            let said = format!("Id={unit}\nIPAddressAllow={allowed}\nIPAddressDeny=0.0.0.0/0 ::/0\n");
            crate::units::parse_properties(&said)
        };
        let subjects = settings.policy.subjects.values();
        let said = subjects.flat_map(|policy| facts(&policy.unit)).collect();
        let mut section = ReportSection::new(CheckGroup::Units);
        check_ip_filters(settings, &said, &mut section);
        section.findings.into_iter().map(|finding| (finding.id, finding.subject)).collect()
    }

    const LOOPBACK: &str = "127.0.0.0/8 ::1/128";

    fn of(names: &[&str]) -> Vec<(&'static str, String)> {
        names.iter().map(|name| ("tcp-filtered", format!("zeta-bft-agent@{name}.service"))).collect()
    }

    #[test]
    fn a_non_loopback_address_must_be_allowed_by_the_ip_filter() {
        let (_dir, settings, _) = node(OTTO);
        assert_eq!(filtered(&settings, LOOPBACK), of(&["lior", "otto", "vera"]));
        assert_eq!(filtered(&settings, "localhost 127.0.0.0/8"), of(&["lior", "otto", "vera"]));
        assert_eq!(filtered(&settings, &format!("{LOOPBACK} 10.0.0.0/24")), of(&[]));
        let (_dir, settings, _) = node("\n[tcp.otto]\nlisten = \"127.0.0.1:9484\"\n");
        assert_eq!(filtered(&settings, LOOPBACK), of(&[]));
        let (_dir, settings, _) = node("\n[tcp.otto]\nlisten = \"0.0.0.0:9484\"\naddress = \"10.0.0.1:9484\"\n");
        assert_eq!(filtered(&settings, &format!("{LOOPBACK} 10.0.0.1/32")), of(&[]));
        assert_eq!(filtered(&settings, LOOPBACK), of(&["lior", "otto", "vera"]));
        // An empty deny list blocks nothing.
        let mut section = ReportSection::new(CheckGroup::Units);
        check_ip_filters(
            &settings,
            &crate::units::parse_properties("Id=zeta-bft-agent@lior.service\nIPAddressDeny=\n"),
            &mut section,
        );
        assert_eq!(section.findings, []);
    }

    #[test]
    fn allowing_the_k3s_servers_does_not_allow_tcp_peers() {
        // This is the IP allow list that `doctor` suggests, in its finding `k3s-others-blocked`, for API servers at
        // 10.0.0.7 and 10.0.0.8.
        let k3s = format!("{LOOPBACK} 10.0.0.7/32 10.0.0.8/32");
        let (_dir, settings, _) = node(OTTO);
        assert_eq!(filtered(&settings, &k3s), of(&["lior", "vera"]));
        let (_dir, settings, _) = node(&format!("{OTTO}\n[tcp.lior]\nlisten = \"10.0.0.2:9484\"\n"));
        assert_eq!(filtered(&settings, &k3s), of(&["lior", "otto", "vera"]));
        assert_eq!(filtered(&settings, &format!("{k3s} 10.0.0.1/32")), of(&["otto", "vera"]));
        assert_eq!(filtered(&settings, &format!("{k3s} 10.0.0.1/32 10.0.0.2/32")), of(&[]));
    }
}
