# kubectl apply -k deploy/kubernetes. It needs the secret `warren` first (docs/containers.md).
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources:
  - statefulset.yaml
  - services.yaml
  - disruption-budget.yaml
configMapGenerator:
  - name: warren
    files: [warren.conf]
images:
  - name: warren
    newName: warren
    newTag: latest
