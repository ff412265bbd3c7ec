//! Tests the files in `deploy/`: unit dependencies and sandboxes, users, the package and its upgrade script.

mod analyze;
mod k3s_credential;
mod operations;
mod package;
mod shipped;
mod unit;
mod units;
mod upgrade;
