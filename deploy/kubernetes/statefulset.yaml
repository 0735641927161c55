apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: warren
spec:
  serviceName: warren-nodes
  replicas: 3
  # No pod becomes ready without a majority, so they must start together.
  podManagementPolicy: Parallel
  selector:
    matchLabels:
      app.kubernetes.io/name: warren
  template:
    metadata:
      labels:
        app.kubernetes.io/name: warren
      annotations:
        prometheus.io/scrape: "true"
        prometheus.io/port: "15692"
    spec:
      terminationGracePeriodSeconds: 360
      automountServiceAccountToken: false
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 999
        runAsGroup: 999
        fsGroup: 999
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: topology.kubernetes.io/zone
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              app.kubernetes.io/name: warren
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              app.kubernetes.io/name: warren
      containers:
        - name: warren
          image: warren
          imagePullPolicy: IfNotPresent
          env:
            - name: POD_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - name: POD_NAMESPACE
              valueFrom: {fieldRef: {fieldPath: metadata.namespace}}
            - name: WARREN_NODENAME
              value: warren@$(POD_NAME).warren-nodes.$(POD_NAMESPACE)
            # It is empty, which means no zone, unless the pod has this label. See docs/reference/containers.md.
            - name: WARREN_ZONE
              valueFrom: {fieldRef: {fieldPath: "metadata.labels['topology.kubernetes.io/zone']"}}
            - name: WARREN_CLUSTER_SECRET
              valueFrom: {secretKeyRef: {name: warren, key: cluster-secret}}
            - name: RABBITMQ_DEFAULT_USER
              valueFrom: {secretKeyRef: {name: warren, key: username}}
            - name: RABBITMQ_DEFAULT_PASS
              valueFrom: {secretKeyRef: {name: warren, key: password}}
          ports:
            - {name: amqp, containerPort: 5672}
            - {name: stream, containerPort: 5552}
            - {name: mqtt, containerPort: 1883}
            - {name: stomp, containerPort: 61613}
            - {name: management, containerPort: 15672}
            - {name: prometheus, containerPort: 15692}
            - {name: cluster, containerPort: 25672}
          resources:
            requests: {cpu: 250m, memory: 512Mi}
            limits: {memory: 512Mi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          # `ping` asks the process alone, so a node that waits for its peers is not restarted.
          startupProbe:
            exec: {command: [warrenctl, -q, ping]}
            periodSeconds: 1
            timeoutSeconds: 5
            failureThreshold: 1800
          livenessProbe:
            exec: {command: [warrenctl, -q, ping]}
            periodSeconds: 20
            timeoutSeconds: 15
            failureThreshold: 6
          readinessProbe:
            exec: {command: [warrenctl, -q, check_ready]}
            periodSeconds: 2
            timeoutSeconds: 5
            failureThreshold: 5
          lifecycle:
            preStop:
              exec:
                command:
                  - /bin/sh
                  - -c
                  - warrenctl drain --when-safe -t 240 || warrenctl drain -t 60
          volumeMounts:
            - {name: data, mountPath: /var/lib/warren}
            - {name: configuration, mountPath: /etc/warren/conf.d, readOnly: true}
      volumes:
        - name: configuration
          configMap: {name: warren}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 10Gi}
