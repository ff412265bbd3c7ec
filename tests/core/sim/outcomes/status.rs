//! The health that `zeta-bft status` shows.

use crate::world::World;
use zeta_bft_core::protocol::health::Health;
use zeta_bft_core::protocol::types::SubjectName;

pub fn says_healthy(world: &World, subject: &SubjectName) -> bool {
    let Some(warden) = world.core() else { return false };
    let view = warden.view(world.boottime());
    view.subjects.iter().any(|status| status.subject == *subject && status.health.health == Health::Ok)
}
