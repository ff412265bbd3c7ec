//! Turns a sample into one number per check, for the `check` label of `zeta_bft_k3s_probe`.

use super::{Probe, Sample};
use zeta_bft_core::protocol::evidence::closed_set;

closed_set!(
    /// One health check of k3s.
    HealthCheck {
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
        /// containerd answers.
        Containerd = "containerd",
    }
);

impl Sample {
    /// Whether the check passes; `None` if unknown.
    pub fn passes(&self, check: HealthCheck) -> Option<bool> {
        let probe = |probe: &Probe| match probe {
            Probe::Status { code: 401 | 403 | 404, .. } | Probe::Off | Probe::Stranger | Probe::Unable(_) => None,
            Probe::Status { .. } | Probe::Refused | Probe::TimedOut => Some(probe.is_ok()),
        };
        match check {
            HealthCheck::Ping => probe(&self.ping),
            HealthCheck::Livez => probe(&self.livez),
            HealthCheck::Readyz => probe(&self.readyz),
            HealthCheck::Kubelet => probe(&self.kubelet),
            HealthCheck::KubeProxy => probe(&self.kube_proxy),
            HealthCheck::NodeReady => self.node_ready,
            HealthCheck::Certificates if self.certificates.is_empty() => None,
            HealthCheck::Certificates => {
                Some(self.certificates.iter().all(|certificate| certificate.not_after > self.unix))
            }
            // The result is unknown if the key directory was unreadable, because empty key files could not have been
            // found.
            HealthCheck::KeyFiles => self.keys_seen.then_some(self.empty_files.is_empty()),
            HealthCheck::Clock => self.clock_synchronised,
            HealthCheck::Containerd => self.runtime.as_ref()?.state.passes(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::decision::classify::tests::bench::well;

    #[test]
    fn a_probe_that_gets_http_401_403_or_404_neither_passes_nor_fails() {
        let ping = |code| Sample { ping: Probe::Status { code, said: String::new() }, ..well() };
        for (code, shown) in
            [(200, Some(true)), (401, None), (403, None), (404, None), (429, Some(false)), (500, Some(false))]
        {
            assert_eq!(ping(code).passes(HealthCheck::Ping), shown, "{code}");
        }
    }

    #[test]
    fn unreadable_key_files_neither_pass_nor_fail() {
        let empty_files = vec!["/x/client-kubelet.key".into()];
        assert_eq!(well().passes(HealthCheck::KeyFiles), Some(true));
        assert_eq!(Sample { empty_files, ..well() }.passes(HealthCheck::KeyFiles), Some(false));
        assert_eq!(
            Sample { keys_seen: false, ..well() }.passes(HealthCheck::KeyFiles),
            None,
            "the directory was not read"
        );
    }
}
