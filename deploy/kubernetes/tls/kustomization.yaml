# The same three nodes, with TLS for clients. The certificate names flo-client.NAMESPACE.svc,
# *.flo.NAMESPACE.svc and localhost. Nodes take up a renewed one without a restart.
#
#   kubectl create secret tls flo-tls --cert certificate.pem --key key.pem
#   kubectl apply -k deploy/kubernetes/tls
#   kubectl exec -i flo-0 -- sh -c 'cat > /tmp/ca.pem' < authority.pem
#   kubectl exec flo-0 -- flo key create admin --allow admin \
#       --secret-file /etc/flo/secret/cluster-secret --tls --tls-ca /tmp/ca.pem
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources:
  - ../base
patches:
  - path: statefulset.yaml
