import { change, find, inVhost, path } from "../api.js";
import { count } from "../format.js";
import { usePoll } from "../poll.js";
import { useSession } from "../session.js";
import { Delete } from "../ui/action.jsx";
import { Edit } from "../ui/edit.jsx";
import { Field, Select, VhostSelect } from "../ui/form.jsx";
import { Card, Heading, Loaded } from "../ui/layout.jsx";
import { Table } from "../ui/table.jsx";

const LIMITS = { vhost: ["max-connections", "max-queues"], user: ["max-connections", "max-channels"] };

/** @typedef {{owner: string, limit: string}} Limit */

/** Adds a limit, or edits the given one. @param {{kind: "vhost" | "user", row?: Limit}} props */
function EditLimit({ kind, row }) {
    /** @param {Limit} id @returns {Promise<number | undefined>} */
    const read = async ({ owner, limit }) => (await find(path`${kind}-limits/${owner}`))?.[0]?.value[limit];
    const fields = (/** @type {number | undefined} */ present) => (
        <>
            {!row && (kind === "vhost" ? <VhostSelect /> : <Field label="User" name="user" required />)}
            {!row && <Select label="Limit" name="limit" options={LIMITS[kind]} />}
            <Field
                label="Value"
                name="value"
                type="number"
                min={0}
                defaultValue={present?.toString()}
                required
                hint="0 allows none at all."
            />
        </>
    );
    return (
        <Edit
            noun={`${kind} limit`}
            id={row}
            name={row && `${row.limit} of ${row.owner}`}
            idOf={(form) => ({ owner: form.text(kind), limit: form.text("limit") })}
            {...{ read, fields }}
            save={async (form, { owner, limit }) => {
                await change("PUT", path`${kind}-limits/${owner}/${limit}`, { value: form.integer("value") });
                return "Saved the limit.";
            }}
        />
    );
}

/** @param {{kind: "vhost" | "user"}} props */
function LimitCard({ kind }) {
    const { may, vhost } = useSession();
    /** @type {import("../poll.js").Polled<{vhost: string, user: string, value: Counts}[]>} */
    const polled = usePoll(kind === "vhost" ? inVhost("vhost-limits", vhost) : "user-limits");
    /** @type {import("../ui/table.jsx").Column<{owner: string, limit: string, value: number}>[]} */
    const columns = [
        { label: kind === "vhost" ? "Vhost" : "User", cell: (row) => <b>{row.owner}</b> },
        { label: "Limit", cell: (row) => row.limit },
        { label: "Value", isNumber: true, cell: (row) => (row.value < 0 ? "no limit" : count(row.value)) },
        {
            label: "",
            isHidden: !may("administrator"),
            cell: ({ owner, limit }) => (
                <>
                    <EditLimit kind={kind} row={{ owner, limit }} />
                    <Delete what={`${limit} of ${owner}`} target={path`${kind}-limits/${owner}/${limit}`}>
                        This limit will no longer apply.
                    </Delete>
                </>
            ),
        },
    ];
    return (
        <Card
            title={kind === "vhost" ? "Virtual hosts" : "Users"}
            action={may("administrator") && <EditLimit kind={kind} />}
        >
            <Loaded from={polled}>
                {(owners) => (
                    <Table
                        columns={columns}
                        identify={(row) => [row.owner, row.limit]}
                        empty="No limits are set."
                        rows={owners.flatMap((o) =>
                            Object.entries(o.value).map(([limit, value]) => ({
                                owner: o[kind],
                                limit,
                                value,
                            })),
                        )}
                    />
                )}
            </Loaded>
        </Card>
    );
}

export function LimitsPage() {
    const { may } = useSession();
    return (
        <>
            <Heading title="Limits" />
            <LimitCard kind="vhost" />
            {may("administrator") && <LimitCard kind="user" />}
        </>
    );
}
