# Uses the cluster's KubeProxyConfiguration: scheduler, strictARP, timeouts, clusterCIDR and the kubeconfig in clientConnection.
# First copy kubeadm's ConfigMap `kube-proxy` into this namespace:
#
#   kubectl -n kube-system get configmap kube-proxy -o yaml | sed 's/namespace: kube-system/namespace: ferrolb-system/' | kubectl apply -f -
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources:
- ../base
patches:
- target:
    kind: DaemonSet
    name: ferrolb-node
  patch: |
    - op: add
      path: /spec/template/spec/containers/0/args/-
      value: --config=/var/lib/kube-proxy/config.conf
    - op: add
      path: /spec/template/spec/containers/0/volumeMounts/-
      value:
        name: kube-proxy
        mountPath: /var/lib/kube-proxy
        readOnly: true
    - op: add
      path: /spec/template/spec/volumes/-
      value:
        name: kube-proxy
        configMap:
          name: kube-proxy
# The controller also needs the direct API server URL: ClusterIPs work only after it has created the agents' Secret.
- target:
    kind: Deployment
    name: ferrolb-controller
  patch: |
    - op: add
      path: /spec/template/spec/containers/0/args/-
      value: --kubeconfig=/var/lib/kube-proxy/kubeconfig.conf
    - op: add
      path: /spec/template/spec/containers/0/volumeMounts/-
      value:
        name: kube-proxy
        mountPath: /var/lib/kube-proxy
        readOnly: true
    - op: add
      path: /spec/template/spec/volumes/-
      value:
        name: kube-proxy
        configMap:
          name: kube-proxy
