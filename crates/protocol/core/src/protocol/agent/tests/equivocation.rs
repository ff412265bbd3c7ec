//! Tests how an agent detects equivocation, proves it and forwards the proof.

use super::alone::*;
use super::*;

#[test]
fn a_warden_restart_never_makes_a_correct_agent_equivocate() {
    let mut alone = Alone::healthy();
    let mut said = BTreeMap::new();

    for number in 11..15 {
        alone.step(AgentInput::WardenLost);
        alone.unit("otto", Some(killed(2)));
        alone.run(700);
        alone.connect(number);
        let mut anew = episode("otto", 2, 0, StateName::Healthy);
        anew.id = EpisodeId::new(WardenInstance(number), 1);
        alone.publish(anew);
        alone.run(700);
        alone.unit("otto", Some(running(2)));
        alone.run(300);
    }

    let key = VerifyingKey::new(session_key("lior").public()).unwrap();
    for effect in &alone.out {
        let (AgentEffect::ToWarden(envelope) | AgentEffect::Broadcast(envelope)) = effect else { continue };
        let Ok(statement) = AgentStatement::open(envelope, &key, &Proto) else { continue };
        let header = statement.header();
        let known = said.entry(header.seq).or_insert(envelope.digest());
        assert_eq!(*known, envelope.digest(), "number {} was used twice", header.seq);
    }

    assert!(said.len() > 20);
    assert!(alone.votes().iter().any(|vote| vote.header.incarnation.to_string() == "1.14"));
}

#[test]
fn an_agent_that_reuses_a_sequence_number_is_quarantined_at_once() {
    let mut alone = Alone::healthy();
    let seq = alone.speaking.remove("otto").unwrap() - 1;
    alone.peer("otto", heartbeat_of("otto", seq, 1, Vec::new()));
    assert_eq!(alone.proofs(), 1);
    assert!(alone.out.iter().any(|effect| matches!(effect, AgentEffect::ProofToWarden(_))));
    alone.peer("otto", heartbeat_of("otto", seq + 1, 0, Vec::new()));
    assert_eq!(alone.rejected(), ["quarantined"]);
    alone.run(3_000);
    assert_eq!(alone.says("otto/agent"), (UNKNOWN, Some(FaultClass::Unknown), Reason::CannotSee));
    alone.out.clear();
    alone.peer("otto", mint("otto", &key("otto's next session"), 21));
    let guilty = alone.machine.view().peers.iter().any(|peer| peer.guilty);
    assert!(!guilty, "a newer session ends the quarantine");
}

#[test]
fn a_conflicting_statement_listed_by_a_peer_is_fetched_and_gives_a_proof() {
    let mut alone = Alone::healthy();
    let seq = alone.speaking["otto"] - 1;
    let lie = heartbeat_of("otto", seq, 1, Vec::new());
    let head = Head { persona: persona("otto"), session_key: session_key("otto").public(), seq, digest: lie.digest() };
    let next = alone.speaking["vera"];
    alone.peer("vera", heartbeat_of("vera", next, 0, vec![head]));
    let fetch = AgentEffect::Fetch {
        from: persona("vera"),
        author: persona("otto"),
        session_key: session_key("otto").public(),
        seq,
    };
    assert!(alone.out.contains(&fetch));
    let session = mint("otto", &session_key("otto"), 20);
    alone.step(AgentInput::Fetched { session, statement: lie });
    assert_eq!(alone.proofs(), 1);
}

#[test]
fn an_agent_proves_equivocation_from_a_conflicting_statement_that_the_warden_forwards() {
    let mut alone = Alone::healthy();
    let seq = alone.speaking["otto"] - 1;
    alone.step(AgentInput::FromWarden(heartbeat_of("otto", seq, 0, Vec::new())));
    alone.step(AgentInput::FromWarden(heartbeat_of("otto", seq + 50, 0, Vec::new())));
    assert_eq!((alone.proofs(), alone.rejected()), (0, vec![]));
    alone.step(AgentInput::FromWarden(heartbeat_of("otto", seq, 1, Vec::new())));
    assert_eq!(alone.proofs(), 1);
}

#[test]
fn equivocation_is_detected_even_if_another_agent_has_a_session_with_the_same_key() {
    let mut alone = Alone::healthy();
    let seq = alone.speaking.remove("vera").unwrap() - 1;
    alone.speaking.remove("otto");
    alone.peer("otto", mint("otto", &session_key("vera"), 21));
    assert!(alone.machine.stored_statement(&persona("vera"), &session_key("vera").public(), seq).is_some());
    alone.step(AgentInput::FromWarden(heartbeat_of("vera", seq, 1, Vec::new())));
    assert_eq!(alone.proofs(), 1);
}

/// Two faulty agents sign with the same key. A request for a copy of a statement must therefore name the author as well
/// as the key.
#[test]
fn statements_of_agents_that_share_a_key_are_fetched_by_author() {
    let mut alone = Alone::healthy();
    let shared = session_key("vera");
    let seq = alone.speaking["vera"] - 1;
    alone.peer("otto", mint("otto", &shared, 21));
    let ottos = heartbeat_by(&shared, 21, "otto", seq, 0, Vec::new());
    alone.peer("otto", ottos.clone());
    let held = |name: &str| {
        alone.machine.stored_statement(&persona(name), &shared.public(), seq).map(|(_, statement)| statement)
    };
    assert_eq!(held("otto"), Some(ottos));
    assert!(held("vera").is_some_and(|veras| Some(veras) != held("otto")));
}

#[test]
fn the_next_heartbeat_lists_every_new_statement_of_a_peer() {
    let mut alone = Alone::healthy();
    let next = alone.speaking.remove("otto").unwrap();
    for seq in next..next + 3 {
        alone.peer("otto", heartbeat_of("otto", seq, 0, Vec::new()));
    }
    alone.run(300);
    let named = alone.named("otto");
    assert!((next..next + 3).all(|seq| named.contains(&seq)), "{named:?}");
    assert!(
        alone.machine.stored_statement(&persona("otto"), &session_key("otto").public(), next).is_some(),
        "and a peer can fetch it"
    );
}

#[test]
fn a_flood_from_a_peer_does_not_keep_its_earlier_statement_out_of_the_heartbeat_digests() {
    let mut alone = Alone::healthy();
    let next = alone.speaking.remove("otto").unwrap();
    for seq in next..next + 200 {
        alone.peer("otto", heartbeat_of("otto", seq, 0, Vec::new()));
    }
    alone.run(300);
    assert!(alone.named("otto").contains(&next), "the oldest is listed first");

    // Otto keeps flooding with 100 statements a second, then vera sends two. This agent's heartbeats must still carry
    // digests of the statements from both peers.
    alone.speaking.remove("vera");
    let mut said = next + 200;
    for _ in 0..40 {
        for seq in said..said + 25 {
            alone.peer("otto", heartbeat_of("otto", seq, 0, Vec::new()));
        }
        said += 25;
        alone.run(250);
    }

    alone.peer("vera", heartbeat_of("vera", 500, 0, Vec::new()));
    alone.peer("vera", heartbeat_of("vera", 501, 0, Vec::new()));
    alone.run(300);

    let of_otto = alone.named("otto");
    let of_vera = alone.named("vera");
    assert!((next..said).all(|seq| of_otto.contains(&seq)), "of {} {} were listed", said - next, of_otto.len());
    assert!(of_vera.contains(&500));
}

/// A faulty agent equivocates, sends one more statement, and opens new sessions before any peer's next heartbeat. The
/// new sessions must not hide the conflict.
#[test]
fn opening_new_sessions_does_not_hide_an_earlier_equivocation() {
    let run = || session_key("otto");
    for later in [vec![run()], vec![key("next")], vec![key("next"), key("after next")], vec![key("next"), run()]] {
        let mut alone = Alone::healthy();
        let seq = alone.speaking.remove("otto").unwrap();
        alone.peer("otto", heartbeat_of("otto", seq, 0, Vec::new()));
        alone.peer("otto", heartbeat_of("otto", seq + 1, 0, Vec::new()));
        for (number, key) in (21..).zip(&later) {
            alone.peer("otto", mint("otto", key, number));
        }
        alone.run(300);
        assert!(alone.named("otto").contains(&seq));
        assert!(
            alone.machine.stored_statement(&persona("otto"), &run().public(), seq).is_some(),
            "and a peer can fetch it"
        );

        let lie = heartbeat_of("otto", seq, 1, Vec::new());
        let head = Head { persona: persona("otto"), session_key: run().public(), seq, digest: lie.digest() };
        let next = alone.speaking["vera"];
        alone.peer("vera", heartbeat_of("vera", next, 0, vec![head]));
        assert!(alone.out.contains(&AgentEffect::Fetch {
            from: persona("vera"),
            author: persona("otto"),
            session_key: run().public(),
            seq
        }));
        alone.step(AgentInput::Fetched { session: mint("otto", &run(), 20), statement: lie });
        assert_eq!(alone.proofs(), 1);
    }
}

#[test]
fn statement_digests_are_listed_again_when_a_peer_or_the_warden_connects() {
    let the_warden = |alone: &mut Alone| {
        alone.step(AgentInput::WardenLost);
        alone.connect(12);
    };
    let a_peer = |alone: &mut Alone| alone.step(AgentInput::PeerConnected(persona("vera")));
    for comes in [the_warden as fn(&mut Alone), a_peer] {
        let mut alone = Alone::healthy();
        let next = alone.speaking["otto"];
        alone.run(300);
        alone.out.clear();
        comes(&mut alone);
        alone.run(300);
        let named = alone.named("otto");
        assert!((1..next).all(|seq| named.contains(&seq)), "{named:?}");
        alone.run(300);
        alone.out.clear();
        alone.run(300);
        assert!(alone.named("otto").len() <= 2, "and then no more");
    }
}

#[test]
fn every_statement_digest_is_listed_despite_constant_reconnects() {
    let mut alone = Alone::healthy();
    let mut next = alone.speaking.remove("otto").unwrap();
    alone.speaking.remove("vera");

    for seq in 100..100 + StatementWindow::CAPACITY as u64 {
        alone.peer("vera", heartbeat_of("vera", seq, 0, Vec::new()));
        alone.peer("otto", heartbeat_of("otto", next, 0, Vec::new()));
        next += 1;
    }
    alone.run(5_000);
    alone.out.clear();

    for _ in 0..10 {
        let fresh = next;
        for _ in 0..3 {
            alone.peer("otto", heartbeat_of("otto", next, 0, Vec::new()));
            alone.step(AgentInput::PeerConnected(persona("otto")));
            next += 1;
        }
        alone.run(250);
        assert!(alone.named("otto").contains(&fresh), "new heads go first");
    }

    let of_otto = alone.named("otto");
    let of_vera = alone.named("vera");
    assert!((next - 200..next).all(|seq| of_otto.contains(&seq)), "{of_otto:?}");
    assert!((100..100 + StatementWindow::CAPACITY as u64).all(|seq| of_vera.contains(&seq)), "{of_vera:?}");
}

/// A faulty agent opens a second session for its key and shows it only to the warden. A conflicting statement from that
/// session must still produce a proof.
#[test]
fn a_session_withheld_from_peers_does_not_hide_equivocation() {
    for fetched in [false, true] {
        let mut alone = Alone::healthy();
        let seq = alone.speaking.remove("otto").unwrap() - 1;
        let lie = heartbeat_under(21, "otto", seq, 1, Vec::new());
        if fetched {
            let session = mint("otto", &session_key("otto"), 21);
            alone.step(AgentInput::Fetched { session, statement: lie });
        } else {
            alone.step(AgentInput::FromWarden(lie));
        }
        assert_eq!((alone.proofs(), alone.rejected()), (1, vec![]));
    }
}

#[test]
fn a_proof_reaches_a_reconnected_warden_even_after_the_faulty_agent_renews_its_session() {
    let mut alone = Alone::healthy();
    alone.step(AgentInput::WardenLost);
    let seq = alone.speaking.remove("otto").unwrap() - 1;
    alone.peer("otto", heartbeat_of("otto", seq, 1, Vec::new()));
    assert_eq!(alone.proofs(), 1);
    alone.peer("otto", mint("otto", &session_key("otto"), 21));
    alone.out.clear();
    alone.connect(12);
    assert!(alone.out.iter().any(|effect| matches!(effect, AgentEffect::ProofToWarden(_))));
    // Otto's quarantine has ended. A peer that connects now must not get the old proof, or that peer would quarantine
    // otto again.
    alone.step(AgentInput::PeerConnected(persona("vera")));
    assert!(!alone.out.iter().any(|effect| matches!(effect, AgentEffect::ProofToPeer(..))));
}

/// A proof that otto signed two different heartbeats with the same sequence number, using the session key `run`.
fn proof_against_otto(run: &SigningKey, session: u32) -> EquivocationProof {
    let said = |health| heartbeat_by(run, session, "otto", 500, health, Vec::new());
    EquivocationProof { session: mint("otto", run, session), first: said(0), second: said(1) }
}

/// An agent receives proof that otto's agent equivocated before its last restart. It must forward the proof, but not
/// quarantine otto. That is left to the warden, because only the warden knows whether the operator has readmitted otto.
#[test]
fn an_old_proof_goes_to_the_warden_without_quarantining_a_later_run() {
    let lied = key("the run that lied");
    let honest = key("the run after it");
    for session_first in [true, false] {
        let mut alone = Alone::healthy();
        alone.speaking.remove("otto");
        let session = AgentInput::FromPeer { from: persona("otto"), envelope: mint("otto", &honest, 23) };
        let proof = AgentInput::ProofFromPeer(proof_against_otto(&lied, 21));
        let (one, other) = if session_first { (session, proof) } else { (proof, session) };
        alone.step(one);
        alone.step(other);
        assert!(alone.out.iter().any(|effect| matches!(effect, AgentEffect::ProofToWarden(_))));
        alone.peer("otto", heartbeat_by(&honest, 23, "otto", 1, 0, Vec::new()));
        assert!(alone.rejected().is_empty(), "{:?}", alone.rejected());
        // Resend the proof against otto's old key, which must not be broadcast again. Then send a proof against its
        // current key. That must quarantine otto, although it cites an older session (20).
        alone.out.clear();
        alone.step(AgentInput::ProofFromPeer(proof_against_otto(&lied, 21)));
        assert_eq!(alone.proofs(), 0);
        alone.step(AgentInput::ProofFromPeer(proof_against_otto(&honest, 20)));
        alone.peer("otto", heartbeat_by(&honest, 23, "otto", 2, 0, Vec::new()));
        assert_eq!((alone.proofs(), alone.rejected()), (1, vec!["quarantined"]));
    }
}

/// An agent fetches a statement when a peer's heartbeat reports a conflicting digest for it. A peer can invent digests,
/// so such fetches must be limited.
#[test]
fn a_heartbeat_full_of_forged_digests_causes_only_one_statement_request_per_persona() {
    let mut alone = Alone::healthy();
    let last = alone.speaking["otto"] - 1;
    let next = alone.speaking["vera"];
    let key = session_key("otto").public();
    let made_up = |seq| Head { persona: persona("otto"), session_key: key, seq, digest: Digest([7; 32]) };
    alone.peer("vera", heartbeat_of("vera", next, 0, (1..=last).map(made_up).collect()));
    let fetches = alone.out.iter().filter(|effect| matches!(effect, AgentEffect::Fetch { .. }));
    assert_eq!(fetches.count(), 1);
}

#[test]
fn gaps_duplicates_and_late_statements_are_not_equivocation() {
    let mut alone = Alone::healthy();
    let next = alone.speaking.remove("otto").unwrap();
    for seq in [next + 10, next + 5, next + 5, next + 10, next + 11] {
        alone.peer("otto", heartbeat_of("otto", seq, 0, Vec::new()));
    }
    assert_eq!((alone.proofs(), alone.rejected()), (0, vec![]));
}

#[test]
fn an_equivocation_proof_is_broadcast_only_if_valid_and_only_once() {
    let mut alone = Alone::healthy();
    let session = mint("otto", &session_key("otto"), 20);
    let first = heartbeat_of("otto", 500, 0, vec![]);
    let second = heartbeat_of("otto", 500, 1, vec![]);
    let proof = EquivocationProof { session, first: first.clone(), second };
    for forged in [
        EquivocationProof { second: first.clone(), ..proof.clone() },
        EquivocationProof { second: heartbeat_of("otto", 501, 1, vec![]), ..proof.clone() },
        EquivocationProof { second: heartbeat_of("vera", 500, 1, vec![]), ..proof.clone() },
        EquivocationProof { session: mint("otto", &session_key("vera"), 20), ..proof.clone() },
    ] {
        alone.step(AgentInput::ProofFromPeer(forged));
    }
    assert_eq!(alone.proofs(), 0);
    assert_eq!(alone.rejected(), ["bad_proof", "bad_proof", "wrong_key", "wrong_key"]);
    alone.step(AgentInput::ProofFromPeer(proof.clone()));
    alone.step(AgentInput::ProofFromPeer(proof));
    assert_eq!(alone.proofs(), 1);
}

#[test]
fn a_newer_session_replaces_the_current_one_on_the_same_connection() {
    let mut alone = Alone::healthy();
    alone.step(AgentInput::SessionOpened(mint("lior", &session_key("lior"), 11)));
    assert!(alone.out.contains(&AgentEffect::Event(AgentEvent::SessionOpened)) && alone.rejected().is_empty());
}

#[test]
fn a_session_is_refused_if_it_is_stale_or_the_warden_is_disconnected() {
    let mut alone = Alone::healthy();
    // Deliver a newer session while the warden is disconnected. The agent must reject the session.
    alone.step(AgentInput::WardenLost);
    alone.step(AgentInput::SessionOpened(mint("lior", &session_key("lior"), 11)));
    // Reconnect and deliver an older session, then the current one again. The agent must reject both as stale.
    for number in [9, 10] {
        alone.connect(number);
    }
    assert_eq!(alone.rejected(), ["stale_session"; 3]);
    alone.out.clear();
    alone.connect(12);
    assert!(alone.out.contains(&AgentEffect::Event(AgentEvent::SessionOpened)) && alone.rejected().is_empty());
}

#[test]
fn an_equivocation_proof_is_resent_only_to_the_peer_that_reconnects() {
    let mut alone = Alone::healthy();
    let seq = alone.speaking.remove("otto").unwrap() - 1;
    alone.peer("otto", heartbeat_of("otto", seq, 1, Vec::new()));
    assert_eq!(alone.proofs(), 1);
    alone.out.clear();
    for _ in 0..3 {
        alone.step(AgentInput::PeerConnected(persona("vera")));
    }
    let told = |effect: &&AgentEffect| matches!(effect, AgentEffect::ProofToPeer(to, _) if *to == persona("vera"));
    assert_eq!(alone.out.iter().filter(told).count(), 3, "a connecting peer may not have the proof yet");
    assert_eq!(alone.proofs(), 0);
    assert!(!alone.out.iter().any(|effect| matches!(effect, AgentEffect::Broadcast(_))));
}

#[test]
fn peer_messages_with_the_wrong_key_author_session_or_signature_are_refused() {
    let mut alone = Alone::healthy();
    let next = alone.speaking["otto"];
    alone.peer("vera", heartbeat_of("otto", next, 0, Vec::new()));
    alone.peer("vera", mint("otto", &key("otto's next session"), 30));
    alone.peer("otto", mint("otto", &key("otto's next session"), 3));
    let mut forged = heartbeat_of("otto", next, 0, Vec::new());
    forged.signature[0] ^= 1;
    alone.peer("otto", forged);
    assert_eq!(alone.rejected(), ["wrong_key", "wrong_author", "stale_session", "bad_signature"]);
}
