apiVersion: batch/v1
kind: CronJob
metadata:
  name: flo-backup
  labels:
    app.kubernetes.io/name: flo-backup
spec:
  schedule: "0 3 * * *"
  timeZone: Etc/UTC
  # A backup directory has one writer at a time.
  concurrencyPolicy: Forbid
  # A finished pod keeps its volume `tmp` until it is deleted.
  successfulJobsHistoryLimit: 1
  jobTemplate:
    spec:
      backoffLimit: 2
      activeDeadlineSeconds: 72000
      template:
        metadata:
          labels:
            # Not that of the nodes, which the services and the disruption budget select.
            app.kubernetes.io/name: flo-backup
        spec:
          restartPolicy: Never
          automountServiceAccountToken: false
          enableServiceLinks: false
          securityContext:
            runAsNonRoot: true
            runAsUser: 10001
            runAsGroup: 10001
            fsGroup: 10001
            fsGroupChangePolicy: OnRootMismatch
            seccompProfile:
              type: RuntimeDefault
          containers:
            - name: backup
              image: flo
              imagePullPolicy: IfNotPresent
              command: [sh, -ec]
              args:
                - |
                  flo backup create /backups/sets --keep 7d --expect-every 1d
                  flo backup check /backups/sets --replay
              env:
                - name: NAMESPACE
                  valueFrom:
                    fieldRef:
                      fieldPath: metadata.namespace
                - name: FLO_HOST
                  value: flo-client.$(NAMESPACE).svc:9000
                # With TLS, add the authority's certificate to the secret, and name it in FLO_TLS_CA.
                - name: FLO_KEY_FILE
                  value: /etc/flo/backup/key
              resources:
                requests:
                  cpu: 500m
                  memory: 512Mi
              securityContext:
                allowPrivilegeEscalation: false
                readOnlyRootFilesystem: true
                capabilities:
                  drop: [ALL]
              volumeMounts:
                - {name: backups, mountPath: /backups}
                - {name: key, mountPath: /etc/flo/backup, readOnly: true}
                - {name: tmp, mountPath: /tmp}
          volumes:
            - name: backups
              persistentVolumeClaim:
                claimName: flo-backup
            - name: key
              secret:
                secretName: flo-backup
                defaultMode: 0440
            # The check restores the data here.
            - name: tmp
              ephemeral:
                volumeClaimTemplate:
                  spec:
                    accessModes: [ReadWriteOnce]
                    resources:
                      requests:
                        storage: 40Gi
