apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: troupemq
spec:
  template:
    spec:
      containers:
        - name: troupemq
          volumeMounts:
            - name: cluster-tls
              mountPath: /etc/troupemq/cluster-tls
              readOnly: true
      volumes:
        # Renewed certificates are loaded without a restart.
        - name: cluster-tls
          secret:
            secretName: troupemq-peers-tls
            defaultMode: 0440
