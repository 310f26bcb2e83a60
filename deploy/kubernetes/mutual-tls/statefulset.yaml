apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: flo
spec:
  template:
    spec:
      containers:
        - name: flo
          env:
            - name: FLO_TLS_CLIENT_CA
              value: /etc/flo/client-tls/ca.crt
            - name: FLO_CLIENT_CERT
              value: /etc/flo/client-tls/tls.crt
            - name: FLO_CLIENT_CERT_KEY
              value: /etc/flo/client-tls/tls.key
          readinessProbe:
            httpGet: null
            exec:
              command: [python, /opt/flo/healthcheck.py, /ready]
            # Each probe starts an interpreter.
            periodSeconds: 5
            timeoutSeconds: 5
          volumeMounts:
            - {name: client-tls, mountPath: /etc/flo/client-tls, readOnly: true}
      volumes:
        - name: client-tls
          secret:
            secretName: flo-client-tls
            defaultMode: 0440
