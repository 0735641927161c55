// Permissions on resources, and on the routing keys of topic exchanges.
import { change, path } from "../api.js";
import { usePoll } from "../poll.js";
import { useSession } from "../session.js";
import { Action, Delete } from "../ui/action.jsx";
import { Field, VhostSelect } from "../ui/form.jsx";
import { Card, Heading, Loaded } from "../ui/layout.jsx";
import { Table } from "../ui/table.jsx";

/** @typedef {{list: string, noun: string, title: string, rights: ("configure" | "write" | "read")[]}} Kind */

/** @type {Kind} */
const RESOURCES = {
    list: "permissions",
    noun: "permission",
    title: "Queues and exchanges",
    rights: ["configure", "write", "read"],
};
/** @type {Kind} */
const TOPICS = {
    list: "topic-permissions",
    noun: "topic permission",
    title: "Topics",
    rights: ["write", "read"],
};

/** @param {string} word */
const capitalized = (word) => word[0].toUpperCase() + word.slice(1);

/** @param {{kind: Kind, row?: Permission}} props */
function SetPermission({ kind, row }) {
    /** @param {import("../ui/form.jsx").Form} form */
    async function run(form) {
        const fields = kind === TOPICS ? ["exchange", ...kind.rights] : kind.rights;
        await change(
            "PUT",
            path`${kind.list}/${form.text("vhost")}/${form.text("user")}`,
            Object.fromEntries(fields.map((field) => [field, form.text(field)])),
        );
        return `Set the ${kind.noun}.`;
    }
    return (
        <Action label={row ? "Edit" : `Set ${kind.noun}`} title={`Set a ${kind.noun}`} verb="Save" run={run}>
            <Field label="User" name="user" defaultValue={row?.user} readOnly={Boolean(row)} required />
            <VhostSelect fixed={row?.vhost} />
            {kind === TOPICS && (
                <Field
                    label="Exchange"
                    name="exchange"
                    defaultValue={row?.exchange}
                    readOnly={Boolean(row)}
                    required
                />
            )}
            {kind.rights.map((right) => (
                <Field
                    key={right}
                    label={capitalized(right)}
                    name={right}
                    defaultValue={row?.[right] ?? ".*"}
                />
            ))}
        </Action>
    );
}

/** @param {{kind: Kind}} props */
function PermissionCard({ kind }) {
    const { vhost } = useSession();
    /** @type {import("../poll.js").Polled<Permission[]>} */
    const polled = usePoll(vhost ? path`vhosts/${vhost}/${kind.list}` : kind.list);
    const targetOf = (/** @type {Permission} */ p) =>
        path`${kind.list}/${p.vhost}/${p.user}` + (kind === TOPICS ? path`/${p.exchange ?? ""}` : "");
    /** @type {import("../ui/table.jsx").Column<Permission>[]} */
    const columns = [
        { label: "User", cell: (p) => <b>{p.user}</b> },
        { label: "Vhost", cell: (p) => p.vhost },
        { label: "Exchange", isHidden: kind !== TOPICS, cell: (p) => p.exchange },
        ...kind.rights.map((right) => ({
            label: capitalized(right),
            cell: (/** @type {Permission} */ p) => <code>{p[right]}</code>,
        })),
        {
            label: "",
            cell: (p) => (
                <>
                    <SetPermission kind={kind} row={p} />
                    <Delete what={`the ${kind.noun} of ${p.user}`} target={targetOf(p)}>
                        {kind === TOPICS
                            ? `The user may then use every routing key on ${p.exchange}.`
                            : `The user loses access to the virtual host ${p.vhost}.`}
                    </Delete>
                </>
            ),
        },
    ];
    return (
        <Card title={kind.title} action={<SetPermission kind={kind} />}>
            <Loaded from={polled}>
                {(rows) => (
                    <Table
                        rows={rows}
                        columns={columns}
                        identify={(p) => [targetOf(p)]}
                        empty={`There are no ${kind.noun}s.`}
                    />
                )}
            </Loaded>
        </Card>
    );
}

export function PermissionsPage() {
    return (
        <>
            <Heading title="Permissions" note="Each is a regular expression over names or routing keys." />
            <PermissionCard kind={RESOURCES} />
            <PermissionCard kind={TOPICS} />
        </>
    );
}
