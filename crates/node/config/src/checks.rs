//! Turns the merged files into settings: fills in defaults, resolves names, and checks ranges and rules.

mod limits;
mod personas;
mod posts;
mod probes;
mod subjects;

use self::personas::read_members;
use super::fragments::ModeWord;
use super::node_watch::NodeWarningSettings;
use super::settings::Settings;
use super::users;
use super::{ConfigError, k3s, tcp, timing};
use crate::Inputs;
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use zeta_bft_core::protocol::policy::{Mode, Policy, SubjectKind, SubjectPolicy, Timing};
use zeta_bft_core::protocol::roster::check_counts;
use zeta_bft_core::protocol::types::{ClusterId, NameError, NodeId, PersonaId, SubjectName};
use zeta_bft_diagnosis::settings::DiagnosisSettings;
use zeta_bft_harness::question::runs_without_tools;
use zeta_bft_harness::settings::PersonaSettings;
use zeta_bft_host::paths::{Paths, ServiceManager};
use zeta_bft_host::users::Users;
use zeta_bft_k3s::settings::config::K3sConfig;
use zeta_bft_paging::settings::{PageSettings, parse_digest_time};
use zeta_bft_runbooks::settings::{K3sSubject, NodeRunbooks, read_runbooks};
use zeta_bft_settings::duration::ConfigDuration;
use zeta_bft_settings::merged::{Located, duration_in_range};

/// Checks the merged configuration files and builds the settings from them. Stops at the first error.
pub(super) fn build_settings(inputs: &Inputs, paths: &Paths, users: &Users) -> Result<Settings, ConfigError> {
    let cluster = required_name(inputs, "cluster", inputs.last_value(|file| file.cluster.as_ref()), ClusterId::new)?;
    let node = required_name(inputs, "node", inputs.last_value(|file| file.node.as_ref()), NodeId::new)?;
    let mode = match inputs.last_value(|file| file.mode.as_ref()).map(|at| *at.value) {
        Some(ModeWord::Act) => Mode::Act,
        Some(ModeWord::Observe) => Mode::Observe,
        None => return Err(inputs.error("`mode` is missing: write mode = \"observe\" or mode = \"act\"")),
    };
    let on_systemd = ServiceManager::for_paths(paths) == ServiceManager::Systemd;
    let allows_shared_uid = inputs.last_value(|file| file.allow_shared_uid.as_ref()).is_some_and(|at| *at.value);
    let users = on_systemd.then_some(users);

    limits::check_table_counts(inputs)?;
    let mut personas = read_members(inputs, paths)?;
    let (f, q) = read_f_and_q(inputs, &personas)?;
    let mut timing = timing::from_inputs(inputs)?;
    if let Some(longest) = personas.values().map(|persona| persona.tick_limit).max() {
        timing.tick_limit = longest;
    }

    let mut subjects = subjects::from_inputs(inputs, paths, users, &personas)?;
    let mut posts = posts::from_inputs(inputs, users, &node, &mut personas, &mut subjects)?;
    if let Some(users) = users
        && !allows_shared_uid
    {
        users::check_separate_users(inputs, &subjects, users)?;
    }

    let probes = probes::from_inputs(inputs, &subjects, &timing)?;
    let status_page = super::status_page::from_inputs(inputs)?;
    let node_per_day = match inputs.last_value(|file| file.policy.node_per_day.as_ref()) {
        Some(at) if *at.value == 0 => return at.refuse("node_per_day must be at least 1"),
        written => written.map(|at| *at.value),
    };
    let page = page_settings(inputs)?;
    let has_default_interval = timing.page_interval == Timing::default().page_interval;
    let slow_reminders = inputs.get(|file| &file.policy.slow_reminders).map_or(has_default_interval, |at| *at.value);
    let diagnosis = diagnosis_settings(inputs, &personas)?;
    if let Some(posts) = &mut posts {
        posts.plan.ticks_diagnose = diagnosis.is_none();
    }

    let k3s = k3s_configs(inputs, &subjects)?;
    let pods = k3s::pod_settings(inputs, k3s.keys())?;
    let guarded = Vec::from_iter(k3s.iter().map(|(subject, config)| K3sSubject {
        subject,
        unit: &subjects[subject].unit,
        data_dir: config.data(),
        pod_namespaces: &pods[subject].namespaces,
    }));
    // Under `up`, no root service can run the built-in runbooks.
    let default_subject = if paths.dir().is_none() { guarded.first() } else { None };
    let NodeRunbooks { enabled: runbooks, copying: copying_runbooks, recommended: recommended_runbooks } =
        read_runbooks(&inputs.subtable(|file| Some(&file.runbooks)), &subjects, &guarded, default_subject)?;

    let mut settings = Settings {
        paths: paths.clone(),
        cluster,
        node,
        f,
        q,
        pods,
        k3s,
        tcp: tcp::from_inputs(inputs, &personas)?,
        personas,
        has_fixed_repeats: !slow_reminders,
        policy: Arc::new(Policy {
            digest: super::digest::policy_digest(&subjects, node_per_day, &probes, &runbooks),
            mode,
            subjects,
            node_per_day,
            drill: false,
            timing,
        }),
        probes,
        runbooks,
        copying_runbooks,
        recommended_runbooks,
        page,
        node_watch: NodeWarningSettings::from_inputs(inputs, paths)?,
        diagnosis,
        status_page,
        posts,
        fleet: None,
        warden_metrics: inputs.last_value(|file| file.metrics.warden.as_ref()).map_or(loopback(9464), |at| *at.value),
        isolation: on_systemd && !allows_shared_uid,
    };
    super::limits::mark_unmeasured(&mut settings);
    check_unique_addresses(inputs, &settings)?;
    settings.fleet = super::fleet::from_inputs(inputs, &settings)?;

    let drill = inputs.subtable(|file| Some(&file.policy.drill));
    if drill.get(|drill| &drill.enabled).is_some_and(|at| *at.value) {
        let lift_budgets = drill.get(|drill| &drill.lift_budgets).is_none_or(|at| *at.value);
        let lift_cool_downs = drill.get(|drill| &drill.lift_cool_downs).is_none_or(|at| *at.value);
        settings = settings.into_drill(lift_budgets, lift_cool_downs);
    }

    Ok(settings)
}

const COMMAND_LIMIT: Duration = Duration::from_secs(60);

/// The configured time limit of a command that the warden or the executor runs.
fn command_limit(written: Option<Located<'_, ConfigDuration>>, default: Duration) -> Result<Duration, ConfigError> {
    duration_in_range(written, default, Duration::from_millis(10)..=Duration::from_hours(1))
}

/// Reads `[page]`, and the top-level keys `page_digest` and `page_severities`.
fn page_settings(inputs: &Inputs) -> Result<PageSettings, ConfigError> {
    let digest_time = parse_digest_time(inputs.get(|file| &file.page_digest))?;
    let severities = inputs.get(|file| &file.page_severities).is_none_or(|at| *at.value);

    // Without a destination, pages are still logged and counted.
    let Some(header) = inputs.get(|file| &file.page) else {
        return Ok(PageSettings { has_severities: severities, digest_time, ..PageSettings::default() });
    };
    let table = inputs.subtable(|file| Some(file.page.as_ref()?.get_ref()));
    let page = zeta_bft_paging::settings::from_table(&table, &header.location, severities)?;
    Ok(PageSettings { digest_time, ..page })
}

/// Reads `[diagnosis]`. `None` if no file has that table.
fn diagnosis_settings(
    inputs: &Inputs,
    personas: &BTreeMap<PersonaId, PersonaSettings>,
) -> Result<Option<DiagnosisSettings>, ConfigError> {
    if !inputs.any_file(|file| file.diagnosis.is_some()) {
        return Ok(None);
    }

    let table = inputs.subtable(|file| file.diagnosis.as_ref());
    let members: Vec<_> = personas.keys().cloned().collect();
    let keeps_tools = |name: &PersonaId| personas[name].cli().is_some_and(|cli| !runs_without_tools(cli));
    zeta_bft_diagnosis::settings::from_table(&table, &members, keeps_tools).map(Some)
}

fn loopback(port: u16) -> SocketAddr {
    SocketAddr::from(([127, 0, 0, 1], port))
}

/// Validates the name in the required top-level key `option`, such as `cluster`, with the constructor `make`.
fn required_name<T>(
    inputs: &Inputs,
    option: &str,
    written: Option<Located<'_, String>>,
    make: impl Fn(&str) -> Result<T, NameError>,
) -> Result<T, ConfigError> {
    let Some(Located { value, location: place }) = written else {
        return Err(inputs.error(format!("`{option}` is missing: add {option} = \"NAME\" above the first [table]")));
    };
    make(value).map_err(|error| place.error(error.to_string()).into())
}

/// Reads `f` (faulty vendors to tolerate) and `q` (vendors that must agree), and checks them against the number of
/// vendors.
fn read_f_and_q(inputs: &Inputs, personas: &BTreeMap<PersonaId, PersonaSettings>) -> Result<(u32, u32), ConfigError> {
    let written_f = inputs.last_value(|file| file.f.as_ref());
    let written_q = inputs.last_value(|file| file.q.as_ref());
    let f = written_f.as_ref().map_or(1, |at| *at.value);
    let q = written_q.as_ref().map_or(f.saturating_add(1), |at| *at.value);

    let vendors: BTreeSet<_> = personas.values().map(|persona| &persona.vendor).collect();
    check_counts(u32::try_from(vendors.len()).unwrap_or(u32::MAX), f, q).map_err(|error| {
        use zeta_bft_core::protocol::roster::RosterError::BadThreshold;
        let at = if matches!(error, BadThreshold { .. }) { written_q.or(written_f) } else { written_f };
        inputs.error_at(at.map(|at| at.location).as_ref(), error.to_string())
    })?;
    Ok((f, q))
}

/// Reads the settings of each k3s subject, and rejects k3s-only keys on other subjects.
fn k3s_configs(
    inputs: &Inputs,
    subjects: &BTreeMap<SubjectName, SubjectPolicy>,
) -> Result<BTreeMap<SubjectName, K3sConfig>, ConfigError> {
    let mut all = BTreeMap::new();
    for (name, header) in inputs.keys_with_locations(|file| &file.subjects) {
        let Some((subject, policy)) = subjects.iter().find(|(subject, _)| subject.as_str() == name) else { continue };
        let keys = k3s::subject_keys(inputs, name);
        if policy.kind == SubjectKind::K3s {
            let node = inputs.last_value(|file| file.node.as_ref()).map(|at| at.value.as_str());
            let config =
                zeta_bft_k3s::settings::keys::parse_config(&keys, node, k3s::data_dir(inputs, name)?, &header)?;
            all.insert(subject.clone(), config);
        } else if let Some((option, place)) = zeta_bft_k3s::settings::keys::first_set_key(&keys) {
            return place.refuse(format!("`{option}` belongs to a subject with kind = \"k3s\""));
        }
    }
    Ok(all)
}

/// Rejects two listeners on one address, since the second could not bind.
fn check_unique_addresses(inputs: &Inputs, settings: &Settings) -> Result<(), ConfigError> {
    let mut taken: BTreeMap<SocketAddr, String> = BTreeMap::new();
    let personas = settings.personas.iter().flat_map(|(id, persona)| {
        [(format!("{id}'s agent"), persona.agent_metrics), (format!("{id}'s wrapper"), persona.wrapper_metrics)]
    });
    for (listener, address) in [("the warden".to_owned(), settings.warden_metrics)].into_iter().chain(personas) {
        if address.port() != 0
            && let Some(first) = taken.insert(address, listener.clone())
        {
            return Err(inputs.error(format!(
                "{first} and {listener} both use metrics address {address}: change one of them in [metrics]"
            )));
        }
    }

    for (id, tcp) in &settings.tcp {
        if let Some(first) = taken.get(&tcp.listen) {
            let listen = tcp.listen;
            return Err(inputs.error(format!(
                "[tcp.{id}] listens on {listen}, which is the metrics address of {first}: use another port"
            )));
        }
    }
    Ok(())
}
