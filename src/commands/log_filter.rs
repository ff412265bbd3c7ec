//! Reads `RUST_LOG`. If a module has moved since an earlier release, a filter that uses its old path still matches it.

use tracing_subscriber::EnvFilter;

/// Modules that have moved, so that old `RUST_LOG` filters keep working. Each entry is the current path without the
/// prefix `zeta_bft`, then the former paths without it.
const MOVED: &[(&str, &[&str])] = &[
    ("_agent", &["::agent", "::daemon::agent"]),
    ("_agent::event_loop", &["::agent::mind"]),
    ("_agent::outbox", &["::agent::peers", "::agent::warden"]),
    ("_backend", &["::backend"]),
    ("_fleet::daemon", &["::daemon::fleet"]),
    ("_host", &["::sys"]),
    ("_host::service_manager", &["::service_manager"]),
    ("_host::systemd", &["::backend::systemd"]),
    ("_host::systemd::filter", &["::backend::systemd::door"]),
    ("_journal", &["::journal"]),
    ("_k3s::collector", &["::lookout", "::privileged::collector"]),
    ("_k3s::sampler", &["::agent::k3s", "::daemon::agent::k3s"]),
    ("_net", &["::net"]),
    ("_net::grpc", &["::grpc"]),
    ("_net::http", &["::http"]),
    ("_paging::pager", &["::warden::pager", "::daemon::warden::pager", "_warden::pager"]),
    ("_posts", &["::posts"]),
    ("_posts::daemon", &["::daemon::post"]),
    ("_rollback", &["_wrapper::rollback"]),
    ("_rollback::cli::keeper", &["_wrapper::rollback::keeper"]),
    ("_rollback::cli::worker", &["_wrapper::rollback::worker"]),
    ("_root::executor", &["::hand", "::privileged::executor"]),
    ("_up", &["::up", "::admin::up"]),
    ("_warden", &["::warden", "::daemon::warden"]),
    ("_warden::subscribers", &["::warden::audience"]),
    ("_wrapper", &["::wrapper", "::daemon::wrapper"]),
    ("_wrapper::process", &["::wrapper::tick"]),
    ("_wrapper::judge", &["_wrapper::histories"]),
    ("_wrapper::process::probe", &["_wrapper::probe"]),
    ("_wrapper::publish::disk_growth", &["_wrapper::disk_growth"]),
    ("_wrapper::publish::notes", &["_wrapper::own_tick"]),
    ("_wrapper::publish::progress", &["_wrapper::tick"]),
    ("_wrapper::publish::tick_log", &["_wrapper::tick_log"]),
    ("_wrapper::run::session", &["_wrapper::session"]),
    ("_wrapper::schedule::allowance", &["_wrapper::allowance"]),
    ("_wrapper::schedule::login", &["_wrapper::login"]),
    ("_wrapper::schedule::work", &["_wrapper::work"]),
    ("_wrapper::serve::challenge", &["_wrapper::challenge"]),
    ("_wrapper::serve::host", &["_wrapper::host"]),
    ("_wrapper::serve::question", &["_wrapper::question"]),
];

/// The filter in `RUST_LOG`, or `default` if that is unset, empty or invalid.
pub(super) fn from_env(default: &str) -> EnvFilter {
    if let Ok(given) = std::env::var(EnvFilter::DEFAULT_ENV)
        && !given.is_empty()
        && let Ok(filter) = EnvFilter::try_new(with_current_paths(&given))
    {
        return filter;
    }
    EnvFilter::new(default)
}

/// Extends `filter` to the current paths of the modules that it names. It takes two passes, because the wrapper's
/// modules have moved twice: into their crate, and then within it.
fn with_current_paths(filter: &str) -> String {
    follow_moves(&follow_moves(filter))
}

/// For each directive in `filter` that matches a former path in [`MOVED`], prepends one for the current path.
fn follow_moves(filter: &str) -> String {
    // Split each directive about zeta-bft into its target, without the prefix, and the rest, such as `=debug`.
    let unprefixed = filter.split(',').filter_map(|directive| directive.strip_prefix("zeta_bft"));
    let mut targets: Vec<_> =
        unprefixed.map(|rest| rest.split_at(rest.find(['=', '[']).unwrap_or(rest.len()))).collect();
    // A filter on plain `zeta_bft` already matches every crate.
    targets.retain(|(target, _)| target.len() > 1);
    // Several old module paths can map to the same current module, and then the last directive wins. Sort by length, so
    // that the most specific directive comes last.
    targets.sort_by_key(|(target, _)| target.len());

    let mut directives = Vec::new();
    for (target, level) in targets {
        for (present, released) in MOVED.iter().flat_map(|(present, all)| all.iter().map(move |one| (present, one))) {
            // Log targets match by prefix, so `target` may name the old module `released`, one of its children or one
            // of its parents. A parent needs a new directive only if the module has moved out of it.
            if let Some(child) = target.strip_prefix(released) {
                directives.push(format!("zeta_bft{present}{child}{level}"));
            } else if released.starts_with(target) && !present.starts_with(target) {
                directives.push(format!("zeta_bft{present}{level}"));
            }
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
    fn log_filters_with_module_paths_of_earlier_releases_still_match() {
        for (filter, module, enabled) in [
            ("info,zeta_bft::agent::peers=debug", "_agent::peers", true),
            ("info,zeta_bft::agent::peers=debug", "_agent::event_loop", false),
            ("zeta_bft::agent::mind=off,zeta_bft::agent=debug", "_agent::event_loop", false),
            ("zeta_bft::agent::mind=off,zeta_bft::agent=debug", "_agent::connections", true),
            ("zeta_bft::lookout", "_k3s::collector", true),
            ("debug,zeta_bft::hand=warn", "_root::executor", false),
            ("zeta_bft::daemon=debug", "_warden::engine", true),
            ("zeta_bft::daemon::wrapper::tick=debug", "_wrapper::publish::progress", true),
            ("zeta_bft_wrapper::tick=debug", "_wrapper::tick_loop", true),
            ("zeta_bft_wrapper::host=debug", "_wrapper::serve::host::unattended", true),
            ("zeta_bft::wrapper=debug", "_rollback::settings::keeper", true),
            ("zeta_bft_wrapper=debug,zeta_bft_wrapper::rollback::worker=off", "_rollback::cli::worker", false),
            ("zeta_bft_wrapper=debug,zeta_bft_wrapper::schedule=off", "_wrapper::schedule::work", false),
            ("zeta_bft::daemon::agent=debug", "_agent::peers", true),
            ("zeta_bft_warden=debug", "_paging::pager::queue", true),
            ("zeta_bft=debug,zeta_bft_host=warn", "_host::systemd", false),
            ("zeta_bft=debug", "_posts::daemon", true),
        ] {
            let targets: Targets = with_current_paths(filter).parse().unwrap();
            assert_eq!(
                targets.would_enable(&format!("zeta_bft{module}"), &Level::DEBUG),
                enabled,
                "{filter}: {module}"
            );
        }
    }
}
