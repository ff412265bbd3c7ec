//! Tests `[subjects.NAME.probe]`: defaults, merging, errors and the policy digest.

use super::{complaint, paths, with};
use crate::Inputs;
use crate::probe::{Probe, ProbeTarget};
use crate::{ConfigError, checks, parse};
use proptest::prelude::*;
use std::time::Duration;
use zeta_bft_host::users::Users;
use zeta_bft_settings::toml_source::SourceFile;

const WEB: &str = "[subjects.web]\nkind = \"unit\"\nunit = \"web.service\"\n";

fn file(keys: &str) -> String {
    with(&format!("{WEB}[subjects.web.probe]\n{keys}\n"))
}

fn merged(keys: &str, later: &str) -> Result<Probe, ConfigError> {
    let texts = [file(keys), format!("[subjects.web.probe]\n{later}\n")];
    let inputs = Inputs::new(texts.map(|text| SourceFile { name: "node.toml".into(), text }).into())?;
    let mut settings = checks::build_settings(&inputs, &paths(), &Users::OfThisMachine)?;
    Ok(settings.probes.pop_first().expect("a probe").1)
}

#[test]
fn an_http_probe_needs_only_a_url() {
    for (url, address, host, path) in [
        ("http://localhost:8080/healthz?full=1", "127.0.0.1:8080", "localhost:8080", "/healthz?full=1"),
        ("http://127.0.0.1", "127.0.0.1:80", "127.0.0.1", "/"),
        ("http://[::1]?a", "[::1]:80", "[::1]", "/?a"),
    ] {
        let target = ProbeTarget::Http { address: address.parse().unwrap(), host: host.into(), path: path.into() };
        assert!(!target.to_string().contains('?'), "{target}");
        let [interval, timeout, grace] = [10, 5, 60].map(Duration::from_secs);
        let expected = Probe { target, interval, timeout, failures: 3, grace };
        assert_eq!(merged(&format!("http = {url:?}"), "").unwrap(), expected);
    }
}

#[test]
fn a_later_config_file_can_override_single_probe_keys_or_the_probe_target() {
    let tcp = "tcp = \"127.0.0.1:25\"\nexpect = \"220\"\nfailures = 5";
    let probe = merged(tcp, "timeout = \"1s\"").unwrap();
    assert_eq!((probe.target.to_string().as_str(), probe.timeout.as_secs()), ("TCP 127.0.0.1:25", 1));
    let probe = merged(tcp, "exec = [\"/bin/true\"]").unwrap();
    assert_eq!((probe.target.to_string().as_str(), probe.failures), ("exec /bin/true", 5));
}

#[test]
fn each_invalid_probe_has_a_specific_error() {
    let tcp = |key: &str| format!("tcp = \"127.0.0.1:1\"\n{key}");
    for (keys, expected) in [
        ("", "exactly one of"),
        (&tcp("exec = [\"/bin/true\"]"), "exactly one of"),
        (&tcp("timeuot = \"1s\""), "timeout"),
        (&tcp("timeout = \"11s\""), "11s"),
        (&tcp("interval = \"0s\""), "100ms"),
        (&tcp("failures = 0"), "from 1 to 100"),
        (&tcp("send = \"PING\""), "needs `expect`"),
        (&tcp("expect = \"\""), "1 to 1024 bytes"),
        (&tcp("timeout = \"10s\"\n[policy.broken_k3s]\nvote_ttl = \"10s\""), "must be shorter"),
        ("tcp = \"8080\"", "address and a port"),
        ("tcp = \"localhost:0\"", "address and a port"),
        ("tcp = \"192.0.2.1:80\"", "not a loopback address"),
        ("http = \"localhost:80/x\"", "expected a URL"),
        ("http = \"http://example.org/\"", "loopback address"),
        ("http = \"http://localhost:99999/\"", "address and a port"),
        ("http = \"https://localhost/\"", "TLS"),
        ("http = \"http://a:b@localhost/\"", "password"),
        ("http = \"http://localhost/\"\nexpect = \"ok\"", "only apply to a `tcp` probe"),
        ("exec = []", "empty"),
        ("exec = [\"true\"]", "absolute"),
    ] {
        let error = complaint(&file(keys));
        assert!(error.starts_with("node.toml:") && error.contains(expected), "{keys}: {error}");
    }

    for subject in ["[subjects.k3s]\nkind = \"k3s\"", "[subjects.\"otto/agent\"]"] {
        let error = complaint(&with(&format!("{subject}\nprobe = {{ tcp = \"127.0.0.1:1\" }}\n")));
        assert!(error.contains("cannot have a `probe`"), "{error}");
    }
}

#[test]
fn agents_with_different_probes_have_different_policy_digests() {
    let digest = |text: &str| parse(text, "node.toml", &paths()).unwrap().policy.digest;
    let probed = digest(&file("tcp = \"127.0.0.1:1\""));
    assert_eq!(probed, digest(&with(&format!("{WEB}probe.tcp = \"localhost:1\"\nprobe.failures = 3\n"))));
    for other in [with(WEB), file("tcp = \"127.0.0.1:2\""), file("tcp = \"127.0.0.1:1\"\ngrace = \"1s\"")] {
        assert_ne!(probed, digest(&other), "{other}");
    }
}

proptest! {
    #[test]
    fn only_loopback_probe_urls_are_accepted(
        url in "http://(localhost|127\\.0\\.0\\.1|\\[::1\\]|[0-9.]{0,9})[a-z0-9:@/?#%. \\[\\]-]{0,12}"
    ) {
        if let Ok(Probe { target: ProbeTarget::Http { address, path, .. }, .. }) = merged(&format!("http = {url:?}"), "") {
            prop_assert!(address.ip().is_loopback() && path.starts_with('/'), "{address} {path}");
        }
    }
}

#[test]
fn the_default_timeout_yields_to_a_short_life_of_votes() {
    let probe = merged("http = 'http://localhost/'", "[policy]\nact_timeout = '2s'").unwrap();
    assert_eq!(probe.timeout, Duration::from_secs(2));
}
