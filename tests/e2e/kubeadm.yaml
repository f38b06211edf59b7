apiVersion: kubeadm.k8s.io/v1beta4
kind: InitConfiguration
localAPIEndpoint: {advertiseAddress: 172.17.0.2}
nodeRegistration: {criSocket: "unix:///run/containerd.sock"}
---
apiVersion: kubeadm.k8s.io/v1beta4
kind: ClusterConfiguration
kubernetesVersion: v1.34.3
imageRepository: ferrolb.example
dns: {imageTag: "1"}
networking: {podSubnet: 10.244.0.0/16, serviceSubnet: 10.96.0.0/12}
