apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: warren
spec:
  template:
    spec:
      containers:
        - name: warren
          ports:
            - {name: amqps, containerPort: 5671}
            - {name: stream-tls, containerPort: 5551}
            - {name: mqtts, containerPort: 8883}
            - {name: stomps, containerPort: 61614}
            - {name: management-tls, containerPort: 15671}
          volumeMounts:
            - {name: tls, mountPath: /etc/warren-tls, readOnly: true}
      volumes:
        - name: tls
          secret: {secretName: warren-tls, defaultMode: 288}  # 0440
