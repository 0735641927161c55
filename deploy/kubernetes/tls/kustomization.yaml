# TLS for clients and between the nodes. It needs the secret `warren-tls` first (docs/reference/containers.md).
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
configMapGenerator:
  - name: warren
    behavior: merge
    files: [with-tls.conf]
patches:
  - path: statefulset.yaml
  - path: service.yaml
