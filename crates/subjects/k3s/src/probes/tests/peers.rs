//! The servers' answers are constructed.

use super::authority::Authority;
use super::server::{Server, answer};
use super::{Place, status};
use crate::probes::peers::ClusterIdentity;
use crate::probes::sample::Probe;

const SERVICES: &str = r#"{"items":[{"metadata":{"uid":"a-1","creationTimestamp":"1970-01-01T00:00:05Z"}}]}"#;

#[tokio::test]
async fn only_a_verified_server_can_name_its_cluster() {
    let authority = Authority::new();
    let leaf = authority.leaf(&["127.0.0.1"]);
    let own = Server::tls(&leaf, |_| answer(200, SERVICES)).await;
    let empty = Server::tls(&leaf, |_| answer(200, r#"{"items":[]}"#)).await;
    let stranger = Server::tls(&Authority::new().leaf(&["127.0.0.1"]), |_| answer(200, SERVICES)).await;

    let mut place = Place::of(&authority);
    place.settings.address = own.address;
    place.settings.others = vec![empty.address, stranger.address];
    let mut observer = place.observer();
    observer.identity = place.identity();

    let round = observer.ask_peers().await.unwrap();
    assert_eq!(round.own_cluster, Ok(ClusterIdentity { uid: "a-1".into(), founded_ms: 5000 }));
    assert_eq!(round.others, [(empty.address, Err(status(200, ""))), (stranger.address, Err(Probe::Stranger))]);
}
