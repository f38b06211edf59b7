apiVersion: v2
name: ferrolb-crds
description: The definitions of address pools and advertisements (metallb.io), and their namespace. Uninstalling this chart keeps them.
type: application
version: 0.3.0
appVersion: 0.3.0
kubeVersion: ">=1.30.0-0"
annotations:
  artifacthub.io/category: networking
  artifacthub.io/license: Apache-2.0
