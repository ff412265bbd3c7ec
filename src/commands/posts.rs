//! `zeta-bft posts`: shows which persona runs on each guard post.

use super::names::NameResolver;
use std::process::ExitCode;
use zeta_bft_cli::error::Failure;
use zeta_bft_config::Settings;
use zeta_bft_host::paths::Paths;
use zeta_bft_posts::commands::{memory, show};
use zeta_bft_posts::settings::PostsConfig;
use zeta_bft_posts::status::{self, StaffingSummary};
use zeta_bft_settings::manual;
use zeta_bft_settings::platform::current_platform;

/// Show which persona staffs each guard post, on which vendor, and why.
///
/// Exit code: 0 at least three posts are staffed, 1 fewer are, 3 no post is running.
#[derive(Debug, clap::Args)]
pub(super) struct Args {
    /// Print JSON.
    #[arg(long, global = true)]
    json: bool,
    #[command(subcommand)]
    command: Option<PostsCommand>,
}

#[derive(Debug, clap::Subcommand)]
enum PostsCommand {
    Memory(MemoryArgs),
}

/// List the versions of a persona's memory, show one, or go back to one.
#[derive(Debug, clap::Args)]
struct MemoryArgs {
    /// The persona.
    persona: String,
    /// Print the files of this version.
    #[arg(long, value_name = "VERSION", conflicts_with = "revert")]
    show: Option<u64>,
    /// Store this version again as the newest one. 0 empties the memory.
    #[arg(long, value_name = "VERSION")]
    revert: Option<u64>,
}

pub(super) fn run(paths: &Paths, args: &Args) -> Result<ExitCode, Failure> {
    let (settings, config) = load_settings(paths)?;
    let Some(PostsCommand::Memory(memory)) = &args.command else {
        return show(paths, config.plan.post_count, args.json);
    };
    let persona =
        NameResolver::for_personas(&settings).with_post_personas(Some(&config.plan)).resolve(&memory.persona, 1)?;
    memory::run(paths, &persona, memory.show, memory.revert, args.json)
}

/// A summary of the guard posts, for `quorum`. `None` if there is no `[posts]` table, or if the configuration
/// cannot be loaded.
pub(super) fn read_staffing(paths: &Paths) -> Option<StaffingSummary> {
    let posts = zeta_bft_config::load(paths).ok()?.posts?;
    Some(status::read_summary(paths, posts.plan.post_count))
}

/// Loads the configuration and splits off its `[posts]` section. Fails if there is no such section.
pub(super) fn load_settings(paths: &Paths) -> Result<(Settings, PostsConfig), Failure> {
    let mut settings = zeta_bft_config::load(paths).map_err(super::config_failure)?;
    let posts = settings.posts.take().ok_or_else(|| {
        let hint = format!(
            "{}; see {}",
            current_platform().add_table_advice("posts", paths.node_toml()),
            manual::page_path("posts.md")
        );
        Failure::new("guard posts are not configured").hint(hint)
    })?;
    Ok((settings, posts))
}
