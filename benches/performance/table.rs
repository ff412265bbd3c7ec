//! The summary table, with each result as a ratio to its baseline.

use std::fmt;

#[derive(Default)]
pub struct Table(Vec<String>);

impl Table {
    /// Adds a row that compares our result with a baseline. `peer` is the baseline's name and value. `target` is the
    /// highest acceptable ratio of our value to the baseline's.
    pub fn ratio(&mut self, what: &str, unit: &str, ours: f64, peer: (&str, f64), target: Option<f64>) {
        let (name, theirs) = peer;
        let ratio = ours / theirs;
        let target = verdict(ratio, target);
        self.0.push(format!("| {what} | {ours:.2} {unit} | {name}: {theirs:.2} {unit} | {ratio:.2} | {target} |"));
    }

    /// Adds a cost that has no baseline. `target` is the highest acceptable cost.
    pub fn cost(&mut self, what: &str, unit: &str, cost: f64, target: Option<f64>) {
        self.plain(what, &format!("{cost:.2} {unit}"), &verdict(cost, target));
    }

    /// Adds a time that has no baseline. `target` is the highest acceptable time.
    pub fn millis(&mut self, what: &str, time: f64, target: f64) {
        self.plain(what, &format!("{time:.2} ms"), &verdict(time, Some(target)));
    }

    /// Adds a result that has no baseline.
    pub fn plain(&mut self, what: &str, result: &str, target: &str) {
        self.0.push(format!("| {what} | {result} | | | {target} |"));
    }
}

fn verdict(result: f64, target: Option<f64>) -> String {
    target.map(|target| format!("{target:.2}, {}", if result <= target { "met" } else { "missed" })).unwrap_or_default()
}

impl fmt::Display for Table {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "| Measure | zeta-bft | Peer | Ratio | Target |\n|---|---|---|---|---|")?;
        self.0.iter().try_for_each(|row| writeln!(f, "{row}"))
    }
}

/// The quantile of `values` at `part`, a fraction from 0 to 1. For example, 0.5 gives the median.
pub fn quantile(values: impl IntoIterator<Item = f64>, part: f64) -> f64 {
    let mut values: Vec<f64> = values.into_iter().collect();
    values.sort_by(f64::total_cmp);
    let rank = (values.len() as f64 * part).ceil() as usize;
    values.get(rank.max(1) - 1).copied().unwrap_or(f64::NAN)
}

pub fn median(values: impl IntoIterator<Item = f64>) -> f64 {
    quantile(values, 0.5)
}
