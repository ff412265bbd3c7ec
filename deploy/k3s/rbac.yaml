# What zeta-bft may ask the API server, and nothing else: is it alive, is it ready, which version, which Nodes are Ready,
# and where is the Service `kubernetes`. It reads no other object, watches nothing, and changes nothing.
#
# k3s applies it from /var/lib/rancher/k3s/server/manifests/zeta-bft.yaml on any one server; the whole cluster then has it.
# The group is the O= of the certificates that `mint-credential` beside this file makes, one for each node.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: zeta-bft
rules:
  - nonResourceURLs: ["/livez", "/livez/*", "/readyz", "/readyz/*", "/ping", "/version"]
    verbs: ["get"]
  - apiGroups: [""]
    resources: ["nodes"]
    verbs: ["get", "list"]
  - apiGroups: ["", "discovery.k8s.io"]
    resources: ["services", "endpointslices"]
    resourceNames: ["kubernetes"]
    verbs: ["list"]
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
