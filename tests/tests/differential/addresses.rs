//! Where clients reach the Service.

use std::net::Ipv4Addr;

pub(crate) const CLUSTER_IP: Ipv4Addr = Ipv4Addr::new(10, 96, 7, 7);
pub(crate) const EXTERNAL_IP: Ipv4Addr = Ipv4Addr::new(198, 18, 1, 7);
pub(crate) const LOAD_BALANCER: Ipv4Addr = Ipv4Addr::new(198, 18, 0, 7);
pub(crate) const NODE_PORT: u16 = 30_080;
pub(crate) const PORT: u16 = 80;
