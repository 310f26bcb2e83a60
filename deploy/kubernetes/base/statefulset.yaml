apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: flo
  labels:
    app.kubernetes.io/name: flo
spec:
  # At least as many as FLO_CLUSTER names; further pods join them. Before you lower it, run
  # `flo cluster remove` for the last pods.
  replicas: 3
  serviceName: flo
  # The first node is not ready before it has a majority.
  podManagementPolicy: Parallel
  # A rolling restart waits until the last node has caught up, and has stayed so.
  minReadySeconds: 10
  selector:
    matchLabels:
      app.kubernetes.io/name: flo
  template:
    metadata:
      labels:
        app.kubernetes.io/name: flo
    spec:
      # For handing over its leaderships.
      terminationGracePeriodSeconds: 60
      automountServiceAccountToken: false
      # The service flo-client would add variables that begin with FLO_.
      enableServiceLinks: false
      # The pods meet the `restricted` security standard.
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        runAsGroup: 10001
        fsGroup: 10001
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile:
          type: RuntimeDefault
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels:
                  app.kubernetes.io/name: flo
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: topology.kubernetes.io/zone
                labelSelector:
                  matchLabels:
                    app.kubernetes.io/name: flo
      containers:
        - name: flo
          image: flo
          imagePullPolicy: IfNotPresent
          env:
            - name: NAMESPACE
              valueFrom:
                fieldRef:
                  fieldPath: metadata.namespace
            # A pod takes the entry with its name. Clients are given these names too, so they
            # include the namespace.
            - name: FLO_CLUSTER
              value: flo-0.flo.$(NAMESPACE).svc:9500,flo-1.flo.$(NAMESPACE).svc:9500,flo-2.flo.$(NAMESPACE).svc:9500
            # Pods have this label from Kubernetes 1.35 on. Without it the node has no zone.
            - name: FLO_ZONE
              valueFrom:
                fieldRef:
                  fieldPath: metadata.labels['topology.kubernetes.io/zone']
            # Further names that HTTP requests may use. Add that of your ingress.
            - name: FLO_HTTP_HOSTS
              value: flo-client,flo-client.$(NAMESPACE),flo-client.$(NAMESPACE).svc,flo-client.$(NAMESPACE).svc.cluster.local
            - name: FLO_SECRET_FILE
              value: /etc/flo/secret/cluster-secret
            - name: FLO_ACCESS
              value: required
            - name: FLO_LOG_FORMAT
              value: json
            # A node cannot see a request in its cgroup.
            - name: FLO_LIMITS_MEMORY_BYTES_MAX
              value: 1536MiB
          ports:
            - {name: client, containerPort: 9000}
            - {name: ironflow, containerPort: 9123}
            - {name: peer, containerPort: 9500}
          # No liveness probe: a restart cures neither a missing majority nor a slow disk.
          readinessProbe:
            httpGet:
              path: /ready
              port: client
            periodSeconds: 2
            timeoutSeconds: 2
          # docs/reference/limits/nodes.md#memory says how much memory a node can take. There is no
          # limit, at which Kubernetes may kill the node together with its engine of up to 2 GiB.
          resources:
            requests:
              cpu: "1"
              memory: 1536Mi
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
          volumeMounts:
            - {name: data, mountPath: /var/lib/flo}
            - {name: secret, mountPath: /etc/flo/secret, readOnly: true}
            - {name: tmp, mountPath: /tmp}
      volumes:
        - name: secret
          secret:
            secretName: flo
            defaultMode: 0440
        # `flo backup check`, `flo export --from` and `flo import` restore the data here.
        - name: tmp
          emptyDir:
            sizeLimit: 40Gi
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests:
            # For 8 partitions of 4 GB, and compactions. An existing StatefulSet refuses another
            # size; see docs/reference/limits/operations.md#kubernetes.
            storage: 128Gi
