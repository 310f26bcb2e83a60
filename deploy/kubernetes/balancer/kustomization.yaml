# The same nodes, with HAProxy behind the service flo-client. It uses every node that can serve,
# ready or not, so the other partitions stay reachable while one has no majority.
#
#   kubectl apply -k deploy/kubernetes/balancer
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources:
  # Or ../processes, or ../tls with the line for TLS in haproxy.cfg.
  - ../base
  - deployment.yaml
configMapGenerator:
  - name: flo-balancer
    files: [haproxy.cfg]
patches:
  - path: service.yaml
  - path: statefulset.yaml
