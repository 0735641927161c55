// An application on rabbitmq-stream-js-client that reconnects when a node dies. It prints one JSON line per
// event and runs until its standard input ends.
//
//   node stream_js.js ROLE STREAM PORT...
"use strict";
const { once } = require("node:events");
const { setTimeout: sleep } = require("node:timers/promises");
const { connect, Offset } = require("rabbitmq-stream-js-client");

const [role, stream, ...ports] = process.argv.slice(2);
const BATCH = 20;
let isStopping = false;
let confirmed = 0;
let nextOffset = 0n;
let onLost = () => {};

function report(event) {
    console.log(JSON.stringify(event));
}

function reportMessage(message, partition = stream) {
    report({
        partition,
        offset: Number(message.offset),
        body: message.content.toString(),
        properties: message.applicationProperties,
        messageId: message.messageProperties?.messageId,
    });
}

// Messages are numbered from 1. An unconfirmed batch is sent again with the same ids after a reconnect.
async function publishBatches(publisher, life) {
    while (!isStopping && !life.isOver) {
        const numbers = Array.from({ length: BATCH }, (_, i) => confirmed + 1 + i);
        life.unconfirmed = new Set(numbers);
        for (const n of numbers) {
            await publisher.basicSend(BigInt(n), Buffer.from(`js:${n}`), {
                applicationProperties: { number: String(n) },
                messageProperties: { messageId: `id-${n}` },
            });
        }
        while (life.unconfirmed.size > 0 && !life.isOver) {
            await sleep(5);
        }
        if (life.unconfirmed.size === 0) {
            confirmed += BATCH;
            report({ confirmed });
        }
    }
}

async function storedStart(client, reference) {
    try {
        return Offset.offset((await client.queryOffset({ reference, stream })) + 1n);
    } catch {
        return Offset.first();
    }
}

const roles = {
    async publish(client, life) {
        await publishBatches(await client.declarePublisher({ stream, publisherRef: "js" }), life);
    },
    async publishSuper(client, life) {
        const options = { superStream: stream, publisherRef: "js" };
        await publishBatches(await client.declareSuperStreamPublisher(options, (body) => body), life);
    },
    async consume(client, life) {
        const options = { stream, offset: Offset.offset(nextOffset), connectionClosedListener: life.lose };
        await client.declareConsumer(options, (message) => {
            if (!life.isOver) {
                nextOffset = message.offset + 1n;
                reportMessage(message);
            }
        });
    },
    async consumeSingleActive(client, life) {
        const options = {
            stream,
            offset: Offset.first(),
            singleActive: true,
            consumerRef: "app",
            consumerUpdateListener: (reference) => storedStart(client, reference),
            connectionClosedListener: life.lose,
        };
        const consumer = await client.declareConsumer(options, async (message) => {
            reportMessage(message);
            await consumer.storeOffset(message.offset);
        });
        report({ connectedTo: consumer.getConnectionInfo().port });
    },
    async consumeSuper(client) {
        const options = { superStream: stream, consumerRef: "app", offset: Offset.first() };
        await client.declareSuperStreamConsumer(options, (message, consumer) => {
            reportMessage(message, consumer.streamName);
        });
    },
};

// One connection's life. It ends when any of the client's sockets closes or a call fails.
async function live(port) {
    const life = { isOver: false, unconfirmed: new Set() };
    const lost = new Promise((resolve) => {
        life.lose = onLost = resolve;
    });
    const listeners = {
        connection_closed: life.lose,
        publish_confirm({ publishingIds }) {
            publishingIds.forEach((id) => life.unconfirmed.delete(Number(id)));
        },
    };
    let client;
    const work = async () => {
        const login = { username: "guest", password: "guest" };
        client = await connect({ hostname: "localhost", port, listeners, ...login });
        await roles[role](client, life);
        report({ ready: true });
        if (role.startsWith("publish") && !life.isOver) {
            process.exit(0);
        }
    };
    work().catch(life.lose);
    // Super stream publishers and consumers do not report a closed socket, so the test tells us of a kill.
    process.once("SIGHUP", life.lose);
    const reason = await lost;
    life.isOver = true;
    report({ lost: String(reason) });
    client?.getConsumers().forEach(({ connection }) => connection.socket.destroy());
}

async function main() {
    process.on("SIGHUP", () => {});
    process.on("unhandledRejection", (error) => onLost(error));
    once(process.stdin.resume(), "end").then(() => {
        isStopping = true;
        if (!role.startsWith("publish")) {
            process.exit(0);
        }
    });
    for (let attempt = 0; ; attempt++) {
        await live(Number(ports[attempt % ports.length]));
        await sleep(50);
    }
}

main();
