// The bindings to a queue, or to or from an exchange.
import { change, path } from "../api.js";
import { usePoll } from "../poll.js";
import { href } from "../router.js";
import { Action } from "../ui/action.jsx";
import { Field, Pairs, Select } from "../ui/form.jsx";
import { Badge, Card, Loaded, pairs } from "../ui/layout.jsx";
import { Table } from "../ui/table.jsx";

/**
 * `side` is what the named object is in these bindings.
 * @typedef {Named & {side: "queue" | "source" | "destination"}} End
 */

/** @param {Pick<Binding, "vhost" | "source" | "destination" | "destination_type">} b */
const pathOf = (b) => path`bindings/${b.vhost}/e/${b.source}/${b.destination_type[0]}/${b.destination}`;

/** @param {End} props */
function Bind({ vhost, name, side }) {
    /** @param {import("../ui/form.jsx").Form} form */
    async function run(form) {
        const other = form.text("other");
        const ends =
            side === "source"
                ? { source: name, destination: other, destination_type: form.text("type") }
                : {
                      source: other,
                      destination: name,
                      destination_type: side === "queue" ? "queue" : "exchange",
                  };
        await change("POST", pathOf({ vhost, ...ends }), {
            routing_key: form.text("routing_key"),
            arguments: form.table("arguments"),
        });
        return "Added the binding.";
    }
    return (
        <Action
            label="Add binding"
            title={`Bind ${side === "source" ? "from" : "to"} ${name}`}
            verb="Bind"
            run={run}
        >
            {side === "source" && (
                <Select label="Destination type" name="type" options={["queue", "exchange"]} />
            )}
            <Field label={side === "source" ? "Destination" : "From exchange"} name="other" required />
            <Field label="Routing key" name="routing_key" />
            <Pairs label="Arguments" name="arguments" known={{ "x-match": "string" }} />
        </Action>
    );
}

/** @param {{binding: Binding}} props */
function Unbind({ binding }) {
    const run = () =>
        change("DELETE", pathOf(binding) + path`/${binding.properties_key}`).then(
            () => "Removed the binding.",
        );
    return (
        <Action label="Unbind" title="Remove this binding?" tone="danger" run={run}>
            <p>
                It routes messages from <b>{binding.source}</b> to <b>{binding.destination}</b> with the key “
                {binding.routing_key}”.
            </p>
        </Action>
    );
}

/** @param {End} end */
export function Bindings(end) {
    const { vhost, name, side } = end;
    /** @type {import("../poll.js").Polled<Binding[]>} */
    const polled = usePoll(
        side === "queue"
            ? path`queues/${vhost}/${name}/bindings`
            : path`exchanges/${vhost}/${name}/bindings/${side}`,
    );
    /** @type {import("../ui/table.jsx").Column<Binding>[]} */
    const columns = [
        {
            label: "From",
            isHidden: side === "source",
            cell: (b) =>
                b.source ? <a href={href("exchanges", vhost, b.source)}>{b.source}</a> : "(default)",
        },
        {
            label: "To",
            isHidden: side !== "source",
            cell: (b) => (
                <>
                    <a href={href(`${b.destination_type}s`, vhost, b.destination)}>{b.destination}</a>{" "}
                    <Badge>{b.destination_type}</Badge>
                </>
            ),
        },
        { label: "Routing key", cell: (b) => <code>{b.routing_key}</code> },
        { label: "Arguments", cell: (b) => pairs(b.arguments) },
        { label: "", cell: (b) => b.source && <Unbind binding={b} /> },
    ];
    const title = { queue: "Bindings", source: "Routes to", destination: "Receives from" }[side];
    return (
        <Card title={title} action={<Bind {...end} />}>
            <Loaded from={polled}>
                {(rows) => (
                    <Table
                        rows={rows}
                        columns={columns}
                        identify={(b) => [pathOf(b), b.properties_key]}
                        empty="There are no bindings."
                    />
                )}
            </Loaded>
        </Card>
    );
}
