//! etcd's own state: the health of each member, its alarms, and its membership.
//!
//! A member is healthy if it serves a linearizable read. `Maintenance.Status` is not used, because some versions allow
//! it only to the administrator. The read is a plain `Range`, because etcd 3.4 refuses even a read-only transaction
//! once its database is over the quota.

pub(crate) use super::api::Member;

use super::api::cluster_client::ClusterClient;
use super::api::kv_client::KvClient;
use super::api::maintenance_client::MaintenanceClient;
use super::api::{Alarms, MemberId, NewMember, Nothing, Range};
use super::client::Client;
use super::connect::EtcdError;
use super::store::Store;
use crate::members::{Alarm, EtcdHealth, MemberHealth};
use crate::settings::Endpoint;
use std::time::Duration;
use tokio::time::timeout_at;
use zeta_bft_host::clock;
use zeta_bft_untrusted as untrusted;

impl Member {
    pub(crate) fn has_peer_url(&self, url: &Endpoint) -> bool {
        contains(&self.peer_urls, url)
    }

    fn is_on_host(&self, host: &str) -> bool {
        self.peer_urls.iter().any(|url| Endpoint::parse(url).is_ok_and(|url| url.host == host))
    }

    /// Whether the member has ever started. A member announces its client URLs at its first start.
    pub fn has_started(&self) -> bool {
        !self.client_urls.is_empty()
    }

    /// Whether the member was added to a running cluster and has not started yet. Only such a member has no name.
    pub(crate) fn is_awaited(&self) -> bool {
        self.name.is_empty()
    }
}

fn contains(urls: &[String], url: &Endpoint) -> bool {
    urls.iter().any(|other| Endpoint::parse(other).is_ok_and(|other| other == *url))
}

struct Answer {
    problem: Option<String>,
    members: Option<Vec<Member>>,
    alarms: Option<Alarms>,
    is_restricted: bool,
}

impl Store {
    /// Probes all etcd members concurrently, for at most `limit`, and switches the client to a healthy one. Returns
    /// their health and etcd's member list, which is empty if no healthy member supplied it.
    pub async fn probe(&mut self, limit: Duration) -> (EtcdHealth, Vec<Member>) {
        let mut tasks = tokio::task::JoinSet::new();
        for (index, client) in self.client.one_for_each_member().into_iter().enumerate() {
            let key = self.key("shared/hold");
            tasks.spawn(async move { (index, ask(client, key, limit).await) });
        }
        let mut answers = tasks.join_all().await;
        answers.sort_by_key(|(index, _)| *index);
        let answers: Vec<Answer> = answers.into_iter().map(|(_, answer)| answer).collect();
        self.client.prefer(|index| answers[index].problem.is_none());

        let healthy = answers.iter().filter(|answer| answer.problem.is_none());
        let listed = healthy.filter_map(|answer| answer.members.clone()).next().unwrap_or_default();
        let alarms = answers.iter().find_map(|answer| answer.alarms.as_ref()).map(kinds);
        let is_restricted = answers.iter().any(|answer| answer.is_restricted);
        let member = |(endpoint, answer): (&Endpoint, Answer)| MemberHealth {
            name: (listed.iter().find(|member| contains(&member.client_urls, endpoint)))
                .map(|member| untrusted::line(&member.name)),
            endpoint: endpoint.to_string(),
            never_started: listed.iter().any(|member| !member.has_started() && member.is_on_host(&endpoint.host)),
            healthy: answer.problem.is_none(),
            problem: answer.problem,
        };
        let members = self.client.endpoints().iter().zip(answers).map(member).collect();
        (EtcdHealth { members, alarms, is_restricted }, listed)
    }

    /// Removes the member with this peer URL, if there is one. Needs etcd's administrator credential.
    pub(crate) async fn remove_member(&mut self, peer_url: &Endpoint) -> Result<(), EtcdError> {
        let Some(id) = self.find_member(peer_url).await? else { return Ok(()) };
        let send = |channel, request| async { ClusterClient::new(channel).member_remove(request).await };
        self.client.call(MemberId { id }, send).await.map(drop)
    }

    /// Adds a member with this peer URL, unless there is one, and returns its id. Needs etcd's administrator
    /// credential.
    pub(crate) async fn add_member(&mut self, peer_url: &Endpoint) -> Result<u64, EtcdError> {
        if let Some(id) = self.find_member(peer_url).await? {
            return Ok(id);
        }
        let send = |channel, request| async { ClusterClient::new(channel).member_add(request).await };
        let added = self.client.call(NewMember { peer_urls: vec![peer_url.to_string()] }, send).await?;
        Ok(added.member.unwrap_or_default().id)
    }

    async fn find_member(&mut self, peer_url: &Endpoint) -> Result<Option<u64>, EtcdError> {
        // Do a linearizable read first. etcd 3.4 lists members from its local state, and the read brings that state up
        // to date.
        let key = self.key("shared/hold");
        read(&mut self.client, key).await?;
        Ok(members(&mut self.client).await?.iter().find(|member| member.has_peer_url(peer_url)).map(|member| member.id))
    }
}

async fn ask(mut client: Client, key: String, limit: Duration) -> Answer {
    let deadline = clock::deadline(limit);
    let outcome = timeout_at(deadline, read(&mut client, key)).await;
    let may_read = matches!(outcome, Ok(Ok(())));
    let problem = match outcome {
        // A "permission denied" error also shows that the member is healthy: etcd checks permissions only after it has
        // reached a quorum.
        Ok(Ok(()) | Err(EtcdError::Refused { .. })) => None,
        Ok(Err(error)) => Some(error.problem()),
        Err(_) => Some(format!("no answer within {limit:?}")),
    };
    // Ask for members and alarms even if the read above failed. An alarm may be the cause: every read fails under
    // etcd's CORRUPT alarm.
    let members = timeout_at(deadline, members(&mut client)).await.ok();
    let send = |channel, request| async { MaintenanceClient::new(channel).alarm(request).await };
    let alarms = timeout_at(deadline, client.call(Nothing {}, send)).await.ok();

    let is_refused = matches!(members, Some(Err(EtcdError::Refused { .. })))
        || matches!(alarms, Some(Err(EtcdError::Refused { .. })));
    Answer {
        problem,
        members: members.and_then(Result::ok),
        alarms: alarms.and_then(Result::ok),
        is_restricted: may_read && is_refused,
    }
}

async fn read(client: &mut Client, key: String) -> Result<(), EtcdError> {
    let range = Range { key: key.into(), keys_only: true, ..Range::default() };
    client.call(range, |channel, request| async { KvClient::new(channel).range(request).await }).await.map(drop)
}

async fn members(client: &mut Client) -> Result<Vec<Member>, EtcdError> {
    let send = |channel, request| async { ClusterClient::new(channel).member_list(request).await };
    Ok(client.call(Nothing {}, send).await?.members)
}

fn kinds(alarms: &Alarms) -> Vec<Alarm> {
    let kind = |number: i32| match number {
        0 => None,
        1 => Some(Alarm::NoSpace),
        2 => Some(Alarm::Corrupt),
        _ => Some(Alarm::Other),
    };
    let kinds: std::collections::BTreeSet<_> = alarms.alarms.iter().filter_map(|alarm| kind(alarm.kind)).collect();
    kinds.into_iter().collect()
}
