# A pod through which `kubectl cp` fetches backups. It is not part of the component: apply it when you need it,
# and delete it afterwards. Any image with tar and sleep will do.
apiVersion: v1
kind: Pod
metadata:
  name: warren-backups
spec:
  restartPolicy: Never
  automountServiceAccountToken: false
  terminationGracePeriodSeconds: 1
  securityContext:
    runAsNonRoot: true
    runAsUser: 999
    runAsGroup: 999
    seccompProfile: {type: RuntimeDefault}
  containers:
    - name: reader
      image: debian:12-slim
      command: [sleep, "3600"]
      securityContext:
        allowPrivilegeEscalation: false
        readOnlyRootFilesystem: true
        capabilities: {drop: [ALL]}
      volumeMounts:
        - {name: backups, mountPath: /backups, readOnly: true}
  volumes:
    - name: backups
      persistentVolumeClaim: {claimName: warren-backups}
