//! Tests of the committee during and after network faults.

use crate::caller::Caller;
use crate::committee::Committee;
use crate::net::PERSONAS;
use std::time::Duration;
use zeta_bft_core::protocol::types::PersonaId;
use zeta_bft_net::grpc::tls::issue::{LEAF_LIFE, Validity};
use zeta_bft_net::grpc::tls::{TlsMaterial, TlsPaths};
use zeta_bft_net::keys;

pub type Show = fn(&Committee);

/// Long enough for every failure detection timeout to expire several times.
const LONG: Duration = Duration::from_secs(3);
/// The number of "peer connected" log lines for a full mesh: three pairs of agents, and each end logs once.
const ALL_CONNECTIONS: usize = 6;

macro_rules! claims {
    ($($name:ident),* $(,)?) => {
        pub const ALL: &[(&str, Show)] = &[$((stringify!($name), $name)),*];
    };
}

claims![
    agents_talk_to_each_other_over_tcp,
    a_one_way_cut_restarts_nobody_and_heals,
    an_agent_that_is_cut_off_still_votes_and_is_still_repaired,
    repeated_connection_resets_cause_no_restart,
    stalled_connections_are_dropped_and_reopened,
    a_slow_link_keeps_peers_live_and_delays_no_repair,
    the_wrong_agent_at_a_peers_address_is_rejected,
    certificates_are_renewed_under_a_running_committee,
    a_remote_inspector_has_access_until_its_certificate_is_removed,
    expired_foreign_swapped_and_revoked_certificates_are_refused,
];

fn agents_talk_to_each_other_over_tcp(committee: &Committee) {
    let before = committee.net.proxy.passed();
    committee.until("heartbeats pass", || committee.net.proxy.passed() > before + 10_000);
    // Cut every agent's TCP connections. The agents must lose contact although their Unix sockets still exist, which
    // shows that they use only TCP.
    PERSONAS.iter().for_each(|persona| committee.net.unplug(persona));
    committee.until("all are alone", || PERSONAS.iter().all(|persona| committee.hears(persona).is_empty()));
    committee.net.heal();
    committee.all_is_well();
}

fn a_one_way_cut_restarts_nobody_and_heals(committee: &Committee) {
    let before = committee.runs();
    let cuts: [fn(&Committee); 3] = [
        |committee| committee.net.cut_from("otto"),
        |committee| committee.net.cut_to("otto"),
        |committee| {
            committee.net.proxy.change(|rules| {
                rules.held.insert("otto");
            });
        },
    ];
    for cut in cuts {
        cut(committee);
        committee.until("otto is not heard any more", || {
            ["lior", "vera"].iter().all(|other| !committee.hears(other).contains(&"otto".to_owned()))
        });
        committee.nobody_is_restarted_for(LONG, &before);
        assert!(!committee.apart("lior", "vera"), "agents that are not partitioned stay connected");
        committee.net.heal();
        committee.all_is_well();
    }
    assert_eq!(committee.runs(), before);
}

fn an_agent_that_is_cut_off_still_votes_and_is_still_repaired(committee: &Committee) {
    committee.net.unplug("lior");
    committee.until("lior is alone", || committee.apart("lior", "otto") && committee.apart("lior", "vera"));
    // Both repairs must work while lior's agent is cut off from its peers, although repairing vera needs that agent's
    // vote.
    committee.kill("vera");
    committee.kill("lior");
    // Repairs still work when all agents are cut off from each other.
    ["otto", "vera"].iter().for_each(|persona| committee.net.unplug(persona));
    committee.until("all are alone", || PERSONAS.iter().all(|persona| committee.hears(persona).is_empty()));
    committee.kill("otto");
    committee.net.heal();
    committee.all_is_well();
}

fn repeated_connection_resets_cause_no_restart(committee: &Committee) {
    let before = committee.runs();
    for _ in 0..30 {
        committee.net.proxy.reset();
        committee.nobody_is_restarted_for(Duration::from_millis(100), &before);
    }
    committee.all_is_well();
    assert_eq!(committee.runs(), before);
}

fn stalled_connections_are_dropped_and_reopened(committee: &Committee) {
    let before = committee.runs();
    let so_far = committee.connections_logged();
    committee.net.proxy.change(|rules| rules.held.extend(PERSONAS));
    committee.until("all are alone", || PERSONAS.iter().all(|persona| committee.hears(persona).is_empty()));
    // Wait long enough for the stalled connections to time out and for the next connection attempts to fail.
    committee.nobody_is_restarted_for(LONG * 2, &before);
    committee.net.heal();
    // Wait for a new "peer connected" log line from every end of every connection, which proves that the stalled
    // connections were replaced.
    committee.until("all connections are reopened", || committee.connections_logged() >= so_far + ALL_CONNECTIONS);
    committee.all_is_well();
    assert_eq!(committee.runs(), before);
}

fn a_slow_link_keeps_peers_live_and_delays_no_repair(committee: &Committee) {
    committee.net.proxy.change(|rules| {
        rules.delay = Duration::from_millis(150);
        rules.bytes_per_second = Some(64 * 1024);
    });
    // Force the agents to reconnect over the slow link too, since a handshake takes several round trips.
    committee.net.proxy.reset();
    committee.all_is_well();
    let before = committee.runs();
    committee.nobody_is_restarted_for(LONG, &before);
    committee.until("all hear all", || PERSONAS.iter().all(|persona| committee.hears(persona).len() == 2));
    // Delay all messages between agents. A repair must not wait for those messages, so it must finish sooner than the
    // delay.
    committee.net.proxy.change(|rules| rules.delay = LONG);
    let took = committee.kill("otto");
    assert!(took < LONG, "a repair took {took:?} with a delay of {LONG:?} between agents");
    committee.net.heal();
    committee.all_is_well();
}

fn the_wrong_agent_at_a_peers_address_is_rejected(committee: &Committee) {
    let before = committee.runs();
    committee.net.proxy.change(|rules| rules.misled = Some(("otto", "vera")));
    committee.net.proxy.reset();
    committee.until("lior and otto have lost each other", || committee.apart("lior", "otto"));
    committee.nobody_is_restarted_for(LONG, &before);
    assert!(!committee.apart("otto", "vera") && !committee.apart("lior", "vera"), "the other agents stay connected");
    committee.net.heal();
    committee.all_is_well();
    assert_eq!(committee.runs(), before);
}

fn certificates_are_renewed_under_a_running_committee(committee: &Committee) {
    let before = committee.runs();
    let lior = Caller::of(committee, "lior");
    let former = std::fs::read_to_string(committee.paths.tls_certificate("lior")).unwrap();

    let warns =
        || String::from_utf8_lossy(&committee.command(&["status"]).stdout).contains("an agent's TLS certificate");
    assert!(committee.command(&["certify", "--days", "20"]).status.success());
    committee.until("the coming expiry is a problem", warns);

    // Create a new CA. Certificates from the old CA must then be refused.
    let ca = committee.paths.tls_ca();
    let key = committee.paths.ca_key();
    for file in [&ca, &key] {
        std::fs::rename(file, committee.dir.path().join("old")).unwrap();
    }
    let made = committee.command(&["certify", "--days", "200"]);
    assert!(made.status.success(), "{}", String::from_utf8_lossy(&made.stderr));
    let place = TlsPaths::for_agent(&committee.paths, &PersonaId::new("vera").unwrap());
    let end_of_new = TlsMaterial::read(&place).unwrap().own_end();
    let so_far = committee.connections_logged();
    committee.until("every agent has read its new one", || {
        // Accept a range of expiry times, because issuing the three certificates can take up to two seconds.
        let read = (end_of_new - 2..=end_of_new).map(|end| format!("certificates loaded ends={end} "));
        read.map(|line| committee.log().matches(&line).count()).sum::<usize>() >= PERSONAS.len()
    });
    committee.net.proxy.reset();
    committee.until("all connections are reopened", || committee.connections_logged() >= so_far + ALL_CONNECTIONS);
    lior.is_refused("the old CA's", &former, "lior", "DecryptError");
    committee.until("the problem has ended", || !warns());
    committee.all_is_well();
    assert_eq!(committee.runs(), before, "without a restart");
}

fn a_remote_inspector_has_access_until_its_certificate_is_removed(committee: &Committee) {
    let directory = committee.dir.path().join("laptop");
    let into = directory.to_str().unwrap();
    let made = committee.command(&["certify", "--inspector", "laptop", "--into", into]);
    assert!(made.status.success(), "{}", String::from_utf8_lossy(&made.stderr));
    let address = crate::net::found("otto").to_string();
    let question = ["quorum", "--json", "--connect", &address, "--identity", into];
    let look = || committee.run_elsewhere(&question);
    committee.until("otto knows the inspector", || {
        let said = look();
        let text = String::from_utf8_lossy(&said.stderr).into_owned();
        assert!(said.stdout.is_empty() != text.is_empty(), "{text}");
        assert!(text.is_empty() || text.contains("rejected the client certificate"), "{text}");
        text.is_empty()
    });
    let seen = look();
    assert_eq!(seen.status.code(), Some(3), "an agent's view is marked unverified");
    let view: serde_json::Value = serde_json::from_slice(&seen.stdout).unwrap();
    assert_eq!((&view["verified"], view["subjects"].as_array().unwrap().len()), (&false.into(), 6));

    std::fs::remove_file(committee.paths.tls_inspectors().join("laptop.crt")).unwrap();
    committee.until("otto does not know it any more", || look().stdout.is_empty());
    let refused = look();
    let text = String::from_utf8_lossy(&refused.stderr);
    assert_eq!(refused.status.code(), Some(3));
    assert!(text.contains("rejected the client certificate: AccessDenied"), "{text}");
}

fn expired_foreign_swapped_and_revoked_certificates_are_refused(committee: &Committee) {
    let before = committee.runs();
    let lior = Caller::of(committee, "lior");
    let ca = keys::load(&committee.paths.ca_key()).unwrap();
    let year = Validity::lasting(LEAF_LIFE);
    let good = lior.certificate(&ca, year);
    assert_eq!(lior.greet(&good, "lior").as_deref(), Ok("vera"), "it is accepted with its own certificate");

    let hour = Duration::from_secs(3600);
    let ended = lior.certificate(&ca, Validity { from: hour, to: hour * 2 });
    let foreign = lior.certificate(&keys::generate(), year);
    lior.is_refused("one that ended", &ended, "lior", "CertificateExpired");
    lior.is_refused("another CA's", &foreign, "lior", "DecryptError");
    lior.is_refused("lior's in otto's place", &good, "otto", "the certificate belongs to the agent of lior");

    // Revoke lior's key by signing a roster with a new one. lior's agent keeps running with the old key.
    let key = committee.paths.persona_key(&lior.persona);
    let roster = committee.paths.roster();
    let old_key = committee.dir.path().join("lior.pem");
    let old_roster = committee.dir.path().join("old-roster");
    std::fs::rename(&key, &old_key).unwrap();
    std::fs::copy(&roster, &old_roster).unwrap();
    for words in [&["keygen", key.to_str().unwrap()][..], &["roster", "sign"]] {
        let made = committee.command(words);
        assert!(made.status.success(), "{}", String::from_utf8_lossy(&made.stderr));
    }
    committee.until("the others have cut lior", || committee.apart("lior", "otto") && committee.apart("lior", "vera"));
    lior.is_refused("one whose key left the roster", &good, "lior", "AccessDenied");
    assert!(!committee.apart("otto", "vera"), "the other agents stay connected");
    std::fs::rename(&old_key, &key).unwrap();
    std::fs::rename(&old_roster, &roster).unwrap();
    committee.all_is_well();
    assert_eq!(committee.runs(), before);
}
