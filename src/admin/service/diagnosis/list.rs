//! The findings of many clients: their list, its summary for the overview, and the marks in the
//! client list.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tokio::time::Instant;
use troupemq_server::actor::findings::{self, Finding, Kind, Latest, ShownId};
use utoipa::ToSchema;

use super::text;
use crate::rest::model::{
    ClientFinding, ClientItem, ClientWithFindings, FindingKind, FindingList, KindCount, Timestamp,
};
use crate::service::clients::is_internal;
use crate::service::peers::{Request, TIMEOUT};
use crate::service::{Admin, Cursor, typed_text};

/// The most that one node sends for the list, and for the overview.
const LIST_BYTES_MAX: usize = 3 * 1024 * 1024;
const OVERVIEW_BYTES_MAX: usize = 256 * 1024;
/// The overview is watched during failovers, so it hardly waits for a node.
const OVERVIEW_TIMEOUT: Duration = Duration::from_millis(300);
const OVERVIEW_REUSE: Duration = Duration::from_secs(1);
const OVERVIEW_MINUTES: u32 = 5;
const OVERVIEW_NAMES_MAX: usize = 5;
const MARK_TIMEOUT: Duration = Duration::from_millis(1500);
const MARK_WITHIN_S: u32 = 3600;

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct FindingSearch {
    /// A part of the client id.
    pub(crate) client_id: String,
    pub(crate) within_s: Option<u32>,
    pub(crate) is_for_overview: bool,
}

/// The order of the clients. A client moves with each finding in the order `latest`, so the pages
/// can miss it.
#[derive(Debug, Clone, Copy, Default, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) enum FindingOrder {
    #[default]
    Latest,
    ClientId,
}

impl FindingOrder {
    fn key(self, id: &ShownId, findings: &[ClientFinding]) -> String {
        match self {
            Self::Latest => {
                let last_ms = findings.iter().map(|it| it.last_at.0).max().unwrap_or(0);
                format!("{:020}{}", u64::MAX - last_ms, id.text)
            }
            Self::ClientId => id.text.clone(),
        }
    }
}

/// The part of the list that is returned.
#[derive(Debug, Clone, Default)]
pub(crate) struct FindingPage {
    pub(crate) kind: Option<FindingKind>,
    pub(crate) order: FindingOrder,
    /// The key of the previous page's last client.
    pub(crate) after: Option<String>,
    pub(crate) limit: usize,
}

/// What one node contributes to the list.
#[derive(Debug, Serialize, Deserialize)]
pub(in crate::service) struct NodeFindings {
    #[serde(flatten)]
    latest: Latest,
    /// Release 0.6.0 sends none.
    started_at: Option<Timestamp>,
}

impl FindingSearch {
    fn wants(&self, kind: FindingKind) -> bool {
        !self.is_for_overview || overview_threshold(kind).is_some()
    }
}

/// The count from which a client's finding appears in the overview.
fn overview_threshold(kind: FindingKind) -> Option<u64> {
    match kind {
        FindingKind::DeniedSubscribe
        | FindingKind::DeniedPublish
        | FindingKind::ProtocolError
        | FindingKind::LimitExceeded
        | FindingKind::UnreachableSubscription
        | FindingKind::AuthorizationUnavailable
        | FindingKind::NotAcknowledging => Some(1),
        // A broken link causes one of these.
        FindingKind::TakenOver | FindingKind::KeepAliveTimeout => Some(3),
        // The overview has other lines for these.
        FindingKind::RefusedConnect
        | FindingKind::Banned
        | FindingKind::Dropped
        | FindingKind::QueueFull
        | FindingKind::HoldingPublishers => None,
        // These are often intended.
        FindingKind::Expired
        | FindingKind::Revoked
        | FindingKind::Disconnected
        | FindingKind::Qos0Subscription => None,
    }
}

/// The clients whose recent findings need attention.
#[derive(Debug, Clone, Default)]
pub struct RecentFindings {
    pub(crate) clients: usize,
    /// The first of their ids.
    pub names: Vec<String>,
    pub(crate) kinds: Vec<KindCount>,
    pub(crate) is_lower_bound: bool,
}

impl RecentFindings {
    pub fn sentence(&self) -> Option<String> {
        let at_least = if self.is_lower_bound { "At least " } else { "" };
        let clients = text::counted(self.clients as u64, "client", "clients");
        let kinds: Vec<String> = self
            .kinds
            .iter()
            .map(|it| format!("{} ({})", it.kind, it.clients))
            .collect();
        (self.clients > 0).then(|| {
            format!(
                "{at_least}{clients} had trouble in the last {OVERVIEW_MINUTES} minutes: {}.",
                kinds.join(", ")
            )
        })
    }
}

impl Admin {
    /// Also returns the position of the next page.
    pub(crate) async fn finding_list(
        &self,
        search: FindingSearch,
        page: FindingPage,
    ) -> (FindingList, Option<Cursor>) {
        let timeout = if search.is_for_overview {
            OVERVIEW_TIMEOUT
        } else {
            TIMEOUT
        };
        let request = Request::Findings(search.clone());
        let (all, survey) = tokio::join!(
            self.ask_all_within::<NodeFindings>(&request, timeout),
            self.surveys.get(timeout)
        );
        let truncated = all
            .answers
            .iter()
            .any(|(_, _, node)| node.latest.is_truncated)
            || survey
                .as_ref()
                .is_none_or(|survey| survey.truncated.iter().any(|kind| search.wants(*kind)));
        let evicted_clients = all
            .answers
            .iter()
            .map(|(_, _, node)| node.latest.evicted)
            .sum();
        let counted_since = all
            .answers
            .iter()
            .filter_map(|(_, _, node)| node.started_at)
            .max();
        let survey = survey.unwrap_or_default();
        let missing_nodes: BTreeSet<String> = all
            .missing
            .into_iter()
            .chain(survey.missing_nodes.iter().cloned())
            .collect();

        let mut clients = self.merge_by_client(
            all.answers
                .into_iter()
                .flat_map(|(_, _, node)| node.latest.findings),
        );
        for (id, findings) in &mut clients {
            self.mark_partial_counts(&id.text, findings, counted_since);
        }
        for (id, finding) in survey.by_kind.values().flatten() {
            if search.wants(finding.kind) && typed_text::contains(&id.text, &search.client_id) {
                clients
                    .entry(id.clone())
                    .or_default()
                    .insert(0, finding.clone());
            }
        }
        if search.is_for_overview {
            keep(&mut clients, |finding| {
                overview_threshold(finding.kind).is_some_and(|count| finding.count >= count)
            });
        }
        let kinds = count_kinds(&clients);
        keep(&mut clients, |finding| {
            page.kind.is_none_or(|kind| kind == finding.kind)
        });

        let total = clients.len();
        let keyed = clients
            .into_iter()
            .map(|(id, findings)| (page.order.key(&id, &findings), id, findings));
        let is_later = |key: &String| page.after.as_ref().is_none_or(|after| key > after);
        let mut clients: Vec<_> = keyed.filter(|(key, ..)| is_later(key)).collect();
        clients.sort_by(|(one, ..), (other, ..)| one.cmp(other));
        let has_more = clients.len() > page.limit;
        clients.truncate(page.limit);
        let last = clients.last().filter(|_| has_more);
        let next = last.map(|(key, ..)| Cursor::after(key));
        let item = |(_, id, findings): (String, ShownId, _)| ClientWithFindings {
            connected: self.connection_of(&id.text).is_some(),
            exact_id: id.is_exact,
            client_id: id.text,
            findings,
        };
        let list = FindingList {
            total,
            items: clients.into_iter().map(item).collect(),
            links: None,
            kinds,
            truncated,
            evicted_clients,
            counted_since,
            missing_nodes: Vec::from_iter(missing_nodes),
        };
        (list, next)
    }

    fn merge_by_client(&self, all: impl Iterator<Item = (ShownId, Finding)>) -> Clients {
        let mut by_client: BTreeMap<ShownId, Vec<Finding>> = BTreeMap::new();
        all.for_each(|(id, finding)| by_client.entry(id).or_default().push(finding));
        let merge = |(id, past): (ShownId, _)| {
            let described = findings::merge(past)
                .iter()
                .filter_map(|finding| self.describe(&id.text, finding))
                .collect();
            (id, described)
        };
        by_client.into_iter().map(merge).collect()
    }

    /// The text of a recorded finding, which for a ban depends on whether it still holds.
    fn describe(&self, id: &str, finding: &Finding) -> Option<ClientFinding> {
        let mut described = text::of_past(finding, self.node.has_queue_prefix())?;
        let mut addresses = finding
            .subjects
            .iter()
            .map(|address| Some(address.as_str()))
            .chain([None]);
        if finding.kind == Kind::Banned
            && let Some(reason) =
                addresses.find_map(|address| self.node.guard.ban_reason(id, address))
        {
            let (detail, remedy) = text::banned(&reason, finding.count);
            described.detail = detail;
            described.remedy = remedy.into();
        }
        Some(described)
    }

    pub async fn recent_findings(&self) -> RecentFindings {
        let last = self.recent_findings.lock().clone();
        if let Some((_, recent)) = last.filter(|(at, _)| at.elapsed() < OVERVIEW_REUSE) {
            return recent;
        }
        let search = FindingSearch {
            client_id: String::new(),
            within_s: Some(OVERVIEW_MINUTES * 60),
            is_for_overview: true,
        };
        let page = FindingPage {
            limit: OVERVIEW_NAMES_MAX,
            ..FindingPage::default()
        };
        let (list, _) = self.finding_list(search, page).await;
        let recent = RecentFindings {
            clients: list.total,
            names: list
                .items
                .into_iter()
                .map(|client| client.client_id)
                .collect(),
            kinds: list.kinds,
            is_lower_bound: list.truncated || !list.missing_nodes.is_empty(),
        };
        *self.recent_findings.lock() = Some((Instant::now(), recent.clone()));
        recent
    }

    /// Sets the kinds of each client's findings, as far as the nodes answer in time.
    pub(crate) async fn mark_findings(&self, clients: &mut [ClientItem]) {
        let ids: Vec<ShownId> = clients.iter().map(|it| ShownId::of(&it.id)).collect();
        let request = Request::FindingKinds(ids.iter().map(|id| id.text.clone()).collect());
        let (all, survey) = tokio::join!(
            self.ask_all_within::<Vec<Vec<Kind>>>(&request, MARK_TIMEOUT),
            self.surveys.get(MARK_TIMEOUT)
        );
        let survey = survey.unwrap_or_default();
        for (index, (client, id)) in clients
            .iter_mut()
            .zip(&ids)
            .enumerate()
            .filter(|(_, (_, id))| id.is_exact)
        {
            let past = all
                .answers
                .iter()
                .filter_map(|(_, _, kinds)| kinds.get(index))
                .flatten()
                .copied()
                .filter_map(text::kind_of);
            let present = survey
                .by_kind
                .iter()
                .filter(|(_, clients)| clients.contains_key(id))
                .map(|(kind, _)| *kind);
            client.findings = Vec::from_iter(past.chain(present).collect::<BTreeSet<_>>());
        }
    }

    pub(in crate::service) fn local_findings(&self, search: &FindingSearch) -> NodeFindings {
        let since_ms = search.within_s.map_or(0, seconds_ago);
        let bytes_max = if search.is_for_overview {
            OVERVIEW_BYTES_MAX
        } else {
            LIST_BYTES_MAX
        };
        let latest = self.node.findings.latest(bytes_max, |id, finding| {
            finding.last_at_ms >= since_ms
                && text::kind_of(finding.kind).is_some_and(|kind| search.wants(kind))
                && typed_text::contains(id, &search.client_id)
                && !is_internal(id)
        });
        NodeFindings {
            latest,
            started_at: Some(self.started_at),
        }
    }

    pub(in crate::service) fn local_finding_kinds(&self, ids: &[String]) -> Vec<BTreeSet<Kind>> {
        let since_ms = seconds_ago(MARK_WITHIN_S);
        let kinds = |id: &String| {
            self.node
                .findings
                .of(id)
                .iter()
                .filter(|it| it.last_at_ms >= since_ms)
                .map(|it| it.kind)
                .collect()
        };
        ids.iter().map(kinds).collect()
    }
}

type Clients = BTreeMap<ShownId, Vec<ClientFinding>>;

fn seconds_ago(seconds: u32) -> u64 {
    Timestamp::now().0.saturating_sub(u64::from(seconds) * 1000)
}

/// Removes the other findings, and the clients that then have none.
fn keep(clients: &mut Clients, is_wanted: impl Fn(&ClientFinding) -> bool) {
    clients.retain(|_, findings| {
        findings.retain(&is_wanted);
        !findings.is_empty()
    });
}

/// The kind with the most clients comes first.
fn count_kinds(clients: &Clients) -> Vec<KindCount> {
    let mut kinds = BTreeMap::new();
    for findings in clients.values() {
        let mut seen = BTreeSet::new();
        for &ClientFinding { kind, count, .. } in findings {
            let sum = kinds.entry(kind).or_insert(KindCount {
                kind,
                clients: 0,
                count: 0,
            });
            sum.clients += usize::from(seen.insert(kind));
            sum.count += count;
        }
    }
    let mut kinds: Vec<KindCount> = kinds.into_values().collect();
    kinds.sort_by_key(|kind| Reverse(kind.clients));
    kinds
}
