# A daily backup onto a volume of its own (docs/operating/kubernetes.md). Apply claim.yaml first.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
resources:
  - cron-job.yaml
