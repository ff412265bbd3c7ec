use super::super::roster::fixture::{self, cluster, key, node, persona, roster, session_key};
use super::super::statement::{JournalHead, Session, SessionRequest};
use super::super::types::{BootId, InvocationId, NodeId, Nonce, SubjectName, Timestamp, WardenInstance};
use super::*;
use crate::wire::Proto;

/// A session request from otto. `session_of` names the persona whose session key the request contains.
fn request(session_of: &str) -> SessionRequest {
    SessionRequest {
        cluster: cluster(),
        node: node(),
        persona: persona("otto"),
        session_key: session_key(session_of).public(),
        nonce: Nonce::default(),
        roster: fixture::DIGEST,
        policy: Digest::default(),
    }
}

fn session_of(request: &SessionRequest, persona_key: &str, warden_key: &str, number: u32) -> Envelope {
    session_for(session_key("otto").public(), request, persona_key, warden_key, number)
}

fn session_for(
    session_key: PublicKey,
    request: &SessionRequest,
    persona_key: &str,
    warden_key: &str,
    number: u32,
) -> Envelope {
    let session = Session {
        request: Envelope::seal(request, &key(persona_key), &Proto),
        cluster: request.cluster.clone(),
        node: request.node.clone(),
        boot: BootId([7; 16]),
        persona: persona("otto"),
        session_key,
        incarnation: SessionIncarnation::new(WardenInstance(1), number),
        uid: 0,
        unit: SubjectName::agent(&persona("otto")),
        invocation: InvocationId::default(),
    };
    Envelope::seal(&session, &key(warden_key), &Proto)
}

fn session(number: u32) -> Envelope {
    session_of(&request("otto"), "otto", "warden", number)
}

fn said(seq: u64, health: u32) -> Envelope {
    said_on("node1", seq, health)
}

fn said_on(node: &str, seq: u64, health: u32) -> Envelope {
    let header = Header {
        cluster: cluster(),
        node: NodeId::new(node).unwrap(),
        boot: BootId([7; 16]),
        roster_epoch: 1,
        roster: fixture::DIGEST,
        policy: Digest::default(),
        persona: persona("otto"),
        incarnation: SessionIncarnation::new(WardenInstance(1), 1),
        session_key: session_key("otto").public(),
        seq,
        observed_at: Timestamp::ZERO,
    };
    let heartbeat = Heartbeat {
        header,
        attestations: vec![],
        health,
        heads: vec![],
        receipt: JournalHead::default(),
        interval_ms: 1000,
    };
    Envelope::seal(&heartbeat, &session_key("otto"), &Proto)
}

fn window() -> StatementWindow {
    StatementWindow::new(verify_session(&session(1), &roster(), &Proto).unwrap())
}

fn observe(window: &mut StatementWindow, envelope: &Envelope) -> WindowOutcome {
    let statement = window.open(envelope, &Proto).unwrap();
    window.observe(&statement)
}

#[test]
fn two_different_statements_with_one_sequence_number_prove_equivocation() {
    let mut window = window();
    assert_eq!(observe(&mut window, &said(5, 0)), WindowOutcome::Newest);
    assert_eq!(observe(&mut window, &said(5, 0)), WindowOutcome::Repeated);
    assert_eq!(observe(&mut window, &said(4, 0)), WindowOutcome::Late);
    let WindowOutcome::Conflict(proof) = observe(&mut window, &said(5, 1)) else { panic!("a conflict") };
    let proven = proof.check(&roster(), &Proto).unwrap();
    assert_eq!((proven.persona.as_str(), proven.vendor.as_str(), proven.seq), ("otto", "anthropic", 5));
    assert_eq!((proven.first, proven.second), (said(5, 0).digest(), said(5, 1).digest()));
}

#[test]
fn a_full_statement_history_drops_its_oldest_statements() {
    let mut window = window();
    for seq in 1..=1_000 {
        observe(&mut window, &said(seq, 0));
    }
    assert_eq!(window.statements.len(), StatementWindow::CAPACITY);
    assert_eq!(window.head().unwrap().seq, 1_000);
    assert_eq!(window.copy_envelope(&session_key("otto").public(), 1), None);
    assert_eq!(observe(&mut window, &said(1, 1)), WindowOutcome::TooOld, "an evicted statement cannot be compared");
    assert_eq!(
        window.payload_bytes,
        window.statements.values().map(|stored| stored.to_envelope().payload.len()).sum::<usize>()
    );
    for seq in 900..=1_000 {
        assert_eq!(window.copy_envelope(&session_key("otto").public(), seq), Some(said(seq, 0)));
    }
    let WindowOutcome::Conflict(proof) = observe(&mut window, &said(800, 1)) else { panic!("a conflict") };
    assert_eq!(proof.check(&roster(), &Proto).unwrap().seq, 800);
}

/// A heartbeat padded to the maximum size with an unknown field.
fn padded(seq: u64) -> Envelope {
    let mut envelope = said(seq, 0);
    let mut payload = envelope.payload.to_vec();
    let left = crate::wire::max_payload(Domain::Heartbeat) - payload.len();
    // Pad with an unknown protobuf field, number 1000. Its header takes five bytes: two for the tag and three for the
    // length, both as varints.
    let len = left - 5;
    payload.extend([0xc2, 0x3e, len as u8 | 0x80, (len >> 7) as u8 | 0x80, (len >> 14) as u8]);
    payload.resize(crate::wire::max_payload(Domain::Heartbeat), 0);
    envelope.signature = session_key("otto").sign(Domain::Heartbeat, &payload);
    envelope.payload = payload.into();
    envelope
}

#[test]
fn a_burst_of_maximum_size_statements_does_not_evict_evidence_of_equivocation() {
    let mut window = window();
    observe(&mut window, &said(1, 0));
    // Send the largest burst that the rate limit allows. The burst must not evict statement 1.
    for seq in 2..=201 {
        observe(&mut window, &padded(seq));
    }
    assert!(matches!(observe(&mut window, &said(1, 1)), WindowOutcome::Conflict(_)));
}

#[test]
fn renewing_a_session_keeps_the_stored_statements_and_an_older_session_is_ignored() {
    let mut window = window();
    observe(&mut window, &said(5, 0));
    assert!(window.renew(verify_session(&session(2), &roster(), &Proto).unwrap()));
    assert!(!window.renew(verify_session(&session(1), &roster(), &Proto).unwrap()));
    assert!(
        matches!(observe(&mut window, &said(5, 1)), WindowOutcome::Conflict(_)),
        "a new session does not hide the conflict"
    );
}

#[test]
fn repeated_agent_restarts_neither_evict_stored_statements_nor_use_more_memory() {
    let mut window = window();
    observe(&mut window, &said(5, 0));
    for number in 2..40 {
        let session_key = key(&format!("run {number}")).public();
        let request = SessionRequest { session_key, ..request("otto") };
        let session = session_for(session_key, &request, "otto", "warden", number);
        assert!(window.renew(verify_session(&session, &roster(), &Proto).unwrap()));
    }
    assert_eq!(window.ended_runs.len(), 1);
    let lie = window.open_of_any_session(&said(5, 1), &Proto).unwrap();
    assert!(window.conflict(&lie).unwrap().check(&roster(), &Proto).is_ok());
    assert!(window.open(&said(6, 0), &Proto).is_err(), "an ended run cannot add statements");
}

#[test]
fn a_statement_for_another_node_is_rejected() {
    assert_eq!(window().open(&said_on("node2", 5, 0), &Proto), Err(WindowError::Inconsistent("node")));
}

#[test]
fn a_statement_that_names_a_later_session_is_rejected() {
    let before = StatementWindow::new(verify_session(&session(0), &roster(), &Proto).unwrap());
    assert_eq!(before.open(&said(5, 0), &Proto), Err(WindowError::Inconsistent("incarnation")));
    assert!(window().open(&said(5, 0), &Proto).is_ok());
}

#[test]
fn an_equivocation_proof_with_any_invalid_part_is_rejected() {
    let proof = EquivocationProof { session: session(1), first: said(5, 0), second: said(5, 1) };
    let check = |proof: EquivocationProof| proof.check(&roster(), &Proto).map(|_| ());
    assert_eq!(check(proof.clone()), Ok(()));
    let same = EquivocationProof { second: said(5, 0), ..proof.clone() };
    assert_eq!(check(same), Err(ProofError::SameStatement(said(5, 0).digest())));
    let apart = EquivocationProof { second: said(6, 1), ..proof.clone() };
    assert_eq!(check(apart), Err(ProofError::DifferentNumbers { first: 5, second: 6 }));
    let elsewhere = EquivocationProof { second: said_on("node2", 5, 1), ..proof.clone() };
    assert_eq!(check(elsewhere), Err(ProofError::Inconsistent("node")));
    let mut damaged = proof;
    damaged.second.signature[3] ^= 1;
    assert!(matches!(check(damaged), Err(ProofError::Statement(OpenError::BadSignature(_)))));
}

#[test]
fn a_session_must_be_signed_by_the_warden_and_the_persona() {
    let check = |envelope: Envelope| verify_session(&envelope, &roster(), &Proto).map(|_| ());
    assert_eq!(check(session(1)), Ok(()));
    assert!(matches!(check(session_of(&request("otto"), "otto", "vera", 1)), Err(SessionError::Session(_))));
    assert!(matches!(check(session_of(&request("otto"), "vera", "warden", 1)), Err(SessionError::Request(_))));
    let foreign_key = check(session_of(&request("vera"), "otto", "warden", 1));
    assert_eq!(foreign_key, Err(SessionError::Inconsistent("session_key")));
    let foreign = SessionRequest { node: NodeId::new("node2").unwrap(), ..request("otto") };
    assert_eq!(check(session_of(&foreign, "otto", "warden", 1)), Err(SessionError::Inconsistent("node")));
}
