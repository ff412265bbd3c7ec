//! A booted node with a committee under systemd, and queries against it.

use crate::quorum::Quorum;
use crate::system::lab::{Done, Machine, Unavailable, await_lasting, await_true};
use crate::system::stage::{COUNTED, Stage};
use serde_json::Value;
use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::fs;
use std::ops::Deref;
use std::time::Duration;

use zeta_bft_core::protocol::record::Record;
use zeta_bft_core::protocol::statement::{Codec as _, Receipt, ReceiptKind};
use zeta_bft_core::wire::Proto;

/// The timeout for any wait whose duration is not under test.
pub const PATIENCE: Duration = Duration::from_secs(60);
/// How long to watch for an unwanted repair. The committee would have acted by then.
pub const WATCH: Duration = Duration::from_secs(4);
pub const PERSONAS: [&str; 3] = ["otto", "lior", "vera"];
const JOURNAL: &str = "/var/lib/zeta-bft/warden/warden.journal";

/// A test's additions to the configuration from `init`: a file in `conf.d`, and extra units.
#[derive(Clone, Debug)]
pub struct Config {
    head: String,
    tick_interval: Option<&'static str>,
    tables: String,
    units: BTreeMap<String, String>,
}

impl Config {
    /// A configuration in act mode, with the default repair budgets.
    pub fn acting() -> Self {
        Self { head: "mode = \"act\"\n".into(), tick_interval: None, tables: String::new(), units: BTreeMap::new() }
    }

    pub fn observing() -> Self {
        Self { head: "mode = \"observe\"\n".into(), ..Self::acting() }
    }

    /// A configuration in act mode, with repair budgets and cool-downs disabled.
    pub fn drilling() -> Self {
        Self::acting().with("[policy.drill]\nenabled = true\n")
    }

    /// Sets the personas' tick interval. The default is 2 s.
    pub fn ticking_every(mut self, interval: &'static str) -> Self {
        self.tick_interval = Some(interval);
        self
    }

    /// Lengthens the default tick interval, for a test in which the personas only vote.
    pub fn with_rare_ticks(mut self) -> Self {
        self.tick_interval.get_or_insert("15s");
        self
    }

    pub fn with(mut self, tables: &str) -> Self {
        self.tables.push_str(tables);
        self
    }

    /// Adds a watched service. `unit` is the text of its unit file, to which this appends lines that count its starts.
    /// `subject` is the body of `[subjects.NAME]` in node.toml.
    pub fn service(mut self, name: &str, unit: &str, subject: &str) -> Self {
        let text = format!("[Install]\nWantedBy=multi-user.target\n{unit}\n{COUNTED}");
        self.units.insert(format!("{name}.service"), text);
        self.with(&format!("[subjects.{name}]\nkind = \"unit\"\nunit = \"{name}.service\"\n{subject}\n"))
    }

    pub fn text(&self) -> String {
        let interval = self.tick_interval.unwrap_or("2s");
        let mut text = self.head.clone();
        for persona in PERSONAS {
            let command = "command = [\"/bin/sh\", \"-c\", \"date; sleep 0.2\"]";
            let _ = write!(text, "[personas.{persona}]\n{command}\ntick_interval = \"{interval}\"\n");
        }
        text + &self.tables
    }
}

#[derive(Debug)]
pub struct Node {
    pub machine: Machine<'static>,
}

impl Deref for Node {
    type Target = Machine<'static>;
    fn deref(&self) -> &Self::Target {
        &self.machine
    }
}

/// A unit's properties from `systemctl show`.
#[derive(Clone, Debug)]
pub struct Unit(BTreeMap<String, String>);

impl Unit {
    pub fn get(&self, property: &str) -> &str {
        self.0.get(property).map_or("", String::as_str)
    }

    /// Whether the unit is `active` and has a main process.
    pub fn runs(&self) -> bool {
        self.get("ActiveState") == "active" && self.get("MainPID") != "0"
    }

    pub fn pid(&self) -> &str {
        self.get("MainPID")
    }

    /// The invocation ID, which changes with every start.
    pub fn run(&self) -> &str {
        self.get("InvocationID")
    }
}

impl Node {
    /// Boots a node with this configuration, and waits until three vendors are live.
    pub fn with(stage: &'static Stage, config: &Config) -> Result<Self, Unavailable> {
        Self::set_up(stage.with_committee()?, config)
    }

    /// Like [`Node::with`], on a prepared machine that has not booted yet.
    pub fn set_up(machine: Machine<'static>, config: &Config) -> Result<Self, Unavailable> {
        machine.prepare("/etc/zeta-bft/conf.d/50-test.toml", &config.text())?;
        for (name, text) in &config.units {
            machine.prepare(&format!("/etc/systemd/system/{name}"), text)?;
        }
        machine.boot()?;
        let node = Self { machine };
        node.ask(&["systemctl", "enable", "--now", "zeta-bft.target"]);

        // One command for all units, because each `enable` reloads systemd.
        let units: Vec<_> = config.units.keys().map(String::as_str).collect();
        if !units.is_empty() {
            node.ask(&[&["systemctl", "enable", "--now", "--no-block"], &units[..]].concat());
        }
        node.await_until("a committee of three vendors", || node.quorum().view["vendors_live"] == 3);
        Ok(node)
    }

    /// Like [`Node::with`], but also waits until every subject is healthy.
    pub fn healthy_with(stage: &'static Stage, config: &Config) -> Result<Self, Unavailable> {
        let node = Self::with(stage, config)?;
        for unit in config.units.keys() {
            node.await_until(unit, || node.unit(unit).runs());
        }
        node.await_healthy();
        Ok(node)
    }

    /// Wraps a machine that the test has set up itself.
    pub fn on(machine: Machine<'static>) -> Self {
        Self { machine }
    }

    /// Runs a command in the node that must succeed, and returns its stdout.
    #[track_caller]
    pub fn ask(&self, words: &[&str]) -> String {
        self.exec(words).expect_ok().to_owned()
    }

    /// Runs a shell script as root.
    pub fn sh(&self, lines: &str) -> Done {
        self.exec(&["sh", "-c", lines])
    }

    /// Runs a command as another user.
    pub fn exec_as(&self, user: &str, words: &[&str]) -> Done {
        let uid = format!("--reuid={user}");
        let group = format!("--regid={user}");
        self.exec(&[&["setpriv", &uid, &group, "--clear-groups", "--inh-caps=-all"], words].concat())
    }

    pub fn quorum(&self) -> Quorum {
        let done = self.exec(&["zeta-bft", "quorum", "--json"]);
        Quorum::read(done.code, &done.out)
    }

    /// For each action of the executor, the microseconds from its last state check until systemd accepted the job.
    pub fn windows(&self) -> Vec<u64> {
        let log = self.ask(&["journalctl", "-o", "cat", "-u", "zeta-bft-hand.service"]);
        let window = |line: &str| line.split_once("window_us=")?.1.split_whitespace().next()?.parse().ok();
        log.lines().filter_map(window).collect()
    }

    pub fn state(&self, subject: &str) -> String {
        self.quorum().state(subject).to_owned()
    }

    /// The output of `history --json`, one value per line.
    pub fn history(&self) -> Vec<Value> {
        let text = self.ask(&["zeta-bft", "history", "--json"]);
        text.lines().map(|line| serde_json::from_str(line).expect("a line of JSON")).collect()
    }

    /// Reads all receipts from the journal file, so it works while the warden is down.
    pub fn receipts(&self) -> Vec<Receipt> {
        let bytes = fs::read(self.file(JOURNAL)).expect("a journal");
        let scan = zeta_bft_journal::scan(&bytes);
        assert!(scan.damage.is_none(), "{:?}", scan.damage);
        let records = scan.records.iter().map(|stored| Proto.decode(&stored.encoded).expect("a record"));
        let receipt = |record: Record| match record {
            Record::Receipt(envelope) => Some(Proto.decode(&envelope.payload).expect("a receipt")),
            _ => None,
        };
        records.filter_map(receipt).collect()
    }

    pub fn receipts_of(&self, subject: &str) -> Vec<Receipt> {
        self.receipts().into_iter().filter(|receipt| receipt.subject.as_str() == subject).collect()
    }

    /// The number of repairs started on a subject, counted by their INTENT receipts.
    pub fn intents(&self, subject: &str) -> usize {
        self.receipts_of(subject).iter().filter(|receipt| receipt.kind == ReceiptKind::Intent).count()
    }

    /// Checks that `zeta-bft verify` accepts the exported history and the journal, given only the roster.
    pub fn verify(&self) {
        self.sh("zeta-bft history --json >/tmp/history && cp /var/lib/zeta-bft/warden/warden.journal /tmp/journal")
            .expect_ok();
        self.ask(&["zeta-bft", "verify", "--roster", "/etc/zeta-bft/roster", "/tmp/journal", "/tmp/history"]);
    }

    pub fn unit(&self, name: &str) -> Unit {
        let wanted = "ActiveState,SubState,MainPID,InvocationID,NRestarts,UnitFileState,Result,LoadState,Job";
        let output = self.ask(&["systemctl", "show", "--property", wanted, name]);
        Unit(output.lines().filter_map(|line| line.split_once('=')).map(|(k, v)| (k.into(), v.into())).collect())
    }

    /// How many times `unit` has started since boot. Works only for test units that record their starts in
    /// `/run/starts`.
    pub fn starts(&self, unit: &str) -> usize {
        fs::read_to_string(self.file(&format!("/run/starts/{unit}"))).unwrap_or_default().lines().count()
    }

    /// Sends a signal directly to a unit's main process, bypassing systemd.
    pub fn signal(&self, unit: &str, signal: &str) {
        let pid = self.unit(unit).pid().to_owned();
        assert_ne!(pid, "0", "{unit} does not run");
        self.ask(&["kill", "-s", signal, &pid]);
    }

    /// Waits for a condition. On timeout, panics with `what`.
    #[track_caller]
    pub fn await_until(&self, what: &str, holds: impl FnMut() -> bool) {
        assert!(await_true(PATIENCE, holds), "not within {PATIENCE:?}: {what}");
    }

    /// Like [`Node::await_until`], but cheaper. It may return a second late, and miss a state that lasts less.
    #[track_caller]
    pub fn await_lasting(&self, what: &str, holds: impl FnMut() -> bool) {
        assert!(await_lasting(PATIENCE, holds), "not within {PATIENCE:?}: {what}");
    }

    #[track_caller]
    pub fn await_healthy(&self) {
        self.await_lasting("everything is healthy", || self.quorum().code == 0);
    }

    /// Waits until a unit runs with a different invocation ID than `old`.
    #[track_caller]
    pub fn await_replaced(&self, unit: &str, old: &Unit) -> Unit {
        let mut now = self.unit(unit);
        self.await_until(&format!("a new run of {unit}"), || {
            now = self.unit(unit);
            now.runs() && now.run() != old.run()
        });
        now
    }

    #[track_caller]
    pub fn await_state(&self, subject: &str, state: &str) {
        self.await_until(&format!("{subject} is {state}"), || self.state(subject) == state);
    }

    /// Asserts that a condition stays true for `time`.
    #[track_caller]
    pub fn holds_for(&self, time: Duration, what: &str, mut holds: impl FnMut() -> bool) {
        assert!(!await_true(time, || !holds()), "no longer: {what}");
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        if std::thread::panicking() && self.leader().is_some() {
            let log = "zeta-bft status; zeta-bft quorum; zeta-bft history; zeta-bft explain k3s | grep seen:; cat /run/zeta-bft/lookout/*; journalctl --no-pager -o short-monotonic | grep -vE 'tick succeeded| UTC 20|mind: peer|mind: voted|kubelet@' | tail -n 400";
            let output = self.exec_within(Duration::from_secs(10), &["sh", "-c", log]);
            eprintln!("---- the node when it failed ----\n{output}");
        }
    }
}
