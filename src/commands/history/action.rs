//! Loads the names of repair steps for text output.

use zeta_bft_host::paths::Paths;
use zeta_bft_status::step_names::StepNames;

pub(crate) fn load_step_names(paths: &Paths) -> StepNames {
    zeta_bft_config::load(paths).map(|settings| StepNames::new(&settings.policy)).unwrap_or_default()
}
