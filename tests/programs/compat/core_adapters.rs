//! Drives the protocol through its released Rust types, which production no longer uses.

use std::sync::Arc;
use std::time::Duration;
use zeta_bft::config::{self, paths::Paths};
use zeta_bft::protocol::evidence::{Activity, UnitState};
use zeta_bft::protocol::guardian::{Guardian, GuardianConfig, GuardianEffect, GuardianInput};
use zeta_bft::protocol::policy::{Action, Policy};
use zeta_bft::protocol::statement::JournalHead;
use zeta_bft::protocol::types::{BootId, Incarnation, InvocationId};
use zeta_bft::protocol::warden::{
    Answer, PeerFacts, PeerUnit, Recovered, ReplyTo, Warden, WardenConfig, WardenEffect, WardenInput,
};
use zeta_bft::wire::Proto;
use zeta_bft_core::fixture::now;
use zeta_bft_core::protocol::roster::fixture::{key, persona, roster, session_key, subject};

fn parse(text: &str) -> Arc<Policy> {
    let dir = tempfile::tempdir().unwrap();
    config::parse(text, "node.toml", &Paths::below(dir.path())).unwrap().policy
}

#[test]
fn a_rollback_keeps_its_released_shape_and_its_meaning() {
    let text = config::default_up_toml(false) + "\n[[personas.otto.ladder]]\naction = 'rollback'\n";
    let policy = parse(&text);

    let (_, _, step) = config::rung::of_root(&policy).next().unwrap();
    assert_eq!(step.action, Action::Run { argv: vec!["@rollback".into()], limit: Duration::from_secs(300) });

    let current = zeta_bft_core::compat::policy::current_policy(&policy);
    assert!(current.subjects[&subject("otto")].rollback_step().is_some());
}

#[test]
fn the_released_agent_opens_a_session_with_the_released_warden() {
    let policy = parse(&config::default_up_toml(false));
    let roster = Arc::new(roster());
    let boot = BootId([1; 16]);
    let mut agent = Guardian::new(GuardianConfig {
        persona: persona("otto"),
        persona_key: key("otto"),
        session_key: session_key("otto"),
        roster: roster.clone(),
        policy: policy.clone(),
        boot,
        codec: Proto,
        last_receipt: None,
    });
    let config = WardenConfig {
        key: key("warden"),
        roster,
        policy,
        boot,
        codec: Proto,
        entropy: [2; 32],
        recovered: Recovered::default(),
    };
    let (mut warden, effects) = Warden::new(config, now(), 0);
    let mut ask = |input| {
        warden.step(now(), 0, input).into_iter().find_map(|effect| match effect {
            WardenEffect::Reply { answer, .. } => Some(answer),
            _ => None,
        })
    };

    let [WardenEffect::Append { seq, .. }] = effects[..] else { panic!("{effects:?}") };
    ask(WardenInput::Synced(JournalHead { seq, ..JournalHead::default() }));

    let unit = PeerUnit { subject: subject("otto/agent"), main_pid: 7, invocation: InvocationId([3; 16]) };
    let incarnation = Incarnation { boot, invocation: unit.invocation };
    let state = UnitState {
        activity: Activity::Active,
        main_pid: Some(7),
        incarnation,
        ..UnitState::never_started(Default::default())
    };
    ask(WardenInput::UnitChanged { subject: unit.subject.clone(), state: Some(state) });

    let peer = PeerFacts { uid: 1000, pid: 7, before: Some(unit.clone()), after: Some(unit) };
    let answer = ask(WardenInput::NonceWanted { peer: peer.clone(), reply: ReplyTo(1) });
    let Some(Answer::Nonce(nonce)) = answer else { panic!("{answer:?}") };

    let effects = agent.step(now(), GuardianInput::WardenConnected { nonce });
    let GuardianEffect::RequestSession(request) = effects[0].clone() else { panic!("{effects:?}") };
    let answer = ask(WardenInput::SessionWanted { peer, request, reply: ReplyTo(2) });
    let Some(Answer::Session(session)) = answer else { panic!("{answer:?}") };

    agent.step(now(), GuardianInput::SessionOpened(session));
    assert!(agent.view().session.is_some());
}
