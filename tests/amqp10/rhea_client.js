// rhea publishes and consumes numbers through one node while the queue's leader is killed.
// The script prints what it saw.
// Usage: node rhea_client.js URL QUEUE COUNT PID. A URL that begins with ws: is served over WebSocket.
const rhea = require("rhea");
const WebSocket = require("ws");

const [url, queue, count, pid] = process.argv.slice(2);
const seen = { accepted: [], refused: 0, got: [], status: null };
const distinct = new Set();
const options = { host: new URL(url).hostname, port: Number(new URL(url).port), reconnect: false };
if (url.startsWith("ws:")) {
    options.connection_details = rhea.websocket_connect(WebSocket)(url, ["binary", "AMQPWSB10", "amqp"]);
}
const connection = rhea.connect({ ...options, username: "guest", password: "guest" });

function finishIfDone() {
    if (seen.accepted.length + seen.refused === Number(count) &&
        seen.accepted.every((n) => distinct.has(n))) {
        connection.close();
    }
}

function publish() {
    const sender = connection.open_sender(`/queues/${queue}`);
    const numbers = new Map();
    sender.on("sendable", () => {
        while (sender.sendable() && numbers.size < Number(count)) {
            const number = numbers.size;
            numbers.set(sender.send({ body: number, durable: true }).id, number);
        }
    });
    sender.on("accepted", ({ delivery }) => {
        if (seen.accepted.push(numbers.get(delivery.id)) === Math.floor(Number(count) / 3)) {
            process.kill(Number(pid), "SIGKILL");
        }
        finishIfDone();
    });
    for (const outcome of ["rejected", "released"]) {
        sender.on(outcome, () => {
            seen.refused += 1;
            finishIfDone();
        });
    }
}

function consume() {
    const receiver = connection.open_receiver({ source: `/queues/${queue}`, credit_window: 100 });
    receiver.on("receiver_open", publish);
    receiver.on("message", ({ message }) => {
        seen.got.push([message.body, message.first_acquirer]);
        distinct.add(message.body);
        finishIfDone();
    });
}

// rhea finds a link by its name alone, so the second one of the pair is opened when the first is attached.
const pair = { name: "pair", source: "/management", target: "/management", snd_settle_mode: 1 };
const requests = connection.open_sender({ ...pair, properties: { paired: true } });
requests.once("sendable", () => {
    const responses = connection.open_receiver({ ...pair, properties: { paired: true } });
    const request = { message_id: "1", to: `/queues/${queue}`, subject: "GET", reply_to: "$me", body: null };
    responses.once("receiver_open", () => setImmediate(() => requests.send(request)));
    responses.on("message", ({ message }) => {
        seen.status = [message.correlation_id, message.subject, message.body.replicas.length];
        consume();
    });
});
connection.on("connection_close", () => console.log(JSON.stringify(seen)));
