//! An attack in which a faulty agent sends more statements than the rate limit allows.

use super::{Actor, Context, Lie, Signer};
use testkit::rng::Rng;
use zeta_bft_core::protocol::evidence::FaultClass;
use zeta_bft_core::rate::STATEMENTS_AT_ONCE;

/// Sends duplicate statements to every receiver, and a burst of new heartbeats to the warden. Sometimes the actor
/// exceeds one receiver's rate limit.
pub struct Flooder;

impl Actor for Flooder {
    fn messages(&mut self, signer: &mut Signer, context: &Context<'_>, rng: &mut Rng) -> Vec<Lie> {
        let class = *rng.pick(&[FaultClass::Crash, FaultClass::Hang, FaultClass::Broken]);
        let beat = signer.heartbeat(context.now, &|_| Some(class));
        let beat = signer.seal(&beat);
        let mut lies: Vec<_> = (0..4).flat_map(|_| context.to_all(&beat)).collect();
        for _ in 0..8 {
            let beat = signer.heartbeat(context.now, &|_| Some(class));
            lies.push(Lie::ToWarden(signer.seal(&beat)));
        }
        if rng.chance(10) {
            let drowned = rng.pick(&context.to_all(&beat)).clone();
            lies.extend((0..STATEMENTS_AT_ONCE + 20).map(|_| drowned.clone()));
        }
        lies
    }
}
