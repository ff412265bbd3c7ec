//! All answers are constructed.

use super::*;
use crate::decision::classify::tests::bench::well;
use crate::probes::peers::MembershipWatch;
use crate::probes::sample::Sample;
use crate::probes::sample::split::ClusterSplit;

const PEER: &str = "192.0.2.2:6443";
const DENIED: Probe = Probe::Status { code: 403, said: String::new() };

fn founded(founded_ms: u64) -> ClusterIdentity {
    ClusterIdentity { uid: format!("uid-{founded_ms}"), founded_ms }
}

/// A server with one other.
#[derive(Default)]
struct Server {
    membership: MembershipWatch,
    known: KnownPeers,
    peers: PeerMonitor,
    minute: u64,
}

impl Server {
    /// It has seen both in the cluster that was founded at 5.
    fn settled() -> Self {
        let mut server = Self::default();
        server.rounds(1, Ok(founded(5)), Ok(founded(5)));
        server
    }

    fn rounds(
        &mut self,
        count: u64,
        own: Result<ClusterIdentity, Probe>,
        other: Result<ClusterIdentity, Probe>,
    ) -> CheckedWarnings {
        let round = PeerRound { own_cluster: own, others: vec![(PEER.parse().unwrap(), other)] };
        for _ in 0..count {
            let sample = Sample { at: Timestamp::ZERO + Duration::from_mins(self.minute), ..well() };
            self.membership.record_round(&sample, &round, &mut self.known);
            self.peers.note_round(sample.at, &round, &self.known);
            self.minute += 1;
        }
        self.peers.latest_warnings.clone().unwrap()
    }
}

#[test]
fn a_peer_is_named_from_the_end_of_its_wait_until_it_answers_well() {
    for (answer, minutes, words) in [
        (Err(Probe::TimedOut), 10, "has failed"),
        (Err(Probe::Stranger), 10, "cannot be verified"),
        (Err(DENIED), 10, "cannot be verified"),
        (Ok(founded(9)), 1, "is in another cluster"),
    ] {
        let mut server = Server::settled();
        let waiting = server.rounds(minutes, Ok(founded(5)), answer.clone());
        assert_eq!(waiting.warnings, [], "{words}");

        let warning = server.rounds(1, Ok(founded(5)), answer).warnings.remove(0);
        assert!(warning.page && warning.text.to_safe_line().contains(&format!("{PEER} {words}")), "{warning:?}");
        assert!(waiting.undecided.contains(&warning.key) && !warning.next_step.contains("rejoin"));
        assert_eq!(server.rounds(1, Ok(founded(5)), Ok(founded(5))), CheckedWarnings::default());
    }
}

#[test]
fn a_peer_that_has_never_answered_is_only_a_notice() {
    for answer in [Probe::TimedOut, Probe::Stranger] {
        assert!(!Server::default().rounds(60, Ok(founded(5)), Err(answer)).warnings[0].page);
    }
}

#[test]
fn without_a_credential_only_a_failure_counts() {
    let mut server = Server::default();
    assert_eq!(server.rounds(60, Err(DENIED), Err(DENIED)), CheckedWarnings::default());
    assert_eq!(server.membership.split, None);
    assert!(server.rounds(11, Err(DENIED), Err(Probe::Refused)).warnings[0].page);
}

#[test]
fn this_servers_own_outage_is_not_counted_against_a_peer() {
    let mut server = Server::settled();
    server.rounds(1, Ok(founded(5)), Err(Probe::TimedOut));
    server.rounds(60, Err(Probe::TimedOut), Err(Probe::TimedOut));
    assert_eq!(server.rounds(2, Ok(founded(5)), Err(Probe::TimedOut)).warnings, []);
}

#[test]
fn only_the_server_that_has_left_its_cluster_finds_a_split() {
    let other = PEER.parse().unwrap();
    let younger = Some(ClusterSplit::Younger { founded_ms: 9, other, other_founded_ms: 5 });

    for (case, mut server, own, answer, split) in [
        ("the founder", Server::settled(), Ok(founded(9)), Ok(founded(5)), younger),
        ("the founder, just guarded", Server::default(), Ok(founded(9)), Ok(founded(5)), younger),
        (
            "the founder, without rights",
            Server::settled(),
            Err(DENIED),
            Ok(founded(5)),
            Some(ClusterSplit::Denied(other)),
        ),
        ("the founder, alone", Server::settled(), Ok(founded(9)), Err(Probe::Refused), Some(ClusterSplit::Changed)),
        (
            "the founder, alone and without rights",
            Server::settled(),
            Err(DENIED),
            Err(Probe::Refused),
            Some(ClusterSplit::Changed),
        ),
        (
            "a founder whose clock is behind",
            Server::settled(),
            Ok(founded(1)),
            Ok(founded(5)),
            Some(ClusterSplit::Changed),
        ),
        ("the peer of that founder", Server::settled(), Ok(founded(5)), Ok(founded(1)), None),
        ("a peer, just guarded", Server::default(), Ok(founded(5)), Ok(founded(9)), None),
        ("a recreated Service", Server::settled(), Ok(founded(9)), Ok(founded(9)), None),
    ] {
        server.rounds(2, own, answer);
        assert_eq!(server.membership.split, split, "{case}");

        server.rounds(1, Ok(founded(5)), Ok(founded(5)));
        assert_eq!(server.membership.split, None, "{case}");
    }
}

#[test]
fn a_settled_server_asks_once_a_minute() {
    let is_due = |second| {
        Server::settled()
            .membership
            .is_round_due(&Sample { at: Timestamp::ZERO + Duration::from_secs(second), ..well() })
    };
    assert_eq!([5, 55, 60].map(is_due), [false, false, true]);
}
