//! `zeta-bft certify`

use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;
use zeta_bft_cli::error::Failure;
use zeta_bft_config as config;
use zeta_bft_config::roster;
use zeta_bft_core::protocol::roster::Roster;
use zeta_bft_core::wire::Proto;
use zeta_bft_host::paths::Paths;
use zeta_bft_net::grpc::tls::InspectorName;
use zeta_bft_net::grpc::tls::issue::LEAF_LIFE;
use zeta_bft_net::keys::KeyFileError;
use zeta_bft_settings::platform::current_platform;
use zeta_bft_setup::certificates::{Ca, CertifyError, check_agents};

/// Issue or renew TLS certificates for the agents, or for a read-only remote client.
///
/// The first run also creates the node's CA. Keep its key offline, with the operator key. Running agents load renewed
/// certificates without a restart.
#[derive(Debug, clap::Args)]
pub struct Args {
    /// The CA's private key [default: keys/ca.pem in the configuration directory].
    #[arg(long, value_name = "FILE")]
    ca_key: Option<PathBuf>,
    /// How many days the certificates are valid.
    #[arg(long, default_value_t = LEAF_LIFE.as_secs() / 86_400, value_parser = clap::value_parser!(u64).range(1..=3650))]
    days: u64,
    /// Issue a read-only client certificate with this name, for `quorum --connect`.
    #[arg(long, value_name = "NAME", value_parser = InspectorName::new, requires = "into")]
    inspector: Option<InspectorName>,
    /// Directory for the client's key and certificate, the CA certificate and the roster.
    #[arg(long, value_name = "DIR", requires = "inspector")]
    into: Option<PathBuf>,
}

/// Issues a client certificate with `--inspector`, or else the agents' certificates, and prints the next steps.
pub fn run(paths: &Paths, args: Args) -> Result<ExitCode, Failure> {
    // Every agent's user must be able to read the certificates, whatever the shell's umask.
    rustix::process::umask(rustix::fs::Mode::from_raw_mode(0o022));
    let settings = config::load(paths).map_err(super::config_failure)?;
    let roster = roster::load(&paths.roster(), &Proto)?;
    let life = Duration::from_secs(args.days * 86_400);
    let ca = load_or_create_ca(paths, &roster, args.ca_key)?;

    if let Some((name, into)) = args.inspector.zip(args.into) {
        print_written(&ca.certify_inspector(paths, &roster, &name, &into, life).map_err(with_hint)?);
        let pin = paths.tls_inspectors().join(format!("{name}.crt"));
        say!("\nnext:");
        say!("  move {} to the client over a secure channel: it grants read access", into.display());
        say!("  on the client: zeta-bft quorum --connect ADDRESS --identity DIR");
        say!("  to revoke access: rm {}", pin.display());
    } else {
        print_written(&ca.certify_agents(paths, &roster, life).map_err(with_hint)?);
        say!("\nnext:");
        if paths.ca_key().exists() {
            say!("  move {} off this node and keep it with the operator key", paths.ca_key().display());
        }
        say!("  running agents load the certificates automatically; renew them within {} days", args.days);
    }

    if settings.tcp.is_empty() {
        say!("  no agent listens on TCP yet: {}", current_platform().add_table_advice("tcp.NAME", paths.node_toml()));
    }
    Ok(ExitCode::SUCCESS)
}

/// Issues the agents' certificates during `init`. If the CA exists but its key is offline, only checks the existing
/// certificates.
pub(super) fn certify_at_init(paths: &Paths, roster: &Roster) -> Result<(), Failure> {
    if paths.tls_ca().exists() && !paths.ca_key().exists() {
        return check_agents(paths, roster).map_err(|error| {
            Failure::new(error)
                .hint("`zeta-bft certify --ca-key FILE` issues new certificates; the CA key is not on this node")
        });
    }
    print_written(
        &load_or_create_ca(paths, roster, None)?.certify_agents(paths, roster, LEAF_LIFE).map_err(with_hint)?,
    );
    Ok(())
}

/// Loads or creates the CA, and lists any files that were written.
fn load_or_create_ca(paths: &Paths, roster: &Roster, key: Option<PathBuf>) -> Result<Ca, Failure> {
    let (ca, written) = Ca::load_or_create(paths, roster, &key.unwrap_or_else(|| paths.ca_key())).map_err(with_hint)?;
    print_written(&written);
    Ok(ca)
}

fn print_written(written: &[PathBuf]) {
    for path in written {
        say!("wrote {}", path.display());
    }
}

fn with_hint(error: CertifyError) -> Failure {
    let hint = match &error {
        CertifyError::Key(KeyFileError::Missing { .. }) | CertifyError::NotTheCa { .. } => {
            "pass the CA key with `--ca-key FILE`. If it is lost, move ca.crt away and run this again to create a new CA"
        }
        CertifyError::NotVouched { .. } => "move ca.crt away and run this again to create a new CA and certificates",
        CertifyError::Io { .. } => "run it as root, or with `--dir DIR`",
        _ => return Failure::new(error),
    };
    Failure::new(error).hint(hint)
}
