//! Links, addresses, routes and name servers. They are read from `/proc` and `/sys`, because `ip` may not be installed.

use super::files;
use crate::document::SourceLines;
use std::collections::BTreeSet;
use std::net::Ipv6Addr;
use std::path::Path;
use zeta_bft_k3s::inspect::parse_local_ipv4_addresses;
use zeta_bft_net::route_table::{Route, parse_routes};

/// The names of links that exist once per pod.
const POD_LINKS: [&str; 3] = ["veth", "cali", "lxc"];

/// Describes the node's host name, links, addresses, name servers and routes.
pub(crate) fn read(root: &Path) -> SourceLines {
    let optional = |path: &str| files::read_trimmed(root.join(path)).unwrap_or_default();
    let mut routes: Vec<_> =
        parse_routes(&files::read_trimmed(root.join("proc/net/route"))?).map(describe_ipv4_route).collect();
    routes.extend(optional("proc/net/ipv6_route").lines().filter_map(parse_ipv6_route));
    routes.sort_by_key(|(prefix, _)| *prefix);
    let (default, specific) = routes.split_at(routes.partition_point(|(prefix, _)| *prefix == 0));

    let trie = optional("proc/net/fib_trie");
    let mut addresses: BTreeSet<_> = parse_local_ipv4_addresses(&trie).map(|address| address.to_string()).collect();
    let inet6 = optional("proc/net/if_inet6");
    let inet6 = inet6.lines().filter_map(|line| parse_ipv6(line.split(' ').next()?));
    addresses.extend(inet6.filter(|address| !address.is_unicast_link_local()).map(|address| address.to_string()));

    let resolver = optional("etc/resolv.conf");
    let servers = resolver.lines().filter_map(|line| line.strip_prefix("nameserver")?.split_whitespace().next());
    let links = files::list(root.join("sys/class/net"));

    let mut lines = vec![
        format!("host name: {}", optional("proc/sys/kernel/hostname")),
        list_line("links", links.iter().filter_map(|path| describe_link(path))),
        list_line("addresses", addresses),
        list_line("default routes", default.iter().map(|(_, route)| route.clone())),
        list_line("name servers", servers.map(str::to_owned)),
        format!("net.ipv4.ip_forward={}", optional("proc/sys/net/ipv4/ip_forward")),
    ];
    lines.extend(specific.iter().map(|(_, route)| format!("route {route}")));
    Ok(lines)
}

fn list_line(label: &str, items: impl IntoIterator<Item = String>) -> String {
    let items: Vec<_> = items.into_iter().collect();
    format!("{label}: {}", if items.is_empty() { "none".to_owned() } else { items.join(", ") })
}

/// The name, state and MTU of the network link whose directory in `/sys` is `path`. `None` for a pod's link.
fn describe_link(path: &Path) -> Option<String> {
    let name = files::file_name(path);
    if POD_LINKS.iter().any(|start| name.starts_with(start)) {
        return None;
    }

    // A virtual link that is up reports `unknown`.
    let state = files::read_trimmed(path.join("operstate")).ok()?.replace("unknown", "up");
    Some(format!("{name} ({state}, mtu {})", files::read_trimmed(path.join("mtu")).ok()?))
}

/// A route's prefix length and its description.
fn describe_ipv4_route(Route { iface, destination, gateway, mask, .. }: Route) -> (u32, String) {
    let prefix = mask.to_bits().count_ones();
    let via = if gateway.is_unspecified() { String::new() } else { format!(" via {gateway}") };
    let device = if iface == "*" { "blackhole or unreachable".to_owned() } else { format!("dev {iface}") };
    (prefix, format!("{destination}/{prefix}{via} {device}"))
}

/// Parses a line of `/proc/net/ipv6_route` into the route's prefix length and its description. Loopback, multicast and
/// link-local routes give `None`.
fn parse_ipv6_route(line: &str) -> Option<(u32, String)> {
    let [target, prefix, _, _, gateway, .., link] = line.split_whitespace().collect::<Vec<_>>()[..] else {
        return None;
    };
    let target = parse_ipv6(target)?;
    if link == "lo" || target.is_multicast() || target.is_unicast_link_local() {
        return None;
    }

    let prefix = u32::from_str_radix(prefix, 16).ok()?;
    let via = match parse_ipv6(gateway) {
        Some(gateway) if !gateway.is_unspecified() => format!(" via {gateway}"),
        _ => String::new(),
    };
    Some((prefix, format!("{target}/{prefix}{via} dev {link}")))
}

fn parse_ipv6(hex: &str) -> Option<Ipv6Addr> {
    u128::from_str_radix(hex, 16).ok().map(Ipv6Addr::from_bits)
}
