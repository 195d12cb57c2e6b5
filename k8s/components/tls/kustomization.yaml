# Replaces the plaintext listeners with TLS listeners, and adds their certificate.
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
  - path: service.yaml
  - target:
      kind: NetworkPolicy
      name: troupemq
    patch: |-
      # The ingress rule for clients.
      - op: test
        path: /spec/ingress/1/ports/0/port
        value: mqtt
      - op: replace
        path: /spec/ingress/1/ports
        value:
          - port: mqtts
            protocol: TCP
          - port: wss
            protocol: TCP
