//! The kernel subsystems that hold the state of a datapath, each behind its own netlink socket.

use std::collections::BTreeSet;
use std::net::IpAddr;

use crate::datapath::kernel::{Damage, Observed};
use crate::linux::ipvs::{IpVs, VirtualServerId};
use crate::linux::links::loopback::LocalRoutes;
use crate::linux::links::{Intact, Links};
use crate::linux::netlink::Socket;
use crate::linux::nft::Nft;
use crate::linux::{KernelError, Op};

/// The netlink clients of one datapath, for the operations that span several of them.
#[derive(Debug)]
pub(super) struct Parts<S> {
    /// The IPVS client. `None` for the nftables datapath.
    ipvs: Option<IpVs<S>>,
    nft: Nft<S>,
    routes: Routes<S>,
}

/// The routes that make Service IPs local.
#[derive(Debug)]
pub(super) enum Routes<S> {
    /// Local routes through `kube-ipvs0`, for the IPVS datapath.
    Dummy(Links<S>),
    /// Local routes through `lo`, for the nftables datapath.
    Loopback(LocalRoutes),
}

impl<S: Socket> Routes<S> {
    /// The local Service IPs, and the IPs whose route is wrong.
    async fn read(&mut self) -> Result<(BTreeSet<IpAddr>, BTreeSet<IpAddr>), KernelError> {
        match self {
            Self::Dummy(links) => links.read().await,
            Self::Loopback(routes) => routes.read().await,
        }
    }

    async fn apply(&mut self, ops: &[Op]) -> Vec<(usize, KernelError)> {
        match self {
            Self::Dummy(links) => links.apply(ops).await,
            Self::Loopback(routes) => routes.apply(ops).await,
        }
    }

    /// Checks `kube-ipvs0` (with IPVS only) and the local route to `addr`.
    pub(super) async fn intact(&mut self, addr: Option<IpAddr>) -> Result<Intact, KernelError> {
        Ok(match (self, addr) {
            (Self::Dummy(links), _) => links.intact(addr).await?,
            (Self::Loopback(routes), Some(addr)) => {
                if routes.is_local(addr).await? {
                    Intact::Whole
                } else {
                    Intact::NoAddress
                }
            }
            (Self::Loopback(_), None) => Intact::Whole,
        })
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Part {
    Links,
    IpVs,
    Nft,
}

impl Part {
    /// The kernel subsystem that handles `op`.
    fn of(op: &Op) -> Self {
        match op {
            Op::AddAddress(_) | Op::DelAddress(_) => Self::Links,
            Op::SetVirtualServer(_)
            | Op::DelVirtualServer(_)
            | Op::SetRealServer(..)
            | Op::DelRealServer(..) => Self::IpVs,
            Op::AddElement(..) | Op::DelElement(..) => Self::Nft,
        }
    }
}

impl<S: Socket> Parts<S> {
    pub(super) fn new(ipvs: Option<IpVs<S>>, nft: Nft<S>, routes: Routes<S>) -> Self {
        Self { ipvs, nft, routes }
    }

    pub(super) fn ipvs(&mut self) -> Option<&mut IpVs<S>> {
        self.ipvs.as_mut()
    }

    pub(super) fn nft(&mut self) -> &mut Nft<S> {
        &mut self.nft
    }

    pub(super) fn routes(&mut self) -> &mut Routes<S> {
        &mut self.routes
    }

    pub(crate) async fn read(&mut self) -> Result<Observed, KernelError> {
        let (elements, rules_loaded) = self.nft.read().await?;
        let (addresses, astray) = self.routes.read().await?;
        let (servers, traffic) = match &mut self.ipvs {
            Some(ipvs) => ipvs.read().await?,
            None => Default::default(),
        };
        Ok(Observed {
            addresses,
            astray,
            servers,
            traffic,
            elements,
            rules_loaded,
            ..Observed::default()
        })
    }

    /// Returns true if the kernel's nftables elements and virtual servers match `held`, the cached kernel state, and then refreshes its
    /// traffic counters. Also removes the netfilter hooks that no Service needs any more.
    pub(crate) async fn verify_servers(
        &mut self,
        held: &mut Observed,
    ) -> Result<bool, KernelError> {
        if !self.nft.verify(&held.elements).await? {
            return Ok(false);
        }
        self.nft.remove_unused_chains(&held.elements).await?;
        if let Some(ipvs) = &mut self.ipvs {
            let Some(traffic) = ipvs.verify(&held.servers).await? else {
                return Ok(false);
            };
            held.traffic = traffic;
        }
        Ok(true)
    }

    /// Returns true if the kernel's local Service IPs match `held`, the cached kernel state.
    pub(crate) async fn verify_addresses(&mut self, held: &Observed) -> Result<bool, KernelError> {
        let (addresses, astray) = self.routes.read().await?;
        Ok(addresses == held.addresses && astray == held.astray)
    }

    /// Checks for damage with one request (one `send` and one `recv`) each for the dummy interface, route, virtual server and nf_tables
    /// generation. If anything, even the proxy, changed nf_tables since the last check, each base chain takes one more request.
    pub(crate) async fn damage(
        &mut self,
        sentinel: Option<&VirtualServerId>,
    ) -> Result<Option<Damage>, KernelError> {
        let addr = sentinel.and_then(|id| match id {
            VirtualServerId::Address { addr, .. } => Some(*addr),
            VirtualServerId::Fwmark { .. } => None,
        });
        let links = self.routes.intact(addr).await?;
        if links == Intact::NoLink || !self.nft.intact().await? {
            return Ok(Some(Damage::Ground));
        }
        let served = match self.ipvs.as_mut().zip(sentinel) {
            Some((ipvs, id)) => ipvs.has(*id).await?,
            None => true,
        };
        Ok((links == Intact::NoAddress || !served).then_some(Damage::Server))
    }

    /// Applies operations in the given order. Adjacent operations on elements form one transaction. After an unanswered operation
    /// the rest is not sent: it may depend on that one, and a kernel that does not answer must not cost a wait per operation.
    pub(crate) async fn apply(&mut self, ops: &[Op]) -> Vec<(usize, KernelError)> {
        let mut errors = Vec::new();
        let mut start = 0;
        let mut silent = false;
        for run in ops.chunk_by(|a, b| Part::of(a) == Part::of(b)) {
            let refusals = match (run.first().map(Part::of), &mut self.ipvs) {
                _ if silent => unsent(run),
                (Some(Part::Links), _) => self.routes.apply(run).await,
                (Some(Part::IpVs), Some(ipvs)) => ipvs.apply(run).await,
                (_, Some(_)) => self.nft.apply(run).await,
                // The nftables datapath's sets hold all endpoints. `apply_verified` lets the next audit skip dumping them if no other
                // program has changed the ruleset.
                (_, None) => self.nft.apply_verified(run).await,
            };
            silent |= refusals.iter().any(|(_, e)| e.is_unanswered_or_skipped());
            errors.extend(refusals.into_iter().map(|(i, e)| (start + i, e)));
            start += run.len();
        }
        errors
    }
}

fn unsent(ops: &[Op]) -> Vec<(usize, KernelError)> {
    let error = |op: &Op| KernelError::Unsent {
        what: format!("{op:?}"),
    };
    ops.iter().map(error).enumerate().collect()
}

#[cfg(test)]
mod tests;
