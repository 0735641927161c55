// The mqtt.js client of tests/mqtt/test_mqtt_clients.py. It takes two URLs, a protocol version and a name,
// which is the topic and the id of a lasting session. It publishes each line of its input at QoS 1 and prints
// each message that it receives. Once the input has ended and all is acknowledged, it prints "acknowledged".
const mqtt = require('mqtt');
const readline = require('readline');

const [publishUrl, subscribeUrl, version, name] = process.argv.slice(2);

async function main() {
  const options = { protocolVersion: Number(version), reconnectPeriod: 0 };
  const subscriber = mqtt.connect(subscribeUrl, {
    ...options, clientId: name, clean: false, properties: { sessionExpiryInterval: 3600 },
  });
  subscriber.on('message', (_topic, payload) => console.log(payload.toString()));
  const publisher = await mqtt.connectAsync(publishUrl, options);
  await subscriber.subscribeAsync(name, { qos: 1 });
  const acknowledgements = [];
  for await (const line of readline.createInterface({ input: process.stdin })) {
    acknowledgements.push(publisher.publishAsync(name, line, { qos: 1 }));
  }
  await Promise.all(acknowledgements);
  console.log('acknowledged');
}

main();
