//! Tests which handshakes and connections are dropped when a limit is reached.

use super::*;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use tokio::net::TcpSocket;
use zeta_bft_net::grpc::tls::MAX_HANDSHAKES;
use zeta_bft_net::grpc::tls::server::OpenHandshakes;

#[tokio::test]
async fn stalled_handshakes_time_out_and_block_no_other_client() {
    let node = Node::new();
    let mut otto = node.serve("otto").await;
    let mut hoard = Vec::new();
    for _ in 0..2 * MAX_HANDSHAKES {
        hoard.push(TcpStream::connect(otto.address).await.unwrap());
    }

    let lior = node.identity("lior");
    let (channel, _) = lior.connect(otto.address, ExpectedServer::AnyAgent).await.unwrap();
    call(&channel).await.unwrap();

    let mut slow = 0;
    let mut welcome = 0;
    while slow < 2 * MAX_HANDSHAKES {
        match otto.outcome().await {
            HandshakeOutcome::Slow => slow += 1,
            HandshakeOutcome::Welcome => welcome += 1,
            other => panic!("{other:?}"),
        }
    }
    assert_eq!(welcome, 1, "the client was served before the last stalled handshake timed out");

    let mut byte = [0];
    for mut slow in hoard {
        assert!(matches!(slow.read(&mut byte).await, Ok(0) | Err(_)), "the server closes it");
    }
    call(&channel).await.unwrap();
}

/// Connects from the source address `from`. That needs no privileges for any address in 127.0.0.0/8.
async fn connect_from(from: Ipv4Addr, to: SocketAddr) -> TcpStream {
    let socket = TcpSocket::new_v4().unwrap();
    socket.bind((from, 0).into()).unwrap();
    socket.connect(to).await.unwrap()
}

#[tokio::test]
async fn a_flood_from_many_addresses_evicts_only_its_own_handshakes() {
    // Flood the server with unfinished handshakes over real TCP. One honest client connects in the middle of the flood,
    // from the highest address, and must still complete its handshake.
    let node = Node::new();
    let mut otto = node.serve("otto").await;
    let strange = |last: usize| Ipv4Addr::new(127, 0, 0, u8::try_from(last + 2).unwrap());
    let mut hoard = Vec::new();
    for last in 0..MAX_HANDSHAKES - 1 {
        hoard.push(connect_from(strange(last), otto.address).await);
    }
    let honest = connect_from(Ipv4Addr::new(127, 0, 0, 250), otto.address).await;
    for last in MAX_HANDSHAKES..MAX_HANDSHAKES + 32 {
        hoard.push(connect_from(strange(last), otto.address).await);
        assert_eq!(otto.outcome().await, HandshakeOutcome::Slow, "each new handshake evicts one");
    }
    let pem = node.certificate("lior", &node.ca, Validity::lasting(LEAF_LIFE));
    let lior = tokio_rustls::TlsConnector::from(Arc::new(client(Some((&node.key("lior"), &pem)), ONLY_13)));
    let _stream = lior.connect(ServerName::try_from("localhost").unwrap(), honest).await.unwrap();
    assert_eq!(otto.outcome().await, HandshakeOutcome::Welcome);

    // A flood from one network never evicts a client from another.
    let crowds: [fn(u128) -> IpAddr; 3] = [
        |n| Ipv4Addr::from_bits(0x7f00_0001 + u32::try_from(n).unwrap()).into(),
        |n| Ipv4Addr::from_bits(0x7f00_0001 + u32::try_from(n).unwrap()).to_ipv6_mapped().into(),
        |n| Ipv6Addr::from_bits((0x2001_0db8_u128 << 96) + n).into(),
    ];
    for crowd in crowds {
        for honest in ["10.0.0.9", "200.0.0.9", "2001:db8:0:1::9"] {
            let mut handshakes = OpenHandshakes::default();
            let honest = honest.parse::<IpAddr>().unwrap();
            // Start two handshakes for the honest client. Two are not a flood, so neither may be evicted.
            (0..2).for_each(|_| handshakes.spawn(honest, std::future::pending()));
            for n in 0..10 * MAX_HANDSHAKES {
                let ended = handshakes.evict_if_full();
                assert_eq!(ended.is_some(), n + 2 >= MAX_HANDSHAKES);
                assert!(ended.is_none_or(|ended| ended != honest), "{honest} among a crowd as {}", crowd(1));
                handshakes.spawn(crowd(n as u128), std::future::pending());
            }
        }
    }

    // If all handshakes come from different addresses, the oldest handshake is evicted.
    let mut handshakes = OpenHandshakes::default();
    let address = |n: usize| IpAddr::from([10, 0, u8::try_from(n / 256).unwrap(), u8::try_from(n % 256).unwrap()]);
    for n in 0..4 * MAX_HANDSHAKES {
        assert_eq!(handshakes.evict_if_full(), n.checked_sub(MAX_HANDSHAKES).map(address));
        handshakes.spawn(address(n), std::future::pending());
    }
}

#[tokio::test]
async fn connections_are_limited_per_certificate_holder() {
    let node = Node::new();
    let mut otto = node.serve("otto").await;
    let lior = node.identity("lior");
    let mut open = Vec::new();
    loop {
        let connected = lior.connect(otto.address, ExpectedServer::AnyAgent).await;
        match otto.outcome().await {
            HandshakeOutcome::Welcome => open.push(connected.unwrap().0),
            HandshakeOutcome::Crowded => {
                assert!(matches!(connected, Err(TlsConnectError::NotTrusted { .. })), "{connected:?}");
                break;
            }
            other => panic!("{other:?}"),
        }
        assert!(open.len() < 1000);
    }
    assert_eq!(open.len(), zeta_bft_net::grpc::limits::ClientLimits::<KeyHolder>::OF_ONE_USER);
    let (channel, _) = node.identity("vera").connect(otto.address, ExpectedServer::AnyAgent).await.unwrap();
    call(&channel).await.unwrap();
}
