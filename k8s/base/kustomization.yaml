# One node, for evaluation. overlays/three-nodes matches the Helm chart's defaults.
# Create two Secrets first (see docs/kubernetes.md):
#   troupemq-cluster, key `secret`: the cluster secret
#   troupemq-users, key `credentials.xml`: users and permissions
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources:
  - serviceaccount.yaml
  - services.yaml
  - statefulset.yaml
  - poddisruptionbudget.yaml
  - networkpolicy.yaml
configMapGenerator:
  # The name gets a hash suffix, so a change triggers a rolling restart.
  - name: troupemq-config
    files:
      - config.xml
    options:
      labels: &labels
        app.kubernetes.io/name: troupemq
        app.kubernetes.io/instance: troupemq
  # No hash suffix: only pods without data use this number, so a change needs no restart. Do not set
  # it below `replicas`, or pods that lose their volumes could bootstrap a second cluster.
  - name: troupemq-founding
    literals:
      - expected-nodes=1
      # Change this to `manual` once the cluster runs, so that lost volumes never lead to a new cluster.
      - bootstrap=all
    options:
      disableNameSuffixHash: true
      labels: *labels
