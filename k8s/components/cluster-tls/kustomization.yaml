# TLS between pods, with a certificate. On a running cluster, first roll out with
# <optional>true</optional> in config.xml. To combine it with client TLS, copy the listeners from
# ../tls/config.xml into this config.xml and list this component after that one.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
resources:
  - certificate.yaml
configMapGenerator:
  - name: troupemq-config
    behavior: replace
    files:
      - config.xml
patches:
  - path: statefulset.yaml
