# Gives each pod a name, flo-0.flo.NAMESPACE.svc.
apiVersion: v1
kind: Service
metadata:
  name: flo
  labels:
    app.kubernetes.io/name: flo
spec:
  clusterIP: None
  # Nodes must find each other before they are ready.
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: flo
  ports:
    - {name: client, port: 9000, targetPort: client}
    - {name: peer, port: 9500, targetPort: peer}
---
# Leads clients to a node that is ready. While a partition has no majority, there may be none:
# give Flo's client the pods' names too, and apply ../balancer for other clients.
apiVersion: v1
kind: Service
metadata:
  name: flo-client
  labels:
    app.kubernetes.io/name: flo
spec:
  selector:
    app.kubernetes.io/name: flo
  ports:
    - {name: client, port: 9000, targetPort: client}
    - {name: ironflow, port: 9123, targetPort: ironflow}
