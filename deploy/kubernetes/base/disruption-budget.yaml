apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: flo
  labels:
    app.kubernetes.io/name: flo
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      app.kubernetes.io/name: flo
