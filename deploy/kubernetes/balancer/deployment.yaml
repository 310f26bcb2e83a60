apiVersion: apps/v1
kind: Deployment
metadata:
  name: flo-balancer
  labels:
    app.kubernetes.io/name: flo-balancer
spec:
  # On three machines, so that one outlives the loss of two.
  replicas: 3
  selector:
    matchLabels:
      app.kubernetes.io/name: flo-balancer
  template:
    metadata:
      labels:
        app.kubernetes.io/name: flo-balancer
    spec:
      automountServiceAccountToken: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 99
        seccompProfile:
          type: RuntimeDefault
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              app.kubernetes.io/name: flo-balancer
      containers:
        - name: haproxy
          image: haproxy:2.6
          command: [haproxy, -W, -db, -f, /etc/haproxy/haproxy.cfg]
          env:
            - name: NAMESPACE
              valueFrom:
                fieldRef:
                  fieldPath: metadata.namespace
            # HAProxy uses no search domains. Replace cluster.local if your cluster has another.
            - name: NODES
              value: flo.$(NAMESPACE).svc.cluster.local
          ports:
            - {name: client, containerPort: 9000}
            - {name: ironflow, containerPort: 9123}
          readinessProbe:
            tcpSocket:
              port: client
            # Until it has found and checked the nodes.
            initialDelaySeconds: 5
          resources:
            requests:
              cpu: 100m
              memory: 192Mi
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
          volumeMounts:
            - {name: config, mountPath: /etc/haproxy, readOnly: true}
      volumes:
        - name: config
          configMap:
            name: flo-balancer
