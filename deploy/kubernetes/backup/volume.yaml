apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: flo-backup
  labels:
    app.kubernetes.io/name: flo-backup
spec:
  accessModes: [ReadWriteOnce]
  resources:
    requests:
      # For 32 GB of data: `--keep 7d` leaves up to nine backups, and a tenth is written first.
      storage: 320Gi
