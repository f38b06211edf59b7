//! IPVS of one network namespace, over generic netlink.
//!
//! Since Linux 5.16, the request for the netlink family makes the kernel load `ip_vs`; `module.rs` is for older ones. The kernel loads a
//! scheduler when a service names it. Changes are first sent as "new", and as "set" if the object exists, many to a datagram. One dump has
//! all virtual servers, but their real servers take a dump each.

use std::collections::{BTreeMap, HashMap};
use std::io;
use std::sync::Arc;

use netlink_packet_generic::GenlMessage;
use netlink_packet_generic::ctrl::nlas::GenlCtrlAttrs;
use netlink_packet_generic::ctrl::{GenlCtrl, GenlCtrlCmd};
use netlink_sys::protocols::NETLINK_GENERIC;
use nix::errno::Errno;

mod attr;
#[cfg(test)]
pub(crate) mod fake;
mod message;
mod module;
mod operation;
mod server;
#[cfg(test)]
mod tests;
pub(crate) mod timeouts;

use super::netlink::attr::{Malformed, attributes, behind, find, u16_of};
use super::netlink::{
    Block, Channel, NetlinkSocket, Outcome, OutcomeExt, RawMessage, Request, Socket, refused,
};
use super::{KernelError, Op, Traffic};
use attr::{CMD_DEST, CMD_SERVICE};
use message::{FAMILY, HEADER, VERSION, command};
use operation::{Object, error_of, request};
pub use server::{Forwarding, RealServer, Reals, VirtualServer, VirtualServerId};

/// `CTRL_ATTR_FAMILY_ID`.
const CTRL_FAMILY_ID: u16 = 1;

/// Every virtual server with its real servers by address.
pub(crate) type Servers = BTreeMap<VirtualServerId, (VirtualServer, Arc<Reals>)>;

/// The traffic counters of the virtual servers that have had traffic.
type TrafficByServer = BTreeMap<VirtualServerId, Traffic>;

/// A generic netlink client for IPVS in one network namespace.
#[derive(Debug)]
pub(crate) struct IpVs<S> {
    channel: Channel<S>,
    family: u16,
}

impl IpVs<NetlinkSocket> {
    /// Resolves the IPVS netlink family, and makes the kernel load `ip_vs` if necessary.
    pub(crate) async fn open() -> Result<Self, KernelError> {
        let channel = || Channel::open(NETLINK_GENERIC, "IPVS", false);
        let mut opened = Self::over(channel()?).await;
        if let Err(KernelError::Missing { .. }) = opened {
            if let Err(error) = module::load().await {
                tracing::debug!(%error, "the kernel did not load xt_ipvs, which depends on ip_vs");
            }
            opened = Self::over(channel()?).await;
        }
        opened.map_err(|error| match error {
            // Every command needs CAP_NET_ADMIN in the initial user namespace (`GENL_ADMIN_PERM`).
            KernelError::Permission { .. } if is_in_user_namespace() => KernelError::Missing {
                what: "IPVS for a user namespace".to_owned(),
                hint: "run the node in a VM or a privileged container".to_owned(),
            },
            other => other,
        })
    }
}

/// Whether this process is outside the initial user namespace, which maps all user IDs (user_namespaces(7)).
fn is_in_user_namespace() -> bool {
    std::fs::read_to_string("/proc/self/uid_map").is_ok_and(|map| !map.contains("4294967295"))
}

impl<S: Socket> IpVs<S> {
    /// Replaces the client's socket, and keeps the resolved netlink family.
    #[cfg(test)]
    pub(crate) fn with_socket<T: Socket>(self, socket: T) -> IpVs<T> {
        IpVs {
            channel: Channel::new(socket, "test"),
            family: self.family,
        }
    }

    /// Resolves the IPVS netlink family over an existing channel, and checks for `CAP_NET_ADMIN`.
    pub(crate) async fn over(mut channel: Channel<S>) -> Result<Self, KernelError> {
        let request = GenlMessage::from_payload(GenlCtrl {
            cmd: GenlCtrlCmd::GetFamily,
            nlas: vec![GenlCtrlAttrs::FamilyName(FAMILY.to_owned())],
        });
        let answer = channel.get(request, |_, payload| {
            let id = find(behind(payload, HEADER)?, CTRL_FAMILY_ID)?.and_then(u16_of);
            id.ok_or(Malformed("the IPVS netlink family has no ID"))
        });
        let family = match answer.await? {
            Ok(family) => family,
            Err(e) if e.raw_os_error() == Some(Errno::ENOENT as i32) => {
                return Err(KernelError::Missing {
                    what: "IPVS (module ip_vs)".to_owned(),
                    hint: "run `modprobe ip_vs` on the host, and add the line ip_vs to /etc/modules-load.d/ferrolb.conf for the next boot. \
                           If the module is not found, install the package with the full set of modules (linux-image-amd64 or -arm64, \
                           linux-modules-extra-$(uname -r), kernel-modules-extra), or announce only with --proxy none"
                        .to_owned(),
                });
            }
            Err(e) => return Err(refused("find the netlink family IPVS", e)),
        };
        let mut ipvs = Self { channel, family };
        // Any process may resolve the netlink family, but only one with CAP_NET_ADMIN gets an answer from IPVS.
        let request = ipvs.message(command::GET_INFO, Block::default());
        match ipvs.channel.get(request, |_, _| Ok(())).await? {
            Ok(()) => Ok(ipvs),
            Err(e) => Err(refused("use IPVS", e)),
        }
    }

    fn message(&self, command: u8, attributes: Block) -> RawMessage<HEADER> {
        RawMessage(self.family, [command, VERSION, 0, 0], attributes)
    }

    /// Applies the IPVS operations in order and skips all others. Returns the index and error of each failed operation.
    pub(crate) async fn apply(&mut self, ops: &[Op]) -> Vec<(usize, KernelError)> {
        let todo: Vec<usize> = (0..ops.len())
            .filter(|i| ops.get(*i).is_some_and(|op| Object::of(op).is_some()))
            .collect();
        // The index in `ops` of each IPVS server's last deletion. A creation that fails with EEXIST is retried as an update, unless the
        // server is deleted later in `ops`.
        let mut deleted = HashMap::new();
        for &i in &todo {
            if let Some(op @ (Op::DelVirtualServer(_) | Op::DelRealServer(..))) = ops.get(i) {
                deleted.insert(Object::of(op), i);
            }
        }
        let mut errors = BTreeMap::new();
        let mut exists = Vec::new();
        let mut silent = false;
        for (i, op, outcome) in self.pass(ops, &todo, false).await {
            let set = matches!(op, Op::SetVirtualServer(_) | Op::SetRealServer(..));
            silent |= matches!(outcome, Outcome::Unanswered);
            match outcome {
                Outcome::Refused(e) if set && e.raw_os_error() == Some(Errno::EEXIST as i32) => {
                    if deleted.get(&Object::of(op)).is_none_or(|d| *d < i) {
                        exists.push(i);
                    }
                }
                Outcome::Refused(e) if !set && gone(&e) => {}
                outcome => errors.extend(error_of(op, outcome).map(|e| (i, e))),
            }
        }
        // After an unanswered request, send no more changes until the kernel's state has been read again.
        let second = if silent {
            let unsent = |&i: &usize| Some((i, ops.get(i)?, Outcome::Unsent));
            exists.iter().filter_map(unsent).collect()
        } else {
            self.pass(ops, &exists, true).await
        };
        for (i, op, outcome) in second {
            errors.extend(error_of(op, outcome).map(|e| (i, e)));
        }
        errors.into_iter().collect()
    }

    /// Sends the IPVS operations at `indices`, as updates if `existing` and as creations otherwise. Returns each operation's outcome.
    async fn pass<'a>(
        &mut self,
        ops: &'a [Op],
        indices: &[usize],
        existing: bool,
    ) -> Vec<(usize, &'a Op, Outcome)> {
        let (mut sent, mut requests) = (Vec::new(), Vec::new());
        for &i in indices {
            if let Some(op) = ops.get(i)
                && let Some((command, attributes)) = request(op, existing)
            {
                sent.push((i, op));
                requests.push(Request::new(0, self.message(command, attributes)));
            }
        }
        let outcomes = self.channel.pipeline(&requests).await;
        let pairs = sent.into_iter().zip(outcomes);
        pairs.map(|((i, op), outcome)| (i, op, outcome)).collect()
    }

    /// Reads all virtual servers, their real servers, and their traffic counters.
    pub(crate) async fn read(&mut self) -> Result<(Servers, TrafficByServer), KernelError> {
        let (all, carried) = self.virtual_servers(Vec::push).await?;
        let mut servers = Servers::new();
        for server in all {
            if let Some(reals) = self.reals(server.id).await? {
                servers.insert(server.id, (server, Arc::new(reals)));
            }
        }
        Ok((servers, carried))
    }

    /// Returns the traffic counters if the kernel's virtual servers match `held`, and `None` otherwise. Does not compare real servers.
    pub(crate) async fn verify(
        &mut self,
        held: &Servers,
    ) -> Result<Option<TrafficByServer>, KernelError> {
        let count = |(same, other): &mut (usize, usize), server: VirtualServer| match held
            .get(&server.id)
        {
            Some((held, _)) if *held == server => *same += 1,
            _ => *other += 1,
        };
        let (counts, carried) = self.virtual_servers(count).await?;
        Ok((counts == (held.len(), 0)).then_some(carried))
    }

    /// Reads the traffic counters of all virtual servers.
    pub(crate) async fn traffic(&mut self) -> Result<TrafficByServer, KernelError> {
        Ok(self.virtual_servers(|(): &mut (), _| {}).await?.1)
    }

    /// Dumps all virtual servers and folds them with `each`. Also returns their traffic counters.
    async fn virtual_servers<T: Default>(
        &mut self,
        each: impl Fn(&mut T, VirtualServer),
    ) -> Result<(T, TrafficByServer), KernelError> {
        let request = self.message(command::GET_SERVICE, Block::default());
        let empty = <(T, TrafficByServer)>::default;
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

    /// The real servers of a virtual server. `None` if the virtual server was deleted.
    pub(crate) async fn reals(
        &mut self,
        id: VirtualServerId,
    ) -> Result<Option<Reals>, KernelError> {
        let real = |value: &[u8]| Ok(attr::dest_from(id, value)?.map(|d| (d.addr, d)));
        let dests = self.dests(id, real).await?;
        // The order in which the kernel dumps real servers does not matter, because `collect` sorts them.
        Ok(dests.map(|dests| dests.into_iter().flatten().collect()))
    }

    /// How many established connections a virtual server has.
    pub(crate) async fn active(&mut self, id: VirtualServerId) -> Result<u64, KernelError> {
        let counts = self.dests(id, attr::active_from).await?;
        Ok(counts.into_iter().flatten().map(u64::from).sum())
    }

    /// Dumps a virtual server's real servers and applies `decode` to each. `None` if the virtual server was deleted.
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

    /// Whether a virtual server exists. Takes one netlink request.
    pub(crate) async fn has(&mut self, id: VirtualServerId) -> Result<bool, KernelError> {
        let request = self.message(command::GET_SERVICE, attr::about(id));
        match self.channel.get(request, |_, _| Ok(())).await? {
            Ok(()) => Ok(true),
            Err(e) if gone(&e) => Ok(false),
            Err(e) => Err(refused("look for a virtual server", e)),
        }
    }

    /// Reads the IPVS timeouts in seconds, in the order of [`attr::TIMEOUTS`].
    pub(crate) async fn timeouts(&mut self) -> Result<[u32; 3], KernelError> {
        let request = self.message(command::GET_CONFIG, Block::default());
        let answer = self.channel.get(request, |_, payload| {
            let config = attributes(behind(payload, HEADER)?).checked()?;
            Ok(attr::TIMEOUTS.map(|(_, kind)| config.u32(kind).unwrap_or(0)))
        });
        answer
            .await?
            .map_err(|e| refused("read the IPVS timeouts", e))
    }

    /// Sets the IPVS timeouts, in seconds. Zero leaves a timeout unchanged.
    fn write_timeouts(&mut self, seconds: [u32; 3]) -> Result<(), KernelError> {
        let mut attributes = Block::default();
        for ((_, kind), seconds) in attr::TIMEOUTS.iter().zip(seconds) {
            attributes.put(*kind, &seconds.to_ne_bytes());
        }
        let message = self.message(command::SET_CONFIG, attributes);
        let outcome = self.channel.command(Request::new(0, message));
        let error = outcome.error(|| "set the IPVS timeouts".to_owned());
        error.map_or(Ok(()), Err)
    }
}

/// Whether the error means that the IPVS service (`ESRCH`) or destination (`ENOENT`) does not exist.
fn gone(error: &io::Error) -> bool {
    matches!(
        error.raw_os_error().map(Errno::from_raw),
        Some(Errno::ESRCH | Errno::ENOENT)
    )
}

/// The values of a message's attributes of one kind.
fn of_kind(payload: &[u8], wanted: u16) -> impl Iterator<Item = Result<&[u8], Malformed>> {
    let (block, short) = match behind(payload, HEADER) {
        Ok(block) => (block, None),
        Err(error) => (&[][..], Some(Err(error))),
    };
    let values = attributes(block).filter_map(move |attribute| match attribute {
        Ok((kind, value)) => (kind == wanted).then_some(Ok(value)),
        Err(error) => Some(Err(error)),
    });
    short.into_iter().chain(values)
}
