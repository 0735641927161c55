// Sends numbered messages with stompjs over WebSocket and consumes them, and kills a process on the way.
// Arguments: the URLs for the sender and the consumer, the queue, and the process id. Prints JSON.
const { Client } = require("@stomp/stompjs");
const WebSocket = require("ws");

const [senderUrl, consumerUrl, queue, pid] = process.argv.slice(2);
const COUNT = 1000;
const WINDOW = 50;
const destination = `/amq/queue/${queue}`;

function fail(why) {
    console.error(why);
    process.exit(1);
}

function connect(url) {
    return new Promise((resolve) => {
        const client = new Client({
            webSocketFactory: () => new WebSocket(url, ["v12.stomp"]),
            connectHeaders: { login: "guest", passcode: "guest" },
            heartbeatIncoming: 0,
            heartbeatOutgoing: 0,
            reconnectDelay: 0,
            onConnect: () => resolve(client),
            onStompError: (frame) => fail(frame.body),
            onWebSocketClose: (event) => fail(`closed with ${event.code}`),
        });
        client.activate();
    });
}

function sendAll(client, receipts) {
    return new Promise((resolve) => {
        const send = (number) => {
            client.watchForReceipt(`${number}`, () => {
                receipts.push(number);
                if (receipts.length === COUNT / 4) process.kill(Number(pid), "SIGKILL");
                if (receipts.length === COUNT) resolve(undefined);
                if (number + WINDOW < COUNT) send(number + WINDOW);
            });
            const headers = { receipt: `${number}`, persistent: "true" };
            client.publish({ destination, headers, body: `${number}`.padEnd(2000) });
        };
        for (let number = 0; number < WINDOW; number++) send(number);
    });
}

function receiveAll(client, got) {
    const numbers = new Set();
    return new Promise((resolve) => {
        const onMessage = (message) => {
            got.push([Number(message.body), message.headers.redelivered === "true"]);
            message.ack();
            if (numbers.add(Number(message.body)).size === COUNT) resolve(undefined);
        };
        client.subscribe(destination, onMessage, { ack: "client-individual", "prefetch-count": `${WINDOW}` });
    });
}

async function main() {
    const [sender, consumer] = await Promise.all([connect(senderUrl), connect(consumerUrl)]);
    const receipts = [];
    const got = [];
    await Promise.all([sendAll(sender, receipts), receiveAll(consumer, got)]);
    const result = JSON.stringify({ receipts, got, extensions: sender.webSocket.extensions });
    process.stdout.write(result, () => process.exit(0));
}

main().catch(fail);
