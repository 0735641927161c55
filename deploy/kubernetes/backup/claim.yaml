# The volume for the backups. It is not part of the component, because `kubectl delete -k` would delete it.
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: warren-backups
spec:
  accessModes: [ReadWriteOnce]
  resources:
    requests: {storage: 20Gi}
