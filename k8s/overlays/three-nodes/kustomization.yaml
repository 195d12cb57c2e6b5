# Three nodes, which tolerate the loss of one. For five, change both numbers below.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
namespace: mqtt
resources:
  - ../../base
replicas:
  - name: troupemq
    count: 3
configMapGenerator:
  - name: troupemq-founding
    behavior: merge
    literals:
      - expected-nodes=3
    options:
      disableNameSuffixHash: true
