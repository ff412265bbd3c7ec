//! Building blocks for the metrics of every daemon.
//!
//! * Label values come from sets that are fixed at startup: configured subjects, roster personas and constants. Text
//!   from a peer never becomes a label; an unknown value is ignored or counted as `other`.
//! * Every series exists from the start, with the value 0.
//! * Timestamps are Unix time in seconds; 0 means never.
//! * The registry writes OpenMetrics 1.0.0, from which text format 0.0.4 is derived.

pub mod committee;

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::Histogram;
use prometheus_client::metrics::{TypedMetric, family::Family};
use prometheus_client::registry::{Metric, Registry};
use std::sync::atomic::AtomicU64;
use zeta_bft_core::protocol::types::Timestamp;

/// Labels of one series: `N` names with values.
pub type Labels<const N: usize> = [(&'static str, String); N];
pub type FloatGauge = Gauge<f64, AtomicU64>;

/// A metric family whose label sets are all known at startup.
#[derive(Clone, Debug)]
pub struct FixedFamily<M, const N: usize> {
    names: [&'static str; N],
    family: Family<Labels<N>, M>,
}

/// A counter or a gauge.
pub trait Series: Metric + TypedMetric + Clone + Default {}

impl<M: Metric + TypedMetric + Clone + Default> Series for M {}

impl<M: Series> FixedFamily<M, 1> {
    /// Registers a metric with one series for each label value in `values`.
    pub fn with_label(
        registry: &mut Registry,
        name: &str,
        help: &str,
        label: &'static str,
        values: &[impl ToString],
    ) -> Self {
        Self::new(registry, name, help, [label], values.iter().map(|value| [value.to_string()]))
    }
}

impl<M: Series> FixedFamily<M, 2> {
    /// Registers a metric with one series for each combination of a subject and a label value in `values`.
    pub fn per_subject(
        registry: &mut Registry,
        name: &str,
        help: &str,
        subjects: &[&str],
        label: &'static str,
        values: &[impl ToString],
    ) -> Self {
        let pairs = subjects
            .iter()
            .flat_map(|subject| values.iter().map(move |value| [subject.to_string(), value.to_string()]));
        Self::new(registry, name, help, ["subject", label], pairs)
    }
}

impl<M: Series, const N: usize> FixedFamily<M, N> {
    /// Registers a metric with `label_names`, and one series for each of the `label_value_sets`.
    pub fn new(
        registry: &mut Registry,
        name: &str,
        help: &str,
        label_names: [&'static str; N],
        label_value_sets: impl IntoIterator<Item = [impl ToString; N]>,
    ) -> Self {
        let metric = Self { names: label_names, family: Family::default() };
        for set in label_value_sets {
            metric.add_series(set);
        }
        registry.register(name, help, metric.family.clone());
        metric
    }

    /// Registers one more series. Call this only at startup.
    pub fn add_series(&self, label_values: [impl ToString; N]) {
        drop(self.family.get_or_create(&self.labels(label_values)));
    }

    fn labels(&self, values: [impl ToString; N]) -> Labels<N> {
        std::array::from_fn(|i| (self.names[i], values[i].to_string()))
    }

    /// The series with these labels, if it was registered.
    pub fn series(&self, label_values: [&str; N]) -> Option<M> {
        self.family.get(&self.labels(label_values)).map(|metric| metric.clone())
    }
}

impl<const N: usize> FixedFamily<Counter, N> {
    pub fn increment(&self, label_values: [&str; N]) {
        if let Some(counter) = self.series(label_values) {
            counter.inc();
        }
    }
}

impl<const N: usize> FixedFamily<Gauge, N> {
    pub fn set(&self, label_values: [&str; N], value: i64) {
        if let Some(gauge) = self.series(label_values) {
            gauge.set(value);
        }
    }
}

impl<const N: usize> FixedFamily<FloatGauge, N> {
    pub fn set_float(&self, label_values: [&str; N], value: f64) {
        if let Some(gauge) = self.series(label_values) {
            gauge.set(value);
        }
    }
}

/// A new registry with `zeta_bft_build_info`.
pub fn new_registry() -> Registry {
    let mut registry = Registry::default();
    register_info(&mut registry, "zeta_bft_build_info", "version", env!("CARGO_PKG_VERSION"));
    registry
}

/// A histogram with buckets from 5 ms to 30 min.
pub fn seconds_histogram() -> Histogram {
    Histogram::new([0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0, 30.0, 60.0, 300.0, 900.0, 1800.0])
}

/// Converts a time on the boot clock to Unix seconds, using the current offset between the two.
pub fn unix_seconds(at: Timestamp) -> f64 {
    let ago = zeta_bft_host::clock::now().saturating_since(at);
    zeta_bft_host::clock::since_unix_epoch().saturating_sub(ago).as_secs_f64()
}

/// Registers a metric that has no labels, and returns it.
pub fn register<M: Metric + Clone>(registry: &mut Registry, name: &str, help: &str, metric: M) -> M {
    registry.register(name, help, metric.clone());
    metric
}

/// Registers a gauge that is always 1 and carries its information in a label.
pub fn register_info(registry: &mut Registry, name: &str, label: &'static str, value: &str) {
    let help = format!("Always 1; the {label} is in the label");
    FixedFamily::<Gauge, 1>::with_label(registry, name, &help, label, &[value]).set([value], 1);
}
