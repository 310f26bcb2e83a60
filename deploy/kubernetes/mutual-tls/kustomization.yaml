# The nodes of ../tls, whose clients need a certificate from the authorities in ca.crt. The kubelet
# has none, so the readiness probe runs in the pod, with a client certificate of its own. Commands
# that run there use it too. Renew it in time: no pod is ready once it has expired.
#
#   kubectl create secret generic flo-client-tls --from-file=ca.crt=clients-authority.pem \
#       --from-file=tls.crt=probe.pem --from-file=tls.key=probe.key
#   kubectl apply -k deploy/kubernetes/mutual-tls
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources:
  - ../tls
patches:
  - path: statefulset.yaml
