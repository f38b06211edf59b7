//! The hello protocol, by which members find each other on every LAN. Decides which interfaces lead to a VIP's LAN, not who owns the VIP.
//!
//! On each interface that may announce, a member sends an encrypted *hello* once in a *round*, and names who shall reply. Over the members'
//! port, it tells all others its *link states*: the subnets of each interface, and who answers there. The terms are OSPF's (RFC 2328).
//! docs/design/layer2.md has the rules.
//!
//! | module | job |
//! |---|---|
//! | [`frame`], [`link_state`] | encoding |
//! | `neighbours`, `siblings` | the interfaces of members and of this node that one interface has heard |
//! | `interface` | whom one interface asks in a round, and who answers |
//! | `database` | the link states of all members, and their acknowledgement |
//! | `topology`, `standby`, `lans`, `report` | what follows for announcing, for direct forwarding, and for the status |
//! | `discovery` | joins these; pure |
//! | `driver` | seals, sends and opens |

mod database;
mod discovery;
mod driver;
pub mod frame;
mod interface;
mod lans;
pub mod link_state;
mod neighbours;
mod report;
mod siblings;
mod standby;
mod stations;
mod topology;

#[cfg(test)]
mod network;
#[cfg(test)]
mod tests;

pub(crate) use database::OwnSteering;
pub(super) use driver::Hellos;
pub(crate) use topology::Topology;
