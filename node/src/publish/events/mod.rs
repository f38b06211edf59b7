//! Decides which events a node reports about Services, so that `kubectl describe` shows them. Pure: `publish` writes them.
//!
//! Many nodes see the same thing, but only one of them reports it. The announcing node reports an announcement, as MetalLB's `nodeAssigned`
//! does. The elected member reports why a Service is not served, and only if the problem lasts. It reports the end of a problem only if it
//! has reported the problem. If an externalIP is an address of a node, only that node sees that it is refused, so that node reports it.
//!
//! Events beyond the rate limit are aggregated into one Node event per cause rather than delayed, so that no event is minutes out of date.

mod event;
mod merged;
pub(crate) mod publish;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::{Duration, Instant};

use ferrolb_api::ObjectKey;
use ferrolb_api::problem::{Cause, Problem, Subject};
use ferrolb_api::reason::Reason;
use ferrolb_api::view::ServiceType;
use ferrolb_proxy::snapshot::{KUBE_PROXY_REASON, LOST_CONNECTIONS, UNREACHABLE_NODE};

use self::event::Event;
use self::merged::Merged;
use crate::publish::changes::StatusChanges;
use crate::report::cache::{Entries, Entry, Refused};
use crate::report::model::{ServiceState, ServiceStatus};

/// How long a Service's problem must last before it gets a Warning event.
const FAULT_REPORT_DELAY: Duration = Duration::from_secs(10);
/// The burst size of the event rate limit.
const MAX_EVENT_BURST: u32 = 100;
/// After a full burst, one more event is allowed per this interval.
const REFILL_INTERVAL: Duration = Duration::from_secs(1);

/// The part of the event rate limit's burst that is reserved for aggregated events when not all individual events fit.
const RESERVED_FOR_MERGED: u32 = 10;

/// The warnings among these events as lines for the log, one for each cause.
pub(super) fn lines(events: &[Event]) -> Vec<String> {
    let mut lines = Vec::new();
    let mut causes: BTreeMap<&str, Merged> = BTreeMap::new();
    for event in events.iter().filter(|event| event.warning) {
        match &event.service {
            Some(service) => {
                let cause = causes.entry(&event.reason).or_default();
                cause.add(service, &event.note);
            }
            None => lines.push(event.note.clone()),
        }
    }
    lines.extend(causes.values().map(Merged::line));
    lines
}

/// An ongoing problem that prevents a Service from being served.
#[derive(Debug, Clone, Copy)]
struct Fault {
    reason: Reason,
    since: Instant,
    /// Whether a warning event has been emitted for the fault.
    reported: bool,
}

/// The VIPs that this node announces, by Service.
type Announced = BTreeMap<ObjectKey, BTreeSet<IpAddr>>;

/// Derives rate-limited events from status changes, and tracks which have been emitted.
#[derive(Debug)]
pub(super) struct Reporter {
    /// Whether to emit `nodeAssigned` events. Off if events only go to the log, where tracking announcements would waste memory.
    announcements: bool,
    /// The VIPs that this node announces, and for which a `nodeAssigned` event has been emitted.
    announced: Announced,
    /// The VIPs that this node announces, and that still need a `nodeAssigned` event.
    unreported: Announced,
    /// The current fault of each Service that this node reports on.
    faults: BTreeMap<ObjectKey, Fault>,
    /// Service faults that have not lasted long enough to be reported, oldest first.
    recent: BTreeSet<(Instant, ObjectKey)>,
    /// Services whose fault has lasted for `FAULT_REPORT_DELAY` but has no event yet.
    lasting: BTreeSet<ObjectKey>,
    /// Services whose last warning no longer applies, but which are not served yet.
    cleared: BTreeSet<ObjectKey>,
    /// Services that are served again, which has not been reported yet.
    ended: BTreeSet<ObjectKey>,
    /// Whether this node reported cluster-wide problems, as the elected leader, at the last call of `report`.
    reports_for_cluster: bool,
    /// The kind and subject of each current proxy problem for which a Kubernetes event has been emitted.
    reported_proxy_problems: BTreeSet<(String, Subject)>,
    tokens: u32,
    refilled: Instant,
}

impl Reporter {
    /// Creates a reporter for Service faults and, with `announcements`, for VIP announcements.
    pub(super) fn new(announcements: bool, now: Instant) -> Self {
        Self {
            announcements,
            announced: Announced::new(),
            unreported: Announced::new(),
            faults: BTreeMap::new(),
            recent: BTreeSet::new(),
            lasting: BTreeSet::new(),
            cleared: BTreeSet::new(),
            ended: BTreeSet::new(),
            reports_for_cluster: false,
            reported_proxy_problems: BTreeSet::new(),
            tokens: MAX_EVENT_BURST,
            refilled: now,
        }
    }

    /// An event for each new problem about a kube-proxy on this node, lost connections, or an unreachable node. All nodes see an
    /// unreachable node, so only the elected leader reports it.
    pub(super) fn proxy_problems(&mut self, problems: &[Problem], is_elected: bool) -> Vec<Event> {
        let known = std::mem::take(&mut self.reported_proxy_problems);
        let mut events = Vec::new();
        for problem in problems {
            let Cause::Reported {
                problem: kind,
                text,
            } = &problem.cause
            else {
                continue;
            };
            let (service, note) = match &problem.subject {
                _ if kind == KUBE_PROXY_REASON => (None, text.clone()),
                Subject::Object { key, .. } if kind == LOST_CONNECTIONS => {
                    (Some(key.clone()), text.clone())
                }
                Subject::Part { of, .. } if kind == UNREACHABLE_NODE && is_elected => {
                    (None, format!("{of}: {text}"))
                }
                _ => continue,
            };
            let identity = (kind.to_string(), problem.subject.clone());
            if !known.contains(&identity) {
                events.push(Event {
                    service,
                    warning: true,
                    reason: kind.to_string(),
                    note,
                });
            }
            self.reported_proxy_problems.insert(identity);
        }
        events
    }

    /// Returns the events for the status changes in `news`. Call this after every change, and at [`Reporter::due`].
    ///
    /// Faults come first, then recoveries, then announcements, each ordered by Service name. A rate-limited event is emitted later if it
    /// still applies. Only changed Services are examined, or all Services when this node becomes or stops being the elected member.
    pub(super) fn report(&mut self, news: StatusChanges<'_>, now: Instant) -> Vec<Event> {
        self.refill(now);
        let reports_for_cluster = news.elected && news.settled;
        let reported_for_cluster =
            std::mem::replace(&mut self.reports_for_cluster, reports_for_cluster);
        for key in news.changed.keys() {
            self.fault(key, news.entries.get(key), now);
        }
        if reported_for_cluster != reports_for_cluster {
            for (key, entry) in news.entries {
                self.fault(key, Some(entry), now);
            }
        }
        if self.announcements {
            for (key, status) in news.changed {
                self.announcement(key, status.as_deref(), news.me);
            }
        }
        let mut events = Vec::new();
        self.report_faults(news.entries, now, &mut events);
        self.report_ends(&mut events);
        self.report_announcements(news.me, &mut events);
        events
    }

    /// When the next Service fault will have lasted for `FAULT_REPORT_DELAY`, or when a rate-limited event may be reported.
    pub(super) fn due(&self) -> Option<Instant> {
        let may = self.refilled + REFILL_INTERVAL;
        let behind =
            !(self.lasting.is_empty() && self.ended.is_empty() && self.unreported.is_empty());
        let lasts = self
            .recent
            .first()
            .map(|(since, _)| *since + FAULT_REPORT_DELAY);
        let lasts = lasts.map(|at| if self.tokens == 0 { at.max(may) } else { at });
        [lasts, behind.then_some(may)].into_iter().flatten().min()
    }

    /// Updates a Service's fault, if this node is responsible for reporting it.
    fn fault(&mut self, key: &ObjectKey, entry: Option<&Entry>, now: Instant) {
        let fault = entry.filter(|entry| has_fault(entry, self.reports_for_cluster));
        let reason = fault.map(|entry| entry.status.reason);
        if self.faults.get(key).map(|f| f.reason) != reason {
            if let Some(before) = self.faults.remove(key) {
                self.recent.remove(&(before.since, key.clone()));
                self.lasting.remove(key);
                if before.reported {
                    self.cleared.insert(key.clone());
                }
            }
            if let Some(reason) = reason {
                let fault = Fault {
                    reason,
                    since: now,
                    reported: false,
                };
                self.faults.insert(key.clone(), fault);
                self.recent.insert((now, key.clone()));
            }
        }
        if self.cleared.remove(key) | self.ended.remove(key) {
            // A Service that is gone, or that nobody is meant to serve any more, gets no event.
            if entry.is_some_and(|e| e.status.state == ServiceState::Serving) {
                self.ended.insert(key.clone());
            } else if self.faults.contains_key(key) {
                self.cleared.insert(key.clone());
            }
        }
    }

    /// Records which of a Service's VIPs this node now announces.
    fn announcement(&mut self, key: &ObjectKey, status: Option<&ServiceStatus>, me: &str) {
        let addresses = status.into_iter().flat_map(|s| &s.addresses);
        let own = addresses.filter(|a| a.node.as_deref() == Some(me));
        let mut own: BTreeSet<IpAddr> = own.map(|a| a.ip).collect();
        let mut reported = self.announced.remove(key).unwrap_or_default();
        reported.retain(|ip| own.remove(ip));
        if !reported.is_empty() {
            self.announced.insert(key.clone(), reported);
        }
        if own.is_empty() {
            self.unreported.remove(key);
        } else {
            self.unreported.insert(key.clone(), own);
        }
    }

    fn report_faults(&mut self, entries: &Entries, now: Instant, events: &mut Vec<Event>) {
        let lasts = |since: Instant| now.saturating_duration_since(since) >= FAULT_REPORT_DELAY;
        while let Some((since, key)) = self.recent.pop_first() {
            if !lasts(since) {
                self.recent.insert((since, key));
                break;
            }
            self.lasting.insert(key);
        }
        let mut single = self.take_individual_tokens(self.lasting.len());
        let mut merged: BTreeMap<Reason, Merged> = BTreeMap::new();
        for key in std::mem::take(&mut self.lasting) {
            let Some((fault, entry)) = self.faults.get(&key).zip(entries.get(&key)) else {
                continue;
            };
            let (reason, note) = (fault.reason, &entry.status.message);
            if single > 0 {
                single -= 1;
                events.push(Event {
                    service: Some(key.clone()),
                    warning: true,
                    reason: reason.to_string(),
                    note: note.clone(),
                });
            } else if merged.contains_key(&reason) || self.take_token() {
                merged.entry(reason).or_default().add(&key, note);
            } else {
                self.lasting.insert(key);
                continue;
            }
            if let Some(fault) = self.faults.get_mut(&key) {
                fault.reported = true;
            }
        }
        let merged = merged.into_iter();
        events.extend(merged.map(|(reason, all)| all.faults(reason)));
    }

    fn report_ends(&mut self, events: &mut Vec<Event>) {
        let mut single = self.take_individual_tokens(self.ended.len());
        let mut merged = Merged::default();
        for key in std::mem::take(&mut self.ended) {
            if single > 0 {
                single -= 1;
                events.push(Event {
                    service: Some(key),
                    warning: false,
                    reason: Reason::Programmed.to_string(),
                    note: "the Service is served again".to_owned(),
                });
            } else if merged.count() > 0 || self.take_token() {
                merged.add(&key, "");
            } else {
                self.ended.insert(key);
            }
        }
        if merged.count() > 0 {
            events.push(merged.ends());
        }
    }

    fn report_announcements(&mut self, me: &str, events: &mut Vec<Event>) {
        let mut single =
            self.take_individual_tokens(self.unreported.values().map(BTreeSet::len).sum());
        let mut merged = Merged::default();
        for (key, addresses) in std::mem::take(&mut self.unreported) {
            for ip in addresses {
                if single > 0 {
                    single -= 1;
                    events.push(Event {
                        service: Some(key.clone()),
                        warning: false,
                        reason: merged::NODE_ASSIGNED_REASON.to_owned(),
                        note: format!(
                            "announcing {ip} from node \"{me}\" with protocol \"layer2\""
                        ),
                    });
                } else if merged.count() > 0 || self.take_token() {
                    merged.add(&key, &ip.to_string());
                } else {
                    self.unreported.entry(key.clone()).or_default().insert(ip);
                    continue;
                }
                self.announced.entry(key.clone()).or_default().insert(ip);
            }
        }
        if merged.count() > 0 {
            events.push(merged.announcements(me));
        }
    }

    /// Takes rate limit tokens for up to `reports` Kubernetes events, and returns the number taken. The caller aggregates the other events.
    fn take_individual_tokens(&mut self, reports: usize) -> u32 {
        let single = match u32::try_from(reports) {
            Ok(all) if all <= self.tokens => all,
            _ => self.tokens.saturating_sub(RESERVED_FOR_MERGED),
        };
        self.tokens -= single;
        single
    }

    fn refill(&mut self, now: Instant) {
        let passed = now.saturating_duration_since(self.refilled);
        let more =
            u32::try_from(passed.as_millis() / REFILL_INTERVAL.as_millis()).unwrap_or(u32::MAX);
        if more > 0 {
            self.tokens = self.tokens.saturating_add(more).min(MAX_EVENT_BURST);
            self.refilled = now;
        }
    }

    /// Takes one rate limit token. Returns false if none is left.
    fn take_token(&mut self) -> bool {
        let may = self.tokens > 0;
        self.tokens = self.tokens.saturating_sub(1);
        may
    }
}

/// Whether this node must emit a Warning event for the Service. `reports_for_cluster`: this node is the leader, so it also reports
/// cluster-wide problems. Problems that the controller reports are excluded.
fn has_fault(entry: &Entry, reports_for_cluster: bool) -> bool {
    let service = &entry.status;
    match service.state {
        // `MemberUnheard` is no fault of the Service: its VIP is announced, by a node whose heartbeats do not reach this one.
        ServiceState::Pending if service.reason == Reason::MemberUnheard => false,
        ServiceState::Pending => {
            let balanced = service.service_type == Some(ServiceType::LoadBalancer);
            reports_for_cluster && balanced && !service.addresses.is_empty()
        }
        ServiceState::Refused => match entry.refused {
            Some(Refused::Here) => true,
            Some(Refused::Everywhere) => reports_for_cluster,
            None => false,
        },
        _ => false,
    }
}
