// Policies and operator policies.
import { inVhost, path, requireUnused } from "../api.js";
import { usePoll } from "../poll.js";
import { useQueueTypes, useSession } from "../session.js";
import { Action } from "../ui/action.jsx";
import { Field, Pairs, Select, VhostSelect } from "../ui/form.jsx";
import { Card, Heading, Loaded, pairs } from "../ui/layout.jsx";
import { Table } from "../ui/table.jsx";
import { POLICY_KEYS } from "./known_keys.js";
import { AcceptLoss, changeAfterPlan } from "./planned_change.jsx";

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

/** Adds a policy, or edits the given one. @param {{kind: Kind, policy?: Policy}} props */
function EditPolicy({ kind, policy }) {
    /** @param {import("../ui/form.jsx").Form} form */
    async function run(form) {
        const name = policy?.name ?? form.text("name");
        const target = path`${kind.list}/${form.text("vhost")}/${name}`;
        if (!policy) {
            await requireUnused(target);
        }
        await changeAfterPlan(form, "PUT", target, {
            "pattern": form.text("pattern"),
            "apply-to": form.text("apply-to"),
            "priority": Number(form.text("priority")),
            "definition": form.table("definition"),
        });
        return `Saved ${name}.`;
    }
    const ofTypes = useQueueTypes().map((type) => type.apply_to);
    const targets = [...new Set([...kind.targets, ...ofTypes, policy?.["apply-to"] ?? "queues"])];
    return (
        <Action
            label={policy ? "Edit" : `Add ${kind.noun}`}
            title={policy && `Edit ${policy.name}`}
            verb="Save"
            run={run}
        >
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
                defaultValue={policy?.priority ?? 0}
                required
            />
            <Pairs label="Definition" name="definition" initial={policy?.definition} known={POLICY_KEYS} />
            <AcceptLoss />
        </Action>
    );
}

/** @param {{kind: Kind, policy: Policy}} props */
function DeletePolicy({ kind, policy: { vhost, name } }) {
    /** @param {import("../ui/form.jsx").Form} form */
    async function run(form) {
        await changeAfterPlan(form, "DELETE", path`${kind.list}/${vhost}/${name}`);
        return `Deleted ${kind.noun} ${name}.`;
    }
    return (
        <Action label="Delete" title={`Delete ${kind.noun} ${name}?`} tone="danger" run={run}>
            <p>What it matches falls back on the next {kind.noun} that matches, or on none.</p>
            <AcceptLoss />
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
        { label: "Priority", isNumber: true, cell: (p) => p.priority },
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
