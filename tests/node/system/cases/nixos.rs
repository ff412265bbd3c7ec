//! Runs the NixOS module's own units and `node.toml` on a node whose programs are in a real, read-only Nix store.
//!
//! The node is not NixOS: `nixos/imitation` makes it from Debian 13, and stands in for the boot and for
//! `nixos-rebuild`. The assertions are in `nixos/scenarios.sh` and `nixos/migration.sh`.

use crate::packages;
use std::time::Duration;
use testkit::system::kube;
use testkit::system::lab::{Layer, Machine, Unavailable, run};
use testkit::system::stage::Stage;

super::tests! {
    the_nixos_module_survives_switches_a_rollback_and_a_reboot,
}

const PACKAGES: &str = "nix-bin jq";
/// The packages are not installed, because the imitation copies their files into its Nix store.
const UNPACK: &str = r#"umask 022; for package in "$1"/*.deb; do dpkg-deb --extract "$package" "$2"; done"#;
const COPY: &str = "tests/node/system/cases/nixos/imitation/copy.sh";
/// The scripts' directory on the node.
const SCRIPTS: &str = "/etc/nixos/zeta-bft/tests/node/system/cases/nixos";
const PROGRAMS: &str = "/run/current-system/sw/bin";
const LIMIT: Duration = Duration::from_secs(15 * 60);

fn the_nixos_module_survives_switches_a_rollback_and_a_reboot(stage: &'static Stage) -> Result<(), Unavailable> {
    let machine = stage.lab.machine("nixos", &[&nix_layer(stage)?, &kube::layer(&stage.lab)?, &stage.debian])?;
    machine.boot()?;
    run(LIMIT, &["sh", &testkit::in_repository(COPY), &machine.file("").to_string_lossy(), &stage.binary]).expect_ok();
    machine.exec_within(LIMIT, &["bash", &format!("{SCRIPTS}/imitation/install.sh")]).expect_ok();
    // The installation has removed the programs that Debian needs to shut down.
    machine.kill();

    boot_and_run(&machine, "before_reboot")?;
    machine.off()?;
    boot_and_run(&machine, "after_reboot")
}

fn boot_and_run(machine: &Machine<'_>, scenarios: &str) -> Result<(), Unavailable> {
    machine.boot_until(&[&format!("{PROGRAMS}/systemctl"), "is-system-running"], &["running", "degraded"])?;

    let command = ["env", &format!("PATH={PROGRAMS}"), "bash", &format!("{SCRIPTS}/scenarios.sh"), scenarios];
    println!("{}", machine.exec_within(LIMIT, &command).expect_ok());
    Ok(())
}

/// A disk layer with Nix and jq. It is downloaded once and cached.
fn nix_layer(stage: &Stage) -> Result<Layer, Unavailable> {
    let base = stage.debian.path().to_string_lossy();

    stage.lab.cached("nix", &[packages::FETCH, PACKAGES, UNPACK, &base], |layer| {
        let downloads = format!("{}/nix-downloads", stage.lab.place());
        packages::fetch(stage, &downloads, PACKAGES)?;
        run(LIMIT, &["sh", "-ec", UNPACK, "sh", &downloads, &layer.to_string_lossy()]).expect_ok();
        Ok(())
    })
}
