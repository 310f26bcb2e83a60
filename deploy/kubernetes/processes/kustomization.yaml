# The same three pods, each with four members, for machines with eight cores. Pods and Flo's clients
# reach the members at the pods' own addresses, so the services stay as they are. A network policy
# must also allow the ports 9001 to 9004 for clients, and 9501 to 9503 between the pods.
#
#   kubectl apply -k deploy/kubernetes/processes
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources:
  - ../base
patches:
  - path: statefulset.yaml
