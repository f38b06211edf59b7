# A web service on 192.0.2.10, port 80, with two backends. Replace the IPs with your own, and copy the file to /etc/ferrolb on each machine.
# Check the file with `ferrolb validate /etc/ferrolb`, and the result with `ferrolb status`.

# The pool of VIPs for Services. These IPs must be unused on your LAN.
apiVersion: metallb.io/v1beta1
kind: IPAddressPool
metadata: {name: lan, namespace: metallb-system}
spec:
  addresses: [192.0.2.10-192.0.2.19]
---
# Announces the VIPs of all pools on the LAN.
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
# The backends. The label must match the Service's name, and the port name must match the Service's port.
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
