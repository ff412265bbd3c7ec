//! Sets up the test network: one network namespace per agent, each linked to a router namespace in which the proxy
//! runs.

use crate::proxy::Proxy;
use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};
use std::fs::File;
use std::net::{Ipv4Addr, SocketAddr};
use std::os::fd::AsFd as _;
use std::process::Command;
use testkit::system::lab::Unavailable;

pub const PERSONAS: [&str; 3] = ["lior", "otto", "vera"];
const PREFIX_ENV: &str = "ZETA_BFT_NETWORK";
const PORT: u16 = 9484;

/// The name prefix of this test run's network namespaces, read from the environment.
pub fn inherited() -> String {
    std::env::var(PREFIX_ENV).expect("the agents' addresses are configured")
}

pub fn of_agent(prefix: &str, persona: &str) -> String {
    format!("{prefix}-{persona}")
}

/// A command that runs a program in a namespace, without changing its pid.
pub fn command_in(namespace: &str, program: &str) -> Command {
    let mut command = Command::new("ip");
    command.args(["netns", "exec", namespace, program]);
    command
}

/// Moves only the calling thread into a namespace.
pub fn enter(namespace: &str) {
    let place = File::open(format!("/run/netns/{namespace}")).expect("the namespace was made");
    move_into_link_name_space(place.as_fd(), Some(LinkNameSpaceType::Network)).expect("root may");
}

fn index(persona: &str) -> u8 {
    let at = PERSONAS.iter().position(|name| *name == persona).expect("a persona of this committee");
    u8::try_from(at).expect("there are three")
}

/// The address that an agent listens on.
pub fn listens(persona: &str) -> SocketAddr {
    (Ipv4Addr::new(10, 77, 0, 10 + index(persona)), PORT).into()
}

/// The agent's advertised address, which is on the proxy.
pub fn found(persona: &str) -> SocketAddr {
    (ROUTER, PORT + u16::from(index(persona))).into()
}

/// The persona that has this IP address.
pub fn persona_at(address: SocketAddr) -> &'static str {
    PERSONAS.into_iter().find(|persona| listens(persona).ip() == address.ip()).unwrap_or("somebody else")
}

const ROUTER: Ipv4Addr = Ipv4Addr::new(10, 77, 0, 1);

/// Checks that this host can create the test network.
pub fn fit() -> Result<(), Unavailable> {
    let not_here = |what, why: &str| Unavailable(format!("needs {what}{why}"));
    if !rustix::process::geteuid().is_root() {
        return Err(not_here("root, for network namespaces", ""));
    }
    let probe = format!("{}-probe", prefix());
    try_ip(&["netns", "add", &probe]).map_err(|why| not_here("network namespaces: ", &why))?;
    let linked = try_ip(&["-n", &probe, "link", "add", "br0", "type", "bridge"]);
    let veth = try_ip(&["-n", &probe, "link", "add", "v0", "type", "veth", "peer", "name", "v1"]);
    ip(&["netns", "del", &probe]);
    linked.and(veth).map_err(|why| not_here("bridges and veth pairs: ", &why))
}

fn prefix() -> String {
    format!("zbft{}", std::process::id())
}

fn try_ip(words: &[&str]) -> Result<(), String> {
    match Command::new("ip").args(words).output() {
        Ok(output) if output.status.success() => Ok(()),
        Ok(output) => Err(format!("`ip {}`: {}", words.join(" "), String::from_utf8_lossy(&output.stderr).trim())),
        Err(error) => Err(format!("ip: {error}")),
    }
}

fn ip(words: &[&str]) {
    try_ip(words).unwrap_or_else(|why| panic!("{why}"));
}

pub struct Net {
    prefix: String,
    pub proxy: Proxy,
}

impl Net {
    pub fn set() -> Self {
        let prefix = prefix();
        let router = format!("{prefix}-router");
        ip(&["netns", "add", &router]);
        ip(&["-n", &router, "link", "set", "lo", "up"]);
        ip(&["-n", &router, "link", "add", "br0", "type", "bridge"]);
        ip(&["-n", &router, "addr", "add", &format!("{ROUTER}/24"), "dev", "br0"]);
        ip(&["-n", &router, "link", "set", "br0", "up"]);
        for persona in PERSONAS {
            let namespace = of_agent(&prefix, persona);
            ip(&["netns", "add", &namespace]);
            ip(&["-n", &router, "link", "add", persona, "type", "veth", "peer", "name", "eth0", "netns", &namespace]);
            ip(&["-n", &router, "link", "set", persona, "master", "br0", "up"]);
            ip(&["-n", &namespace, "link", "set", "lo", "up"]);
            ip(&["-n", &namespace, "addr", "add", &format!("{}/24", listens(persona).ip()), "dev", "eth0"]);
            ip(&["-n", &namespace, "link", "set", "eth0", "up"]);
        }
        let proxy = Proxy::start(&router);
        Self { prefix, proxy }
    }

    /// The environment variable that tells child processes the namespace prefix.
    pub fn environment(&self) -> (&'static str, &str) {
        (PREFIX_ENV, &self.prefix)
    }

    pub fn router(&self) -> String {
        format!("{}-router", self.prefix)
    }

    /// Runs a future in the router's namespace, then closes the sockets that it opened.
    pub fn elsewhere<T: Send>(&self, run: impl Future<Output = T> + Send) -> T {
        let at_the_router = || {
            enter(&self.router());
            tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(run)
        };
        std::thread::scope(|scope| scope.spawn(at_the_router).join()).expect("it ends")
    }

    fn agent(&self, persona: &str) -> String {
        of_agent(&self.prefix, persona)
    }

    /// Drops this agent's outgoing traffic only.
    pub fn cut_from(&self, persona: &str) {
        ip(&["-n", &self.agent(persona), "route", "replace", "blackhole", &ROUTER.to_string()]);
    }

    /// Drops this agent's incoming traffic only.
    pub fn cut_to(&self, persona: &str) {
        ip(&["-n", &self.router(), "route", "replace", "blackhole", &listens(persona).ip().to_string()]);
    }

    /// Drops all traffic to and from this agent.
    pub fn unplug(&self, persona: &str) {
        ip(&["-n", &self.router(), "link", "set", persona, "down"]);
    }

    pub fn heal(&self) {
        for persona in PERSONAS {
            // Ignore errors: the route may not exist.
            let _ = try_ip(&["-n", &self.agent(persona), "route", "del", "blackhole", &ROUTER.to_string()]);
            let address = listens(persona).ip().to_string();
            let _ = try_ip(&["-n", &self.router(), "route", "del", "blackhole", &address]);
            ip(&["-n", &self.router(), "link", "set", persona, "up"]);
        }
        self.proxy.heal();
    }
}

impl Drop for Net {
    fn drop(&mut self) {
        self.proxy.stop();
        for name in PERSONAS.into_iter().chain(["router"]) {
            let _ = try_ip(&["netns", "del", &of_agent(&self.prefix, name)]);
        }
    }
}
