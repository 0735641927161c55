<?php
// Publishes two unroutable messages and prints what its callbacks are told. Its arguments are the port and the
// process id of the broker, which it pauses so that both messages are read together.
$connection = new AMQPConnection(["host" => "127.0.0.1", "port" => (int)$argv[1]]);
$connection->connect();
$channel = new AMQPChannel($connection);
$exchange = new AMQPExchange($channel);
$exchange->setName("amq.direct");
$channel->confirmSelect();
$channel->setConfirmCallback(function (int $tag) {
    echo "ack $tag\n";
    return $tag < 2;
});
$channel->setReturnCallback(function (int $code) {
    echo "return $code\n";
    return true;
});
posix_kill((int)$argv[2], SIGSTOP);
foreach (glob("/proc/$argv[2]/task/*/status") as $thread) {
    while (!str_contains(file_get_contents($thread), "(stopped)")) {
        usleep(1000);
    }
}
$exchange->publish("first", "nowhere");
$exchange->publish("second", "nowhere", AMQP_MANDATORY);
posix_kill((int)$argv[2], SIGCONT);
$channel->waitForConfirm(30);
