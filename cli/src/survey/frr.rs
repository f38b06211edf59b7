//! Before 0.15, MetalLB's modes with FRR sent the routes of both families to every peer. Now a peer must set `dualStackAddressFamily`.
//! Pure.

use std::net::IpAddr;

use kube::ResourceExt;
use kube::core::DynamicObject;

use super::facts::{Survey, workloads};
use super::targets::addresses;
use super::workload::Program;
use crate::steps::{CheckStep, Mark, step};

/// Finds a VIP whose IP family has no BGP peer. Returns the VIP, and a peer that FRR may advertise it to.
pub(super) fn without_peer(
    peers: &[&DynamicObject],
    services: &[DynamicObject],
) -> Option<(IpAddr, String)> {
    let takes = |peer: &DynamicObject, address: IpAddr| {
        let spec = &peer.data["spec"];
        let is_v6 = spec["peerAddress"]
            .as_str()
            .is_some_and(|text| text.contains(':'));
        spec["dualStackAddressFamily"] == true || is_v6 == address.is_ipv6()
    };
    let peer = peers
        .iter()
        .find(|peer| peer.data["spec"]["disableMP"] != true)?;
    let mut all = services.iter().flat_map(addresses);
    let address = all.find(|address| !peers.iter().any(|peer| takes(peer, *address)))?;
    Some((address, peer.name_any()))
}

pub(super) fn check(survey: &Survey) -> CheckStep {
    let programs = [Program::MetalLbSpeaker, Program::FrrK8s];
    let images = || workloads(survey, &programs).flat_map(|w| &w.images);
    let minor = |image: &String| {
        image
            .split_once("speaker:v0.")?
            .1
            .split('.')
            .next()?
            .parse::<u32>()
            .ok()
    };
    let sends_both = images().any(|image| image.contains("frr"))
        && images().find_map(minor).is_none_or(|minor| minor < 15);
    let says = survey.without_peer.as_ref().filter(|_| sends_both).map(|(address, peer)| {
        format!(
            "MetalLB may send {address} to the BGPPeer {peer}, which has the other IP family, and ferrolb would not: add a peer of that \
             family, or set dualStackAddressFamily in this one, which needs the CRDs from MetalLB 0.15 or from `ferrolb crds`"
        )
    });
    let mark = if survey.has_l2_advertisement {
        Mark::Warning
    } else {
        Mark::Fault
    };
    step("each IP family has a BGP peer", mark, says)
}
