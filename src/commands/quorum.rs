//! `zeta-bft quorum`

mod text;

pub use crate::compat::cli::subject_lines; // released path
pub(crate) use text::detail_lines;

use super::ask::{Remote, Silence, block_on, inspector, json_line, print, print_to_reader, query};
use super::history::action::step_names;
use super::names::{self, Names};
use super::overview::{ask_here, exit_code, unverified};
use super::status::problems::no_warden;
use super::terminal::Terminal;
use crate::commands::error::Failure;
use std::path::PathBuf;
use std::process::ExitCode;
use zeta_bft_core::protocol::evidence::Reason;
use zeta_bft_core::wire::MAX_ATTESTATIONS;
use zeta_bft_host::paths::Paths;
use zeta_bft_net::grpc::client::Backoff;
use zeta_bft_net::grpc::older_peers::Responses;
use zeta_bft_net::grpc::tls::Holder;
use zeta_bft_net::v1::{QuorumRequest, QuorumView, SubjectView};
use zeta_bft_status::health;
use zeta_bft_status::overview::Overview;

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
enum Whom<'a> {
    Here(&'a Paths),
    There(Remote),
}

/// Runs `zeta-bft quorum`. Exits with 3 if the subject is unknown or the warden could not be asked, even if an agent
/// answered instead.
pub fn run(paths: &Paths, args: Args) -> Result<ExitCode, Failure> {
    let local = args.subject.as_deref().filter(|_| args.connect.is_none());
    let subject = local.map(|typed| names::subject(paths, typed, 3)).transpose()?;
    let mut request = QuorumRequest { subject, ..QuorumRequest::default() };
    block_on(async {
        let whom = match (&args.connect, &args.identity) {
            (Some(address), Some(directory)) => Whom::There(Remote::new(address, directory).await?),
            _ => Whom::Here(paths),
        };
        if let (Whom::There(_), Some(typed)) = (&whom, &args.subject) {
            request.subject = Some(Names::of_remote(&ask(&whom, &request).await?.0.view).resolve(typed, 3)?);
        }
        if args.watch {
            return watch(&whom, &args, request).await;
        }
        let (overview, agent) = ask(&whom, &request).await?;
        let code = exit_code(&overview.view);
        print(&output(&whom, overview, agent, args.json).await?)?;
        Ok(ExitCode::from(code))
    })
}

/// `agent` is the one that answered instead of the warden, if any.
async fn output(whom: &Whom<'_>, mut overview: Overview, agent: Option<Holder>, json: bool) -> Result<String, Failure> {
    let paths = if let Whom::Here(paths) = whom { Some(*paths) } else { None };
    let staffing = paths.and_then(super::posts::staffing);
    if json {
        let mut json = to_json(&overview)?;
        if let Some(staffing) = staffing {
            json["posts"] = serde_json::to_value(staffing)?;
        }
        return json_line(&json);
    }
    if let Some((paths, agent)) = paths.zip(agent) {
        let outage = no_warden(paths, zeta_bft_config::load(paths).err().as_ref()).await;
        return Ok(text::without_warden(&overview.view, &agent, &outage, Terminal::stdout()));
    }

    if let Some(paths) = paths {
        step_names(paths).rename_last_repairs(&mut overview.view);
    }
    Ok(text::render(&overview, staffing.map(|staffing| staffing.to_string()).as_deref(), Terminal::stdout()))
}

fn to_json(overview: &Overview) -> Result<serde_json::Value, Failure> {
    let view = &overview.view;
    let mut json = serde_json::to_value(view)?;
    let subjects = view.subjects.iter().take(MAX_ATTESTATIONS);
    json["subjects"] = subjects.map(|subject| subject_json(view, subject)).collect::<Result<_, _>>()?;
    json["starting"] = overview.is_starting().into();
    if overview.has_only_warnings() {
        json["only_warnings"] = true.into();
    }
    Ok(json)
}

/// A subject of `view` as JSON, with its health.
pub(super) fn subject_json(view: &QuorumView, subject: &SubjectView) -> Result<serde_json::Value, Failure> {
    let found = health::assess(view, subject);
    let mut json = serde_json::to_value(subject)?;
    json["health"] = found.health.as_str().into();
    json["health_reason"] = found.reason.map(Reason::as_str).into();
    Ok(json)
}

async fn ask(whom: &Whom<'_>, request: &QuorumRequest) -> Result<(Overview, Option<Holder>), Failure> {
    match whom {
        Whom::Here(paths) => ask_here(paths, request).await,
        Whom::There(remote) => {
            let asked = remote.query(async |channel| inspector(channel).quorum(request.clone()).await);
            let (view, agent) = asked.await.map_err(Silence::into_failure)?;
            Ok((unverified(&agent, view), Some(agent)))
        }
    }
}

/// Prints every new view until interrupted or the pipe closes. Reconnects if the daemon goes away.
async fn watch(whom: &Whom<'_>, args: &Args, request: QuorumRequest) -> Result<ExitCode, Failure> {
    let page = if args.json { "" } else { Terminal::stdout().clear_screen() };
    let mut backoff = Backoff::new();
    let mut shown = false;
    let refresh =
        async |overview, agent| print_to_reader(&(page.to_owned() + &output(whom, overview, agent, args.json).await?));

    loop {
        let wish = request.clone();
        let is_here = matches!(whom, Whom::Here(_));
        let question = async |channel| {
            let wish = if is_here { Overview::request(wish) } else { tonic::Request::new(wish) };
            Ok(tonic::Response::new(Responses::new(inspector(channel).watch(wish).await?)))
        };
        let begun = match whom {
            Whom::Here(paths) => query(&paths.inspect_socket(), question).await.map(|views| (views, None)),
            Whom::There(remote) => remote.query(question).await.map(|(views, agent)| (views, Some(agent))),
        };

        match begun {
            Ok((mut views, agent)) => {
                while let Ok(Some(view)) = views.message().await {
                    let overview = match &agent {
                        Some(agent) => unverified(agent, view),
                        None => Overview::decode(view),
                    };
                    backoff.reset();
                    shown = true;
                    if !refresh(overview, agent.clone()).await? {
                        return Ok(ExitCode::SUCCESS);
                    }
                }
            }
            Err(silence) if silence.is_refusal() => return Err(silence.into_failure()),
            Err(_) => match ask(whom, &request).await {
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
