//! The connection between the warden and the pager: one JSON message per line, on a socket of the warden.
//!
//! An upgrade restarts the pager first, so it must work with the last release's warden. A pager that cannot read the
//! messages takes the warden for another version's.

use crate::notice::Topic;
use crate::pager::ack::{AckOrder, AcknowledgedPage};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::PathBuf;
use std::time::Duration;
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, BufReader};
use tokio::net::{UnixListener, UnixStream};
use zeta_bft_alerter::DiskDependencies;
use zeta_bft_core::protocol::warden::facts::WardenFacts;
use zeta_bft_host::paths::Paths;
use zeta_bft_host::socket;
use zeta_bft_net::v1::{PageResult, UndeliveredPages};
use zeta_bft_outages::Downtimes;
use zeta_bft_status::overview::NodeOverview;

/// The name of the log event that records a page.
pub const LOG_EVENT: &str = "page";
/// The warden sends a survey at least this often, and the pager answers each.
pub const CALM_INTERVAL: Duration = Duration::from_secs(4);
/// An end that has sent nothing for this long counts as down.
pub const SILENCE_LIMIT: Duration = Duration::from_secs(15);
/// The longest message, in bytes. It has room for the largest spool.
const MAX_LINE: u64 = 64 * 1024 * 1024;

#[derive(Debug, Serialize, Deserialize)]
pub enum WardenMessage {
    /// The first message. It hands over the `pages.json` of a release in which the warden paged, if there is one.
    Hello(Option<String>),
    Survey(Box<NodeSurvey>),
    /// An operator's command, with the number that its reply repeats.
    Order(u64, Order),
    /// The warden exits on purpose.
    Stopping,
}

#[derive(Debug, Serialize, Deserialize)]
pub enum Order {
    /// A test page, and a heartbeat to the external monitor.
    TestPage,
    /// The digest of the last 24 hours.
    TestDigest,
    Ack(AckOrder),
}

/// The answer to an [`Order`]: the results of a test, or the headlines of the acknowledged pages.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct OrderResult {
    pub deliveries: Vec<PageResult>,
    pub headlines: Vec<String>,
}

/// The pager talks to the internet and runs the operator's command, so the warden trusts none of this.
#[derive(Debug, Serialize, Deserialize)]
pub enum PagerMessage {
    TookOver,
    /// The next survey is to be sent even if the node is calm.
    SurveyWanted,
    Report(PagerReport),
    /// A page, or a repeat of one, has been queued.
    Paged {
        topic: Topic,
        headline: String,
        text: String,
    },
    Reply(u64, Result<OrderResult, String>),
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct PagerReport {
    pub open: BTreeSet<Topic>,
    starts: GivenStarts,
    pub acknowledged: Vec<AcknowledgedPage>,
    pub undelivered: UndeliveredPages,
}

/// The start that each open page gave, in Unix milliseconds.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
struct GivenStarts {
    /// By subject.
    #[serde(rename = "open_outages")]
    outages: BTreeMap<String, u64>,
    #[serde(rename = "problem_starts")]
    others: Vec<(Topic, u64)>,
}

impl PagerReport {
    pub fn new(acknowledged: Vec<AcknowledgedPage>, undelivered: UndeliveredPages) -> Self {
        Self { acknowledged, undelivered, ..Self::default() }
    }

    /// Adds an open page. `start_ms` is [`Alerter::paged_start_ms`](zeta_bft_alerter::Alerter::paged_start_ms).
    pub fn add_open_page(&mut self, topic: &Topic, start_ms: Option<u64>) {
        self.open.insert(topic.clone());
        match (topic.outage_subject(), start_ms) {
            (Some(subject), Some(start_ms)) => drop(self.starts.outages.insert(subject.to_owned(), start_ms)),
            (None, Some(start_ms)) => self.starts.others.push((topic.clone(), start_ms)),
            (_, None) => {}
        }
    }

    /// The open pages that gave a start, each with that start.
    pub fn dated_pages(&self) -> impl Iterator<Item = (Topic, u64)> {
        let outage = |topic: &Topic| Some((topic.clone(), *self.starts.outages.get(topic.outage_subject()?)?));
        self.open.iter().filter_map(outage).chain(self.starts.others.iter().cloned())
    }
}

/// The protocol core's facts, and what the warden has built from them.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct NodeSurvey {
    pub facts: WardenFacts,
    pub downtimes: Downtimes,
    pub overview: NodeOverview,
    /// The topics whose problems have ended lately, each with its end in Unix milliseconds.
    #[serde(default)]
    pub ends: Vec<(Topic, u64)>,
    pub disks: Option<DiskDependencies>,
    /// Why the warden cannot repair anything now, if it cannot.
    pub unavailable_reason: Option<String>,
    /// The models' answers about open pages.
    pub diagnoses: Vec<(Topic, Option<String>)>,
}

pub fn log_page(topic: &Topic, text: &str) {
    tracing::error!(name: LOG_EVENT, cause = topic.cause.as_str(), subject = topic.subject_or_node(), "page: {text}");
}

fn socket_path(paths: &Paths) -> PathBuf {
    paths.run().join("warden/pager.sock")
}

/// The warden's end.
pub struct LinkListener {
    listener: UnixListener,
    pager_uid: Option<u32>,
}

impl LinkListener {
    pub fn bind(paths: &Paths, mode: u32, pager_uid: Option<u32>) -> io::Result<Self> {
        Ok(Self { listener: socket::listen(&socket_path(paths), mode)?, pager_uid })
    }

    /// Waits for a connection from the pager's user. Other callers are dropped.
    pub async fn accept(&self) -> Link {
        loop {
            match self.listener.accept().await {
                Ok((stream, _)) if stream.peer_cred().is_ok_and(|caller| Some(caller.uid()) == self.pager_uid) => {
                    return Link::new(stream);
                }
                Ok(_) => tokio::task::yield_now().await,
                Err(_) => tokio::time::sleep(Duration::from_millis(50)).await,
            }
        }
    }
}

pub struct Link {
    stream: BufReader<UnixStream>,
    /// The part of the next message that has arrived.
    line: Vec<u8>,
}

impl Link {
    fn new(stream: UnixStream) -> Self {
        Self { stream: BufReader::new(stream), line: Vec::new() }
    }

    pub async fn connect(paths: &Paths) -> io::Result<Self> {
        UnixStream::connect(socket_path(paths)).await.map(Self::new)
    }

    /// Reads the next message. Nothing is lost if the future is dropped.
    pub async fn receive<T: DeserializeOwned>(&mut self) -> io::Result<T> {
        let room = MAX_LINE.saturating_sub(self.line.len() as u64);
        (&mut self.stream).take(room).read_until(b'\n', &mut self.line).await?;

        let line = std::mem::take(&mut self.line);
        if !line.ends_with(b"\n") {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        Ok(serde_json::from_slice(&line)?)
    }

    /// Sends a message. After an error, the link must be dropped.
    pub async fn send(&mut self, message: &impl Serialize) -> io::Result<()> {
        tokio::time::timeout(SILENCE_LIMIT, socket::write_line(&mut self.stream, message))
            .await?
            .map_err(io::Error::other)
    }
}
