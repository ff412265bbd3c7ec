//! Turns a sample into one number per check, for the `check` label of `zeta_bft_k3s_probe`.

use super::{Probe, Sample};
use zeta_bft_core::protocol::evidence::closed_set;

closed_set!(
    /// One health check of k3s.
    Check {
        /// k3s's supervisor endpoint, `/ping`.
        Ping = "ping",
        /// The API server's liveness.
        Livez = "livez",
        /// The API server's readiness.
        Readyz = "readyz",
        /// The kubelet's health port.
        Kubelet = "kubelet",
        /// kube-proxy's health port.
        KubeProxy = "kube_proxy",
        /// The node's Ready condition.
        NodeReady = "node_ready",
        /// No certificate has expired.
        Certificates = "certificates",
        /// No key or certificate file in k3s's `agent` directory is empty.
        KeyFiles = "key_files",
        /// The clock is synchronised.
        Clock = "clock",
    }
);

impl Check {
    /// Whether the check passes; `None` if unknown.
    #[doc(hidden)]
    pub fn passes(self, sample: &Sample) -> Option<bool> {
        let probe = |probe: &Probe| match probe {
            Probe::Status { code: 401 | 403 | 404, .. } | Probe::Off | Probe::Stranger | Probe::Unable(_) => None,
            Probe::Status { .. } | Probe::Refused | Probe::TimedOut => Some(probe.is_ok()),
        };
        match self {
            Self::Ping => probe(&sample.ping),
            Self::Livez => probe(&sample.livez),
            Self::Readyz => probe(&sample.readyz),
            Self::Kubelet => probe(&sample.kubelet),
            Self::KubeProxy => probe(&sample.kube_proxy),
            Self::NodeReady => sample.node_ready,
            Self::Certificates if sample.certificates.is_empty() => None,
            Self::Certificates => {
                Some(sample.certificates.iter().all(|certificate| certificate.not_after > sample.unix))
            }
            // The result is unknown if the key directory was unreadable, because empty key files could not have been
            // found.
            Self::KeyFiles => sample.keys_seen.then_some(sample.empty_files.is_empty()),
            Self::Clock => sample.clock_synchronised,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::classify::tests::bench::well;

    #[test]
    fn a_probe_that_gets_http_401_403_or_404_neither_passes_nor_fails() {
        let ping = |code| Sample { ping: Probe::Status { code, said: String::new() }, ..well() };
        for (code, shown) in
            [(200, Some(true)), (401, None), (403, None), (404, None), (429, Some(false)), (500, Some(false))]
        {
            assert_eq!(Check::Ping.passes(&ping(code)), shown, "{code}");
        }
    }

    #[test]
    fn unreadable_key_files_neither_pass_nor_fail() {
        let empty_files = vec!["/x/client-kubelet.key".into()];
        assert_eq!(Check::KeyFiles.passes(&well()), Some(true));
        assert_eq!(Check::KeyFiles.passes(&Sample { empty_files, ..well() }), Some(false));
        assert_eq!(Check::KeyFiles.passes(&Sample { keys_seen: false, ..well() }), None, "the directory was not read");
    }
}
