# Refuses every new pod of kube-system, because its Service does not exist.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingWebhookConfiguration
metadata: { name: policy }
webhooks:
  - name: policy.example.test
    admissionReviewVersions: [v1]
    sideEffects: None
    clientConfig: { service: { name: policy, namespace: default } }
    namespaceSelector: { matchLabels: { kubernetes.io/metadata.name: kube-system } }
    rules: [{ apiGroups: [""], apiVersions: [v1], operations: [CREATE], resources: [pods] }]
