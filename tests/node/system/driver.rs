//! Client tools that the tests need and a plain Debian lacks. The test binary is copied into a node to provide them.
//!
//! ```text
//! PROGRAM say SOCKET LINE     sends one line to a Unix socket and prints the reply
//! PROGRAM flood CALLS         sends systemd that many unauthorised requests, twenty every 10 ms
//! PROGRAM forge UNIT SIGNALS  sends every bus client that many forged D-Bus signals saying that UNIT is active
//! ```

use std::error::Error;
use std::fs;
use std::io::{Read as _, Write as _};
use std::os::unix::fs::PermissionsExt as _;
use std::os::unix::net::UnixStream;
use std::process::ExitCode;
use std::time::Duration;
use testkit::system::lab::Unavailable;
use testkit::system::node::Node;

/// The path of this binary in a node.
pub const PROGRAM: &str = "/usr/local/bin/zeta-bft-driver";
/// The number of calls per burst, and the pause between bursts.
const BURST: (u32, Duration) = (20, Duration::from_millis(10));

/// Copies this binary into a node.
pub fn put(node: &Node) -> Result<(), Unavailable> {
    let place = node.file(PROGRAM);
    // Copy from /proc/self/exe, because a newer build may have replaced this binary on disk.
    fs::copy("/proc/self/exe", &place)?;
    Ok(fs::set_permissions(&place, fs::Permissions::from_mode(0o755))?)
}

/// Runs the subcommand and returns its exit code. Returns `None` unless this process was started as [`PROGRAM`] with a
/// known subcommand.
pub fn run() -> Option<ExitCode> {
    let words: Vec<_> = std::env::args().collect();
    let done = match words.iter().map(String::as_str).collect::<Vec<_>>()[..] {
        [PROGRAM, "say", socket, line] => say(socket, line),
        [PROGRAM, "flood", calls] => flood(calls),
        [PROGRAM, "forge", unit, signals] => forge(unit, signals),
        _ => return None,
    };
    Some(match done {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("{error}");
            ExitCode::FAILURE
        }
    })
}

fn say(socket: &str, line: &str) -> Result<(), Box<dyn Error>> {
    let stream = UnixStream::connect(socket)?;
    stream.set_read_timeout(Some(Duration::from_secs(30)))?;
    (&stream).write_all(format!("{line}\n").as_bytes())?;
    let mut answer = String::new();
    (&stream).read_to_string(&mut answer)?;
    print!("{answer}");
    if answer.is_empty() { Err("the socket was closed without an answer".into()) } else { Ok(()) }
}

fn flood(calls: &str) -> Result<(), Box<dyn Error>> {
    let calls: u32 = calls.parse()?;
    tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(async {
        let bus = zbus::Connection::system().await?;
        for number in 1..=calls {
            let call = zbus::Message::method_call("/org/freedesktop/systemd1", "RestartUnit")
                .destination("org.freedesktop.systemd1")
                .interface("org.freedesktop.systemd1.Manager")
                .build(&("dbus.service", "fail"))?;
            bus.send(&call).await?;
            if number % BURST.0 == 0 {
                tokio::time::sleep(BURST.1).await;
            }
        }
        // Stay connected, because polkit checks a request only while its sender is still on the bus.
        std::future::pending().await
    })
}

fn forge(unit: &str, signals: &str) -> Result<(), Box<dyn Error>> {
    let signals: u32 = signals.parse()?;
    tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(async {
        let bus = zbus::Connection::system().await?;
        let names = zbus::fdo::DBusProxy::new(&bus).await?.list_names().await?;
        let others: Vec<_> = names.iter().filter(|name| name.starts_with(':')).collect();
        let changed: std::collections::BTreeMap<&str, zbus::Variant<'_>> = [("ActiveState", "active".into())].into();
        let body = ("org.freedesktop.systemd1.Unit", changed, Vec::<&str>::new());
        for number in 0..signals {
            for other in &others {
                let signal = zbus::Message::signal(unit, "org.freedesktop.DBus.Properties", "PropertiesChanged");
                bus.send(&signal.destination(other.as_str()).build(&body)?).await?;
            }
            if number % BURST.0 == 0 {
                tokio::time::sleep(BURST.1).await;
            }
        }
        Ok(())
    })
}
