// SPDX-License-Identifier: Apache-2.0
// Takes amqplib's folder, a URL, a number of messages to print, and messages to send before that.
const [library, url, count, ...bodies] = process.argv.slice(2);

async function main() {
  const connection = await require(library).connect(url);
  const channel = await connection.createConfirmChannel();
  await channel.assertQueue('orders', {
    arguments: { 'x-queue-master-locator': 'min-masters', 'x-queue-version': 1 },
  });
  for (const body of bodies) {
    channel.sendToQueue('orders', Buffer.from(body.padEnd(10000)), { persistent: true });
  }
  await channel.waitForConfirms();
  for (let i = 0; i < Number(count); i++) {
    const message = await channel.get('orders');
    console.log(message.content.toString().trim());
    channel.ack(message);
  }
  await channel.close();
  await connection.close();
}

main();
