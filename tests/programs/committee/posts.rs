//! Tests guard posts, the services that schedule the personas' ticks, under `zeta-bft up`. Shell scripts replace the
//! vendors' CLIs.

mod exclusion;
mod failover;
mod operator;
mod sizes;

use serde_json::Value;
use testkit::committee::{Config, Node, PATIENCE, PERSONAS, TestDir, tick};

const POSTS: &str = "[posts]\n[posts.failover]\nretry = '1s'\nretry_max = '2s'\nmin_stay = '1s'\n\
                     [personas.otto.preferences]\nmodel_lines = ['anthropic', 'openai']\n";

/// The tick script. Each tick takes a lock per persona to detect overlapping ticks, writes a log line, and appends its
/// instance ID to the persona's memory.
///
/// Files in the test's directory change the behaviour (`LINE` is a vendor, such as `openai`):
/// * `down-LINE`, `quota-LINE` or `bad-PERSONA-LINE`: the tick fails.
/// * `big-PERSONA`: the tick writes too much to the memory.
/// * `slow-PERSONA`: the tick waits after writing the memory.
const SCRIPT: &str = r#"
me=$ZETA_BFT_PERSONA line=$ZETA_BFT_MODEL_LINE
exec 9>"lock-$me"; flock -n 9 || echo "$me" >>overlaps
log() { echo "$me $line $ZETA_BFT_INSTANCE $1 $ZETA_BFT_POST $(date +%s%3N)" >>ticks; }
if [ -e "down-$line" ]; then log down; echo 'Error: 503 Service Unavailable' >&2; exit 1; fi
if [ -e "quota-$line" ]; then log quota; echo 'Claude AI usage limit reached|'$(($(date +%s) + 80000)); exit 1; fi
if [ -e "big-$me" ]; then yes note | head -c 70000 >"$ZETA_BFT_MEMORY/big"; fi
if [ -e "bad-$me-$line" ]; then log bad; echo 'cannot parse the prompt' >&2; exit 1; fi
env >"env.$me" && mv "env.$me" "env-$me-$line"
if grep -q 'Your incident' "$ZETA_BFT_BRIEF"; then
  cp "$ZETA_BFT_BRIEF" "incident-$me"; printf 'The prompt is \033[31mwrong.\n' >"$ZETA_BFT_DIAGNOSIS"
fi
echo "$ZETA_BFT_INSTANCE" >>"$ZETA_BFT_MEMORY/seen"
log ok
while [ -e "slow-$me" ]; do sleep 0.1; done
echo "output of $me"
"#;

#[derive(Clone, Debug)]
struct Tick {
    line: String,
    instance: String,
    result: String,
    post: String,
    at_ms: u64,
}

fn config(directory: &TestDir, tables: &str) -> Config {
    let options = format!("{}working_dir = '{}'\n", tick(SCRIPT, "700ms"), directory.path().display());
    Config::default().all_personas(&options).paging(&directory.file("pages")).with(POSTS).with(tables)
}

fn start(tables: &str) -> Node {
    let directory = TestDir::new();
    let config = config(&directory, tables);
    let node = directory.up(&config, &["--drill"]);
    for (persona, line) in PERSONAS {
        await_tick(&node, persona, line);
    }
    node
}

fn set(node: &Node, flag: &str) {
    std::fs::write(node.file(flag), "").unwrap();
}

fn clear(node: &Node, flag: &str) {
    std::fs::remove_file(node.file(flag)).unwrap();
}

fn read(node: &Node, file: &str) -> String {
    std::fs::read_to_string(node.file(file)).unwrap_or_default()
}

fn ticks(node: &Node, persona: &str) -> Vec<Tick> {
    let parse = |text: &str| match text.split(' ').collect::<Vec<_>>()[..] {
        [name, line, instance, result, post, at] if name == persona => Some(Tick {
            line: line.into(),
            instance: instance.into(),
            result: result.into(),
            post: post.into(),
            at_ms: at.parse().unwrap(),
        }),
        _ => None,
    };
    read(node, "ticks").lines().filter_map(parse).collect()
}

/// Waits for a new successful tick of `persona` on the vendor `line`, such as `openai`.
fn await_tick(node: &Node, persona: &str, line: &str) -> Tick {
    let before = ticks(node, persona).len();
    let find = || ticks(node, persona).into_iter().skip(before).find(|tick| tick.line == line && tick.result == "ok");
    node.wait_until(PATIENCE, &format!("{persona} ticks on {line}"), || find().is_some());
    find().unwrap()
}

/// Creates the file `slow-PERSONA`, waits until a tick of `persona` is blocked by that file, and returns the tick.
fn await_long_tick(node: &Node, persona: &str) -> Tick {
    set(node, &format!("slow-{persona}"));
    let mut seen = (String::new(), zeta_bft_host::clock::now());
    node.wait_until(PATIENCE, &format!("{persona} is in a long tick"), || {
        let last = ticks(node, persona).pop().unwrap();
        let now = zeta_bft_host::clock::now();
        if !is_running(node, persona) || last.instance != seen.0 {
            seen = (last.instance, now);
        }
        now.saturating_since(seen.1).as_millis() > 500
    });
    ticks(node, persona).pop().unwrap()
}

/// Whether any process from a tick of `persona` is still running.
fn is_running(node: &Node, persona: &str) -> bool {
    let variable = format!("\0ZETA_BFT_PERSONA={persona}\0");
    let is_tick =
        |pid: &u32| std::fs::read_to_string(format!("/proc/{pid}/environ")).is_ok_and(|env| env.contains(&variable));
    testkit::committee::processes_naming(node.path()).iter().any(is_tick)
}

fn board(node: &Node) -> Value {
    serde_json::from_slice(&node.run(&["posts", "--json"]).stdout).unwrap_or_default()
}

fn await_row(node: &Node, persona: &str, field: &str, value: &str) {
    node.wait_until(PATIENCE, &format!("`posts` shows {persona} with {field} = {value}"), || {
        board(node)["posts"]
            .as_array()
            .into_iter()
            .flatten()
            .any(|row| row["persona"] == persona && row[field] == value)
    });
}

fn memory_versions(node: &Node, persona: &str) -> Vec<Value> {
    serde_json::from_str(&node.ask(&["posts", "memory", persona, "--json"])).unwrap()
}

/// Asserts that no persona ran twice at once, and that each good tick of `persona` was saved to its memory.
fn assert_exclusive_and_remembered(node: &Node, persona: &str) {
    let written: Vec<_> = ticks(node, persona).into_iter().filter(|tick| tick.result == "ok").collect();
    node.wait_until(PATIENCE, &format!("the memory of {persona} has all its ticks"), || {
        let Some(latest) = memory_versions(node, persona).pop() else { return false };
        let memory = node.ask(&["posts", "memory", persona, "--show", &latest["number"].to_string()]);
        written.iter().all(|tick| memory.contains(&tick.instance))
    });
    assert_eq!(read(node, "overlaps"), "");
}
