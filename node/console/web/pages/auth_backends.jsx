// The authentication back ends of every node, and their cache.
import { bytes, count } from "../format.js";
import { usePoll } from "../poll.js";
import { Card, Heading, Loaded, State } from "../ui/layout.jsx";
import { Table } from "../ui/table.jsx";

/** @typedef {import("../ui/table.jsx").Column<AuthBackend>} Column */

/** @param {string} label @param {(row: AuthBackend) => number} value @returns {Column} */
const number = (label, value) => ({ label, isNumber: true, cell: (row) => count(value(row)) });

/** @param {AuthBackend} row */
const lastError = ({ last_error, last_error_at }) =>
    last_error_at && (
        <>
            {last_error}
            <div className="muted">{new Date(last_error_at).toLocaleString()}</div>
        </>
    );

/** @param {AuthBackend} row */
const isCache = (row) => row.name === "cache";

/** @type {Column[]} */
const BACKENDS = [
    { label: "Back end", cell: (row) => row.name },
    { label: "Node", cell: (row) => row.node },
    { label: "State", cell: (row) => <State state={row.state} /> },
    number("Waiting", (row) => row.waiting),
    number("Allowed", (row) => row.allowed),
    number("Denied", (row) => row.denied),
    number("Errors", (row) => row.failed + row.timed_out),
    number("From the cache", (row) => row.cached),
    { label: "Last error", cell: lastError },
];

/** @type {Column[]} */
const CACHES = [
    { label: "Node", cell: (row) => row.node },
    number("Answers", (row) => row.entries),
    { label: "Memory", isNumber: true, cell: (row) => `${bytes(row.bytes)} of ${bytes(row.bytes_max)}` },
    number("Dropped early", (row) => row.evictions),
];

/** @param {{title: string, rows: AuthBackend[], columns: Column[]}} props */
const Rows = ({ title, rows, columns }) =>
    rows.length === 0 ? null : (
        <Card title={title}>
            <Table rows={rows} columns={columns} identify={(row) => [row.name, row.node]} empty="" />
        </Card>
    );

export function AuthBackendsPage() {
    /** @type {import("../poll.js").Polled<AuthBackend[]>} */
    const polled = usePoll("auth/backends?sort=name");
    return (
        <>
            <Heading title="Authentication" note="Logins and permission checks since each node started." />
            <Loaded from={polled}>
                {(rows) => (
                    <>
                        <Rows title="Back ends" rows={rows.filter((r) => !isCache(r))} columns={BACKENDS} />
                        <Rows title="Cache" rows={rows.filter(isCache)} columns={CACHES} />
                    </>
                )}
            </Loaded>
        </>
    );
}
