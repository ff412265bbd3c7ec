//! Parses the kernel's socket tables: `/proc/net/tcp`, `udp`, `tcp6` and `udp6`.

pub use procfs_core::net::{TcpNetEntry as Socket, TcpState as State};

use procfs_core::net::TcpNetEntries;
use procfs_core::{ExplicitSystemInfo, FromBufReadSI as _};
use std::io::Read as _;

/// Only the byte order matters for these tables.
const SYSTEM: ExplicitSystemInfo = ExplicitSystemInfo {
    is_little_endian: cfg!(target_endian = "little"),
    boot_time_secs: 0,
    ticks_per_second: 0,
    page_size: 0,
};

/// Parses one line. `None` for the header or a damaged line. UDP's tables have the columns and state codes of TCP's.
///
/// Given a whole table, `procfs-core` would read every connection of a busy node, and fail at the first damaged line.
pub fn parse_line(line: &str) -> Option<Socket> {
    let empty_header = "\n".as_bytes();
    TcpNetEntries::from_buf_read(empty_header.chain(line.as_bytes()), &SYSTEM).ok()?.0.pop()
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::{SocketAddr, TcpListener, UdpSocket};

    fn listed(table: &str, address: SocketAddr, state: State) -> Socket {
        let table = std::fs::read_to_string(format!("/proc/self/net/{table}")).unwrap();
        let mut sockets = table.lines().filter_map(parse_line);
        sockets.find(|socket| socket.local_address == address && socket.state == state).expect("the socket is listed")
    }

    #[test]
    fn tcp_and_udp_sockets_are_found_with_their_owner_and_inode() {
        let tcp = TcpListener::bind("127.0.0.1:0").unwrap();
        let udp = UdpSocket::bind("127.0.0.1:0").unwrap();

        for (socket, stat) in [
            (listed("tcp", tcp.local_addr().unwrap(), State::Listen), rustix::fs::fstat(&tcp).unwrap()),
            (listed("udp", udp.local_addr().unwrap(), State::Close), rustix::fs::fstat(&udp).unwrap()),
        ] {
            assert_eq!((socket.uid, socket.inode), (stat.st_uid, stat.st_ino));
        }
    }

    /// The lines are constructed.
    #[test]
    fn an_ipv6_address_is_read_in_host_byte_order_and_a_damaged_line_is_no_socket() {
        let address: std::net::Ipv6Addr = "2001:db8::ffff:102:304".parse().unwrap();
        let words = address.octets().as_chunks().0.iter().map(|word| u32::from_ne_bytes(*word)).collect::<Vec<_>>();
        let host = words.iter().map(|word| format!("{word:08X}")).collect::<Vec<_>>().concat();
        let line = format!("0: {host}:192B {:032}:0000 0A 0:0 0:0 0 0 0 11", 0);
        assert_eq!(parse_line(&line).unwrap().local_address, SocketAddr::from((address, 6443)));

        for damaged in ["", "sl local_address rem_address st", &line.replace("192B", "zz"), &line[..line.len() - 3]] {
            assert!(parse_line(damaged).is_none(), "{damaged}");
        }
    }
}
