apiVersion: batch/v1
kind: CronJob
metadata:
  name: warren-backup
spec:
  schedule: "17 3 * * *"
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      backoffLimit: 2
      template:
        metadata:
          labels:
            app.kubernetes.io/name: warren-backup
        spec:
          restartPolicy: Never
          automountServiceAccountToken: false
          enableServiceLinks: false
          securityContext:
            runAsNonRoot: true
            runAsUser: 999
            runAsGroup: 999
            fsGroup: 999
            fsGroupChangePolicy: OnRootMismatch
            seccompProfile: {type: RuntimeDefault}
          containers:
            - name: backup
              image: warren
              imagePullPolicy: IfNotPresent
              env:
                - name: BACKUPS_KEPT
                  value: "7"
                - name: POD_NAMESPACE
                  valueFrom: {fieldRef: {fieldPath: metadata.namespace}}
                - name: WARREN_CLUSTER_SECRET
                  valueFrom: {secretKeyRef: {name: warren, key: cluster-secret}}
              # Any node can take the backup. Older ones are deleted only when the new one has been verified.
              command:
                - /bin/sh
                - -ec
                - |
                  for pod in warren-0 warren-1 warren-2; do
                    if warrenctl -n "warren@$pod.warren-nodes.$POD_NAMESPACE" backup --keep "$BACKUPS_KEPT" /backups; then
                      exit 0
                    fi
                  done
                  exit 1
              resources:
                requests: {cpu: 100m, memory: 256Mi}
              securityContext:
                allowPrivilegeEscalation: false
                readOnlyRootFilesystem: true
                capabilities: {drop: [ALL]}
              volumeMounts:
                - {name: backups, mountPath: /backups}
                - {name: configuration, mountPath: /etc/warren/conf.d, readOnly: true}
                - {name: tls, mountPath: /etc/warren-tls, readOnly: true}
          volumes:
            - name: backups
              persistentVolumeClaim: {claimName: warren-backups}
            # With the component tls, these two give warrenctl its certificate.
            - name: configuration
              configMap: {name: warren}
            - name: tls
              secret: {secretName: warren-tls, defaultMode: 288, optional: true}  # 0440
