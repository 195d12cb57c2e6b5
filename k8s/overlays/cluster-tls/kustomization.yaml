# Three nodes that require certificates of each other. Requires cert-manager. issuer.yaml creates a
# dedicated test CA; name your own in components/cluster-tls/certificate.yaml.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
namespace: mqtt
resources:
  - ../three-nodes
  - issuer.yaml
components:
  - ../../components/cluster-tls
