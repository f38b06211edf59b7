//! Reads virtual and real servers. One dump has all virtual servers, but their real servers take a dump each.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::attr::{self, CMD_DEST, CMD_SERVICE};
use super::message::command;
use super::{IpVs, Servers, gone, of_kind};
use crate::kernel::netlink::attr::Malformed;
use crate::kernel::netlink::{Block, Socket, refused};
use crate::kernel::{KernelError, Reals, VirtualServer, VirtualServerId};
use crate::traffic::Traffic;

/// What virtual servers have carried, if anything.
type Carried = BTreeMap<VirtualServerId, Traffic>;

impl<S: Socket> IpVs<S> {
    /// Reads all virtual servers, their real servers, and what they have carried.
    pub(in crate::kernel) async fn read(&mut self) -> Result<(Servers, Carried), KernelError> {
        let (all, carried) = self.virtual_servers(Vec::push).await?;
        let mut servers = Servers::new();
        for server in all {
            if let Some(reals) = self.reals(server.id).await? {
                servers.insert(server.id, (server, Arc::new(reals)));
            }
        }
        Ok((servers, carried))
    }

    /// What the virtual servers have carried, if they are these.
    pub(in crate::kernel) async fn verify(
        &mut self,
        held: &Servers,
    ) -> Result<Option<Carried>, KernelError> {
        let count = |(same, other): &mut (usize, usize), server: VirtualServer| match held
            .get(&server.id)
        {
            Some((held, _)) if *held == server => *same += 1,
            _ => *other += 1,
        };
        let (counts, carried) = self.virtual_servers(count).await?;
        Ok((counts == (held.len(), 0)).then_some(carried))
    }

    /// What the virtual servers have carried.
    pub(in crate::kernel) async fn traffic(&mut self) -> Result<Carried, KernelError> {
        Ok(self.virtual_servers(|(): &mut (), _| {}).await?.1)
    }

    /// What `each` makes of all virtual servers, and what they have carried.
    async fn virtual_servers<T: Default>(
        &mut self,
        each: impl Fn(&mut T, VirtualServer),
    ) -> Result<(T, Carried), KernelError> {
        let request = self.message(command::GET_SERVICE, Block::default());
        let empty = <(T, Carried)>::default;
        let dump = self
            .channel
            .dump(request, empty, |(out, carried), _, payload| {
                for value in of_kind(payload, CMD_SERVICE) {
                    let value = value?;
                    let traffic = attr::traffic_from(value)?;
                    if let Some(server) = attr::service_from(value)? {
                        if !traffic.is_empty() {
                            carried.insert(server.id, traffic);
                        }
                        each(out, server);
                    }
                }
                Ok(())
            });
        dump.await
    }

    /// The real servers of a virtual server. `None`: it was deleted.
    pub(in crate::kernel) async fn reals(
        &mut self,
        id: VirtualServerId,
    ) -> Result<Option<Reals>, KernelError> {
        let real = |value: &[u8]| Ok(attr::dest_from(id, value)?.map(|d| (d.addr, d)));
        let dests = self.dests(id, real).await?;
        // In whatever order the kernel lists them: collecting sorts once.
        Ok(dests.map(|dests| dests.into_iter().flatten().collect()))
    }

    /// How many established connections a virtual server has.
    pub(in crate::kernel) async fn active(
        &mut self,
        id: VirtualServerId,
    ) -> Result<u64, KernelError> {
        let counts = self.dests(id, attr::active_from).await?;
        Ok(counts.into_iter().flatten().map(u64::from).sum())
    }

    /// What `decode` makes of each real server of a virtual server. `None`: it was deleted.
    async fn dests<T>(
        &mut self,
        id: VirtualServerId,
        decode: impl Fn(&[u8]) -> Result<T, Malformed>,
    ) -> Result<Option<Vec<T>>, KernelError> {
        let request = self.message(command::GET_DEST, attr::about(id));
        let dests = self.channel.dump(request, Vec::new, |out, _, payload| {
            for value in of_kind(payload, CMD_DEST) {
                out.push(decode(value?)?);
            }
            Ok(())
        });
        match dests.await {
            Err(KernelError::Refused { source, .. }) if gone(&source) => Ok(None),
            dests => dests.map(Some),
        }
    }

    /// Whether a virtual server exists. One request.
    pub(in crate::kernel) async fn has(
        &mut self,
        id: VirtualServerId,
    ) -> Result<bool, KernelError> {
        let request = self.message(command::GET_SERVICE, attr::about(id));
        match self.channel.get(request, |_, _| Ok(())).await? {
            Ok(()) => Ok(true),
            Err(e) if gone(&e) => Ok(false),
            Err(e) => Err(refused("look for a virtual server", e)),
        }
    }
}
