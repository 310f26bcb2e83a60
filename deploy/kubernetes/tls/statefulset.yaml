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
            - name: FLO_TLS_CERTIFICATE
              value: /etc/flo/tls/tls.crt
            - name: FLO_TLS_KEY
              value: /etc/flo/tls/tls.key
          readinessProbe:
            httpGet:
              scheme: HTTPS
          volumeMounts:
            # Not with subPath, which would hide a renewed certificate.
            - {name: tls, mountPath: /etc/flo/tls, readOnly: true}
      volumes:
        - name: tls
          secret:
            secretName: flo-tls
            defaultMode: 0440
