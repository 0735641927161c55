# A daily backup onto a volume of its own (docs/reference/containers.md).
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
resources:
  - cron-job.yaml
