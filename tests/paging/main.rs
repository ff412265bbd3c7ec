//! Paging under `up`: Debian's Alertmanager, a webhook and a command, all on loopback. tests/system has the path through systemd.

mod alertmanager;
mod delivery;
#[allow(dead_code, reason = "Alertmanager is unpacked, not installed")]
#[path = "../fit/mod.rs"]
mod fit;
#[allow(dead_code, reason = "these nodes are in no fleet")]
#[path = "../fleet/node.rs"]
mod node;
mod webhook;

use libtest_mimic::{Arguments, Completion, Trial};
use node::Node;
use std::process::ExitCode;

/// A running node whose `[page]` has the command that writes the file `pages`, and `keys`. otto fails with the text of the file `error`.
fn start(keys: &str) -> Node {
    let mut node = Node::new("a", keys);
    let script = format!("test ! -s {0} && exec date; cat {0} >&2; exit 1", node.file("error").display());
    let otto = format!("['/bin/sh', '-c', '{script}']\ntick_interval = '500ms'\nblocked_retry_max = '1s'");
    std::fs::write(node.paths.node_toml(), node.read("etc/node.toml").replacen("[\"/bin/date\"]", &otto, 1)).unwrap();
    node.start_committee();
    node
}

const QUOTA: &str = "Error: usage limit reached";
const LOGIN: &str = "Error: Invalid API key. Please run /login";

fn write(node: &Node, file: &str, text: &str) {
    let new = node.file("new");
    std::fs::write(&new, text).unwrap();
    std::fs::rename(new, node.file(file)).unwrap();
}

fn main() -> ExitCode {
    macro_rules! trials {
        ($($name:ident,)*) => { vec![$(Trial::test(stringify!($name), || { delivery::$name(); Ok(()) })),*] };
    }
    let mut trials = trials![
        an_undelivered_page_survives_restarts_and_reaches_only_the_destination_that_missed_it,
        a_damaged_and_unwritable_spool_stops_no_page_and_the_command_can_take_resolved_notices,
        test_page_reports_each_destination_and_no_secret_is_shown,
    ];
    let name = "alertmanager_gets_each_reason_keeps_it_firing_and_sees_it_resolved";
    trials.push(Trial::ignorable_test(name, || match alertmanager::command() {
        Ok(command) => {
            alertmanager::gets_each_reason_keeps_it_firing_and_sees_it_resolved(command);
            Ok(Completion::Completed)
        }
        Err(unfit) => unfit.outcome(),
    }));
    let mut args = Arguments::from_args();
    // They mostly wait.
    args.test_threads.get_or_insert(4);
    libtest_mimic::run(&args, trials).exit_code()
}
