//! Pastes the manual's recipes for what a probe misses, and checks what pages quote from Debian's own programs.
//!
//! The scenarios are in `real_services/recipes.sh`, which is read at run time. All timings are the defaults.

use super::real_services::{self, Run};
use testkit::system::lab::Unavailable;
use testkit::system::stage::Stage;

super::tests! {
    the_manuals_recipes_work_as_pasted_and_pages_quote_the_first_error,
}

const PACKAGES: &str = "postgresql mariadb-server hitch nginx openssh-server openssl redis-server restic curl iproute2";

fn the_manuals_recipes_work_as_pasted_and_pages_quote_the_first_error(
    stage: &'static Stage,
) -> Result<(), Unavailable> {
    real_services::run(stage, &Run { name: "recipes", packages: PACKAGES, script: "recipes.sh", clock: 300 })
}
