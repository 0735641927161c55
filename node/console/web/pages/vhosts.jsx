import { change, find, path } from "../api.js";
import { atLeast } from "../format.js";
import { useSampled } from "../history.js";
import { href } from "../router.js";
import { useQueueTypes, useSession } from "../session.js";
import { VhostCharts } from "../ui/chart.jsx";
import { Edit } from "../ui/edit.jsx";
import { Check, Field, Select } from "../ui/form.jsx";
import { Badge, Badges, Heading, Loaded, Tiles } from "../ui/layout.jsx";
import { DeleteWithQueues } from "../ui/removal.jsx";
import { clusterRateColumn, PagedTable } from "../ui/table.jsx";

const SETTINGS = "name,description,tags,default_queue_type,compatibility,protected_from_deletion";

/** @param {Vhost} [vhost] */
const compatibilityOf = (vhost) => String(vhost?.compatibility ?? "default");

/** Adds a vhost, or edits the one with this name. @param {{name?: string}} props */
function EditVhost({ name }) {
    const types = useQueueTypes().map((t) => t.name);
    /** @param {import("../ui/form.jsx").Form} form @param {string} vhost @param {{values?: Vhost}} at */
    async function save(form, vhost, { values }) {
        const [type, version] = [form.text("type"), form.text("version")];
        await change("PUT", path`vhosts/${vhost}`, {
            description: form.text("description"),
            tags: form.words("tags", values?.tags),
            protected_from_deletion: form.has("protected"),
            // An unchanged value may be the node's default, which must not become the vhost's own.
            ...(types.includes(type) && type !== values?.default_queue_type && { default_queue_type: type }),
            ...(version !== compatibilityOf(values) && { compatibility: version }),
        });
        return `Saved ${vhost}.`;
    }
    /** @param {Vhost} [present] */
    function fields(present) {
        const type = types.find((t) => t === present?.default_queue_type);
        return (
            <>
                {!present && <Field label="Name" name="name" required />}
                <Field label="Description" name="description" defaultValue={present?.description} />
                <Field
                    label="Tags"
                    name="tags"
                    defaultValue={present?.tags?.join(", ")}
                    hint="Separated by commas or blanks."
                />
                <Select
                    label="Default queue type"
                    name="type"
                    initial={type}
                    options={type ? types : ["as configured on the node", ...types]}
                />
                <Select
                    label="Compatible with RabbitMQ"
                    name="version"
                    initial={compatibilityOf(present)}
                    options={["default", "3", "4.2", "4"]}
                />
                <Check
                    label="Protect it from deletion"
                    name="protected"
                    defaultChecked={present?.protected_from_deletion}
                />
            </>
        );
    }
    return (
        <Edit
            noun="virtual host"
            id={name}
            name={name}
            tone={name ? undefined : "primary"}
            idOf={(form) => form.name("name")}
            read={(vhost) => find(`${path`vhosts/${vhost}`}?columns=${SETTINGS}`)}
            {...{ fields, save }}
        />
    );
}

/** @param {{name: string}} props */
function DeleteVhost({ name }) {
    /** @param {import("../ui/form.jsx").Form} form */
    async function check(form) {
        if (form.text("name") !== name) {
            throw new Error("That is not the name of this virtual host.");
        }
    }
    return (
        <DeleteWithQueues what={`virtual host ${name}`} target={path`vhosts/${name}`} check={check}>
            <p>This discards all its queues, exchanges and policies. It cannot be undone.</p>
            <Field label="Type its name to confirm" name="name" required />
        </DeleteWithQueues>
    );
}

/** A queue without a leader is in no total. The overview does not say which vhost it belongs to. */
const useHasAllQueues = () => useSession().overview.uncounted_queues === 0;

export function VhostsPage() {
    const isComplete = useHasAllQueues();
    const {
        may,
        overview: { queue_types: types },
    } = useSession();
    /** @type {import("../ui/table.jsx").Column<Vhost>[]} */
    const columns = [
        {
            label: "Name",
            sort: "name",
            cell: (v) => (
                <>
                    <a href={href("vhosts", v.name)}>{v.name}</a>{" "}
                    {v.protected_from_deletion && <Badge>protected</Badge>}{" "}
                    {v.state && v.state !== "open" && <Badge>{v.state.replace("_", " ")}</Badge>}{" "}
                    {(v.compatibility ?? 4) !== 4 && <Badge>RabbitMQ {v.compatibility}</Badge>}
                </>
            ),
        },
        { label: "Description", cell: (v) => v.description },
        { label: "Tags", cell: (v) => <Badges words={v.tags ?? []} /> },
        { label: "Default type", cell: (v) => types.find((t) => t.name === v.default_queue_type)?.name },
        { label: "Messages", isNumber: true, cell: (v) => atLeast(v.messages, isComplete) },
        clusterRateColumn("Publish", "publish"),
        clusterRateColumn("Deliver", "deliver_get"),
        {
            label: "",
            isHidden: !may("administrator"),
            cell: (v) => (
                <>
                    <EditVhost name={v.name} />
                    <DeleteVhost name={v.name} />
                </>
            ),
        },
    ];
    return (
        <>
            <Heading title="Virtual hosts">{may("administrator") && <EditVhost />}</Heading>
            <PagedTable
                source="vhosts"
                columns={columns}
                identify={(v) => [v.name]}
                empty="You have access to no virtual host."
            />
        </>
    );
}

/** @param {{names: string[]}} props */
export function VhostPage({ names: [name] }) {
    /** @type {import("../poll.js").Polled<Vhost>} */
    const polled = useSampled(path`vhosts/${name}`);
    const isComplete = useHasAllQueues();
    return (
        <>
            <Heading title={name} back={["vhosts", "Virtual hosts"]} note={polled.data?.description} />
            <Loaded from={polled}>
                {(vhost) => (
                    <>
                        <Tiles
                            of={[
                                ["Messages", atLeast(vhost.messages, isComplete)],
                                ["Ready", atLeast(vhost.messages_ready, isComplete)],
                                ["Unacknowledged", atLeast(vhost.messages_unacknowledged, isComplete)],
                            ]}
                        />
                        <VhostCharts vhost={vhost} isComplete={isComplete} />
                    </>
                )}
            </Loaded>
        </>
    );
}
