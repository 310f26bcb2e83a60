apiVersion: v1
kind: Service
metadata:
  name: flo-client
spec:
  selector:
    app.kubernetes.io/name: flo-balancer
