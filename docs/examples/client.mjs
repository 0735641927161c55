// node client.mjs send|receive CA_FILE URL...  (docs/applications/complete-client.md)
import amqp from "amqplib";
import { randomUUID } from "node:crypto";
import { readFileSync } from "node:fs";
import { createInterface } from "node:readline";
import { setTimeout as sleep } from "node:timers/promises";

const QUEUE = "jobs";
const ARGUMENTS = { "x-queue-type": "quorum", "x-deduplication-window": 300_000 };

const [role, caFile, ...urls] = process.argv.slice(2);
if (!["send", "receive"].includes(role) || urls.length === 0) {
    console.error("usage: node client.mjs send|receive CA_FILE URL...");
    process.exit(1);
}
const ca = readFileSync(caFile);
let attempts = 0, connection, channel;

async function connect() {
    const url = new URL(urls[attempts++ % urls.length]);
    url.searchParams.set("heartbeat", "10");  // A host that loses power closes no socket.
    connection = await amqp.connect(url.href, { ca, timeout: 10_000, noDelay: true });
    connection.on("error", (error) => console.error(error.message));  // Unheard, it would end the process.
    channel = await connection.createConfirmChannel();
    channel.on("error", (error) => console.error(error.message));
    await channel.assertQueue(QUEUE, { durable: true, arguments: ARGUMENTS });
}

function close() {
    connection?.close().catch(() => {});  // It may be lost already.
    connection = undefined;
}

async function untilDone(work) {
    for (;;) {
        try {
            if (!connection) await connect();
            return await work(channel);
        } catch (error) {
            console.error(`trying the next host after ${error}`);
            close();
            await sleep(1000);
        }
    }
}

// Resolves once the message is safe. Every attempt has the same id, so the queue stores it once.
function send(text) {
    const options = { persistent: true, mandatory: true, messageId: randomUUID() };
    return untilDone((channel) => new Promise((resolve, reject) => {
        const onReturn = () => reject(new Error("the message reached no queue"));
        channel.on("return", onReturn);
        channel.sendToQueue(QUEUE, Buffer.from(text), options, (error) => {
            channel.off("return", onReturn);
            if (error) reject(error);
            else resolve();
        });
    }));
}

async function handle(message) {
    try {  // Do the work here. It is acknowledged afterwards.
        await new Promise((resolve, reject) => {
            process.stdout.write(`${message.content}\n`, (error) => error ? reject(error) : resolve());
        });
    } catch (error) {  // Reconnecting would use up the messages' delivery limit.
        console.error(`the work failed: ${error}`);
        process.exit(1);
    }
}

async function receive(channel) {
    await channel.prefetch(100);
    await new Promise((_, reject) => {
        channel.on("close", () => reject(new Error("the channel was closed")));
        channel.consume(QUEUE, (message) => {
            if (!message) return reject(new Error("the broker cancelled the consumer"));
            handle(message).then(() => channel.ack(message)).catch(reject);
        }).catch(reject);
    });
}

if (role === "send") {
    for await (const line of createInterface({ input: process.stdin })) {
        await send(line);
        console.log("confirmed", line);
    }
    close();
} else {
    await untilDone(receive);
}
