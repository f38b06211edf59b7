//! The field names of each kind, in declaration order, for detecting unknown fields.
//!
//! A table replaces the full Kubernetes types, because a complete Pod deserializer is larger than the rest of this crate. Tests compare the
//! table with those types. A field without a type here accepts any value.

use ferrolb_api::near::nearest;
use ferrolb_api::object::Kind;
use ferrolb_api::quote::quoted;
use serde_json::Value;

#[cfg(test)]
mod tests;

/// The schema of a field's value.
#[derive(Debug)]
pub(super) enum Type {
    /// An object: each field name, with the type of its value or list items.
    Fields(&'static [(&'static str, Option<&'static Type>)]),
    /// The field must be a string.
    Text,
    /// The field must be a boolean.
    Truth,
    /// The number of a port, or 0.
    Port,
    /// A string enum with these values.
    Words(&'static [&'static str]),
}

impl Type {
    /// The fields of an object type. Empty for a scalar.
    pub(super) fn fields(&self) -> &'static [(&'static str, Option<&'static Type>)] {
        match self {
            Self::Fields(fields) => fields,
            _ => &[],
        }
    }

    /// Looks up a field's type. `None` if the field does not exist, and `Some(None)` if it accepts any value.
    pub(super) fn field(&self, name: &str) -> Option<Option<&'static Type>> {
        let found = self.fields().iter().find(|(known, _)| *known == name);
        found.map(|(_, of)| *of)
    }

    /// Validates a scalar field. If the API server would reject the value, returns a message with the fix and the behaviour until then.
    pub(super) fn scalar_error(&self, value: &Value) -> Option<String> {
        let shown = match value {
            Value::Bool(_) | Value::Number(_) => value.to_string(),
            _ => quoted(value.as_str().unwrap_or(&value.to_string())),
        };
        match self {
            _ if value.is_null() => None,
            Self::Text if !value.is_string() => Some(format!(
                "{shown} is not a string: put it in quotes; until then it is ignored"
            )),
            Self::Truth if !value.is_boolean() => Some(format!(
                "{shown} is not true or false: write one of these without quotes; until then it is ignored"
            )),
            Self::Port if value.as_u64().is_none_or(|n| n > u64::from(u16::MAX)) => Some(format!(
                "{shown} is not a port: use 1 to 65535; until then it is ignored"
            )),
            // Non-string values were already reported as type errors.
            Self::Words(words) if value.as_str().is_some_and(|is| !words.contains(&is)) => {
                let instead = if words.contains(&"Unknown") {
                    "counts as Unknown"
                } else {
                    "is ignored"
                };
                Some(match nearest(value.as_str()?, words) {
                    Some(near) => {
                        format!("{shown} is unknown: did you mean {near}? Until then it {instead}")
                    }
                    None => {
                        let words = words.join(", ");
                        format!(
                            "{shown} is not one of {words}: correct it; until then it {instead}"
                        )
                    }
                })
            }
            _ => None,
        }
    }
}

/// The top-level schema of `kind`.
pub(super) fn of(kind: Kind) -> &'static Type {
    match kind {
        Kind::Service => &SERVICE,
        Kind::EndpointSlice => &ENDPOINT_SLICE,
        Kind::Node => &NODE,
        Kind::Namespace => &NAMESPACE,
        Kind::ServiceCidr => &SERVICE_CIDR,
        Kind::Pod => &POD,
        Kind::IpAddressPool => &POOL,
        Kind::L2Advertisement => &ADVERTISEMENT,
        Kind::LegacyConfig => &CONFIG_MAP,
        Kind::ProxyConfig => &PROXY_CONFIG,
        Kind::BgpPeer => &BGP_PEER,
        Kind::BgpAdvertisement => &BGP_ADVERTISEMENT,
        Kind::BfdProfile => &BFD_PROFILE,
        Kind::Community => &COMMUNITY,
        Kind::Secret => &SECRET,
    }
}

macro_rules! types {
    ($($name:ident { $($field:tt $(: $of:ident)?),* $(,)? })*) => {
        $(static $name: Type = Type::Fields(&[$((stringify!($field), types!(@ $($of)?))),*]);)*
    };
    (@) => { None };
    (@ $of:ident) => { Some(&$of) };
}

static TEXT: Type = Type::Text;
static TRUTH: Type = Type::Truth;
static PORT: Type = Type::Port;
static IP_MODE: Type = Type::Words(&["VIP", "Proxy"]);
static CONDITION: Type = Type::Words(&["True", "False", "Unknown"]);
static EFFECT: Type = Type::Words(&["NoSchedule", "PreferNoSchedule", "NoExecute"]);
static RESTART: Type = Type::Words(&["Always", "OnFailure", "Never"]);
static DNS: Type = Type::Words(&["ClusterFirst", "ClusterFirstWithHostNet", "Default", "None"]);
static POD_PHASE: Type = Type::Words(&["Pending", "Running", "Succeeded", "Failed", "Unknown"]);
static NODE_ADDRESS_TYPE: Type = Type::Words(&[
    "Hostname",
    "InternalIP",
    "ExternalIP",
    "InternalDNS",
    "ExternalDNS",
]);

types! {
    METADATA {
        annotations, creationTimestamp, deletionGracePeriodSeconds, deletionTimestamp, finalizers, generateName, generation, labels,
        managedFields, name, namespace, ownerReferences: OWNER, resourceVersion, selfLink, uid,
    }
    OWNER { apiVersion, blockOwnerDeletion: TRUTH, controller: TRUTH, kind, name, uid }
    SELECTOR { matchLabels, matchExpressions: REQUIREMENT }
    REQUIREMENT { key, operator, values }
    REFERENCE { apiVersion, fieldPath, kind, name, namespace, resourceVersion, uid }

    SERVICE { apiVersion, kind, metadata: METADATA, spec: SERVICE_SPEC, status: SERVICE_STATUS }
    SERVICE_SPEC {
        allocateLoadBalancerNodePorts: TRUTH, clusterIP, clusterIPs, externalIPs, externalName: TEXT, externalTrafficPolicy, healthCheckNodePort,
        internalTrafficPolicy, ipFamilies, ipFamilyPolicy, loadBalancerClass, loadBalancerIP, loadBalancerSourceRanges,
        ports: SERVICE_PORT, publishNotReadyAddresses, selector, sessionAffinity, sessionAffinityConfig: AFFINITY, trafficDistribution,
        type,
    }
    SERVICE_PORT { appProtocol: TEXT, name, nodePort, port, protocol, targetPort }
    AFFINITY { clientIP: CLIENT_IP }
    CLIENT_IP { timeoutSeconds }
    SERVICE_STATUS { conditions, loadBalancer: LOAD_BALANCER }
    LOAD_BALANCER { ingress: INGRESS }
    INGRESS { hostname, ip, ipMode: IP_MODE, ports }

    ENDPOINT_SLICE { apiVersion, kind, addressType, endpoints: ENDPOINT, metadata: METADATA, ports: ENDPOINT_PORT }
    ENDPOINT { addresses, conditions: READINESS, deprecatedTopology, hints: HINTS, hostname, nodeName, targetRef: REFERENCE, zone }
    READINESS { ready, serving, terminating }
    HINTS { forNodes: HINT, forZones: HINT }
    HINT { name }
    ENDPOINT_PORT { appProtocol: TEXT, name, port, protocol }

    NODE { apiVersion, kind, metadata: METADATA, spec: NODE_SPEC, status: NODE_STATUS }
    NODE_SPEC { configSource, externalID, podCIDR, podCIDRs, providerID, taints: TAINT, unschedulable }
    TAINT { effect: EFFECT, key, timeAdded, value }
    NODE_STATUS {
        addresses: NODE_ADDRESS, allocatable, capacity, conditions: NODE_CONDITION, config, daemonEndpoints, declaredFeatures, features,
        images, nodeInfo, phase, runtimeHandlers, volumesAttached, volumesInUse,
    }
    NODE_ADDRESS { address, type: NODE_ADDRESS_TYPE }
    NODE_CONDITION { lastHeartbeatTime, lastTransitionTime, message, reason, status: CONDITION, type }

    NAMESPACE { apiVersion, kind, metadata: METADATA, spec: NAMESPACE_SPEC, status: NAMESPACE_STATUS }
    NAMESPACE_SPEC { finalizers }
    NAMESPACE_STATUS { conditions, phase }

    SERVICE_CIDR { apiVersion, kind, metadata: METADATA, spec: SERVICE_CIDR_SPEC, status: SERVICE_CIDR_STATUS }
    SERVICE_CIDR_SPEC { cidrs }
    SERVICE_CIDR_STATUS { conditions }

    POD { apiVersion, kind, metadata: METADATA, spec: POD_SPEC, status: POD_STATUS }
    POD_SPEC {
        activeDeadlineSeconds, affinity, automountServiceAccountToken: TRUTH, containers: CONTAINER, dnsConfig, dnsPolicy: DNS,
        enableServiceLinks: TRUTH,
        ephemeralContainers, hostAliases, hostIPC: TRUTH, hostNetwork: TRUTH, hostPID: TRUTH, hostUsers: TRUTH, hostname, hostnameOverride, imagePullSecrets,
        initContainers: CONTAINER, nodeName, nodeSelector, os, overhead, preemptionPolicy, priority, priorityClassName, readinessGates,
        resourceClaims, resources, restartPolicy: RESTART, runtimeClassName, schedulerName, schedulingGates, schedulingGroup, securityContext,
        serviceAccount, serviceAccountName, setHostnameAsFQDN: TRUTH, shareProcessNamespace: TRUTH, subdomain, terminationGracePeriodSeconds,
        tolerations, topologySpreadConstraints, volumes,
    }
    CONTAINER {
        args, command, env, envFrom, image, imagePullPolicy, lifecycle, livenessProbe, name, ports: CONTAINER_PORT, readinessProbe,
        resizePolicy, resources, restartPolicy: RESTART, restartPolicyRules, securityContext, startupProbe, stdin: TRUTH, stdinOnce: TRUTH,
        terminationMessagePath, terminationMessagePolicy, tty: TRUTH, volumeDevices, volumeMounts, workingDir,
    }
    CONTAINER_PORT { containerPort, hostIP, hostPort: PORT, name, protocol }
    POD_STATUS {
        allocatedResources, conditions: POD_CONDITION, containerStatuses, ephemeralContainerStatuses, extendedResourceClaimStatus, hostIP,
        hostIPs: POD_IP, initContainerStatuses, message, nodeAllocatableResourceClaimStatuses, nominatedNodeName, observedGeneration,
        phase: POD_PHASE, podIP, podIPs: POD_IP, qosClass, reason, resize, resourceClaimStatuses, resources, startTime,
    }
    POD_IP { ip }
    POD_CONDITION { lastProbeTime, lastTransitionTime, message, observedGeneration, reason, status: CONDITION, type }

    CONFIG_MAP { apiVersion, kind, binaryData, data, immutable: TRUTH, metadata: METADATA }

    POOL { apiVersion, kind, metadata: METADATA, spec: POOL_SPEC, status }
    POOL_SPEC { addresses, autoAssign, avoidBuggyIPs, serviceAllocation: ALLOCATION }
    ALLOCATION { priority, namespaces, namespaceSelectors: SELECTOR, serviceSelectors: SELECTOR }
    ADVERTISEMENT { apiVersion, kind, metadata: METADATA, spec: ADVERTISEMENT_SPEC, status }
    ADVERTISEMENT_SPEC {
        ipAddressPools, ipAddressPoolSelectors: SELECTOR, nodeSelectors: SELECTOR, preferredNodeSelectors: PREFERENCE,
        interfaces, serviceSelectors: SELECTOR,
    }
    PREFERENCE { weight, preference: SELECTOR }

    BGP_PEER { apiVersion, kind, metadata: METADATA, spec: BGP_PEER_SPEC, status }
    BGP_PEER_SPEC {
        myASN, localASN, peerASN, dynamicASN, peerAddress, peerPort, sourceAddress, routerID, holdTime, keepaliveTime, connectTime,
        nodeSelectors: SELECTOR, password, passwordSecret: SECRET_REFERENCE, bfdProfile, enableGracefulRestart, ebgpMultiHop,
        dualStackAddressFamily, disableMP: TRUTH, interface, vrf,
    }
    SECRET_REFERENCE { name, namespace }
    BGP_ADVERTISEMENT { apiVersion, kind, metadata: METADATA, spec: BGP_ADVERTISEMENT_SPEC, status }
    BGP_ADVERTISEMENT_SPEC {
        ipAddressPools, ipAddressPoolSelectors: SELECTOR, peers, nodeSelectors: SELECTOR, serviceSelectors: SELECTOR, aggregationLength,
        aggregationLengthV6, localPref, asPathPrepend, communities,
    }
    BFD_PROFILE { apiVersion, kind, metadata: METADATA, spec: BFD_PROFILE_SPEC, status }
    BFD_PROFILE_SPEC { receiveInterval, transmitInterval, detectMultiplier, passiveMode, minimumTtl, echoMode, echoInterval }
    COMMUNITY { apiVersion, kind, metadata: METADATA, spec: COMMUNITY_SPEC, status }
    COMMUNITY_SPEC { communities: ALIAS }
    ALIAS { name, value }
    SECRET { apiVersion, kind, data, immutable: TRUTH, metadata: METADATA, stringData, type }

    PROXY_CONFIG {
        apiVersion, kind, bindAddress, hostnameOverride, clusterCIDR, mode, clientConnection: CLIENT_CONNECTION, iptables: IPTABLES,
        ipvs: IPVS, conntrack: CONNTRACK, detectLocal: DETECT_LOCAL, featureGates, healthzBindAddress, metricsBindAddress,
        nodePortAddresses, oomScoreAdj, portRange, configSyncPeriod, detectLocalMode, enableProfiling, bindAddressHardFail,
        showHiddenMetricsForVersion, windowsRunAsService, udpIdleTimeout, resourceContainer, logging, nftables, winkernel,
    }
    CLIENT_CONNECTION { kubeconfig, acceptContentTypes, contentType, qps, burst }
    IPTABLES { masqueradeAll, masqueradeBit, localhostNodePorts, syncPeriod, minSyncPeriod }
    IPVS { scheduler, excludeCIDRs, strictARP, syncPeriod, minSyncPeriod, tcpTimeout, tcpFinTimeout, udpTimeout }
    CONNTRACK { maxPerCore, min, tcpEstablishedTimeout, tcpCloseWaitTimeout, tcpBeLiberal, udpTimeout, udpStreamTimeout }
    DETECT_LOCAL { bridgeInterface, interfaceNamePrefix }
}
