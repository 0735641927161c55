apiVersion: v1
kind: Service
metadata:
  name: warren
spec:
  ports:
    - {port: 5672, $patch: delete}
    - {port: 5552, $patch: delete}
    - {port: 1883, $patch: delete}
    - {port: 61613, $patch: delete}
    - {port: 15672, $patch: delete}
    - {name: amqps, port: 5671}
    - {name: stream-tls, port: 5551}
    - {name: mqtts, port: 8883}
    - {name: stomps, port: 61614}
    - {name: management-tls, port: 15671}
