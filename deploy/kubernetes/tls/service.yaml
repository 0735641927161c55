apiVersion: v1
kind: Service
metadata:
  name: warren
spec:
  ports:
    - {name: amqps, port: 5671}
    - {name: stream-tls, port: 5551}
    - {name: mqtts, port: 8883}
    - {name: stomps, port: 61614}
    - {name: management-tls, port: 15671}
