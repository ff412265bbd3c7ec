//! Builds the command for a tick that a guard post requests. The post supplies only names, such as those of the persona
//! and the CLI. The command line comes from the wrapper's configuration.

use crate::job::{TickJob, TickRole};
use zeta_bft_core::protocol::types::PersonaId;
use zeta_bft_harness::brief::REPORT_PROMPT;
use zeta_bft_harness::settings::ReportingSettings;
use zeta_bft_harness::{Harness, Permissions, PresetOptions, preset};
use zeta_bft_net::v1::TickName;
use zeta_bft_posts::memory::workspace::TickWorkspace;
use zeta_bft_posts::memory::{MAX_FILES, MAX_TOTAL_BYTES};
use zeta_bft_posts::settings::{PersonaProfile, PostsConfig};

/// Builds the job of a tick that a guard post requests, from the wrapper's `own_job`, and its [`introduction`]. It sets
/// the tick's environment and, unless the wrapper's own command is run as it is, builds the CLI's command line. `None`
/// if the configuration does not allow this tick in this wrapper.
pub(super) fn build_job(
    config: &PostsConfig,
    own_job: &TickJob,
    tick: &TickName,
    token: Option<&str>,
    workspace: &TickWorkspace,
) -> Option<(TickJob, String)> {
    let name = own_job.persona.as_str();
    let placement = config.plan.find_placement(name, tick)?;
    let profile = config.profiles.get(&tick.persona)?;
    let model_line = &placement.model_line;
    let model = placement.tier.and_then(|tier| config.catalogue.models.get(model_line)?.get(&tier));

    let variables = [
        ("ZETA_BFT_POST", Some(tick.post.to_string().into())),
        ("ZETA_BFT_INSTANCE", Some(tick.instance.clone().into())),
        ("ZETA_BFT_MEMORY", Some(workspace.memory_dir().into())),
        ("ZETA_BFT_BRIEF", Some(workspace.brief_file().into())),
        ("ZETA_BFT_DIAGNOSIS", Some(workspace.diagnosis_file().into())),
        ("ZETA_BFT_MODEL_LINE", Some(model_line.into())),
        ("ZETA_BFT_TIER", tick.tier.as_ref().map(Into::into)),
        ("ZETA_BFT_MODEL", model.map(Into::into)),
        ("ZETA_BFT_PROMPT", profile.prompt.as_ref().map(Into::into)),
        ("GIT_AUTHOR_NAME", Some(profile.git_name.clone().into())),
        ("GIT_AUTHOR_EMAIL", Some(profile.git_email.clone().into())),
        ("GIT_COMMITTER_NAME", Some(profile.git_name.clone().into())),
        ("GIT_COMMITTER_EMAIL", Some(profile.git_email.clone().into())),
    ];
    let token = profile.token_for_vendor(model_line).map(|allowed| (allowed.env.as_str(), token.map(Into::into)));

    let reporting = if placement.own { own_job.reporting } else { profile.reporting };
    let introduction = introduction(&tick.persona, profile, workspace);
    let role = if placement.own {
        TickRole::Own
    } else if tick.persona == name {
        TickRole::OwnOnOtherCli
    } else {
        TickRole::Guest
    };
    let mut job = TickJob {
        persona: PersonaId::new(&tick.persona).ok()?,
        role,
        time_limit: profile.tick_limit.min(own_job.time_limit),
        // A `command` has no prompt that could take the brief.
        reporting: ReportingSettings { brief: false, ..reporting },
        env: variables.into_iter().chain(token).filter_map(|(key, value)| Some((key.to_owned(), value?))).collect(),
        ..own_job.clone()
    };

    let is_members_harness =
        config.catalogue.members.iter().any(|member| member.name == name && member.harnesses[0] == tick.harness);
    let preset = if is_members_harness { config.presets.get(name) } else { None };
    let harness = match preset {
        Some(preset) if preset.is_from_command && placement.own => return Some((job, introduction)),
        Some(preset) => preset.harness,
        None if is_members_harness => return Some((job, introduction)),
        None => Harness::from_name(&tick.harness)?,
    };

    // When a persona's tick runs in another persona's wrapper, it gets the lower of the two personas' levels.
    let permissions = profile.permissions.min(config.profiles.get(name)?.permissions);
    let mut extra_args = preset.map(|preset| preset.extra_args.clone()).unwrap_or_default();
    extra_args.extend(preset::extra_directory_argument(harness, &workspace.dir, permissions));

    // The default prompt depends on the permissions, because for some CLIs it must tell the model not to run shell
    // commands.
    let default_prompt = preset::default_prompt_for(
        harness,
        &PresetOptions { permissions, extra_args: &extra_args, ..PresetOptions::default() },
    );
    let brief_hint = if reporting.brief { "A copy of your brief" } else { "First read your brief" };
    let task = match profile.prompt.as_deref() {
        Some(prompt) if prompt != preset::default_prompt(harness) => prompt,
        _ => default_prompt,
    };
    let extra_argv = [&[String::new()], &extra_args[..]].concat();
    let has_permissions = permissions != Permissions::Default || !harness.is_read_only(&extra_argv);
    // Without `brief`, the model needs a tool to read its brief.
    job.is_default_report = task == REPORT_PROMPT && reporting.brief && !has_permissions;
    let prompt = if job.is_default_report {
        format!("{task}\n\nYou are {}.\n{}", tick.persona, rules_section(profile))
    } else {
        format!("{task}\n\n{brief_hint}: {}\n{introduction}", workspace.brief_file().display())
    };

    let preset_model = preset.and_then(|preset| preset.model.as_ref());
    let invocation = PresetOptions {
        program: preset.and_then(|preset| preset.program.as_deref()),
        model: model.or(preset_model).map(String::as_str),
        prompt: Some(&prompt),
        permissions,
        extra_args: &extra_args,
    };
    // If the CLI does not support the `edit` permission level, fall back to its default permissions. Never widen
    // them to `full`.
    let without_permissions = PresetOptions { permissions: Permissions::Default, ..invocation };
    job.argv = harness.argv(&invocation).or_else(|_| harness.argv(&without_permissions)).ok()?;
    job.harness = Some(harness);
    job.is_preset = true;
    job.reporting = reporting;
    if !is_members_harness {
        job.version_probe = Some(harness.probe(None));
    }
    Some((job, introduction))
}

/// The persona's name, rules and memory directory, for the end of the prompt and the top of the brief.
fn introduction(persona: &str, profile: &PersonaProfile, workspace: &TickWorkspace) -> String {
    format!(
        "You are {persona}. Your memory is the directory {}. Text files there are kept for your next tick, which another \
         vendor's model may run (at most {MAX_FILES} files and {} KiB; no secrets).\n{}",
        workspace.memory_dir().display(),
        MAX_TOTAL_BYTES / 1024,
        rules_section(profile)
    )
}

fn rules_section(profile: &PersonaProfile) -> String {
    profile.rules.as_ref().map(|rules| format!("\nYour rules:\n{}\n", rules.trim_end())).unwrap_or_default()
}
