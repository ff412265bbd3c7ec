//! Tests how probes verify the server and present client credentials.

use super::authority::{Authority, PAST};
use super::server::{self, Server, answer};
use super::*;

/// Probes a server with this TLS configuration once.
async fn judged(
    place: &Place,
    config: rustls::ServerConfig,
) -> (Probe, Option<crate::collector::certificates::Certificate>) {
    let server = Server::configured(config, |_| answer(200, "ok")).await;
    let endpoint = endpoint(server.address);
    (livez(&endpoint, place, PATIENT).await, endpoint.server_certificate())
}

#[tokio::test]
async fn a_certificate_of_the_pinned_ca_for_the_address_or_localhost_is_accepted() {
    let authority = Authority::fixed();
    let place = Place::of(authority);
    for host in ["127.0.0.1", "localhost"] {
        let (probe, leaf) = judged(&place, server::config(&authority.leaf(&["kubernetes", host]))).await;
        assert_eq!(probe, status(200, "ok"), "{host}");
        assert!(
            leaf.is_some_and(|leaf| leaf.not_after == authority::END && leaf.place.starts_with("https://127.0.0.1:"))
        );
    }
    let (probe, _) = judged(&place, server::config_of_old(&authority.leaf(&["127.0.0.1"]))).await;
    assert_eq!(probe, status(200, "ok"), "TLS 1.2");
}

#[tokio::test]
async fn a_certificate_with_the_wrong_ca_host_or_start_date_is_rejected() {
    let authority = Authority::fixed();
    let other = Authority::new();
    let place = Place::of(authority);
    let named = |hosts: &[&str]| server::config(&authority.leaf(hosts));
    for (who, config) in [
        ("of another CA with the same name", server::config(&other.leaf(&["127.0.0.1"]))),
        ("of another CA, and ended", server::config(&other.leaf_of(&["127.0.0.1"], (2020, 2021)))),
        ("for another host", named(&["kubernetes", "10.43.0.1"])),
        ("not yet valid", server::config(&authority.leaf_of(&["127.0.0.1"], (2090, 2096)))),
        ("for another host, and ended", server::config(&authority.leaf_of(&["10.43.0.1"], (2020, 2021)))),
    ] {
        assert_eq!(judged(&place, config).await, (Probe::Stranger, None), "{who}");
    }
}

#[tokio::test]
async fn an_expired_certificate_is_rejected_but_its_expiry_is_reported() {
    let authority = Authority::fixed();
    let place = Place::of(authority);
    let ended = authority.leaf_of(&["127.0.0.1"], (2020, 2021));
    let (probe, leaf) = judged(&place, server::config(&ended)).await;
    assert_eq!(probe, Probe::Stranger);
    assert_eq!(leaf.map(|leaf| (leaf.is_ca, leaf.not_after)), Some((false, PAST)));
}

#[tokio::test]
async fn a_copied_certificate_without_its_key_is_rejected() {
    let authority = Authority::fixed();
    let place = Place::of(authority);
    let thief = Authority::new().leaf(&["127.0.0.1"]);
    for copied in [authority.leaf(&["127.0.0.1"]), authority.leaf_of(&["127.0.0.1"], (2020, 2021))] {
        assert_eq!(judged(&place, server::config_with_stolen(&copied, &thief)).await, (Probe::Stranger, None));
    }
}

#[tokio::test]
async fn a_renewed_ca_file_is_loaded_without_a_restart() {
    let old = Authority::new();
    let new = Authority::new();
    let mut place = Place::of(&old);
    let server = Server::tls(&new.leaf(&["127.0.0.1"]), |_| answer(200, "ok")).await;
    place.settings.address = server.address;
    let mut observer = place.observer();
    let mut livez = async || observer.take_sample(|| None).await.livez;
    assert_eq!(livez().await, Probe::Stranger);
    place.write("ca.crt", &new.pem);
    assert_eq!(livez().await, status(200, "ok"));
    // Switch back to the old CA. The open connection, which was verified with the new CA, must not be reused.
    place.write("ca.crt", &old.pem);
    assert_eq!(livez().await, Probe::Stranger);
    std::fs::remove_file(place.dir.path().join("ca.crt")).unwrap();
    assert!(matches!(livez().await, Probe::Unable(reason) if reason.to_string().contains("ca.crt")));
    place.write("ca.crt", &new.pem);
    assert_eq!(livez().await, status(200, "ok"));
}

#[tokio::test]
async fn an_invalid_ca_file_is_named_in_the_error() {
    let place = Place::of(Authority::fixed());
    for text in ["", "words", "-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n", &"x".repeat(300_000)] {
        place.write("ca.crt", text);
        assert!(place.identity().err().unwrap().contains("ca.crt"));
    }
}

#[tokio::test]
async fn the_token_is_sent_and_reloaded_when_it_changes() {
    let authority = Authority::fixed();
    let place = Place::of(authority);
    let file = place.write("token", "first\n");
    let mut place = place.with(ApiCredential::Token { file });
    let server = Server::tls(&authority.leaf(&["127.0.0.1"]), |_| answer(200, "ok")).await;
    place.settings.address = server.address;
    let mut observer = place.observer();
    observer.take_sample(|| None).await;
    let longest = "x".repeat(16 * 1024);
    place.write("token", &longest);
    observer.take_sample(|| None).await;
    let sent: Vec<_> = server
        .requests()
        .iter()
        .map(|request| {
            request.to_lowercase().split("authorization: ").nth(1).unwrap().lines().next().unwrap().to_owned()
        })
        .collect();
    assert_eq!(sent, [["bearer first"; 3], [format!("bearer {longest}").as_str(); 3]].concat());
    for wrong in ["", "two words", "two\nlines", "caf\u{e9}", &(longest + "x")] {
        place.write("token", wrong);
        let sample = observer.take_sample(|| None).await;
        assert!(matches!(sample.readyz, Probe::Unable(reason) if reason.to_string().contains("token")), "{wrong:?}");
    }
}

#[tokio::test]
async fn a_client_certificate_is_presented_on_request() {
    let authority = Authority::fixed();
    let clients = Authority::new();
    let serving = authority.leaf(&["127.0.0.1"]);
    let config = || server::config_for_clients(&serving, &clients);
    let shown = |leaf: &authority::Leaf| {
        let place = Place::of(authority);
        let certificate = place.write("client.pem", &leaf.pem);
        let key = place.write("client-key.pem", &leaf.key_pem);
        place.with(ApiCredential::Certificate { certificate, key })
    };
    assert_eq!(judged(&shown(&clients.leaf(&["observer"])), config()).await.0, status(200, "ok"));
    // A rejected client certificate says nothing about k3s's health, so the probe must report `Unable`, not a failure.
    for unwelcome in [shown(&authority.leaf(&["observer"])), Place::of(authority)] {
        let (probe, _) = judged(&unwelcome, config()).await;
        assert!(
            matches!(&probe, Probe::Unable(reason) if reason.to_string().contains("client certificate")),
            "{probe:?}"
        );
    }
    let key_of_another = shown(&clients.leaf(&["observer"]));
    key_of_another.write("client-key.pem", &clients.leaf(&["other"]).key_pem);
    assert!(key_of_another.identity().is_err());
}
