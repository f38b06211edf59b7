# Edit deploy/kustomize/crds/crds.yaml: the binary embeds that file, and the Helm charts contain copies.
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: ipaddresspools.metallb.io
spec:
  group: metallb.io
  names:
    kind: IPAddressPool
    listKind: IPAddressPoolList
    plural: ipaddresspools
    shortNames:
    - pools
    singular: ipaddresspool
  scope: Namespaced
  versions:
  - additionalPrinterColumns:
    - jsonPath: .spec.autoAssign
      name: Auto Assign
      type: boolean
    - jsonPath: .spec.avoidBuggyIPs
      name: Avoid Buggy IPs
      type: boolean
    - jsonPath: .spec.addresses
      name: Addresses
      type: string
    - jsonPath: .status.assignedIPv4
      name: Assigned IPv4
      type: integer
    - jsonPath: .status.availableIPv4
      name: Available IPv4
      type: integer
    - jsonPath: .status.assignedIPv6
      name: Assigned IPv6
      priority: 1
      type: integer
    - jsonPath: .status.availableIPv6
      name: Available IPv6
      priority: 1
      type: integer
    - jsonPath: .metadata.creationTimestamp
      name: Age
      type: date
    name: v1beta1
    schema:
      openAPIV3Schema:
        description: A pool of load-balancer IPs for Services.
        properties:
          apiVersion:
            type: string
          kind:
            type: string
          metadata:
            type: object
          spec:
            properties:
              addresses:
                description: IPv4 or IPv6 CIDRs (192.0.2.0/28) and ranges (192.0.2.1-192.0.2.9).
                items:
                  maxLength: 128
                  type: string
                  x-kubernetes-validations:
                  - message: write a prefix such as 192.0.2.0/28 or a range such as 192.0.2.1-192.0.2.9
                    rule: self.matches('^\\s*[0-9a-fA-F.:]+\\s*(/[0-9]+|-\\s*[0-9a-fA-F.:]+)\\s*$')
                  - message: "this range mixes IPv4 and IPv6: write one range for each family"
                    rule: "!self.matches('^[^:]*-.*:|:.*-[^:]*$')"
                  - message: >-
                      in IPv4, each number of an address is at most 255, and a prefix length at most
                      32
                    rule: >-
                      self.contains(':') ||
                      !self.matches('25[6-9]|2[6-9][0-9]|[3-9][0-9]{2}|[0-9]{4}|/(3[3-9]|[4-9][0-9]|[0-9]{3})')
                  - message: "this range runs backwards: write the lower address first"
                    rule: >-
                      self.contains(':') || [self.findAll('[0-9]{1,3}')].all(n, size(n) != 8 ||
                      int(n[0]) * 16777216 + int(n[1]) * 65536 + int(n[2]) * 256 + int(n[3]) * 1 <=
                      int(n[4]) * 16777216 + int(n[5]) * 65536 + int(n[6]) * 256 + int(n[7]) * 1)
                maxItems: 4096
                minItems: 1
                type: array
              autoAssign:
                default: true
                description: Assign IPs to Services that request no pool or IP.
                type: boolean
              avoidBuggyIPs:
                default: false
                description: Exclude IPs that end in .0 or .255.
                type: boolean
              serviceAllocation:
                description: Restricts the pool to Services that match both a namespace and a selector.
                properties:
                  namespaceSelectors:
                    description: Namespace label selectors.
                    items:
                      properties:
                        matchExpressions:
                          items:
                            properties:
                              key:
                                type: string
                              operator:
                                enum:
                                - In
                                - NotIn
                                - Exists
                                - DoesNotExist
                                type: string
                              values:
                                items:
                                  type: string
                                type: array
                            required:
                            - key
                            - operator
                            type: object
                            x-kubernetes-validations:
                            - message: In and NotIn need values; Exists and DoesNotExist take none
                              rule: >-
                                (self.operator in ['In', 'NotIn']) == (has(self.values) && size(self.values) >
                                0)
                          maxItems: 256
                          type: array
                        matchLabels:
                          additionalProperties:
                            type: string
                          type: object
                      type: object
                      x-kubernetes-map-type: atomic
                    maxItems: 256
                    type: array
                  namespaces:
                    description: Namespace names.
                    items:
                      type: string
                    type: array
                  priority:
                    description: Lower numbers are tried first, but 0 is last.
                    minimum: 0
                    type: integer
                  serviceSelectors:
                    description: Service label selectors.
                    items:
                      properties:
                        matchExpressions:
                          items:
                            properties:
                              key:
                                type: string
                              operator:
                                enum:
                                - In
                                - NotIn
                                - Exists
                                - DoesNotExist
                                type: string
                              values:
                                items:
                                  type: string
                                type: array
                            required:
                            - key
                            - operator
                            type: object
                            x-kubernetes-validations:
                            - message: In and NotIn need values; Exists and DoesNotExist take none
                              rule: >-
                                (self.operator in ['In', 'NotIn']) == (has(self.values) && size(self.values) >
                                0)
                          maxItems: 256
                          type: array
                        matchLabels:
                          additionalProperties:
                            type: string
                          type: object
                      type: object
                      x-kubernetes-map-type: atomic
                    maxItems: 256
                    type: array
                type: object
            required:
            - addresses
            type: object
          status:
            description: Pool usage, written by the controller.
            properties:
              assignedIPv4:
                description: Number of assigned IPv4 addresses.
                format: int64
                type: integer
              assignedIPv6:
                description: Number of assigned IPv6 addresses.
                format: int64
                type: integer
              availableIPv4:
                description: Number of available IPv4 addresses.
                format: int64
                type: integer
              availableIPv6:
                description: Number of available IPv6 addresses.
                format: int64
                type: integer
              quotas:
                description: Limit and usage per namespace, if ferrolb.io/quota is set.
                items:
                  properties:
                    assignedIPv4:
                      description: Number of IPv4 addresses assigned in the namespace.
                      format: int64
                      type: integer
                    assignedIPv6:
                      description: Number of IPv6 addresses assigned in the namespace.
                      format: int64
                      type: integer
                    limit:
                      description: Maximum number of IPs per IP family.
                      format: int64
                      type: integer
                    namespace:
                      type: string
                  type: object
                type: array
              recentlyUsed:
                description: Assigned and recently released IPs, if ferrolb.io/reuse-delay is set.
                items:
                  type: string
                type: array
              withheld:
                description: IPs excluded from allocation because a node, gateway or other host uses them.
                items:
                  type: string
                type: array
            type: object
            x-kubernetes-preserve-unknown-fields: true
        required:
        - spec
        type: object
    served: true
    storage: true
    subresources:
      status: {}
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: l2advertisements.metallb.io
spec:
  group: metallb.io
  names:
    kind: L2Advertisement
    listKind: L2AdvertisementList
    plural: l2advertisements
    singular: l2advertisement
  scope: Namespaced
  versions:
  - additionalPrinterColumns:
    - jsonPath: .spec.ipAddressPools
      name: IPAddressPools
      type: string
    - jsonPath: .spec.ipAddressPoolSelectors
      name: IPAddressPool Selectors
      type: string
    - jsonPath: .spec.interfaces
      name: Interfaces
      type: string
    - jsonPath: .metadata.creationTimestamp
      name: Age
      type: date
    name: v1beta1
    schema:
      openAPIV3Schema:
        description: Announces pools on layer 2, from the selected nodes and interfaces.
        properties:
          apiVersion:
            type: string
          kind:
            type: string
          metadata:
            type: object
          spec:
            properties:
              interfaces:
                description: Interface names; if empty, those on the VIP's LAN, or all if the LAN is unknown.
                items:
                  type: string
                type: array
              ipAddressPoolSelectors:
                description: Pool label selectors.
                items:
                  properties:
                    matchExpressions:
                      items:
                        properties:
                          key:
                            type: string
                          operator:
                            enum:
                            - In
                            - NotIn
                            - Exists
                            - DoesNotExist
                            type: string
                          values:
                            items:
                              type: string
                            type: array
                        required:
                        - key
                        - operator
                        type: object
                        x-kubernetes-validations:
                        - message: In and NotIn need values; Exists and DoesNotExist take none
                          rule: >-
                            (self.operator in ['In', 'NotIn']) == (has(self.values) && size(self.values) >
                            0)
                      maxItems: 256
                      type: array
                    matchLabels:
                      additionalProperties:
                        type: string
                      type: object
                  type: object
                  x-kubernetes-map-type: atomic
                maxItems: 256
                type: array
              ipAddressPools:
                description: Pool names; without names or selectors, all pools.
                items:
                  type: string
                type: array
              nodeSelectors:
                description: Nodes that may announce; if empty, all nodes.
                items:
                  properties:
                    matchExpressions:
                      items:
                        properties:
                          key:
                            type: string
                          operator:
                            enum:
                            - In
                            - NotIn
                            - Exists
                            - DoesNotExist
                            type: string
                          values:
                            items:
                              type: string
                            type: array
                        required:
                        - key
                        - operator
                        type: object
                        x-kubernetes-validations:
                        - message: In and NotIn need values; Exists and DoesNotExist take none
                          rule: >-
                            (self.operator in ['In', 'NotIn']) == (has(self.values) && size(self.values) >
                            0)
                      maxItems: 256
                      type: array
                    matchLabels:
                      additionalProperties:
                        type: string
                      type: object
                  type: object
                  x-kubernetes-map-type: atomic
                maxItems: 256
                type: array
              preferredNodeSelectors:
                description: Preferred nodes. Each entry has a weight (1-100) and a preference (selector).
                items:
                  properties:
                    preference:
                      properties:
                        matchExpressions:
                          items:
                            properties:
                              key:
                                type: string
                              operator:
                                enum:
                                - In
                                - NotIn
                                - Exists
                                - DoesNotExist
                                type: string
                              values:
                                items:
                                  type: string
                                type: array
                            required:
                            - key
                            - operator
                            type: object
                            x-kubernetes-validations:
                            - message: In and NotIn need values; Exists and DoesNotExist take none
                              rule: >-
                                (self.operator in ['In', 'NotIn']) == (has(self.values) && size(self.values) >
                                0)
                          maxItems: 256
                          type: array
                        matchLabels:
                          additionalProperties:
                            type: string
                          type: object
                      type: object
                      x-kubernetes-map-type: atomic
                    weight:
                      maximum: 100
                      minimum: 1
                      type: integer
                  required:
                  - weight
                  - preference
                  type: object
                maxItems: 256
                type: array
              serviceSelectors:
                description: Service label selectors; if empty, all Services.
                items:
                  properties:
                    matchExpressions:
                      items:
                        properties:
                          key:
                            type: string
                          operator:
                            enum:
                            - In
                            - NotIn
                            - Exists
                            - DoesNotExist
                            type: string
                          values:
                            items:
                              type: string
                            type: array
                        required:
                        - key
                        - operator
                        type: object
                        x-kubernetes-validations:
                        - message: In and NotIn need values; Exists and DoesNotExist take none
                          rule: >-
                            (self.operator in ['In', 'NotIn']) == (has(self.values) && size(self.values) >
                            0)
                      maxItems: 256
                      type: array
                    matchLabels:
                      additionalProperties:
                        type: string
                      type: object
                  type: object
                  x-kubernetes-map-type: atomic
                maxItems: 256
                type: array
            type: object
          status:
            type: object
            x-kubernetes-preserve-unknown-fields: true
        type: object
    served: true
    storage: true
    subresources:
      status: {}
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: servicel2statuses.metallb.io
spec:
  group: metallb.io
  names:
    kind: ServiceL2Status
    listKind: ServiceL2StatusList
    plural: servicel2statuses
    singular: servicel2status
  scope: Namespaced
  versions:
  - additionalPrinterColumns:
    - jsonPath: .status.node
      name: Allocated Node
      type: string
    - jsonPath: .status.serviceName
      name: Service Name
      type: string
    - jsonPath: .status.serviceNamespace
      name: Service Namespace
      type: string
    - jsonPath: .metadata.creationTimestamp
      name: Age
      type: date
    name: v1beta1
    schema:
      openAPIV3Schema:
        description: The node that announces a Service on layer 2, written by that node.
        properties:
          apiVersion:
            type: string
          kind:
            type: string
          metadata:
            type: object
          spec:
            type: object
          status:
            properties:
              interfaces:
                description: The interfaces on which the Service is announced.
                items:
                  properties:
                    name:
                      type: string
                  type: object
                type: array
              node:
                description: The node that announces the Service.
                type: string
              serviceName:
                description: Name of the Service.
                type: string
              serviceNamespace:
                description: Namespace of the Service.
                type: string
            type: object
            x-kubernetes-preserve-unknown-fields: true
        type: object
    served: true
    storage: true
    subresources:
      status: {}
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: configurationstates.metallb.io
spec:
  group: metallb.io
  names:
    kind: ConfigurationState
    listKind: ConfigurationStateList
    plural: configurationstates
    singular: configurationstate
  scope: Namespaced
  versions:
  - additionalPrinterColumns:
    - jsonPath: .status.result
      name: Result
      type: string
    - jsonPath: .status.errorSummary
      name: Error Summary
      type: string
    - jsonPath: .status.warnings[0]
      name: Warning
      type: string
    - jsonPath: .metadata.creationTimestamp
      name: Age
      type: date
    name: v1beta1
    schema:
      openAPIV3Schema:
        description: Result of validating the configuration, written by the controller.
        properties:
          apiVersion:
            type: string
          kind:
            type: string
          metadata:
            type: object
          spec:
            type: object
          status:
            properties:
              errorSummary:
                description: Configuration errors, one per line.
                type: string
              knownAddresses:
                additionalProperties:
                  items:
                    type: string
                  type: array
                description: IPs that may be assigned, per loadBalancerClass. Other status IPs are rejected.
                type: object
              result:
                description: Valid, or Invalid if there are errors.
                type: string
              warnings:
                description: Settings that are in effect, but probably unintended.
                items:
                  type: string
                type: array
            type: object
            x-kubernetes-preserve-unknown-fields: true
        type: object
    served: true
    storage: true
    subresources:
      status: {}
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: bgppeers.metallb.io
spec:
  group: metallb.io
  names:
    kind: BGPPeer
    listKind: BGPPeerList
    plural: bgppeers
    singular: bgppeer
  scope: Namespaced
  versions:
  - additionalPrinterColumns:
    - jsonPath: .spec.peerAddress
      name: Address
      type: string
    - jsonPath: .spec.peerASN
      name: ASN
      type: string
    - jsonPath: .spec.bfdProfile
      name: BFD Profile
      type: string
    - jsonPath: .metadata.creationTimestamp
      name: Age
      type: date
    name: v1beta1
    schema:
      openAPIV3Schema:
        description: A BGP router that the nodes peer with.
        properties:
          apiVersion:
            type: string
          kind:
            type: string
          metadata:
            type: object
          spec:
            properties:
              bfdProfile:
                description: BFDProfile name; enables BFD.
                type: string
              connectTime:
                description: Delay between connection attempts, 1s to 65535s; exponential backoff by default.
                type: string
              disableMP:
                description: Has no effect.
                type: boolean
              dualStackAddressFamily:
                description: Advertise both IP families over this session.
                type: boolean
              dynamicASN:
                description: Replaces peerASN. Use internal to accept myASN, or external for any other ASN.
                type: string
              ebgpMultiHop:
                description: Allow an eBGP router several hops away.
                type: boolean
              enableGracefulRestart:
                description: The router keeps the routes while an agent restarts; true by default.
                type: boolean
              holdTime:
                description: Hold time, 3s to 65535s; by default 9s, or more if the router refuses.
                type: string
              interface:
                description: Not supported.
                type: string
              keepaliveTime:
                description: Keepalive interval, such as 3s; capped at a third of the hold time.
                type: string
              localASN:
                description: Overrides myASN for this peer; eBGP only.
                format: int64
                maximum: 4294967295
                minimum: 0
                type: integer
              myASN:
                description: AS number (ASN) of the nodes.
                format: int64
                maximum: 4294967295
                minimum: 0
                type: integer
              nodeSelectors:
                description: Nodes that peer with the router; if empty, all nodes.
                items:
                  properties:
                    matchExpressions:
                      items:
                        properties:
                          key:
                            type: string
                          operator:
                            enum:
                            - In
                            - NotIn
                            - Exists
                            - DoesNotExist
                            type: string
                          values:
                            items:
                              type: string
                            type: array
                        required:
                        - key
                        - operator
                        type: object
                        x-kubernetes-validations:
                        - message: In and NotIn need values; Exists and DoesNotExist take none
                          rule: >-
                            (self.operator in ['In', 'NotIn']) == (has(self.values) && size(self.values) >
                            0)
                      maxItems: 256
                      type: array
                    matchLabels:
                      additionalProperties:
                        type: string
                      type: object
                  type: object
                  x-kubernetes-map-type: atomic
                maxItems: 256
                type: array
              password:
                description: TCP MD5 password.
                type: string
              passwordSecret:
                properties:
                  name:
                    description: A kubernetes.io/basic-auth Secret in this namespace, with the key password.
                    type: string
                  namespace:
                    description: Has no effect.
                    type: string
                type: object
              peerASN:
                description: Router ASN.
                format: int64
                maximum: 4294967295
                minimum: 0
                type: integer
              peerAddress:
                description: Router IP.
                type: string
              peerPort:
                description: Router TCP port; 179 by default.
                format: int64
                maximum: 65535
                minimum: 0
                type: integer
              routerID:
                description: BGP router ID; by default the node's IPv4 address.
                type: string
              sourceAddress:
                description: Source IP of the session.
                type: string
              vrf:
                description: Not supported.
                type: string
            required:
            - myASN
            type: object
          status:
            type: object
            x-kubernetes-preserve-unknown-fields: true
        type: object
    served: true
    storage: false
    subresources:
      status: {}
  - additionalPrinterColumns:
    - jsonPath: .spec.peerAddress
      name: Address
      type: string
    - jsonPath: .spec.peerASN
      name: ASN
      type: string
    - jsonPath: .spec.bfdProfile
      name: BFD Profile
      type: string
    - jsonPath: .metadata.creationTimestamp
      name: Age
      type: date
    name: v1beta2
    schema:
      openAPIV3Schema:
        description: A BGP router that the nodes peer with.
        properties:
          apiVersion:
            type: string
          kind:
            type: string
          metadata:
            type: object
          spec:
            properties:
              bfdProfile:
                description: BFDProfile name; enables BFD.
                type: string
              connectTime:
                description: Delay between connection attempts, 1s to 65535s; exponential backoff by default.
                type: string
              disableMP:
                description: Has no effect.
                type: boolean
              dualStackAddressFamily:
                description: Advertise both IP families over this session.
                type: boolean
              dynamicASN:
                description: Replaces peerASN. Use internal to accept myASN, or external for any other ASN.
                type: string
              ebgpMultiHop:
                description: Allow an eBGP router several hops away.
                type: boolean
              enableGracefulRestart:
                description: The router keeps the routes while an agent restarts; true by default.
                type: boolean
              holdTime:
                description: Hold time, 3s to 65535s; by default 9s, or more if the router refuses.
                type: string
              interface:
                description: Not supported.
                type: string
              keepaliveTime:
                description: Keepalive interval, such as 3s; capped at a third of the hold time.
                type: string
              localASN:
                description: Overrides myASN for this peer; eBGP only.
                format: int64
                maximum: 4294967295
                minimum: 0
                type: integer
              myASN:
                description: AS number (ASN) of the nodes.
                format: int64
                maximum: 4294967295
                minimum: 0
                type: integer
              nodeSelectors:
                description: Nodes that peer with the router; if empty, all nodes.
                items:
                  properties:
                    matchExpressions:
                      items:
                        properties:
                          key:
                            type: string
                          operator:
                            enum:
                            - In
                            - NotIn
                            - Exists
                            - DoesNotExist
                            type: string
                          values:
                            items:
                              type: string
                            type: array
                        required:
                        - key
                        - operator
                        type: object
                        x-kubernetes-validations:
                        - message: In and NotIn need values; Exists and DoesNotExist take none
                          rule: >-
                            (self.operator in ['In', 'NotIn']) == (has(self.values) && size(self.values) >
                            0)
                      maxItems: 256
                      type: array
                    matchLabels:
                      additionalProperties:
                        type: string
                      type: object
                  type: object
                  x-kubernetes-map-type: atomic
                maxItems: 256
                type: array
              password:
                description: TCP MD5 password.
                type: string
              passwordSecret:
                properties:
                  name:
                    description: A kubernetes.io/basic-auth Secret in this namespace, with the key password.
                    type: string
                  namespace:
                    description: Has no effect.
                    type: string
                type: object
              peerASN:
                description: Router ASN.
                format: int64
                maximum: 4294967295
                minimum: 0
                type: integer
              peerAddress:
                description: Router IP.
                type: string
              peerPort:
                description: Router TCP port; 179 by default.
                format: int64
                maximum: 65535
                minimum: 0
                type: integer
              routerID:
                description: BGP router ID; by default the node's IPv4 address.
                type: string
              sourceAddress:
                description: Source IP of the session.
                type: string
              vrf:
                description: Not supported.
                type: string
            required:
            - myASN
            type: object
          status:
            type: object
            x-kubernetes-preserve-unknown-fields: true
        type: object
    served: true
    storage: true
    subresources:
      status: {}
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: bgpadvertisements.metallb.io
spec:
  group: metallb.io
  names:
    kind: BGPAdvertisement
    listKind: BGPAdvertisementList
    plural: bgpadvertisements
    singular: bgpadvertisement
  scope: Namespaced
  versions:
  - additionalPrinterColumns:
    - jsonPath: .spec.ipAddressPools
      name: IPAddressPools
      type: string
    - jsonPath: .spec.peers
      name: Peers
      type: string
    - jsonPath: .metadata.creationTimestamp
      name: Age
      type: date
    name: v1beta1
    schema:
      openAPIV3Schema:
        description: Advertises pools to BGP peers, and sets the route attributes.
        properties:
          apiVersion:
            type: string
          kind:
            type: string
          metadata:
            type: object
          spec:
            properties:
              aggregationLength:
                description: IPv4 prefix length; 32 by default.
                format: int64
                maximum: 32
                minimum: 1
                type: integer
              aggregationLengthV6:
                description: IPv6 prefix length; 128 by default.
                format: int64
                maximum: 128
                minimum: 1
                type: integer
              asPathPrepend:
                description: Extra copies of the ASN in the AS path, 1 to 10; eBGP only.
                format: int64
                maximum: 10
                minimum: 1
                type: integer
              communities:
                description: Communities such as 64500:100 or large:64500:1:2, or Community aliases.
                items:
                  type: string
                type: array
              ipAddressPoolSelectors:
                description: Pool label selectors.
                items:
                  properties:
                    matchExpressions:
                      items:
                        properties:
                          key:
                            type: string
                          operator:
                            enum:
                            - In
                            - NotIn
                            - Exists
                            - DoesNotExist
                            type: string
                          values:
                            items:
                              type: string
                            type: array
                        required:
                        - key
                        - operator
                        type: object
                        x-kubernetes-validations:
                        - message: In and NotIn need values; Exists and DoesNotExist take none
                          rule: >-
                            (self.operator in ['In', 'NotIn']) == (has(self.values) && size(self.values) >
                            0)
                      maxItems: 256
                      type: array
                    matchLabels:
                      additionalProperties:
                        type: string
                      type: object
                  type: object
                  x-kubernetes-map-type: atomic
                maxItems: 256
                type: array
              ipAddressPools:
                description: Pool names; without names or selectors, all pools.
                items:
                  type: string
                type: array
              localPref:
                description: Local preference; iBGP only.
                format: int64
                maximum: 4294967295
                minimum: 0
                type: integer
              nodeSelectors:
                description: Nodes that announce; if empty, all nodes.
                items:
                  properties:
                    matchExpressions:
                      items:
                        properties:
                          key:
                            type: string
                          operator:
                            enum:
                            - In
                            - NotIn
                            - Exists
                            - DoesNotExist
                            type: string
                          values:
                            items:
                              type: string
                            type: array
                        required:
                        - key
                        - operator
                        type: object
                        x-kubernetes-validations:
                        - message: In and NotIn need values; Exists and DoesNotExist take none
                          rule: >-
                            (self.operator in ['In', 'NotIn']) == (has(self.values) && size(self.values) >
                            0)
                      maxItems: 256
                      type: array
                    matchLabels:
                      additionalProperties:
                        type: string
                      type: object
                  type: object
                  x-kubernetes-map-type: atomic
                maxItems: 256
                type: array
              peers:
                description: BGPPeer names; if empty, all peers.
                items:
                  type: string
                type: array
              serviceSelectors:
                description: Service label selectors; if empty, all Services.
                items:
                  properties:
                    matchExpressions:
                      items:
                        properties:
                          key:
                            type: string
                          operator:
                            enum:
                            - In
                            - NotIn
                            - Exists
                            - DoesNotExist
                            type: string
                          values:
                            items:
                              type: string
                            type: array
                        required:
                        - key
                        - operator
                        type: object
                        x-kubernetes-validations:
                        - message: In and NotIn need values; Exists and DoesNotExist take none
                          rule: >-
                            (self.operator in ['In', 'NotIn']) == (has(self.values) && size(self.values) >
                            0)
                      maxItems: 256
                      type: array
                    matchLabels:
                      additionalProperties:
                        type: string
                      type: object
                  type: object
                  x-kubernetes-map-type: atomic
                maxItems: 256
                type: array
            type: object
          status:
            type: object
            x-kubernetes-preserve-unknown-fields: true
        type: object
    served: true
    storage: true
    subresources:
      status: {}
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: bfdprofiles.metallb.io
spec:
  group: metallb.io
  names:
    kind: BFDProfile
    listKind: BFDProfileList
    plural: bfdprofiles
    singular: bfdprofile
  scope: Namespaced
  versions:
  - additionalPrinterColumns:
    - jsonPath: .spec.transmitInterval
      name: Transmit Interval
      type: integer
    - jsonPath: .spec.detectMultiplier
      name: Multiplier
      type: integer
    - jsonPath: .metadata.creationTimestamp
      name: Age
      type: date
    name: v1beta1
    schema:
      openAPIV3Schema:
        description: BFD settings for fast failure detection.
        properties:
          apiVersion:
            type: string
          kind:
            type: string
          metadata:
            type: object
          spec:
            properties:
              detectMultiplier:
                description: Missed packets before the router declares a node down; 3 by default.
                format: int64
                maximum: 255
                minimum: 2
                type: integer
              echoInterval:
                description: Has no effect.
                format: int64
                maximum: 60000
                minimum: 10
                type: integer
              echoMode:
                description: Has no effect.
                type: boolean
              minimumTtl:
                description: Minimum TTL of packets from a multihop router.
                format: int64
                maximum: 254
                minimum: 1
                type: integer
              passiveMode:
                description: Wait for the router to start BFD.
                type: boolean
              receiveInterval:
                description: Minimum receive interval in milliseconds; 300 by default.
                format: int64
                maximum: 60000
                minimum: 10
                type: integer
              transmitInterval:
                description: Minimum transmit interval in milliseconds; 300 by default.
                format: int64
                maximum: 60000
                minimum: 10
                type: integer
            type: object
          status:
            type: object
            x-kubernetes-preserve-unknown-fields: true
        type: object
    served: true
    storage: true
    subresources:
      status: {}
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: communities.metallb.io
spec:
  group: metallb.io
  names:
    kind: Community
    listKind: CommunityList
    plural: communities
    singular: community
  scope: Namespaced
  versions:
  - additionalPrinterColumns:
    - jsonPath: .metadata.creationTimestamp
      name: Age
      type: date
    name: v1beta1
    schema:
      openAPIV3Schema:
        description: Aliases for BGP communities.
        properties:
          apiVersion:
            type: string
          kind:
            type: string
          metadata:
            type: object
          spec:
            properties:
              communities:
                items:
                  properties:
                    name:
                      description: Alias for use in BGPAdvertisements.
                      type: string
                    value:
                      description: Community, such as 64500:100.
                      type: string
                  type: object
                type: array
            type: object
          status:
            type: object
            x-kubernetes-preserve-unknown-fields: true
        type: object
    served: true
    storage: true
    subresources:
      status: {}
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: servicebgpstatuses.metallb.io
spec:
  group: metallb.io
  names:
    kind: ServiceBGPStatus
    listKind: ServiceBGPStatusList
    plural: servicebgpstatuses
    singular: servicebgpstatus
  scope: Namespaced
  versions:
  - additionalPrinterColumns:
    - jsonPath: .status.node
      name: Node
      type: string
    - jsonPath: .status.serviceName
      name: Service Name
      type: string
    - jsonPath: .status.serviceNamespace
      name: Service Namespace
      type: string
    - jsonPath: .metadata.creationTimestamp
      name: Age
      type: date
    name: v1beta1
    schema:
      openAPIV3Schema:
        description: A node that advertises a Service over BGP, written by that node.
        properties:
          apiVersion:
            type: string
          kind:
            type: string
          metadata:
            type: object
          spec:
            type: object
          status:
            properties:
              node:
                description: The node that announces the Service.
                type: string
              peers:
                description: BGPPeers selected for the Service, whether or not their sessions are up.
                items:
                  type: string
                type: array
              serviceName:
                description: Name of the Service.
                type: string
              serviceNamespace:
                description: Namespace of the Service.
                type: string
            type: object
        type: object
    served: true
    storage: true
    subresources:
      status: {}
