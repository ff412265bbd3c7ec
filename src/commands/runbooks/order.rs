//! Sends the operator's order to run or undo a runbook, and waits for its receipt.

use super::{OrderAction, WardenSnapshot};
use crate::commands::ask::{
    Silence, ask_history, ask_view, call_warden_as_operator, print, read_all, replace_controls, with_timeout,
};
use crate::commands::names::NameResolver;
use crate::commands::terminal::Terminal;
use std::time::Duration;
use zeta_bft_cli::error::Failure;
use zeta_bft_core::protocol::runbook::{Runbook, to_json};
use zeta_bft_core::protocol::statement::ActionOutcome;
use zeta_bft_host::clock;
use zeta_bft_host::paths::{Paths, ServiceManager};
use zeta_bft_host::trusted_command::arguments_to_check;
use zeta_bft_net::grpc::client::sudo_uid;
use zeta_bft_net::runbook_v1::OrderRequest;
use zeta_bft_net::runbook_v1::runbook_service_client::RunbookServiceClient;
use zeta_bft_runbooks::command;
use zeta_bft_runbooks::settings::{CHECK_LIMIT, RunbookSettings};
use zeta_bft_settings::duration::human_duration;
use zeta_bft_settings::platform::current_platform;
use zeta_bft_status::runbooks::record::{RunbookEventKind, RunbookRecord};

const POLL_INTERVAL: Duration = Duration::from_millis(300);
/// The extra time to wait for an order's receipt, beyond twice the runbook's own time limit. It covers the wait for a
/// repair slot, the precondition check and a restart.
const EXTRA_WAIT: Duration = Duration::from_secs(300);
/// While waiting for the receipt, give up if the warden is unreachable for this long.
const MAX_SILENCE: Duration = Duration::from_secs(15);

#[derive(Debug, clap::Args)]
pub(super) struct Args {
    /// The runbook, as `zeta-bft runbooks` lists it.
    name: String,
    /// Show the commands and check the order, but change nothing.
    #[arg(long)]
    dry_run: bool,
    /// The reason, recorded in the journal.
    #[arg(long, default_value = "no reason given")]
    reason: String,
}

/// Orders the warden to run or undo the runbook that `args` names, and reports the outcome.
pub(super) async fn run_order(node: &WardenSnapshot<'_>, args: &Args, action: OrderAction) -> Result<(), Failure> {
    let settings = zeta_bft_config::load(node.paths).map_err(crate::commands::config_failure)?;
    let loaded = node.status.runbooks.iter().map(|entry| &entry.runbook);
    let known: Vec<_> = loaded.chain(settings.runbooks.iter().map(|entry| &entry.runbook)).collect();
    if known.is_empty() {
        return Err(Failure::new("no runbooks are configured").hint(format!(
            "add {}",
            current_platform().setting_name("a [runbooks.NAME] table to node.toml", "runbooks.NAME")
        )));
    }

    let name = NameResolver::for_runbooks(known.iter().map(|runbook| runbook.name.as_str())).resolve(&args.name, 1)?;
    let is_applied = settings.policy.digest.to_string() == node.status.policy;
    let Some(configured) = settings.runbooks.iter().find(|entry| is_applied && entry.runbook.name == name) else {
        return Err(Failure::new("the configuration has changed since the warden started").hint("run `zeta-bft apply`"));
    };

    let undo = action == OrderAction::Undo;
    let request =
        OrderRequest { runbook: name, undo, dry_run: args.dry_run, reason: args.reason.clone(), sudo_uid: sudo_uid() };
    if args.dry_run {
        return dry_run(node.paths, configured, request).await;
    }
    let after = submit_order(node.paths, request).await?;
    report_outcome(&configured.runbook, &wait_for_receipt(node, &configured.runbook, after).await?)
}

/// Sends the order to the warden. Returns a journal position that precedes all of the order's receipts.
async fn submit_order(paths: &Paths, request: OrderRequest) -> Result<u64, Failure> {
    let sent = call_warden_as_operator(paths, async |channel| RunbookServiceClient::new(channel).order(request).await);
    sent.await.map(|response| response.after).map_err(|silence| silence.into_failure().code(1))
}

/// Prints the runbook's commands, and fails if the operator's order would not run now.
async fn dry_run(paths: &Paths, configured: &RunbookSettings, request: OrderRequest) -> Result<(), Failure> {
    let Runbook { name, subject, description, undo, .. } = &configured.runbook;
    let terminal = Terminal::stdout();
    let field = |label, text: &str| print(&terminal.field_line(label, &replace_controls(text)));
    print(&terminal.wrap_lines(&format!("{name} ({subject}): {description}\n")))?;

    let mut precondition = Ok(true);
    if !request.undo {
        field("Check", &to_json(&configured.check))?;
        let checked = check_precondition(paths, configured).await;
        precondition = checked.as_ref().map(|exit| exit.code == 0).map_err(String::clone);
        let result = match &precondition {
            Ok(holds) => holds.to_string(),
            Err(why) => format!("unknown: {why}"),
        };
        field("Result", &result)?;
        if let Some(reason) = checked.iter().flat_map(|exit| exit.output.lines()).next_back() {
            field("Reason", &zeta_bft_untrusted::safe_line(reason))?;
        }
        field("Run", &to_json(&configured.run))?;
    }

    field("Undo", &if undo.is_empty() { "none".to_owned() } else { to_json(undo) })?;
    if configured.restart {
        field("Then", &format!("{subject} is restarted"))?;
    }

    submit_order(paths, request).await?;
    match precondition {
        Ok(true) => print("dry run: the order would be accepted; nothing was changed\n"),
        Ok(false) => Err(Failure::new(format!("runbook {name} would not run: its precondition is false"))),
        Err(_) => Err(Failure::new(format!("the precondition of runbook {name} could not be checked"))),
    }
}

/// Runs the runbook's precondition in this process, for a dry run. The agents may have no result to reuse, because they
/// check a non-preventive runbook's precondition only during a fault.
async fn check_precondition(paths: &Paths, configured: &RunbookSettings) -> Result<command::CommandExit, String> {
    let on_node = ServiceManager::for_paths(paths) == ServiceManager::Systemd;
    if on_node && !rustix::process::geteuid().is_root() {
        return Err("run this command as root".to_owned());
    }

    let unit = if on_node { configured.persona_unit.as_deref() } else { None };
    let trusted = on_node.then_some(arguments_to_check(&configured.check));
    match command::run_with_unit_path(unit, &configured.check, trusted, CHECK_LIMIT).await {
        Ok(exit) if matches!(exit.code, 0 | 1) => Ok(exit),
        Ok(exit) => Err(zeta_bft_untrusted::safe_line(&exit.to_string())),
        Err(error) => Err(zeta_bft_untrusted::safe_line(&error.to_string())),
    }
}

/// Polls the warden until the order's receipt appears after the journal position `after`.
async fn wait_for_receipt(node: &WardenSnapshot<'_>, runbook: &Runbook, after: u64) -> Result<RunbookRecord, Failure> {
    let unknown = |why: &str| {
        Failure::new(format!("the order's result is unknown: {why}"))
            .hint(format!("`zeta-bft history {}` shows whether it ran", runbook.subject))
    };

    let deadline = clock::now() + runbook.limit * 2 + EXTRA_WAIT;
    let mut heard_at = clock::now();
    while clock::now() < deadline {
        match with_timeout(MAX_SILENCE, find_receipt(node.paths, runbook, after)).await {
            Ok((_, Some(record))) => return Ok(record),
            Ok((warden, None)) if warden != node.view.warden_instance => return Err(unknown("the warden restarted")),
            Ok(_) => heard_at = clock::now(),
            Err(silence) if clock::now() >= heard_at + MAX_SILENCE => return Err(unknown(&silence.to_string()).code(3)),
            Err(_) => {}
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    Err(unknown("no receipt came in time"))
}

/// Looks for the receipt that ends the operator's order for `runbook`, among the journal records after `after`. Also
/// returns the warden's instance ID, so that the caller can tell whether the warden has restarted.
async fn find_receipt(
    paths: &Paths,
    runbook: &Runbook,
    after: u64,
) -> Result<(String, Option<RunbookRecord>), Silence> {
    let warden = ask_view(paths).await?.warden_instance;
    let entries = read_all(ask_history(paths, Some(runbook.subject.as_str())).await?).await?;
    let ends_order = |record: &RunbookRecord| {
        // An order is an operator's request to run or undo a runbook. Ignore actions that began before this one was
        // accepted (journal position `after`), because they belong to an earlier order.
        let is_later = record.receipt.intent.is_none_or(|intent| intent > after);
        is_later && record.operator.is_some() && record.name.as_ref() == Some(&runbook.name)
    };
    Ok((
        warden,
        entries.iter().filter(|entry| entry.seq > after).filter_map(RunbookRecord::from_history_entry).find(ends_order),
    ))
}

/// Prints the order's outcome and what happens next. Fails unless its command succeeded.
fn report_outcome(runbook: &Runbook, record: &RunbookRecord) -> Result<(), Failure> {
    let Runbook { name, subject, .. } = runbook;
    let line = replace_controls(&record.line());
    let next = match (record.receipt.outcome, record.event) {
        (Some(ActionOutcome::Ok), RunbookEventKind::Undo) => {
            format!("It will not start by itself until you run `zeta-bft runbooks run {name}`.")
        }
        (Some(ActionOutcome::Ok), _) => {
            let otherwise = if runbook.undo.is_empty() { "you are paged" } else { "it is undone" };
            format!(
                "It is kept once {subject} has been healthy for {}; otherwise {otherwise}.",
                human_duration(runbook.verify)
            )
        }
        (Some(ActionOutcome::Aborted), _) => return Err(Failure::new(line).hint("nothing was changed")),
        _ => return Err(Failure::new(line).hint(format!("`zeta-bft explain {subject}` shows what follows"))),
    };
    print(&Terminal::stdout().wrap_lines(&format!("{line}\n{next}\n")))
}
