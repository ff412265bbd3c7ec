//! The warden's metrics about guard posts. They are registered only if `[posts]` is configured.

use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;
use zeta_bft_causes::Cause;
use zeta_bft_published::staffing::StaffingSummary;

/// The extra page causes that `zeta_bft_pages_total` is labelled with when `[posts]` is configured.
pub(super) const PAGE_CAUSES: &[&str] = &[Cause::PostsUnstaffed.as_str(), Cause::FewVendors.as_str()];

#[derive(Clone, Debug, Default)]
pub(super) struct PostsMetrics {
    staffed: Gauge,
    vendors_working: Gauge,
    failed_over: Gauge,
}

impl PostsMetrics {
    /// Creates the gauges for `post_count` guard posts. They are registered only if there is at least one post.
    pub fn new(registry: &mut Registry, post_count: u32) -> Self {
        let this = Self::default();
        let configured: Gauge = Gauge::default();
        configured.set(post_count.into());
        let gauges = [
            ("zeta_bft_posts", "Guard posts that are configured", &configured),
            ("zeta_bft_posts_staffed", "Guard posts whose persona has a working vendor", &this.staffed),
            ("zeta_bft_posts_vendors_working", "Distinct vendors among the staffed posts", &this.vendors_working),
            (
                "zeta_bft_posts_failed_over",
                "Staffed posts whose persona is away from its preferred vendor",
                &this.failed_over,
            ),
        ];
        if post_count > 0 {
            for (name, help, gauge) in gauges {
                registry.register(name, help, gauge.clone());
            }
        }
        this
    }

    pub fn set(&self, summary: StaffingSummary) {
        self.staffed.set(summary.staffed.into());
        self.vendors_working.set(summary.vendors_working.into());
        self.failed_over.set(summary.failed_over.into());
    }
}
