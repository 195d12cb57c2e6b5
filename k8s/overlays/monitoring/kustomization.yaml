# Three nodes, monitored by a Prometheus Operator in the namespace `monitoring`.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
namespace: mqtt
resources:
  - ../three-nodes
components:
  - ../../components/monitoring
