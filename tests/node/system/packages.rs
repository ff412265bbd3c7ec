//! Puts Debian's packages and the tests' files on a node, which has no network.

use std::time::Duration;
use testkit::system::lab::{Layer, Machine, Unavailable, run};
use testkit::system::node::PATIENCE;
use testkit::system::stage::Stage;

pub const FETCH: &str = include_str!("packages/fetch.sh");
const INSTALL: &str = "DEBIAN_FRONTEND=noninteractive apt-get -qy install --no-install-recommends /opt/packages/*.deb";
const INSTALL_LIMIT: Duration = Duration::from_mins(15);

/// A disk layer on which these space-separated packages are installed. It is built once and cached.
pub fn layer(stage: &Stage, name: &str, packages: &str) -> Result<Layer, Unavailable> {
    let base = stage.debian.path().to_string_lossy();

    stage.lab.cached(name, &[FETCH, INSTALL, packages, &base], |layer| {
        let directory = format!("{}/{name}-downloads/packages", stage.lab.place());
        fetch(stage, &directory, packages)?;

        let machine = stage.lab.machine(name, &[&stage.debian])?;
        machine.boot()?;
        copy_into(&machine, &directory, "/opt");
        machine.exec_within(INSTALL_LIMIT, &["sh", "-c", INSTALL]).expect_ok();
        Ok(std::fs::rename(machine.into_layer()?.path(), layer)?)
    })
}

/// Downloads these space-separated packages, with those that they need and the stage's image lacks.
pub fn fetch(stage: &Stage, directory: &str, packages: &str) -> Result<(), Unavailable> {
    let base = stage.debian.path().to_string_lossy();
    let mut command = vec!["sh", "-c", FETCH, "fetch.sh", directory, &base];
    command.extend(packages.split(' '));

    let fetched = run(INSTALL_LIMIT, &command);
    if !fetched.ok() {
        return Err(Unavailable(format!("cannot fetch {packages}: {}", fetched.err)));
    }
    Ok(())
}

pub fn copy_into(machine: &Machine<'_>, source: &str, directory: &str) {
    run(PATIENCE, &["cp", "-r", source, &machine.file(directory).to_string_lossy()]).expect_ok();
}
