# The test starts the node itself, on the files that this class writes.
class { 'rabbitmq':
  service_manage => false,
  config_path => '/etc/warren/rabbitmq.config',
  env_config_path => '/etc/warren/rabbitmq-env.conf',
  admin_enable => false,
  rabbitmq_user => 'root',
  rabbitmq_group => 'root',
  heartbeat => 30,
  config_variables => { 'default_consumer_prefetch' => '{false, 5}' },
  config_shovel => true,
  config_shovel_statics => {
    'outbox' => '{sources, [{broker, "amqp://"}]}, {destinations, [{broker, "amqp:///shop"}]}, {queue, <<"b">>}',
  },
}
