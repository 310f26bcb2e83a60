# Three nodes. docs/operate/deploy.md has the details.
#
#   openssl rand -hex 32 | kubectl create secret generic flo --from-file=cluster-secret=/dev/stdin
#   kubectl apply -k deploy/kubernetes/base      # or deploy/kubernetes/tls
#   kubectl exec flo-0 -- flo key create admin --allow admin --secret-file /etc/flo/secret/cluster-secret
#
# The secret is in no file here: applying one with other content would lock the nodes out.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources:
  - services.yaml
  - statefulset.yaml
  - disruption-budget.yaml
# Build deploy/Dockerfile, push the image, and name it here:
# images:
#   - {name: flo, newName: REGISTRY/flo, newTag: VERSION}
