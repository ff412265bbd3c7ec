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
use super::client::EtcdClient;
use super::connect::EtcdError;
use super::store::FleetStore;
use crate::members::{Alarm, EtcdHealth, MemberHealth};
use crate::settings::EtcdEndpoint;
use std::time::Duration;
use tokio::time::timeout_at;
use zeta_bft_host::clock;
use zeta_bft_untrusted as untrusted;

impl Member {
    pub(crate) fn has_peer_url(&self, url: &EtcdEndpoint) -> bool {
        contains_url(&self.peer_urls, url)
    }

    fn is_on_host(&self, host: &str) -> bool {
        self.peer_urls.iter().any(|url| EtcdEndpoint::parse(url).is_ok_and(|url| url.host == host))
    }

    /// Whether the member has ever started. A member announces its client URLs at its first start.
    pub fn has_started(&self) -> bool {
        !self.client_urls.is_empty()
    }

    /// Whether the member was added to a running cluster and has not started yet. Only such a member has no name.
    pub(crate) fn awaits_first_start(&self) -> bool {
        self.name.is_empty()
    }
}

fn contains_url(urls: &[String], url: &EtcdEndpoint) -> bool {
    urls.iter().any(|other| EtcdEndpoint::parse(other).is_ok_and(|other| other == *url))
}

struct MemberProbe {
    /// Why the member is unhealthy, or `None` if it is healthy.
    problem: Option<String>,
    members: Option<Vec<Member>>,
    alarms: Option<Alarms>,
    is_restricted: bool,
}

impl FleetStore {
    /// Probes all etcd members concurrently, for at most `limit`, and switches the client to a healthy one. Returns
    /// their health and etcd's member list, which is empty if no healthy member supplied it.
    pub async fn probe_members(&mut self, limit: Duration) -> (EtcdHealth, Vec<Member>) {
        let mut tasks = tokio::task::JoinSet::new();
        for (index, client) in self.client.per_member_clients().into_iter().enumerate() {
            let key = self.full_key("shared/hold");
            tasks.spawn(async move { (index, probe_member(client, key, limit).await) });
        }

        let mut answers = tasks.join_all().await;
        answers.sort_by_key(|(index, _)| *index);
        let answers: Vec<MemberProbe> = answers.into_iter().map(|(_, answer)| answer).collect();
        self.client.prefer_healthy(|index| answers[index].problem.is_none());

        let healthy = answers.iter().filter(|answer| answer.problem.is_none());
        let listed = healthy.filter_map(|answer| answer.members.clone()).next().unwrap_or_default();
        let alarms = answers.iter().find_map(|answer| answer.alarms.as_ref()).map(alarm_kinds);
        let is_restricted = answers.iter().any(|answer| answer.is_restricted);

        let member_health = |(endpoint, answer): (&EtcdEndpoint, MemberProbe)| {
            let listed_member = listed.iter().find(|member| contains_url(&member.client_urls, endpoint));
            MemberHealth {
                name: listed_member.map(|member| untrusted::safe_line(&member.name)),
                endpoint: endpoint.to_string(),
                never_started: listed.iter().any(|member| !member.has_started() && member.is_on_host(&endpoint.host)),
                healthy: answer.problem.is_none(),
                problem: answer.problem,
            }
        };
        let members = self.client.endpoints().iter().zip(answers).map(member_health).collect();
        (EtcdHealth { members, alarms, is_restricted }, listed)
    }

    /// Removes the member with this peer URL, if there is one. Needs etcd's administrator credential.
    pub(crate) async fn remove_member(&mut self, peer_url: &EtcdEndpoint) -> Result<(), EtcdError> {
        let Some(id) = self.find_member_id(peer_url).await? else { return Ok(()) };
        let send = |channel, request| async { ClusterClient::new(channel).member_remove(request).await };
        self.client.call_with_failover(MemberId { id }, send).await.map(drop)
    }

    /// Adds a member with this peer URL, unless there is one, and returns its id. Needs etcd's administrator
    /// credential.
    pub(crate) async fn add_member(&mut self, peer_url: &EtcdEndpoint) -> Result<u64, EtcdError> {
        if let Some(id) = self.find_member_id(peer_url).await? {
            return Ok(id);
        }
        let send = |channel, request| async { ClusterClient::new(channel).member_add(request).await };
        let added = self.client.call_with_failover(NewMember { peer_urls: vec![peer_url.to_string()] }, send).await?;
        Ok(added.member.unwrap_or_default().id)
    }

    async fn find_member_id(&mut self, peer_url: &EtcdEndpoint) -> Result<Option<u64>, EtcdError> {
        // Do a linearizable read first. etcd 3.4 lists members from its local state, and the read brings that state up
        // to date.
        let key = self.full_key("shared/hold");
        linearizable_read(&mut self.client, key).await?;

        let listed = list_members(&mut self.client).await?;
        Ok(listed.iter().find(|member| member.has_peer_url(peer_url)).map(|member| member.id))
    }
}

/// Tests one member by reading `key`, and asks it for etcd's members and alarms. All three share the time `limit`.
async fn probe_member(mut client: EtcdClient, key: String, limit: Duration) -> MemberProbe {
    let deadline = clock::deadline(limit);
    let outcome = timeout_at(deadline, linearizable_read(&mut client, key)).await;
    let may_read = matches!(outcome, Ok(Ok(())));
    let problem = match outcome {
        // A "permission denied" error also shows that the member is healthy: etcd checks permissions only after it has
        // reached a quorum.
        Ok(Ok(()) | Err(EtcdError::Refused { .. })) => None,
        Ok(Err(error)) => Some(error.text_without_endpoints()),
        Err(_) => Some(format!("no answer within {limit:?}")),
    };

    // Ask for members and alarms even if the read above failed. An alarm may be the cause: every read fails under
    // etcd's CORRUPT alarm.
    let members = timeout_at(deadline, list_members(&mut client)).await.ok();
    let send = |channel, request| async { MaintenanceClient::new(channel).alarm(request).await };
    let alarms = timeout_at(deadline, client.call_with_failover(Nothing {}, send)).await.ok();

    let is_refused = matches!(members, Some(Err(EtcdError::Refused { .. })))
        || matches!(alarms, Some(Err(EtcdError::Refused { .. })));
    MemberProbe {
        problem,
        members: members.and_then(Result::ok),
        alarms: alarms.and_then(Result::ok),
        is_restricted: may_read && is_refused,
    }
}

async fn linearizable_read(client: &mut EtcdClient, key: String) -> Result<(), EtcdError> {
    let range = Range { key: key.into(), keys_only: true, ..Range::default() };
    client
        .call_with_failover(range, |channel, request| async { KvClient::new(channel).range(request).await })
        .await
        .map(drop)
}

async fn list_members(client: &mut EtcdClient) -> Result<Vec<Member>, EtcdError> {
    let send = |channel, request| async { ClusterClient::new(channel).member_list(request).await };
    Ok(client.call_with_failover(Nothing {}, send).await?.members)
}

/// The distinct kinds of the alarms that etcd has raised. The numbers are those of etcd's `AlarmType`; 0 is no alarm.
fn alarm_kinds(alarms: &Alarms) -> Vec<Alarm> {
    let kind = |number: i32| match number {
        0 => None,
        1 => Some(Alarm::NoSpace),
        2 => Some(Alarm::Corrupt),
        _ => Some(Alarm::Other),
    };
    let kinds: std::collections::BTreeSet<_> = alarms.alarms.iter().filter_map(|alarm| kind(alarm.kind)).collect();
    kinds.into_iter().collect()
}
