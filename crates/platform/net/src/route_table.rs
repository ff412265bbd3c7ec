//! Parses the kernel's IPv4 tables `/proc/net/route` and `/proc/net/arp`.

pub use procfs_core::net::{ARPEntry as Neighbour, ARPFlags as NeighbourFlags, RouteEntry as Route};

use procfs_core::FromBufRead;
use procfs_core::net::{ArpEntries, RouteEntries};
use std::io::Read as _;

pub fn parse_routes(table: &str) -> impl Iterator<Item = Route> {
    parse_each_line(table).flat_map(|RouteEntries(routes)| routes)
}

pub fn parse_neighbours(table: &str) -> impl Iterator<Item = Neighbour> {
    parse_each_line(table).flat_map(|ArpEntries(neighbours)| neighbours)
}

/// Given a whole table, `procfs-core` would fail at the first line that it cannot read, such as a route whose metric
/// the kernel prints as a negative number.
fn parse_each_line<T: FromBufRead>(table: &str) -> impl Iterator<Item = T> {
    let empty_header = "\n".as_bytes();
    table.lines().filter_map(move |line| T::from_buf_read(empty_header.chain(line.as_bytes())).ok())
}
