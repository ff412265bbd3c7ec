//! Tests the status page in headless Chromium, and the files for Prometheus and Grafana against Debian's Prometheus.
//!
//! Screenshots of the page are left in `target/tmp/status-page/`.

mod access;
mod browser;
mod page;
mod prometheus;
mod stage;
mod uptime;
