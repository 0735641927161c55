// The client of test_amqplib.py. It takes two URLs and the process to kill, and prints what it saw as JSON.
const amqp = require('amqplib');

const COUNT = 2000;
const [publishUrl, consumeUrl, victim] = process.argv.slice(2);

async function main() {
  const a = await amqp.connect(publishUrl), b = await amqp.connect(consumeUrl);
  const ch = await a.createConfirmChannel(), cc = await b.createChannel();
  await ch.assertQueue('lib', { durable: true, arguments: { 'x-queue-type': 'quorum' } });
  await ch.assertExchange('lib-x', 'topic', { durable: true });
  await ch.bindQueue('lib', 'lib-x', 'a.*');
  const got = [], seen = new Set(), confirmed = [], all = [];
  await cc.prefetch(100);
  all.push(new Promise(done => cc.consume('lib', m => {
    const number = Number(m.content.toString());
    got.push([number, m.fields.redelivered]);
    cc.ack(m);
    if (seen.add(number).size === COUNT) done();
  })));
  for (let i = 0; i < COUNT; i++) {
    const options = { persistent: true, headers: { i } };
    all.push(new Promise((yes, no) => ch.publish('lib-x', 'a.b', Buffer.from(String(i)), options,
      error => error ? no(error) : yes(confirmed.push(i)))));
    if (i === COUNT / 2) process.kill(Number(victim), 'SIGKILL');
    if (i % 50 === 0) await new Promise(r => setTimeout(r, 10));
  }
  await Promise.all(all);
  const wrong = await a.createChannel();
  wrong.on('error', () => {});
  const code = await wrong.checkQueue('nope').then(() => 0, error => error.code);
  const afterwards = await ch.checkQueue('lib');
  await a.close();
  await b.close();
  console.log(JSON.stringify({ confirmed, got, code, afterwards }));
}

main();
