// Policies and operator policies.
import { change, find, inVhost, path } from "../api.js";
import { useKeys } from "../keys.js";
import { countRemovals } from "../outcomes.js";
import { planOf } from "../plans.js";
import { usePoll } from "../poll.js";
import { useQueueTypes, useSession } from "../session.js";
import { Action } from "../ui/action.jsx";
import { Edit } from "../ui/edit.jsx";
import { Field, Pairs, Select, VhostSelect } from "../ui/form.jsx";
import { Card, Heading, Loaded, pairs } from "../ui/layout.jsx";
import { Table } from "../ui/table.jsx";

/** @typedef {{list: string, noun: string, title: string, tag: Tag, targets: string[]}} Kind */

/** @type {Kind[]} */
const KINDS = [
    {
        list: "policies",
        noun: "policy",
        title: "Policies",
        tag: "policymaker",
        targets: ["all", "exchanges", "queues"],
    },
    {
        list: "operator-policies",
        noun: "operator policy",
        title: "Operator policies",
        tag: "administrator",
        targets: ["queues"],
    },
];

/** @param {Kind} kind @param {Named} policy */
const targetOf = (kind, { vhost, name }) => path`${kind.list}/${vhost}/${name}`;

/** @param {import("../ui/form.jsx").Form} form */
const bodyOf = (form) => ({
    "pattern": form.text("pattern"),
    "apply-to": form.text("apply-to"),
    "priority": form.integer("priority"),
    "definition": form.table("definition"),
});

/** @param {{kind: Kind, policy?: Policy}} props */
function PolicyFields({ kind, policy }) {
    const known = useKeys(kind.list);
    const ofTypes = useQueueTypes().map((type) => type.apply_to);
    const targets = [...new Set([...kind.targets, ...ofTypes, policy?.["apply-to"] ?? "queues"])];
    return (
        <>
            {!policy && <Field label="Name" name="name" required />}
            <VhostSelect fixed={policy?.vhost} />
            <Field
                label="Pattern"
                name="pattern"
                defaultValue={policy?.pattern}
                required={!policy}
                hint="A regular expression. The policy applies at once to every name that matches."
            />
            <Select label="Apply to" name="apply-to" options={targets} initial={policy?.["apply-to"]} />
            <Field
                label="Priority"
                name="priority"
                type="number"
                defaultValue={`${policy?.priority ?? 0}`}
                required
            />
            <Pairs label="Definition" name="definition" initial={policy?.definition} known={known} />
        </>
    );
}

/** Adds a policy, or edits the given one. @param {{kind: Kind, policy?: Named}} props */
function EditPolicy({ kind, policy }) {
    return (
        <Edit
            noun={kind.noun}
            id={policy}
            name={policy?.name}
            idOf={(form) => ({ vhost: form.text("vhost"), name: form.name("name") })}
            read={(id) => find(targetOf(kind, id))}
            fields={(present) => <PolicyFields kind={kind} policy={present} />}
            plan={(form, id, signal) => planOf("PUT", targetOf(kind, id), signal, bodyOf(form))}
            save={async (form, id, { plan }) => ({
                text: `Saved ${id.name}.`,
                details: await countRemovals(plan, () => change("PUT", targetOf(kind, id), bodyOf(form))),
            })}
        />
    );
}

/** @param {{kind: Kind, policy: Policy}} props */
function DeletePolicy({ kind, policy }) {
    const [target, what] = [targetOf(kind, policy), `${kind.noun} ${policy.name}`];
    return (
        <Action
            label="Delete"
            title={`Delete ${what}?`}
            tone="danger"
            plan={(_, signal) => planOf("DELETE", target, signal)}
            plansAtOnce
            run={async (_, { plan }) => ({
                text: `Deleted ${what}.`,
                details: await countRemovals(plan, () => change("DELETE", target)),
            })}
        >
            <p>What it matches falls back on the next {kind.noun} that matches, or on none.</p>
        </Action>
    );
}

/** @param {{kind: Kind}} props */
function PolicyCard({ kind }) {
    const { may, vhost } = useSession();
    /** @type {import("../poll.js").Polled<Policy[]>} */
    const polled = usePoll(inVhost(kind.list, vhost));
    /** @type {import("../ui/table.jsx").Column<Policy>[]} */
    const columns = [
        { label: "Name", cell: (p) => <b>{p.name}</b> },
        { label: "Vhost", cell: (p) => p.vhost },
        { label: "Pattern", cell: (p) => <code>{p.pattern}</code> },
        { label: "Applies to", cell: (p) => p["apply-to"] },
        { label: "Definition", cell: (p) => pairs(p.definition) },
        { label: "Priority", isNumber: true, cell: (p) => `${p.priority}` },
        {
            label: "",
            isHidden: !may(kind.tag),
            cell: (p) => (
                <>
                    <EditPolicy kind={kind} policy={p} />
                    <DeletePolicy kind={kind} policy={p} />
                </>
            ),
        },
    ];
    return (
        <Card title={kind.title} action={may(kind.tag) && <EditPolicy kind={kind} />}>
            <Loaded from={polled}>
                {(rows) => (
                    <Table
                        rows={rows}
                        columns={columns}
                        identify={(p) => [p.vhost, p.name]}
                        empty="There are none."
                    />
                )}
            </Loaded>
        </Card>
    );
}

export function PoliciesPage() {
    return (
        <>
            <Heading
                title="Policies"
                note="Of those that match a name, the one with the highest priority applies."
            />
            {KINDS.map((kind) => (
                <PolicyCard key={kind.list} kind={kind} />
            ))}
        </>
    );
}
