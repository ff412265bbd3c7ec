//! Finds ports for servers that cannot choose their own.

use std::net::TcpListener;

/// Returns the first of two adjacent free ports. They are below the ephemeral range, so the kernel does not assign them
/// to another socket while the server starts.
pub fn free_ports() -> u16 {
    let is_free = |port: u16| TcpListener::bind(("127.0.0.1", port)).is_ok();
    let candidates = std::iter::repeat_with(|| 20_000 + 2 * (getrandom::u32().unwrap() % 6000) as u16);
    candidates.take(1000).find(|port| is_free(*port) && is_free(port + 1)).expect("a free port")
}
