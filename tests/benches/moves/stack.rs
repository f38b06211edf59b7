//! What the events need of three nodes, whichever programs announce and serve the address.

use std::net::SocketAddr;

use ferrolb_tests::direct::Endpoint;
use ferrolb_tests::lan::{Host, Lan};
use ferrolb_tests::node::Node;
use ferrolb_tests::process::Process;

pub(crate) const NODES: usize = 3;

/// A node is named by its index. Its speaker is the program that announces: ferrolb's agent, or MetalLB's speaker.
pub(crate) trait Stack {
    fn lan(&self) -> &Lan;
    fn nodes(&self) -> &[Node];
    fn client(&self) -> &Host;
    /// The Service in each of its families.
    fn servers(&self) -> &'static [SocketAddr];
    fn endpoints(&mut self) -> &mut Vec<Endpoint>;
    fn add_pod(&mut self, node: usize);
    /// Writes the Service with this `externalTrafficPolicy`, and its endpoints.
    fn publish(&mut self, policy: &str);
    /// Lets only this node announce.
    fn move_to(&self, node: usize);
    /// Sees to it that an event at the owner of the IPv4 address hits the connections of all families.
    fn keep_families_together(&self, _owner: usize) {}
    fn speaker(&mut self, node: usize) -> &mut Process;
    /// Returns when the speaker takes part again.
    fn start_speaker(&mut self, node: usize);
}
