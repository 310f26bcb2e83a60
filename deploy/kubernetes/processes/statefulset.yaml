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
            - name: FLO_PROCESSES
              value: "4"
            - name: FLO_LIMITS_MEMORY_BYTES_MAX
              value: 4GiB
            # For a new cluster, also set FLO_PARTITIONS to "16". An existing one keeps its number.
          resources:
            requests:
              cpu: "4"
              memory: 4Gi
