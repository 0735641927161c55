// Export and import. The file passes through unparsed, because JavaScript would round its large numbers.
import { change, inVhost, request } from "../api.js";
import { count } from "../format.js";
import { countRemovals } from "../outcomes.js";
import { planOf } from "../plans.js";
import { saveFile } from "../save_file.js";
import { useSession } from "../session.js";
import { Action } from "../ui/action.jsx";
import { Field } from "../ui/form.jsx";
import { Card, Heading } from "../ui/layout.jsx";

/**
 * An entry of the file that is not simply created.
 * @typedef {object} Entry
 * @property {string} section
 * @property {keyof typeof ACTIONS} action
 * @property {string} detail
 */
/** @typedef {Entry & Partial<Record<"vhost" | "name" | "user" | "source" | "destination", string>>} Found */
/** @typedef {Plan & {imports: Counts, entries: Found[]}} ImportPlan */

const ACTIONS = { replace: "is replaced", keep: "stays as it is", skip: "is skipped", fail: "is refused" };

/** @param {Found} entry */
function describe({ section, action, detail, vhost, name, user, source, destination }) {
    const what = source === undefined ? `'${name ?? user}'` : `the one from '${source}' to '${destination}'`;
    return `In ${section}, ${what}${vhost ? ` in vhost '${vhost}'` : ""} ${ACTIONS[action]}: ${detail}.`;
}

/** Such as "queues: 3, policies: 1". @param {Counts} imports */
const sectionsOf = (imports) =>
    Object.entries(imports)
        .map(([section, n]) => `${section.replace("_", " ")}: ${count(n)}`)
        .join(", ");

/** @param {string} target @param {unknown} file @param {AbortSignal} signal @returns {Promise<ImportPlan>} */
async function planImport(target, file, signal) {
    const plan = /** @type {ImportPlan} */ (await planOf("POST", target, signal, file));
    const [refused, replaced, leftOut] = [["fail"], ["replace"], ["keep", "skip"]].map((actions) =>
        plan.entries.filter((entry) => actions.includes(entry.action)).map(describe),
    );
    if (refused.length > 0) {
        throw new Error(["Nothing was imported.", ...refused].join("\n"));
    }
    const written = sectionsOf(plan.imports);
    const notes = [written ? `This writes ${written}.` : "The file has nothing new to write.", ...replaced];
    return { ...plan, notes, warnings: [...(plan.warnings ?? []), ...leftOut] };
}

export function DefinitionsPage() {
    const { vhost } = useSession();
    const target = inVhost("definitions", vhost);
    const scope = vhost ? `the virtual host ${vhost}` : "the whole cluster";

    /** @param {import("../ui/form.jsx").Form} form */
    async function download(form) {
        saveFile(await (await request("GET", target)).blob(), form.text("name"));
        return "Exported the definitions.";
    }

    /** @type {import("../ui/action.jsx").ActionProps["run"]} */
    async function upload(form, { plan }) {
        const details = await countRemovals(plan, () => change("POST", target, form.data.get("file")));
        const written = sectionsOf(/** @type {ImportPlan} */ (plan).imports);
        return { text: written ? `Imported ${written}.` : "The file had nothing new to import.", details };
    }

    return (
        <>
            <Heading title="Definitions" note={`Of ${scope}. The virtual host is chosen at the top.`} />
            <div className="columns">
                <Card title="Export">
                    <div className="padded">
                        <p>
                            Saves queues, exchanges, bindings and policies as JSON, without messages.
                            {!vhost && " The file also has users and their password hashes, so keep it safe."}
                        </p>
                        <Action label="Export" title={`Export from ${scope}`} tone="primary" run={download}>
                            <Field
                                label="File name"
                                name="name"
                                required
                                defaultValue={`definitions-${new Date().toISOString().slice(0, 10)}.json`}
                            />
                        </Action>
                    </div>
                </Card>
                <Card title="Import">
                    <div className="padded">
                        <p>
                            Reads an export of Warren or RabbitMQ. The whole file is checked before anything
                            is applied, and no object is deleted.
                        </p>
                        <Action
                            label="Import"
                            title={`Import into ${scope}?`}
                            plan={(form, signal) => planImport(target, form.data.get("file"), signal)}
                            run={upload}
                        >
                            <p>Users, permissions and policies with the same names are replaced.</p>
                            <Field label="File" name="file" type="file" required />
                        </Action>
                    </div>
                </Card>
            </div>
        </>
    );
}
