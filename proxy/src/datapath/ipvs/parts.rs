//! The three parts of the kernel that take operations, each over its own netlink socket.

use crate::datapath::kernel::{Damage, Observed};
use crate::linux::ipvs::{IpVs, VirtualServerId};
use crate::linux::links::{Intact, Links};
use crate::linux::netlink::Socket;
use crate::linux::nft::Nft;
use crate::linux::{KernelError, Op};

/// IPVS, nf_tables and the dummy of one network namespace, for what concerns several of them.
#[derive(Debug)]
pub(crate) struct Parts<'a, S> {
    ipvs: &'a mut IpVs<S>,
    nft: &'a mut Nft<S>,
    links: &'a mut Links<S>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Part {
    Links,
    IpVs,
    Nft,
}

impl Part {
    /// The part that handles an operation.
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

impl<'a, S: Socket> Parts<'a, S> {
    pub(crate) fn new(ipvs: &'a mut IpVs<S>, nft: &'a mut Nft<S>, links: &'a mut Links<S>) -> Self {
        Self { ipvs, nft, links }
    }

    /// Reads the kernel's state.
    pub(crate) async fn read(&mut self) -> Result<Observed, KernelError> {
        let (elements, rules_loaded) = self.nft.read().await?;
        let (addresses, astray) = self.links.read().await?;
        let (servers, traffic) = self.ipvs.read().await?;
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

    /// Whether the kernel has these elements and virtual servers. If so, renews their counters.
    pub(crate) async fn verify_servers(
        &mut self,
        held: &mut Observed,
    ) -> Result<bool, KernelError> {
        if !self.nft.verify(&held.elements).await? {
            return Ok(false);
        }
        let Some(traffic) = self.ipvs.verify(&held.servers).await? else {
            return Ok(false);
        };
        held.traffic = traffic;
        Ok(true)
    }

    /// Whether the kernel has these addresses.
    pub(crate) async fn verify_addresses(&mut self, held: &Observed) -> Result<bool, KernelError> {
        let (addresses, astray) = self.links.read().await?;
        Ok(addresses == held.addresses && astray == held.astray)
    }

    /// One request each for the dummy, the route, the virtual server and the generation of nf_tables; each is one `send` and one
    /// `recv`. If nf_tables changed since the last check (through the proxy itself, too), one more for each base chain.
    pub(crate) async fn damage(
        &mut self,
        sentinel: Option<&VirtualServerId>,
    ) -> Result<Option<Damage>, KernelError> {
        let addr = sentinel.and_then(|id| match id {
            VirtualServerId::Address { addr, .. } => Some(*addr),
            VirtualServerId::Fwmark { .. } => None,
        });
        let links = self.links.intact(addr).await?;
        if links == Intact::NoLink || !self.nft.intact().await? {
            return Ok(Some(Damage::Ground));
        }
        let served = match sentinel {
            Some(id) => self.ipvs.has(*id).await?,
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
            let refusals = match run.first().map(Part::of) {
                _ if silent => unsent(run),
                Some(Part::Links) => self.links.apply(run).await,
                Some(Part::IpVs) => self.ipvs.apply(run).await,
                Some(Part::Nft) => self.nft.apply(run).await,
                None => Vec::new(),
            };
            silent |= refusals.iter().any(|(_, e)| e.is_silence());
            errors.extend(refusals.into_iter().map(|(i, e)| (start + i, e)));
            start += run.len();
        }
        errors
    }
}

pub(crate) fn unsent(ops: &[Op]) -> Vec<(usize, KernelError)> {
    let error = |op: &Op| KernelError::Unsent {
        what: format!("{op:?}"),
    };
    ops.iter().map(error).enumerate().collect()
}

#[cfg(test)]
mod tests;
