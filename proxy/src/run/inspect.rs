//! Looks at what is around the Services in the kernel: settings, counters, and the rules of others. Each audit does that. So does a
//! question for the status, because whoever asks wants to know about now.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::Instant;

use super::Proxy;
use crate::kernel::{Kernel, Lapse, Look, VirtualServerId};
use crate::lower::Touched;
use crate::traffic::Traffic;

/// What the log and the status say about a lapse: one word for its kind, and the text.
pub(super) fn words(lapse: Lapse) -> (&'static str, &'static str) {
    match lapse {
        Lapse::Crowded => (
            "TooManyClients",
            "more clients have come to Services with sessionAffinity ClientIP than this node can remember, so it has forgotten them. One \
             that uses several addresses of a Service may get another endpoint. If this repeats, shorten \
             sessionAffinityConfig.clientIP.timeoutSeconds, and look for a flood from forged addresses",
        ),
        Lapse::Marked => (
            "MarkedConnections",
            "a rule of somebody else marks connections to Services with sessionAffinity ClientIP. A client keeps its endpoint at each \
             address, but may reach another one at another address of the Service. If that matters, find the rule (`ct mark set` in \
             `nft list ruleset`, or CONNMARK in `iptables-save`), and let it skip these Services",
        ),
    }
}

/// The shortest pause between two inspections.
const PAUSE: Duration = Duration::from_secs(1);

/// The pause between two readings of the counters of so many virtual servers. Changes wait meanwhile, and the kernel counts from the
/// first server again for each part of its answer (`ip_vs_genl_dump_services`). So the pause grows with the square too: 20 s at 10,000.
fn pause(servers: usize) -> Duration {
    let servers = u64::try_from(servers).unwrap_or(u64::MAX);
    Duration::from_nanos(servers.saturating_pow(2).saturating_mul(200))
}

impl<K: Kernel + Look> Proxy<K> {
    /// Answers a request for an inspection. A recent one counts, so that those who ask cannot keep the proxy busy.
    pub(super) async fn inspect(&mut self) {
        if Instant::now() >= self.next_inspection {
            self.read_counters(true).await;
            self.look_around().await;
            self.count(&Touched::default());
            self.next_inspection = Instant::now() + PAUSE;
        }
        self.config.meter.inspections().end();
    }

    /// Corrects settings that somebody else changed, and searches for kube-proxy's rules and for pods that are not recognised. The
    /// status names a setting until the next audit.
    pub(super) async fn look_around(&mut self) {
        let settings = match self.kernel.mend().await {
            Ok(mended) => mended.iter().map(ToString::to_string).collect(),
            Err(error) => vec![error.to_string()],
        };
        for setting in settings {
            if !self.settings.contains(&setting) {
                tracing::warn!("{setting}");
                self.settings.push(setting);
            }
        }
        self.check_affinity().await;
        self.search().await;
        self.doubt();
    }

    /// Notes lapses of affinity. The status names one until an audit finds that it has not happened again.
    pub(super) async fn check_affinity(&mut self) {
        match self.kernel.lapses().await {
            Ok(lapses) => {
                for lapse in lapses {
                    if self.lapses.insert(lapse, true).is_none() {
                        tracing::warn!("{}", words(lapse).1);
                    }
                }
            }
            Err(error) => tracing::warn!(%error, "the clients with affinity could not be checked"),
        }
    }

    /// Reads what the kernel has counted. Unless it is `asked` for, virtual servers are read only if a client has come.
    pub(super) async fn read_counters(&mut self, asked: bool) {
        if Instant::now() < self.next_counting {
            return;
        }
        let counted = match self.kernel.arrivals().await {
            Ok(arrivals) if arrivals == self.held.arrivals && !asked => return,
            Ok(arrivals) => self.kernel.traffic().await.map(|all| (arrivals, all)),
            Err(error) => Err(error),
        };
        match counted {
            Ok(counted) => {
                (self.held.arrivals, self.held.traffic) = counted;
                self.take_counters().await;
            }
            Err(error) => tracing::warn!(%error, "the counters of the kernel could not be read"),
        }
    }

    /// Passes on what the kernel has counted.
    pub(super) async fn take_counters(&mut self) {
        self.next_counting = Instant::now() + pause(self.held.servers.len());
        let (all, lowered) = (
            std::mem::take(&mut self.held.traffic),
            self.desired.lowered(),
        );
        let of_service = |(id, traffic): (&VirtualServerId, &Traffic)| {
            Some((lowered.owner(&lowered.original(*id))?, *id, *traffic))
        };
        self.config
            .meter
            .carried
            .set(all.iter().filter_map(of_service));
        let mut carried: BTreeMap<_, Traffic> = BTreeMap::new();
        for (id, traffic) in all {
            let sum = carried.entry(lowered.original(id)).or_default();
            *sum = sum.and(traffic);
        }
        self.suspect(&carried).await;
    }
}
