//! Reads `RUST_LOG`. A filter that names a module of release 0.1.0 also matches that module at its present path.

use tracing_subscriber::EnvFilter;

/// Released and present path of each module that moved, below `zeta_bft`.
const MOVED: &[(&str, &str)] = &[
    ("agent", "daemon::agent"),
    ("agent::lines", "daemon::agent::connections"),
    ("agent::mind", "daemon::agent::event_loop"),
    ("agent::peers", "daemon::agent::outbox"),
    ("agent::warden", "daemon::agent::outbox"),
    ("backend::systemd::deed", "backend::systemd::request"),
    ("backend::systemd::door", "backend::systemd::filter"),
    ("clock", "sys::clock"),
    ("doctor", "admin::doctor"),
    ("files", "sys::files"),
    ("grpc", "net::grpc"),
    ("hand", "privileged::executor"),
    ("http", "net::http"),
    ("inspect", "net::inspect"),
    ("keys", "sys::keys"),
    ("lookout", "privileged::collector"),
    ("metrics", "net::metrics"),
    ("observe::k3s", "k3s"),
    ("observe::k3s::lookout", "k3s::collected"),
    ("ownership", "sys::ownership"),
    ("page", "backend::page"),
    ("rate", "sys::rate"),
    ("rung", "privileged::rung"),
    ("service_manager", "sys::service_manager"),
    ("setup", "admin::setup"),
    ("suspend", "sys::suspend"),
    ("up", "admin::up"),
    ("up::leash", "admin::up::parent_guard"),
    ("warden", "daemon::warden"),
    ("warden::audience", "daemon::warden::subscribers"),
    ("wrapper", "daemon::wrapper"),
    ("wrapper::family", "daemon::wrapper::process_tree"),
    ("wrapper::tick", "daemon::wrapper::process"),
];

/// The filter in `RUST_LOG`, or `default` if that is unset, empty or invalid.
pub(super) fn from_env(default: &str) -> EnvFilter {
    let given = std::env::var(EnvFilter::DEFAULT_ENV).ok().filter(|filter| !filter.is_empty());
    let given = given.and_then(|filter| EnvFilter::try_new(with_present_paths(&filter)).ok());
    given.unwrap_or_else(|| EnvFilter::new(default))
}

fn with_present_paths(filter: &str) -> String {
    let own = filter.split(',').filter_map(|directive| directive.strip_prefix("zeta_bft::"));
    let mut own: Vec<_> = own.map(|rest| rest.split_at(rest.find(['=', '[']).unwrap_or(rest.len()))).collect();
    // Of two directives for one target the later counts, and that must be the more specific one.
    own.sort_by_key(|(target, _)| target.len());
    let mut directives = Vec::new();
    for (target, level) in own {
        for (released, present) in MOVED {
            // Targets match by prefix.
            let below = target.strip_prefix(released).or_else(|| released.starts_with(target).then_some(""));
            directives.extend(below.map(|below| format!("zeta_bft::{present}{below}{level}")));
        }
    }
    directives.push(filter.to_owned());
    directives.join(",")
}

#[cfg(test)]
mod tests {
    use super::*;
    use tracing::Level;
    use tracing_subscriber::filter::Targets;

    #[test]
    fn released_filters_select_the_same_modules() {
        for (filter, module, enabled) in [
            ("info,zeta_bft::agent::peers=debug", "daemon::agent::peers", true),
            ("info,zeta_bft::agent::peers=debug", "daemon::agent::event_loop", false),
            ("zeta_bft::agent::mind=off,zeta_bft::agent=debug", "daemon::agent::event_loop", false),
            ("zeta_bft::agent::mind=off,zeta_bft::agent=debug", "daemon::agent::connections", true),
            ("zeta_bft::observe", "k3s::observer", true),
            ("debug,zeta_bft::hand=warn", "privileged::executor", false),
            ("zeta_bft::daemon=debug", "daemon::warden", true),
        ] {
            let targets: Targets = with_present_paths(filter).parse().unwrap();
            assert_eq!(
                targets.would_enable(&format!("zeta_bft::{module}"), &Level::DEBUG),
                enabled,
                "{filter}: {module}"
            );
        }
    }
}
