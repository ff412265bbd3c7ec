//! Measures the time from a persona's first failed tick to its next good one. It runs only with `ZETA_BFT_ALL_DAMAGE=1`.
//!
//! The configuration is `init`'s in act mode. The personas also get full permissions, so that they can edit their settings.

use super::{CLIS, Cli, Fault, poll, start};
use std::time::Duration;
use testkit::system::lab::Unavailable;
use testkit::system::node::Node;
use testkit::system::stage::Stage;
use testkit::system::vendors::mock;

crate::cases::tests! {
    a_persona_works_again_within_a_minute_of_its_first_failed_tick,
}

const TARGET: Duration = Duration::from_secs(60);
const PERSONAS: &str = "[personas]
otto = { permissions = 'full' }
vera = { permissions = 'full', model = 'gpt-5' }
lior = { command = ['echo', 'ok'] }
";
/// For each CLI, damage that its error names, and a wrong address. Both CLIs then retry as they do by default.
const EDITS: [[&str; 2]; 2] = [
    [
        "truncate -s 100 .claude.json",
        r#"echo '{"env":{"ANTHROPIC_BASE_URL":"http://127.0.0.1:9","CLAUDE_CODE_MAX_RETRIES":"10"}}' >.claude/settings.json"#,
    ],
    ["printf 'a = 1\\na = 2\\n' >>.codex/config.toml", "sed -i 's/:8999/:9/; /max_retries/d' .codex/config.toml"],
];

fn a_persona_works_again_within_a_minute_of_its_first_failed_tick(stage: &'static Stage) -> Result<(), Unavailable> {
    let node = start(stage, PERSONAS)?;
    for cli in &CLIS {
        cli.sh(&node, "echo 'if [ -e next ]; then mv next last; sh last; fi' >~/work.sh");
    }
    mock::serve(&node, "script");

    // One at a time, so that neither repair waits for the other.
    let slowest = [0, 1].map(|index| slowest_recovery(&node, &CLIS[index], EDITS[index]));
    assert!(slowest.iter().all(|time| *time <= TARGET), "{slowest:?}");
    Ok(())
}

fn slowest_recovery(node: &Node, cli: &Cli, edits: [&str; 2]) -> Duration {
    let releases = [("9.0.0", Fault::Crashes), ("9.0.1", Fault::Refused)].map(|(version, fault)| {
        measure(node, cli, &format!("a bad release ({fault:?})"), || cli.update(node, version, Some(fault)))
    });
    // After a failure the model runs on every tick, until five in a row are good.
    let settings = edits.map(|edit| {
        measure(node, cli, edit, || cli.sh(node, &format!("cat >~/new <<'END'\n{edit}\nEND\nmv ~/new ~/next")))
    });
    releases.into_iter().chain(settings).max().unwrap_or_default()
}

fn measure(node: &Node, cli: &Cli, what: &str, damage: impl FnOnce()) -> Duration {
    let earlier = ticks(node, cli).len();
    damage();

    let mut downtime = None;
    poll(what, || {
        let ticks = ticks(node, cli);
        let mut since_failure = ticks.iter().skip(earlier).skip_while(|(_, is_good)| *is_good);
        let failed = since_failure.next();
        downtime = failed.zip(since_failure.find(|(_, is_good)| *is_good)).map(|(bad, good)| good.0 - bad.0);
        downtime.is_some()
    });
    node.await_state(cli.persona, "healthy");

    let downtime = Duration::from_secs_f64(downtime.unwrap_or_default());
    println!("{}: {downtime:.1?} after {what}", cli.name);
    downtime
}

/// When each tick ended, in seconds, and whether it was good.
fn ticks(node: &Node, cli: &Cli) -> Vec<(f64, bool)> {
    let log = node.ask(&["journalctl", "-o", "short-unix", "-u", &format!("zeta-{}", cli.persona)]);
    let ends = log.lines().filter(|line| line.contains("tick succeeded") || line.contains("tick failed"));
    ends.filter_map(|line| Some((line.split(' ').next()?.parse().ok()?, line.contains("tick succeeded")))).collect()
}
