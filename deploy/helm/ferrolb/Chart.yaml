apiVersion: v2
name: ferrolb
description: Load balancer and service proxy for bare-metal clusters. Gives Services an address, announces it on the LAN, and programs IPVS or nftables.
type: application
version: 0.3.0
appVersion: 0.3.0
kubeVersion: ">=1.30.0-0"
keywords: [load balancer, bare metal, ipvs, nftables, kube-proxy, metallb, arp, ndp]
annotations:
  artifacthub.io/category: networking
  artifacthub.io/license: Apache-2.0
  artifacthub.io/operator: "false"
