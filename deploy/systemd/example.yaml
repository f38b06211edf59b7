# A web service on 192.0.2.10, port 80, with two backends. Replace the addresses by your own, and copy the file to /etc/ferrolb on each
# machine. `ferrolb validate /etc/ferrolb` checks it, and `ferrolb status` shows what is served.

# The addresses that Services may get. They must be unused addresses of your LAN.
apiVersion: metallb.io/v1beta1
kind: IPAddressPool
metadata: {name: lan, namespace: metallb-system}
spec:
  addresses: [192.0.2.10-192.0.2.19]
---
# Announces the addresses of all pools on the LAN.
apiVersion: metallb.io/v1beta1
kind: L2Advertisement
metadata: {name: lan, namespace: metallb-system}
---
apiVersion: v1
kind: Service
metadata: {name: web}
spec:
  type: LoadBalancer
  ports: [{name: http, port: 80}]
---
# The backends. The label names their Service, and the name of the port is that of the Service's port.
apiVersion: discovery.k8s.io/v1
kind: EndpointSlice
metadata:
  name: web
  labels: {kubernetes.io/service-name: web}
addressType: IPv4
ports: [{name: http, port: 8080}]
endpoints:
  - addresses: [192.0.2.21]
  - addresses: [192.0.2.22]
