# Three nodes with TLS listeners only. Requires cert-manager. issuer.yaml creates a test CA; name
# your own in components/tls/certificate.yaml.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
namespace: mqtt
resources:
  - ../three-nodes
  - issuer.yaml
components:
  - ../../components/tls
