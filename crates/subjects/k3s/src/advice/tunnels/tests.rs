//! `REFUSED` is recorded from k3s v1.34.3. The other lines, and all times, are constructed.

use super::*;
use crate::decision::classify::tests::bench::well;
use crate::log::ErrorTally;
use crate::probes::sample::Probe;
use std::ops::Range;
use zeta_bft_core::protocol::types::Timestamp;

const REFUSED: &str = r#"time="2027-01-02T18:41:33Z" level=error msg="Remotedialer proxy error; reconnecting..." error="dial tcp 10.66.0.21:6443: connect: connection refused" url="wss://10.66.0.21:6443/v1-k3s/connect""#;
const CONNECTED: &str =
    r#"level=info msg="Remotedialer connected to proxy" url="wss://10.66.0.21:6443/v1-k3s/connect""#;
const OTHER_CONNECTED: &str =
    r#"level=info msg="Remotedialer connected to proxy" url="wss://10.66.0.22:6443/v1-k3s/connect""#;
const STOPPED: &str = r#"level=info msg="Stopped tunnel to 10.66.0.21:6443""#;
const OLD: &str =
    r#"level=error msg="Remotedialer proxy error" error="dial tcp [fd00::1]:6443: connect: no route to host""#;
const QUOTED: &str =
    r#"E0102 18:41:33.000000 1 x.go:1] "Probe failed" output="Remotedialer proxy error wss://10.66.0.21:6443/""#;

/// The seconds, of 1000, in which there is a warning. `line` gives what k3s logs in each.
fn warned(api_down: Range<u64>, line: impl Fn(u64) -> &'static str) -> Option<Range<u64>> {
    let mut tunnels = TunnelMonitor::new(&K3sConfig::new(NodeRole::Agent));
    let mut tally = ErrorTally::default();
    let warns = |second: &u64| {
        let now = Duration::from_secs(*second);
        tally.add_line(line(*second), now, None);

        let sample = Sample {
            at: Timestamp::ZERO + now,
            api_query: Some(if api_down.contains(second) { Probe::Refused } else { well().readyz }),
            log: well().run.map(|run| (run.invocation, tally.summary(now))),
            ..well()
        };
        !tunnels.check(&sample).unwrap().warnings.is_empty()
    };

    let seconds: Vec<_> = (0..1000).step_by(10).filter(warns).collect();
    Some(*seconds.first()?..*seconds.last()? + 10)
}

fn until(end: u64, before: &'static str, after: &'static str) -> impl Fn(u64) -> &'static str {
    move |second| if second < end { before } else { after }
}

#[test]
fn a_blocked_tunnel_warns_from_its_fifth_minute_until_it_connects() {
    assert_eq!(warned(0..0, until(400, REFUSED, CONNECTED)), Some(300..400));
    assert_eq!(warned(0..0, |second| if second % 130 == 0 { REFUSED } else { OTHER_CONNECTED }), Some(300..1000));
}

#[test]
fn a_server_that_is_down_gives_no_warning() {
    assert_eq!(warned(0..0, until(200, REFUSED, STOPPED)), None, "one of several");
    assert_eq!(warned(0..800, until(830, REFUSED, CONNECTED)), None, "the only one");
}

#[test]
fn a_restart_just_after_a_block_does_not_continue_it() {
    let line = |second| if matches!(second, 400 | 500..) { CONNECTED } else { REFUSED };
    assert_eq!(warned(0..0, line), Some(300..400));
}

#[test]
fn the_silence_of_an_old_k3s_is_not_counted_as_failure() {
    assert_eq!(warned(0..0, until(250, OLD, "")), None);
    assert_eq!(warned(0..0, until(400, OLD, "")), Some(300..570));
}

#[test]
fn a_quoted_error_gives_no_warning() {
    assert_eq!(warned(0..0, |_| QUOTED), None);
}
