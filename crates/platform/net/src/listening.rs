//! Lists the listening TCP sockets with their cgroups, through sock_diag(7). That needs no privilege. Unlike
//! `/proc/net/tcp`, it names each socket's cgroup, and does not walk the connections of a busy node.

use rustix::net::{AddressFamily, RecvFlags, SendFlags, SocketFlags, SocketType, ipproto, netlink};
use std::io;
use std::net::{IpAddr, SocketAddr};

const MESSAGE_HEADER_BYTES: usize = 16;
const ATTRIBUTE_HEADER_BYTES: usize = 4;
/// The size of `inet_diag_req_v2`.
const REQUEST_BYTES: usize = 56;
/// The size of `inet_diag_msg`, which the attributes follow.
const SOCKET_BYTES: usize = 72;

const SOCK_DIAG_BY_FAMILY: u16 = 20;
const NLM_F_REQUEST_AND_DUMP: u16 = 0x301;
const NLMSG_DONE: u16 = 3;
const INET_DIAG_CGROUP_ID: u16 = 21;
const TCP_LISTEN: u32 = 10;

/// A listening TCP socket.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Listener {
    pub address: SocketAddr,
    /// The ID of the cgroup in which the socket was opened. `None` before Linux 5.9.
    pub cgroup: Option<u64>,
}

/// The listening TCP sockets of this network namespace.
pub fn listeners() -> io::Result<Vec<Listener>> {
    Ok([listeners_of(AddressFamily::INET)?, listeners_of(AddressFamily::INET6)?].concat())
}

fn listeners_of(family: AddressFamily) -> io::Result<Vec<Listener>> {
    let socket = rustix::net::socket_with(
        AddressFamily::NETLINK,
        SocketType::DGRAM,
        SocketFlags::CLOEXEC,
        Some(netlink::SOCK_DIAG),
    )?;
    rustix::net::send(&socket, &request(family), SendFlags::empty())?;

    let mut listeners = Vec::new();
    let mut buffer = [0; 8192];
    loop {
        let (length, _) = rustix::net::recv(&socket, &mut buffer[..], RecvFlags::empty())?;
        let mut messages = &buffer[..length];
        while !messages.is_empty() {
            let (kind, body) = take_message(&mut messages).ok_or(io::ErrorKind::InvalidData)?;
            match kind {
                SOCK_DIAG_BY_FAMILY => listeners.extend(parse_listener(family, body)),
                NLMSG_DONE => return Ok(listeners),
                _ => return Err(io::ErrorKind::Unsupported.into()),
            }
        }
    }
}

fn request(family: AddressFamily) -> [u8; MESSAGE_HEADER_BYTES + REQUEST_BYTES] {
    let mut message = [0; MESSAGE_HEADER_BYTES + REQUEST_BYTES];
    let length = message.len() as u32;
    message[..4].copy_from_slice(&length.to_ne_bytes());
    message[4..6].copy_from_slice(&SOCK_DIAG_BY_FAMILY.to_ne_bytes());
    message[6..8].copy_from_slice(&NLM_F_REQUEST_AND_DUMP.to_ne_bytes());

    let body = &mut message[MESSAGE_HEADER_BYTES..];
    body[0] = family.as_raw() as u8;
    body[1] = ipproto::TCP.as_raw().get() as u8;
    body[4..8].copy_from_slice(&(1_u32 << TCP_LISTEN).to_ne_bytes());
    message
}

/// Removes the first message, and returns its type and its body.
fn take_message<'a>(messages: &mut &'a [u8]) -> Option<(u16, &'a [u8])> {
    let length = u32::from_ne_bytes(bytes_at(messages, 0)?) as usize;
    let kind = u16::from_ne_bytes(bytes_at(messages, 4)?);
    let body = messages.get(MESSAGE_HEADER_BYTES..length)?;
    *messages = messages.get(length.next_multiple_of(4)..)?;
    Some((kind, body))
}

fn parse_listener(family: AddressFamily, body: &[u8]) -> Option<Listener> {
    let ip = if family == AddressFamily::INET {
        IpAddr::from(bytes_at::<4>(body, 8)?)
    } else {
        IpAddr::from(bytes_at::<16>(body, 8)?)
    };
    let port = u16::from_be_bytes(bytes_at(body, 4)?);
    Some(Listener { address: SocketAddr::new(ip, port), cgroup: find_cgroup(body.get(SOCKET_BYTES..)?) })
}

fn find_cgroup(mut attributes: &[u8]) -> Option<u64> {
    loop {
        let length = usize::from(u16::from_ne_bytes(bytes_at(attributes, 0)?));
        let value = attributes.get(ATTRIBUTE_HEADER_BYTES..length)?;
        if u16::from_ne_bytes(bytes_at(attributes, 2)?) == INET_DIAG_CGROUP_ID {
            return bytes_at(value, 0).map(u64::from_ne_bytes);
        }
        attributes = attributes.get(length.next_multiple_of(4)..)?;
    }
}

fn bytes_at<const N: usize>(bytes: &[u8], offset: usize) -> Option<[u8; N]> {
    bytes.get(offset..)?.first_chunk().copied()
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::TcpListener;

    #[test]
    fn each_of_many_listeners_is_found() {
        let sockets: Vec<_> = (0..200).map(|_| TcpListener::bind("127.0.0.1:0").unwrap()).collect();
        let found = listeners().unwrap();

        for socket in &sockets {
            let address = socket.local_addr().unwrap();
            assert!(found.iter().any(|listener| listener.address == address), "{address}");
        }
    }
}
