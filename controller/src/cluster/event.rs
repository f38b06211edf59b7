//! Kubernetes events about Services and pools, and their rate limit. Service events use MetalLB's wording. Pure.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::{Duration, Instant};

use ferrolb_api::ObjectKey;
use ferrolb_api::object::Kind;
use ferrolb_api::problem::Problem;
use ferrolb_api::view::Service;

use super::diff::Write;
use crate::outcome::Outcome;

/// The API server refuses event messages (`note`) of more than 1024 bytes.
const MAX_NOTE_BYTES: usize = 1000;
/// The burst size of the per-object event rate limit.
const BURST: u32 = 10;
/// The rate limit allows one more event per object after each such interval.
const REFILL_INTERVAL: Duration = Duration::from_secs(60);

/// The kinds of event that the controller emits.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum EventKind {
    /// The Service's addresses changed.
    Allocated,
    /// The Service's request cannot be met.
    Failed,
    /// The Service's VIPs were removed.
    Cleared,
    /// The Service loses a VIP that is also in another Service's status.
    Doubled,
    /// A pool or another configuration object is partly or entirely unused.
    Pool,
}

impl EventKind {
    /// The event's reason.
    pub fn reason(self) -> &'static str {
        match self {
            Self::Allocated => "IPAllocated",
            Self::Failed => "AllocationFailed",
            Self::Cleared => "ClearAssignment",
            Self::Doubled => "AddressInUse",
            Self::Pool => "InvalidPool",
        }
    }

    /// The event's action.
    pub fn action(self) -> &'static str {
        match self {
            Self::Allocated | Self::Failed => "Allocate",
            Self::Cleared | Self::Doubled => "Clear",
            Self::Pool => "Configure",
        }
    }

    /// Returns true for an event of type `Warning`, false for `Normal`.
    pub fn is_warning(self) -> bool {
        matches!(self, Self::Failed | Self::Doubled | Self::Pool)
    }
}

/// A Kubernetes event for the controller to publish.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Event {
    /// The kind of the object that the event is about, such as a Service, an IPAddressPool, or the ConfigMap of MetalLB 0.9.
    pub of: Kind,
    /// The object that the event is about.
    pub object: ObjectKey,
    /// The object's `metadata.uid`, by which `kubectl describe` finds the event; empty if it is not known.
    pub uid: String,
    /// The kind of event, which determines its reason, action and type.
    pub kind: EventKind,
    /// The event's message.
    pub note: String,
}

impl Event {
    /// The event for a completed status write, if it changed or cleared the VIPs.
    pub(super) fn written(write: &Write, outcome: Option<&Outcome>) -> Option<Self> {
        let (kind, note) = if write.releases() {
            let why = outcome.map(|o| &*o.message).filter(|why| !why.is_empty());
            (
                EventKind::Cleared,
                why.unwrap_or("the Service no longer needs a load-balancer IP")
                    .to_owned(),
            )
        } else if write.addresses != write.before {
            let texts: Vec<String> = write.addresses.iter().map(ToString::to_string).collect();
            (EventKind::Allocated, format!("Assigned IP {texts:?}"))
        } else {
            return None;
        };
        Some(Self::new(&write.key, &write.uid, kind, &note))
    }

    /// The event for a Service whose request cannot be met.
    pub(super) fn failed(service: &Service, outcome: &Outcome) -> Self {
        let field = match outcome.field {
            "" => String::new(),
            field => format!("{field}: "),
        };
        let note = format!("{}: {field}{}", outcome.reason, outcome.message);
        Self::new(&service.key, &service.uid, EventKind::Failed, &note)
    }

    /// The event for a Service that loses a duplicate VIP to `holder`.
    pub(super) fn duplicate_lost(service: &Service, address: IpAddr, holder: &str) -> Self {
        let note = format!(
            "the Service loses {address}, because {holder} has the same IP. To share the IP, give both the same annotation metallb.io/allow-shared-ip"
        );
        Self::new(&service.key, &service.uid, EventKind::Doubled, &note)
    }

    /// The event for a problem with a pool or an advertisement; `None` for other problems.
    pub(super) fn of_pool(problem: &Problem) -> Option<Self> {
        let (of, object) = problem.subject.object()?;
        let pool = of.is_bgp()
            || matches!(
                of,
                Kind::IpAddressPool | Kind::L2Advertisement | Kind::LegacyConfig
            );
        let note = match problem.field.as_str() {
            "" => problem.message(),
            field => format!("{field}: {}", problem.message()),
        };
        pool.then(|| Self {
            of,
            ..Self::new(object, "", EventKind::Pool, &note)
        })
    }

    fn new(service: &ObjectKey, uid: &str, kind: EventKind, note: &str) -> Self {
        Self {
            of: Kind::Service,
            object: service.clone(),
            uid: uid.to_owned(),
            kind,
            note: clip(note).to_owned(),
        }
    }
}

/// Truncates an event message to `MAX_NOTE_BYTES`.
pub(super) fn clip(note: &str) -> &str {
    &note[..note.floor_char_boundary(MAX_NOTE_BYTES)]
}

/// Rate-limits events with a token bucket per object.
#[derive(Debug, Default)]
pub(super) struct Limiter {
    left: BTreeMap<ObjectKey, (u32, Instant)>,
    /// When to next drop the token buckets that are full again.
    sweep: Option<Instant>,
}

impl Limiter {
    /// Takes a token from the object's bucket. Returns false if its event rate limit is exceeded.
    pub(super) fn allow(&mut self, key: &ObjectKey, now: Instant) -> bool {
        let full = |at: Instant| now.saturating_duration_since(at) > REFILL_INTERVAL * BURST;
        if self.sweep.is_none_or(|at| at <= now) {
            self.sweep = Some(now + REFILL_INTERVAL * BURST);
            self.left.retain(|_, (_, at)| !full(*at));
        }
        let (left, since) = self.left.entry(key.clone()).or_insert((BURST, now));
        let elapsed = now.saturating_duration_since(*since).as_secs() / REFILL_INTERVAL.as_secs();
        let more = u32::try_from(elapsed).unwrap_or(u32::MAX);
        if more > 0 {
            *left = left.saturating_add(more).min(BURST);
            *since = now;
        }
        if *left == 0 {
            return false;
        }
        *left -= 1;
        true
    }
}
