rabbitmq_stomp: rabbitmq_plugin.enabled
rabbitmq_stream: rabbitmq_plugin.disabled
shop: rabbitmq_vhost.present

ann:
  rabbitmq_user.present:
    - password: hush-1
    - tags: [administrator, ops]
    - perms:
        - shop: ['^(?!amq\.).*', '.*', '.*']
        - /: ['.*', '.*', '.*']

# With apply_to, Salt reports a change every time, whatever the broker.
ttl:
  rabbitmq_policy.present:
    - vhost: shop
    - pattern: '^(?!amq\.).*'
    - priority: 1
    - definition: '{"message-ttl":60000,"ha-mode":"all"}'

origin:
  rabbitmq_upstream.present:
    - uri: amqp://ann:hush-1@localhost
    - max_hops: 2

# Salt has no state for shovels.
mover:
  cmd.run:
    - name: >-
        rabbitmqctl set_parameter shovel mover
        '{"src-uri":"amqp://ann:hush-1@localhost","src-queue":"a","dest-uri":"amqp://","dest-queue":"b"}'
    - unless: rabbitmqctl list_parameters | grep 'mover.*ann:hush-1@'
