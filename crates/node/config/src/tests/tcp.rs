//! Tests valid and invalid addresses in `[tcp.NAME]`.

use super::{complaint, paths, with};
use crate::parse;
use zeta_bft_core::protocol::types::PersonaId;

#[test]
fn tcp_is_off_by_default() {
    assert!(parse(&with(""), "node.toml", &paths()).unwrap().tcp.is_empty());
    let settings = parse(&with("[tcp.otto]\nlisten = \"10.0.0.1:9484\"\n"), "node.toml", &paths()).unwrap();
    let otto = settings.tcp[&PersonaId::new("otto").unwrap()];
    let written = "10.0.0.1:9484".parse().unwrap();
    assert_eq!((settings.tcp.len(), otto.listen, otto.address), (1, written, written));
}

#[test]
fn the_advertised_address_can_differ_from_the_listen_address() {
    let written = "[tcp.otto]\nlisten = \"0.0.0.0:9484\"\naddress = \"10.0.0.1:19484\"\n";
    let otto = parse(&with(written), "node.toml", &paths()).unwrap().tcp[&PersonaId::new("otto").unwrap()];
    assert_eq!((otto.listen.to_string(), otto.address.to_string()), ("0.0.0.0:9484".into(), "10.0.0.1:19484".into()));
}

#[test]
fn each_invalid_address_has_a_specific_error() {
    let cases = [
        (
            "[tcp.ottto]\nlisten = \"10.0.0.1:9484\"\n",
            "node.toml:13:6: unknown persona `ottto`\n  13 | [tcp.ottto]\n     |      ^^^^^ did you mean `otto`?",
        ),
        ("[tcp.otto]\n", "node.toml:13:6: [tcp.otto] has no `listen`\n  13 | [tcp.otto]\n     |      ^^^^"),
        (
            "[tcp.otto]\nlisten = \"10.0.0.1:0\"\n",
            "node.toml:14:10: `listen` needs a fixed port, not 0\n  14 | listen = \"10.0.0.1:0\"\n     |          ^^^^^^^^^^^^",
        ),
        (
            "[tcp.otto]\nlisten = \"0.0.0.0:9484\"\n",
            "node.toml:14:10: other agents cannot connect to the wildcard address 0.0.0.0:9484: also set `address`\n  14 | listen = \"0.0.0.0:9484\"\n     |          ^^^^^^^^^^^^^^",
        ),
        (
            "[tcp.otto]\nlisten = \"10.0.0.1:1\"\naddress = \"[::]:1\"\n",
            "node.toml:15:11: [::]:1 is a wildcard address: use one that other agents can connect to\n  15 | address = \"[::]:1\"\n     |           ^^^^^^^^",
        ),
        (
            "[tcp.otto]\nport = 9484\n",
            "node.toml:14:1: unknown field `port`\n  14 | port = 9484\n     | ^^^^ expected `listen` or `address`",
        ),
        (
            "[tcp.lior]\nlisten = \"10.0.0.1:1\"\n[tcp.otto]\nlisten = \"10.0.0.1:1\"\n",
            "node.toml:16:10: lior and otto both use address 10.0.0.1:1: give each its own\n  16 | listen = \"10.0.0.1:1\"\n     |          ^^^^^^^^^^^^",
        ),
        (
            "[tcp.otto]\nlisten = \"127.0.0.1:9464\"\n",
            "node.toml: [tcp.otto] listens on 127.0.0.1:9464, which is the metrics address of the warden: use another port",
        ),
    ];
    for (written, wanted) in cases {
        assert_eq!(complaint(&with(written)), wanted);
    }
}
