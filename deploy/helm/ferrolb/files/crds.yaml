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
        description: Addresses for Services of type LoadBalancer.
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
                description: Prefixes (192.0.2.0/28) and ranges (192.0.2.1-192.0.2.9), of either family.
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
                description: Whether Services that name no pool get addresses from this pool.
                type: boolean
              avoidBuggyIPs:
                default: false
                description: Leave out addresses that end in .0 and .255.
                type: boolean
              serviceAllocation:
                description: "Which Services may use the pool: their namespace and one of the selectors must match."
                properties:
                  namespaceSelectors:
                    description: Namespaces by label.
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
                    description: Namespaces by name.
                    items:
                      type: string
                    type: array
                  priority:
                    description: Pools with a lower number are tried first, those with 0 last.
                    minimum: 0
                    type: integer
                  serviceSelectors:
                    description: Services by label.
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
            description: How full the pool is; written by the controller.
            properties:
              assignedIPv4:
                description: IPv4 addresses that Services have.
                format: int64
                type: integer
              assignedIPv6:
                description: IPv6 addresses that Services have.
                format: int64
                type: integer
              availableIPv4:
                description: IPv4 addresses that no Service has.
                format: int64
                type: integer
              availableIPv6:
                description: IPv6 addresses that no Service has.
                format: int64
                type: integer
              quotas:
                description: "With ferrolb.io/quota: what each namespace gets, and what it has."
                items:
                  properties:
                    assignedIPv4:
                      description: IPv4 addresses that its Services have.
                      format: int64
                      type: integer
                    assignedIPv6:
                      description: IPv6 addresses that its Services have.
                      format: int64
                      type: integer
                    limit:
                      description: The most addresses of each family.
                      format: int64
                      type: integer
                    namespace:
                      type: string
                  type: object
                type: array
              recentlyUsed:
                description: "With ferrolb.io/reuse-delay: addresses that Services have, or had a short time ago."
                items:
                  type: string
                type: array
              withheld:
                description: >-
                  Addresses that no Service gets, because a node, a gateway or another host has
                  them.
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
        description: Which pools are announced on the local network, and from where.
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
                description: Interfaces to announce on; if empty, all interfaces.
                items:
                  type: string
                type: array
              ipAddressPoolSelectors:
                description: Pools by label.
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
                description: Pools by name; if no pool is given by name or label, all pools.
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
                description: >-
                  Nodes that are preferred for announcing; the weights of matching selectors add
                  up.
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
                description: Services by label; if empty, all Services.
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
        description: Which node announces a Service; written by that node.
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
        description: >-
          Whether the configuration is in force as it is written; written by the
          controller.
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
                description: The mistakes, one a line.
                type: string
              knownAddresses:
                additionalProperties:
                  items:
                    type: string
                  type: array
                description: >-
                  By load balancer class, what Services may have. A status with another address
                  is not believed.
                type: object
              result:
                description: Valid, or Invalid if there are mistakes.
                type: string
              warnings:
                description: What is in force, but probably not meant.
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
        description: A router to which the nodes announce addresses.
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
                description: The BFDProfile by which the router watches the nodes.
                type: string
              connectTime:
                description: The pause between two attempts to connect.
                type: string
              disableMP:
                description: Has no effect.
                type: boolean
              dualStackAddressFamily:
                description: The router gets routes of both IP families.
                type: boolean
              dynamicASN:
                description: "In place of peerASN: internal for myASN, or external for any other."
                type: string
              ebgpMultiHop:
                description: The router is more than one hop away.
                type: boolean
              enableGracefulRestart:
                description: The router keeps the routes while an agent restarts; true by default.
                type: boolean
              holdTime:
                description: >-
                  After how long a silence a session ends; by default 9s, or more if the router
                  refuses that.
                type: string
              interface:
                description: Not supported.
                type: string
              keepaliveTime:
                description: The time between two keepalives; a third of the hold time by default.
                type: string
              localASN:
                description: The AS number that this peer sees in place of myASN.
                format: int64
                maximum: 4294967295
                minimum: 0
                type: integer
              myASN:
                description: The AS number of the nodes.
                format: int64
                maximum: 4294967295
                minimum: 0
                type: integer
              nodeSelectors:
                description: Nodes that peer with it; if empty, all nodes.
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
                description: The key for TCP-MD5.
                type: string
              passwordSecret:
                properties:
                  name:
                    description: >-
                      A Secret of the type kubernetes.io/basic-auth in this namespace, with the key
                      password.
                    type: string
                  namespace:
                    description: Has no effect.
                    type: string
                type: object
              peerASN:
                description: The AS number of the router.
                format: int64
                maximum: 4294967295
                minimum: 0
                type: integer
              peerAddress:
                description: The address of the router.
                type: string
              peerPort:
                description: Its port; 179 by default.
                format: int64
                maximum: 65535
                minimum: 0
                type: integer
              routerID:
                description: The router ID of a node; by default its IPv4 address.
                type: string
              sourceAddress:
                description: The address from which a node connects.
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
        description: A router to which the nodes announce addresses.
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
                description: The BFDProfile by which the router watches the nodes.
                type: string
              connectTime:
                description: The pause between two attempts to connect.
                type: string
              disableMP:
                description: Has no effect.
                type: boolean
              dualStackAddressFamily:
                description: The router gets routes of both IP families.
                type: boolean
              dynamicASN:
                description: "In place of peerASN: internal for myASN, or external for any other."
                type: string
              ebgpMultiHop:
                description: The router is more than one hop away.
                type: boolean
              enableGracefulRestart:
                description: The router keeps the routes while an agent restarts; true by default.
                type: boolean
              holdTime:
                description: >-
                  After how long a silence a session ends; by default 9s, or more if the router
                  refuses that.
                type: string
              interface:
                description: Not supported.
                type: string
              keepaliveTime:
                description: The time between two keepalives; a third of the hold time by default.
                type: string
              localASN:
                description: The AS number that this peer sees in place of myASN.
                format: int64
                maximum: 4294967295
                minimum: 0
                type: integer
              myASN:
                description: The AS number of the nodes.
                format: int64
                maximum: 4294967295
                minimum: 0
                type: integer
              nodeSelectors:
                description: Nodes that peer with it; if empty, all nodes.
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
                description: The key for TCP-MD5.
                type: string
              passwordSecret:
                properties:
                  name:
                    description: >-
                      A Secret of the type kubernetes.io/basic-auth in this namespace, with the key
                      password.
                    type: string
                  namespace:
                    description: Has no effect.
                    type: string
                type: object
              peerASN:
                description: The AS number of the router.
                format: int64
                maximum: 4294967295
                minimum: 0
                type: integer
              peerAddress:
                description: The address of the router.
                type: string
              peerPort:
                description: Its port; 179 by default.
                format: int64
                maximum: 65535
                minimum: 0
                type: integer
              routerID:
                description: The router ID of a node; by default its IPv4 address.
                type: string
              sourceAddress:
                description: The address from which a node connects.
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
        description: Which pools are announced to which routers, and how.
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
                description: The length of the IPv4 prefixes; 32 by default.
                format: int64
                maximum: 32
                minimum: 1
                type: integer
              aggregationLengthV6:
                description: The length of the IPv6 prefixes; 128 by default.
                format: int64
                maximum: 128
                minimum: 1
                type: integer
              asPathPrepend:
                description: >-
                  How often the AS number is repeated in the path, so that routers in another AS
                  prefer other routes.
                format: int64
                maximum: 10
                minimum: 1
                type: integer
              communities:
                description: Communities such as 64500:100 or large:64500:1:2, or their names.
                items:
                  type: string
                type: array
              ipAddressPoolSelectors:
                description: Pools by label.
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
                description: Pools by name; if no pool is given by name or label, all pools.
                items:
                  type: string
                type: array
              localPref:
                description: The local preference, for routers in the same AS.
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
                description: BGPPeers by name; if empty, all.
                items:
                  type: string
                type: array
              serviceSelectors:
                description: Services by label; if empty, all Services.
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
        description: How quickly a router notices that a node is gone.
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
                description: After how many missing packets the router takes a node for dead; 3 by default.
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
                description: Has no effect. BFD runs without echoes.
                type: boolean
              minimumTtl:
                description: The least TTL of packets from a router that is several hops away.
                format: int64
                maximum: 254
                minimum: 1
                type: integer
              passiveMode:
                description: A node waits until the router sends.
                type: boolean
              receiveInterval:
                description: >-
                  The least time between two packets of the router, in milliseconds; 300 by
                  default.
                format: int64
                maximum: 60000
                minimum: 10
                type: integer
              transmitInterval:
                description: The least time between two packets of a node, in milliseconds; 300 by default.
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
        description: Names for BGP communities.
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
                      description: The name.
                      type: string
                    value:
                      description: The community.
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
        description: That a node announces a Service by BGP; written by that node.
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
                description: The BGPPeers to which it is announced, whether or not their sessions are up.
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
