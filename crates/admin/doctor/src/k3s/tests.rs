use super::*;
use crate::accounts::fixture::{PASSWD, cast};
use crate::finding::FindingLevel;
use crate::units;
use proptest::prelude::*;
use zeta_bft_host::ownership::fixture::Tree;
use zeta_bft_k3s::NodeRole as Kind;

const CA: &str = "/etc/zeta-bft/k3s/ca.crt";
const CERTIFICATE: &str = "/etc/zeta-bft/k3s/client.crt";
const KEY: &str = "/etc/zeta-bft/k3s/client.key";
const OWN_CA: &str = "/var/lib/rancher/k3s/server/tls/server-ca.crt";
/// The tests' current time: 2030-01-01, in Unix seconds.
const NOW: u64 = 1_893_456_000;
const UNIT: &str = "zeta-bft-agent@otto.service";

/// A self-signed certificate that expires in `year`, and its key.
fn certificate(year: i32) -> (String, String) {
    let key = rcgen::KeyPair::generate().unwrap();
    let mut params = rcgen::CertificateParams::new([]).unwrap();
    params.not_before = rcgen::date_time_ymd(2020, 1, 1);
    params.not_after = rcgen::date_time_ymd(year, 1, 11);
    (params.self_signed(&key).unwrap().pem(), key.serialize_pem())
}

/// The files that `mint-credential` writes, with a certificate that expires on 11 January of `year`.
fn minted(year: i32) -> Tree {
    let (certificate, key) = certificate(year);
    let ca = self::certificate(2040).0;
    let tree = Tree::new().mode("/", 0o755).file(CA, &ca).file(CERTIFICATE, &certificate).file(KEY, &key);
    tree.file(OWN_CA, &ca).mode(KEY, 0o640).owner(KEY, 0, 910)
}

fn config() -> K3sConfig {
    let mut config = K3sConfig::new(Kind::Server);
    config.ca = Some(CA.into());
    config.credential = ApiCredential::Certificate { certificate: CERTIFICATE.into(), key: KEY.into() };
    config
}

fn checked(tree: &Tree, config: &K3sConfig, unit: &str) -> ReportSection {
    let cast = cast();
    let accounts = Accounts::parse(PASSWD, "root:x:0:\nzeta-bft-agents:x:910:\n");
    let said = units::parse_properties(unit);
    let agents = [AgentUnit { unit: UNIT, account: accounts.user("zeta-bft-otto"), said: said.get(UNIT) }];
    let node = tree.node();
    let facts =
        K3sCheckInputs { file_system: &node, daemon_users: &cast, accounts: &accounts, agents: &agents, now: NOW };
    let configured = [(SubjectName::new("k3s").unwrap(), config.clone())].into();
    let section = check(&facts, &configured);
    assert!(section.findings.iter().all(|finding| finding.level == FindingLevel::Skipped || finding.fix.is_some()));
    section
}

fn found_of(tree: &Tree, config: &K3sConfig, unit: &str) -> Vec<(&'static str, FindingLevel, String)> {
    checked(tree, config, unit)
        .findings
        .into_iter()
        .map(|finding| (finding.id, finding.level, finding.subject))
        .collect()
}

fn shipped() -> String {
    format!(
        "Id={UNIT}\nSupplementaryGroups=zeta-bft-agents\nIPAddressAllow=127.0.0.0/8 ::1/128\nIPAddressDeny=0.0.0.0/0 ::/0\n\n"
    )
}

fn found(tree: &Tree) -> Vec<(&'static str, FindingLevel, String)> {
    found_of(tree, &config(), &shipped())
}

fn error(id: &'static str, place: &str) -> Vec<(&'static str, FindingLevel, String)> {
    vec![(id, FindingLevel::Error, place.to_owned())]
}

#[test]
fn a_freshly_minted_credential_has_no_findings() {
    assert_eq!(found(&minted(2040)), []);
}

#[test]
fn the_personas_kubeconfig_gets_a_warning_from_a_month_before_it_expires() {
    let with = |pem: &str| found(&minted(2040).file(PERSONAS_CERTIFICATE, pem));
    assert_eq!(with(&certificate(2031).0), []);
    for pem in [certificate(2030).0, certificate(2029).0, String::new()] {
        assert_eq!(with(&pem), [("k3s-kubeconfig-ends", FindingLevel::Warning, PERSONAS_CERTIFICATE.to_owned())]);
    }
}

#[test]
fn each_missing_credential_file_has_its_own_finding() {
    for (file, id) in [(CA, "k3s-ca-missing"), (CERTIFICATE, "k3s-certificate-missing"), (KEY, "k3s-key-missing")] {
        assert_eq!(found(&minted(2040).gone(file)), error(id, file));
    }
    let nobody = K3sConfig { credential: ApiCredential::Nobody, ..config() };
    let said = found_of(&minted(2040), &nobody, &shipped());
    assert_eq!(said, [("k3s-no-credential", FindingLevel::Warning, "k3s".to_owned())]);
    let token = K3sConfig { credential: ApiCredential::Token { file: "/etc/token".into() }, ..config() };
    assert_eq!(found_of(&minted(2040), &token, &shipped()), error("k3s-key-missing", "/etc/token"));
}

#[test]
fn a_configured_data_dir_must_exist() {
    let moved = K3sConfig { data_dir: Some("/mnt/ssd/k3s".into()), ..config() };
    assert_eq!(found_of(&minted(2040), &moved, &shipped()), error("k3s-data-missing", "/mnt/ssd/k3s"));
    let theirs = "/mnt/ssd/k3s/server/tls/server-ca.crt";
    let rotated = minted(2040).file(theirs, &certificate(2040).0);
    assert_eq!(
        found_of(&rotated, &moved, &shipped()),
        error("k3s-ca-other", CA),
        "the CA of k3s is read from data_dir"
    );
}

#[test]
fn a_file_that_an_agent_cannot_read_is_an_error_or_skipped_if_its_groups_are_unknown() {
    let without = shipped().replace("=zeta-bft-agents", "=");
    assert_eq!(found_of(&minted(2040), &config(), &without), error("k3s-key-unreadable", KEY));
    let by_number = shipped().replace("=zeta-bft-agents", "=910");
    assert_eq!(found_of(&minted(2040), &config(), &by_number), []);
    assert_eq!(found(&minted(2040).mode(KEY, 0o600)), error("k3s-key-unreadable", KEY));
    assert_eq!(found(&minted(2040).owner(KEY, 0, 0)), error("k3s-key-unreadable", KEY), "the wrong group");
    let silent = found_of(&minted(2040), &config(), "");
    assert_eq!(silent, [("k3s-key-unreadable", FindingLevel::Skipped, KEY.to_owned())]);
    // Without `ca`, agents fall back to k3s's own CA file, which only root can read.
    let own = K3sConfig { ca: None, ..config() };
    let tree = minted(2040).mode("/var/lib/rancher/k3s/server", 0o700);
    assert_eq!(found_of(&tree, &own, &shipped()), error("k3s-ca-unreadable", OWN_CA));
}

#[test]
fn a_key_that_other_users_can_read_is_an_error() {
    assert_eq!(found(&minted(2040).mode(KEY, 0o644)), error("k3s-key-open", KEY));
    // Give the key to the wrapper's group (gid 902), so that the wrapper can read it and the agent cannot.
    let tree = minted(2040).owner(KEY, 0, 902);
    let said: Vec<_> = found(&tree).into_iter().map(|(id, ..)| id).collect();
    assert_eq!(said, ["k3s-key-unreadable", "k3s-key-open"]);
}

#[test]
fn a_file_that_others_can_change_is_an_error() {
    let tree = minted(2040).mode(CA, 0o666);
    assert_eq!(found(&tree), error("k3s-file-writable", CA));
    let tree = minted(2040).owner(CERTIFICATE, 902, 902);
    assert_eq!(found(&tree), error("k3s-file-writable", CERTIFICATE));
}

#[test]
fn an_expired_certificate_is_an_error_and_an_expiring_one_is_a_warning() {
    assert_eq!(found(&minted(2029)), error("k3s-certificate-ended", CERTIFICATE));
    let soon = found(&minted(2030));
    assert_eq!(soon, [("k3s-certificate-ends", FindingLevel::Warning, CERTIFICATE.to_owned())]);
    assert_eq!(found(&minted(2040).file(CERTIFICATE, "")), error("k3s-certificate-bad", CERTIFICATE));
}

#[test]
fn a_mismatched_key_and_a_ca_that_differs_from_that_of_k3s_are_errors() {
    let tree = minted(2040).file(CERTIFICATE, &certificate(2040).0);
    assert_eq!(found(&tree), error("k3s-key-other", CERTIFICATE));
    assert_eq!(found(&minted(2040).file(CA, &certificate(2040).0)), error("k3s-ca-other", CA));
    assert_eq!(found(&minted(2040).file(CA, "no certificate")), error("k3s-ca-bad", CA));
    // A pinned file with k3s's CA plus a second certificate, as during a CA rotation, is accepted.
    let tree = minted(2040);
    let both = tree.node().read(CA).unwrap() + &certificate(2040).0;
    assert_eq!(found(&tree.file(CA, &both)), []);
}

#[test]
fn an_ip_filter_that_blocks_other_api_servers_is_an_error() {
    let remote = |others: &[&str]| K3sConfig {
        others: others.iter().map(|remote| remote.parse().unwrap()).collect(),
        ..config()
    };
    let blocked = error("k3s-others-blocked", UNIT);
    let one = remote(&["10.0.0.2:6443"]);
    assert_eq!(found_of(&minted(2040), &one, &shipped()), blocked);
    let allow = |more: &str| shipped().replace("IPAddressAllow=", &format!("IPAddressAllow={more} "));
    for enough in ["10.0.0.2/32", "10.0.0.0/8", "0.0.0.0/0"] {
        assert_eq!(found_of(&minted(2040), &one, &allow(enough)), [], "{enough}");
    }
    for useless in ["10.0.0.3/32", "11.0.0.0/8", "::/0", "10.0.0.0/33", "nonsense"] {
        assert_eq!(found_of(&minted(2040), &one, &allow(useless)), blocked, "{useless}");
    }
    let six = remote(&["[fd00::2]:6443"]);
    assert_eq!(found_of(&minted(2040), &six, &allow("10.0.0.0/8")), blocked);
    assert_eq!(found_of(&minted(2040), &six, &allow("fd00::/16")), []);
    let open = shipped().replace("IPAddressDeny=0.0.0.0/0 ::/0", "IPAddressDeny=");
    assert_eq!(found_of(&minted(2040), &one, &open), []);
}

#[test]
fn a_worker_whose_agents_cannot_reach_its_servers_gets_the_command_that_allows_them() {
    let balancer = r#"{"ServerURL":"https://192.0.2.1:6443","ServerAddresses":["192.0.2.2:6443"]}"#;
    let tree = minted(2040).file("/var/lib/rancher/k3s/agent/etc/k3s-agent-load-balancer.json", balancer);
    let worker = K3sConfig { role: Kind::Agent, ..config() };
    let allow = |more: &str| shipped().replace("IPAddressAllow=", &format!("IPAddressAllow={more} "));
    for unit in [shipped(), allow("192.0.2.1/32")] {
        assert_eq!(found_of(&tree, &worker, &unit), [("k3s-servers-blocked", FindingLevel::Warning, UNIT.to_owned())]);
        let fix = checked(&tree, &worker, &unit).findings.remove(0).fix.unwrap();
        assert!(fix.contains("IPAddressAllow=192.0.2.1 192.0.2.2\\n' > /etc/systemd/system/zeta-bft-agent@"), "{fix}");
    }
    assert_eq!(found_of(&tree, &worker, &allow("192.0.2.0/24")), []);
    assert_eq!(found(&tree), [], "a server does not ask");
}

proptest! {
    #[test]
    fn the_pem_parsers_never_panic(text in any::<String>()) {
        let _ = (certificate_bodies(&text), certificate_matches_key(&text, &text));

    }
}
