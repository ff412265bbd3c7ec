# What zeta-bft may ask the API server, and nothing else: is it alive, is it ready, which version, and is this node Ready.
# It reads no other object, lists and watches nothing, and changes nothing.
#
# k3s applies it from /var/lib/rancher/k3s/server/manifests/zeta-bft.yaml on any one server; the whole cluster then has it.
# The group is the O= of the certificates that `mint-credential` beside this file makes, one for each node.
#
# A rule cannot say "the node of the same name as who asks": each node may get any node's object, by its name.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: zeta-bft
rules:
  - nonResourceURLs: ["/livez", "/livez/*", "/readyz", "/readyz/*", "/ping", "/version"]
    verbs: ["get"]
  - apiGroups: [""]
    resources: ["nodes"]
    verbs: ["get"]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: zeta-bft
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: zeta-bft
subjects:
  - apiGroup: rbac.authorization.k8s.io
    kind: Group
    name: zeta-bft
