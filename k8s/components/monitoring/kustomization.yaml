# ServiceMonitor and alert rules. Add the labels that your Prometheus selects them by.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
resources:
  - servicemonitor.yaml
  - prometheusrule.yaml
patches:
  - target:
      kind: NetworkPolicy
      name: troupemq
    patch: |-
      # The ingress rule for metrics and health.
      - op: test
        path: /spec/ingress/2/ports/0/port
        value: http
      - op: add
        path: /spec/ingress/2/from/-
        value:
          namespaceSelector:
            matchLabels:
              kubernetes.io/metadata.name: monitoring
