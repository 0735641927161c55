import { change, inVhost, path } from "../api.js";
import { capitalized } from "../format.js";
import { useKeys } from "../keys.js";
import { useQueueTypes, useSession } from "../session.js";
import { Action } from "../ui/action.jsx";
import { useColumnChoice } from "../ui/column_choice.jsx";
import { Check, Field, Pairs, Select, VhostSelect } from "../ui/form.jsx";
import { Heading } from "../ui/layout.jsx";
import { PagedTable } from "../ui/table.jsx";
import { queueColumns } from "./queue_columns.jsx";

const STATES = ["running", "minority", "down"];

/** @param {QueueType} type */
function describe({ name, replicated, log }) {
    const where = !replicated ? "on one node" : log ? "a replicated log" : "replicated";
    return `${capitalized(name)}: ${where}`;
}

function AddQueue() {
    const types = useQueueTypes();
    const known = useKeys("arguments");
    const temporary = types.filter((t) => t.temporary).map((t) => t.name);
    /** @param {import("../ui/form.jsx").Form} form */
    async function run(form) {
        const type = form.text("type");
        const name = form.name("name");
        const { created } = await change("PUT", path`queues/${form.text("vhost")}/${name}`, {
            durable: true,
            auto_delete: form.has("auto_delete"),
            arguments: { ...(type && { "x-queue-type": type }), ...form.table("arguments") },
        });
        if (!created) {
            throw new Error("This queue exists already, so nothing was changed.");
        }
        return `Declared ${name}.`;
    }
    return (
        <Action label="Add queue" title="Add a queue or stream" verb="Declare" tone="primary" run={run}>
            <Field label="Name" name="name" required />
            <VhostSelect />
            <Select
                label="Type"
                name="type"
                options={{
                    "": "The virtual host's default",
                    ...Object.fromEntries(types.map((t) => [t.name, describe(t)])),
                }}
            />
            <Check
                label={`Delete it when its last consumer leaves (${temporary.join(", ")} only)`}
                name="auto_delete"
            />
            <Pairs label="Arguments" name="arguments" known={known} />
        </Action>
    );
}

export function QueuesPage() {
    const { vhost, vhosts } = useSession();
    const types = useQueueTypes().map((type) => type.name);
    const [columns, chooser] = useColumnChoice("queues", queueColumns(vhost === "" && vhosts.length > 1));
    return (
        <>
            <Heading title="Queues and streams">
                <AddQueue />
            </Heading>
            <PagedTable
                source={inVhost("queues", vhost)}
                fields={columns.map((column) => column.fields).join(",")}
                choices={[
                    { field: "type", label: "Type", values: types },
                    { field: "state", label: "State", values: STATES },
                ]}
                tools={chooser}
                isDense
                columns={columns}
                identify={(q) => [q.vhost, q.name]}
                empty="There are no queues yet."
            />
        </>
    );
}
