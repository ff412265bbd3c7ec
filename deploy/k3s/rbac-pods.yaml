# The optional right to watch pods and list Events, which `pod_namespaces` in node.toml needs. This file grants it in kube-system only.
#
# RBAC cannot hide a field or limit a list to one node. Whoever holds an agent's credential can then read every pod's
# specification in these namespaces, including a password in its `env` or `args`. The agents discard the specification.
# It can also read the Events there, which may hold an expanded Secret or a probe's output. The agents quote only some, masked.
#
# k3s applies it from /var/lib/rancher/k3s/server/manifests/zeta-bft-pods.yaml on any one server. For each other namespace:
#   kubectl -n NAMESPACE create rolebinding zeta-bft-pods --clusterrole zeta-bft-pods --group zeta-bft
# For pod_namespaces = ["*"]:
#   kubectl create clusterrolebinding zeta-bft-pods --clusterrole zeta-bft-pods --group zeta-bft
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: zeta-bft-pods
rules:
  - apiGroups: [""]
    resources: ["pods"]
    verbs: ["list", "watch"]
  - apiGroups: [""]
    resources: ["events"]
    verbs: ["list"]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: zeta-bft-pods
  namespace: kube-system
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: zeta-bft-pods
subjects:
  - apiGroup: rbac.authorization.k8s.io
    kind: Group
    name: zeta-bft
