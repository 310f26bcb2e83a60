# A verified backup each night. Apply it beside the nodes; docs/operate/backup.md has the details.
#
#   kubectl exec flo-0 -- flo key create backup --allow admin --secret-file /etc/flo/secret/cluster-secret \
#       | kubectl create secret generic flo-backup --from-file=key=/dev/stdin
#   kubectl apply -k deploy/kubernetes/backup
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources:
  - volume.yaml
  - cronjob.yaml
# Name the image of the nodes:
# images:
#   - {name: flo, newName: REGISTRY/flo, newTag: VERSION}
