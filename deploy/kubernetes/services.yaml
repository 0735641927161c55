# Gives each pod its DNS name. Pods must find each other before they can become ready.
apiVersion: v1
kind: Service
metadata:
  name: warren-nodes
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: warren
  ports:
    - {name: cluster, port: 25672}
---
# For clients.
apiVersion: v1
kind: Service
metadata:
  name: warren
spec:
  selector:
    app.kubernetes.io/name: warren
  ports:
    - {name: amqp, port: 5672}
    - {name: stream, port: 5552}
    - {name: mqtt, port: 1883}
    - {name: stomp, port: 61613}
    - {name: management, port: 15672}
    - {name: prometheus, port: 15692}
