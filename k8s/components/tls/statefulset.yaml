apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: troupemq
spec:
  template:
    spec:
      containers:
        - name: troupemq
          ports:
            - $patch: replace
            - name: mqtts
              containerPort: 8883
              protocol: TCP
            - name: wss
              containerPort: 8884
              protocol: TCP
            - name: cluster
              containerPort: 7000
              protocol: TCP
            - name: http
              containerPort: 8080
              protocol: TCP
            - name: health
              containerPort: 8889
              protocol: TCP
            - name: metrics
              containerPort: 9399
              protocol: TCP
          volumeMounts:
            - name: tls
              mountPath: /etc/troupemq/tls
              readOnly: true
      volumes:
        # Renewed certificates are loaded without a restart.
        - name: tls
          secret:
            secretName: troupemq-tls
            defaultMode: 0440
