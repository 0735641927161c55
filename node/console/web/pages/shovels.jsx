// Shovels: their state, and a form that defines one.
import { change, inVhost, path, requireUnused } from "../api.js";
import { count } from "../format.js";
import { usePoll } from "../poll.js";
import { useSession } from "../session.js";
import { Action, Delete } from "../ui/action.jsx";
import { Field, Pairs, Select, VhostSelect } from "../ui/form.jsx";
import { Card, Heading, Loaded, State } from "../ui/layout.jsx";
import { Table } from "../ui/table.jsx";
import { ago, LastError, twoLines } from "./link_parts.jsx";

const DEFINITIONS = "parameters/shovel";
const PROTOCOLS = { amqp091: "AMQP 0-9-1", amqp10: "AMQP 1.0", local: "This cluster, without conversion" };
const KEYS = {
    "ack-mode": "string",
    "dest-add-forward-headers": "boolean",
    "dest-add-timestamp-header": "boolean",
    "dest-exchange": "string",
    "dest-exchange-key": "string",
    "dest-predeclared": "boolean",
    "dest-stamp-message-id": "string",
    "reconnect-delay": "number",
    "src-delete-after": "number",
    "src-exchange": "string",
    "src-exchange-key": "string",
    "src-predeclared": "boolean",
    "src-prefetch-count": "number",
};

/** @param {Shovel} shovel */
function stateOf({ state, is_stalled: isStalled, blocked_status: flow }) {
    if (state !== "running") {
        return state === "terminated" ? "down" : state;
    }
    return flow === "blocked" ? "blocked" : isStalled ? "stalled" : state;
}

/** @param {string} uri @param {string} [queue] @param {string} [exchange] */
const place = (uri, queue, exchange) =>
    twoLines(queue ?? (exchange === undefined ? "as published" : `exchange ${exchange}`), uri);

/** @param {{shovel: Shovel}} props */
function Controls({ shovel: { vhost, name } }) {
    const target = path`shovels/vhost/${vhost || "/"}/${name}`;
    const restart = () => change("DELETE", `${target}/restart`).then(() => `${name} is restarting.`);
    return (
        <>
            <Action label="Restart" title={`Restart ${name}`} run={restart}>
                <p>It connects again. Its messages wait at the source meanwhile.</p>
            </Action>
            {vhost && (
                <Delete what={`shovel ${name}`} target={target}>
                    Its queues and their messages stay.
                </Delete>
            )}
        </>
    );
}

/** @param {{prefix: string, title: string}} props */
function SideFields({ prefix, title }) {
    return (
        <>
            <Field
                label={`${title} URI`}
                name={`${prefix}-uri`}
                required
                placeholder="amqp://user:password@host/vhost"
                hint="amqp:///VHOST is this cluster. Separate the URIs of several nodes with spaces."
            />
            <Select label={`${title} protocol`} name={`${prefix}-protocol`} options={PROTOCOLS} />
            <Field
                label={`${title} queue`}
                name={`${prefix}-queue`}
                hint="For AMQP 1.0, an address. For an exchange, leave it empty and add a setting."
            />
        </>
    );
}

function AddShovel() {
    /** @param {import("../ui/form.jsx").Form} form */
    async function run(form) {
        const target = DEFINITIONS + path`/${form.text("vhost")}/${form.text("name")}`;
        await requireUnused(target);
        const value = form.table("settings");
        for (const prefix of ["src", "dest"]) {
            const protocol = form.text(`${prefix}-protocol`);
            const queue = form.text(`${prefix}-queue`);
            const uris = form.text(`${prefix}-uri`).split(/\s+/).filter(Boolean);
            Object.assign(
                value,
                { [`${prefix}-uri`]: uris.length > 1 ? uris : uris[0], [`${prefix}-protocol`]: protocol },
                queue && { [`${prefix}-${protocol === "amqp10" ? "address" : "queue"}`]: queue },
            );
        }
        await change("PUT", target, { value });
        return `Added ${form.text("name")}.`;
    }
    return (
        <Action label="Add shovel" verb="Add" run={run}>
            <Field label="Name" name="name" required />
            <VhostSelect />
            <SideFields prefix="src" title="Source" />
            <SideFields prefix="dest" title="Destination" />
            <Pairs label="Settings" name="settings" known={KEYS} />
        </Action>
    );
}

function ShovelTable() {
    const { may, vhost } = useSession();
    /** @type {import("../poll.js").Polled<Shovel[]>} */
    const polled = usePoll(inVhost("shovels", vhost));
    /** @type {import("../ui/table.jsx").Column<Shovel>[]} */
    const columns = [
        { label: "Name", cell: (s) => twoLines(<b>{s.name}</b>, s.vhost ? `in ${s.vhost}` : "static") },
        { label: "Source", cell: (s) => place(s.src_uri, s.src_queue ?? s.src_address, s.src_exchange) },
        {
            label: "Destination",
            cell: (s) => place(s.dest_uri, s.dest_queue ?? s.dest_address, s.dest_exchange),
        },
        { label: "State", cell: (s) => twoLines(<State state={stateOf(s)} />, s.node) },
        { label: "Moved", isNumber: true, cell: (s) => twoLines(count(s.moved), ago(s.last_progress_at)) },
        { label: "Last error", cell: (s) => <LastError of={s} /> },
        {
            label: "",
            isHidden: !may("policymaker"),
            cell: (s) => (s.vhost || may("administrator")) && <Controls shovel={s} />,
        },
    ];
    /** @param {Shovel} s */
    const order = (s) => `${stateOf(s) === "running"} ${s.vhost} ${s.name}`;
    return (
        <Card>
            <Loaded from={polled}>
                {(rows) => (
                    <Table
                        rows={[...rows].sort((a, b) => order(a).localeCompare(order(b)))}
                        columns={columns}
                        identify={(s) => [s.id, s.node]}
                        empty="There are no shovels."
                    />
                )}
            </Loaded>
        </Card>
    );
}

export function ShovelsPage() {
    const { may } = useSession();
    return (
        <>
            <Heading title="Shovels" note="A shovel moves messages between queues, vhosts or brokers.">
                {may("policymaker") && <AddShovel />}
            </Heading>
            {may("monitoring") ? (
                <ShovelTable />
            ) : (
                <p className="empty">The state of shovels needs the tag monitoring.</p>
            )}
        </>
    );
}
