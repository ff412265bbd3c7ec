//! `zeta-bft quorum`

mod text;

pub(crate) use text::detail_lines;

use super::ask::{Remote, Silence, block_on, inspect_client, json_line, print, print_if_open, query};
use super::history::action::load_step_names;
use super::names::{self, NameResolver};
use super::overview::{ask_warden_or_local_agent, exit_code, unverified_overview};
use super::status::problems::warden_outage;
use super::terminal::Terminal;
use std::path::PathBuf;
use std::process::ExitCode;
use zeta_bft_cli::error::Failure;
use zeta_bft_core::protocol::evidence::Reason;
use zeta_bft_core::wire::MAX_ATTESTATIONS;
use zeta_bft_host::paths::Paths;
use zeta_bft_net::grpc::client::JitteredBackoff;
use zeta_bft_net::grpc::tls::KeyHolder;
use zeta_bft_net::v1::{QuorumRequest, SubjectView};
use zeta_bft_status::overview::NodeOverview;

/// Show the health of every subject, each agent's verdict, and how many votes can be lost.
///
/// Asks the warden. If the warden does not answer, shows one agent's view, marked unverified.
///
/// Exit code: 0 healthy, 1 degraded, 2 lost, 3 the warden could not be asked.
#[derive(Debug, clap::Args)]
pub struct Args {
    /// Show only this subject. Status and exit code cover the node, without k3s warnings.
    subject: Option<String>,
    /// Print JSON, one line per view.
    #[arg(long)]
    json: bool,
    /// Print again after every change.
    #[arg(long)]
    watch: bool,
    /// Ask the agent at this address over mutual TLS instead of the local warden.
    #[arg(long, value_name = "HOST:PORT", requires = "identity")]
    connect: Option<String>,
    /// The client identity: a directory made by `zeta-bft certify --inspector`.
    #[arg(long, value_name = "DIR", requires = "connect")]
    identity: Option<PathBuf>,
}

/// The source of the view: this node, or a remote agent.
#[derive(Debug)]
enum ViewSource<'a> {
    Local(&'a Paths),
    Remote(Remote),
}

/// Runs `zeta-bft quorum`. Exits with 3 if the subject is unknown or the warden could not be asked, even if an agent
/// answered instead.
pub fn run(paths: &Paths, args: Args) -> Result<ExitCode, Failure> {
    let subject = match &args.subject {
        Some(typed) if args.connect.is_none() => Some(names::resolve_subject(paths, typed, 3)?),
        _ => None,
    };
    let mut request = QuorumRequest { subject, ..QuorumRequest::default() };

    block_on(async {
        let source = match (&args.connect, &args.identity) {
            (Some(address), Some(directory)) => ViewSource::Remote(Remote::new(address, directory).await?),
            _ => ViewSource::Local(paths),
        };
        if let (ViewSource::Remote(_), Some(typed)) = (&source, &args.subject) {
            let (overview, _) = ask_source(&source, &request).await?;
            request.subject = Some(NameResolver::for_remote_subjects(&overview.view).resolve(typed, 3)?);
        }

        if args.watch {
            return watch(&source, &args, request).await;
        }
        let (overview, agent) = ask_source(&source, &request).await?;
        let code = exit_code(&overview.view);
        print(&render_overview(&source, overview, agent, args.json).await?)?;
        Ok(ExitCode::from(code))
    })
}

/// Formats `overview` as text or JSON. `agent` is the agent that answered instead of the warden, if any.
async fn render_overview(
    source: &ViewSource<'_>,
    mut overview: NodeOverview,
    agent: Option<KeyHolder>,
    json: bool,
) -> Result<String, Failure> {
    let paths = if let ViewSource::Local(paths) = source { Some(*paths) } else { None };
    let staffing = paths.and_then(super::posts::read_staffing);
    if json {
        let mut json = to_json(&overview)?;
        if let Some(staffing) = staffing {
            json["posts"] = serde_json::to_value(staffing)?;
        }
        return json_line(&json);
    }

    if let Some(paths) = paths
        && let Some(agent) = agent
    {
        let outage = warden_outage(paths, zeta_bft_config::load(paths).err().as_ref()).await;
        return Ok(text::render_without_warden(&overview.view, &agent, &outage, Terminal::stdout()));
    }

    if let Some(paths) = paths {
        load_step_names(paths).rename_last_repairs(&mut overview.view);
    }
    Ok(text::render(&overview, staffing.map(|staffing| staffing.to_string()).as_deref(), Terminal::stdout()))
}

fn to_json(overview: &NodeOverview) -> Result<serde_json::Value, Failure> {
    let view = &overview.view;
    let mut json = serde_json::to_value(view)?;
    let subjects = view.subjects.iter().take(MAX_ATTESTATIONS);
    json["subjects"] = subjects.map(subject_json).collect::<Result<_, _>>()?;
    json["starting"] = overview.is_starting().into();
    if overview.has_only_warnings() {
        json["only_warnings"] = true.into();
    }
    Ok(json)
}

/// A subject of `view` as JSON, with its health.
pub(super) fn subject_json(subject: &SubjectView) -> Result<serde_json::Value, Failure> {
    let found = subject.assessment();
    let mut json = serde_json::to_value(subject)?;
    json["health"] = found.health.as_str().into();
    json["health_reason"] = found.reason.map(Reason::as_str).into();
    Ok(json)
}

/// Asks `source` for the committee's status. Also returns the agent that answered, unless the warden did.
async fn ask_source(
    source: &ViewSource<'_>,
    request: &QuorumRequest,
) -> Result<(NodeOverview, Option<KeyHolder>), Failure> {
    match source {
        ViewSource::Local(paths) => ask_warden_or_local_agent(paths, request).await,
        ViewSource::Remote(remote) => {
            let asked = remote.query(async |channel| inspect_client(channel).quorum(request.clone()).await);
            let (view, agent) = asked.await.map_err(Silence::into_failure)?;
            Ok((unverified_overview(&agent, view), Some(agent)))
        }
    }
}

/// Prints every new view until interrupted or the pipe closes. Reconnects if the daemon goes away.
async fn watch(source: &ViewSource<'_>, args: &Args, request: QuorumRequest) -> Result<ExitCode, Failure> {
    let clear_screen = if args.json { "" } else { Terminal::stdout().clear_screen_sequence() };
    let mut backoff = JitteredBackoff::new();
    let mut shown = false;
    let refresh = async |overview, agent| {
        print_if_open(&(clear_screen.to_owned() + &render_overview(source, overview, agent, args.json).await?))
    };

    loop {
        let watch_request = request.clone();
        let is_local = matches!(source, ViewSource::Local(_));
        let question = async |channel| {
            let request = if is_local { NodeOverview::grpc_request(watch_request) } else { watch_request };
            inspect_client(channel).watch(request).await
        };
        let stream = match source {
            ViewSource::Local(paths) => query(&paths.inspect_socket(), question).await.map(|views| (views, None)),
            ViewSource::Remote(remote) => remote.query(question).await.map(|(views, agent)| (views, Some(agent))),
        };

        match stream {
            Ok((mut views, agent)) => {
                while let Ok(Some(view)) = views.message().await {
                    let overview = match &agent {
                        Some(agent) => unverified_overview(agent, view),
                        None => NodeOverview::decode(view),
                    };
                    backoff.reset();
                    shown = true;
                    if !refresh(overview, agent.clone()).await? {
                        return Ok(ExitCode::SUCCESS);
                    }
                }
            }
            Err(silence) if silence.is_refusal() => return Err(silence.into_failure()),
            Err(_) => match ask_source(source, &request).await {
                Ok((overview, agent)) => {
                    if !refresh(overview, agent).await? {
                        return Ok(ExitCode::SUCCESS);
                    }
                }
                Err(failure) if !shown => return Err(failure),
                Err(failure) => complain!("{failure}"),
            },
        }

        tokio::time::sleep(backoff.next_delay()).await;
    }
}

#[cfg(test)]
mod tests;
