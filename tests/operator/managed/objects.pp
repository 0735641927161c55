rabbitmq_plugin { ['rabbitmq_management', 'rabbitmq_shovel_management', 'rabbitmq_stomp']: ensure => present }
rabbitmq_plugin { 'rabbitmq_stream': ensure => absent }
rabbitmq_vhost { 'shop': ensure => present }
rabbitmq_user { 'ann': password => 'hush-1', admin => true, tags => ['ops'] }
rabbitmq_user_permissions { ['ann@shop', 'ann@/']:
  configure_permission => '^(?!amq\.).*',
  read_permission      => '.*',
  write_permission     => '.*',
}
rabbitmq_policy { 'ttl@shop':
  pattern    => '^(?!amq\.).*',
  applyto    => 'queues',
  priority   => 1,
  definition => { 'message-ttl' => '60000', 'ha-mode' => 'all' },
}
rabbitmq_parameter { 'mover@/':
  component_name => 'shovel',
  value          => { 'src-uri' => 'amqp://ann:hush-1@localhost', 'src-queue' => 'a', 'dest-uri' => 'amqp://', 'dest-queue' => 'b' },
}

file { '/etc/rabbitmq/rabbitmqadmin.conf': content => "[default]\nport = 15672\n" }
-> rabbitmq_exchange { 'orders@shop': user => 'ann', password => 'hush-1', type => 'topic', durable => true }
-> rabbitmq_queue { 'new@shop': user => 'ann', password => 'hush-1', durable => true, arguments => { 'x-max-length' => 9 } }
-> rabbitmq_binding { 'orders@new@shop': user => 'ann', password => 'hush-1', destination_type => 'queue', routing_key => '#' }
