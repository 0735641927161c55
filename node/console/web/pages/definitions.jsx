// Export and import. The file passes through unparsed, because JavaScript would round its large numbers.
import { inVhost, request } from "../api.js";
import { saveFile } from "../save_file.js";
import { useSession } from "../session.js";
import { Action } from "../ui/action.jsx";
import { Field } from "../ui/form.jsx";
import { Card, Heading } from "../ui/layout.jsx";
import { AcceptLoss, changeAfterPlan } from "./planned_change.jsx";

export function DefinitionsPage() {
    const { vhost } = useSession();
    const target = inVhost("definitions", vhost);
    const scope = vhost ? `the virtual host ${vhost}` : "the whole cluster";

    /** @param {import("../ui/form.jsx").Form} form */
    async function download(form) {
        saveFile(await (await request("GET", target)).blob(), form.text("name"));
        return "Exported the definitions.";
    }

    /** @param {import("../ui/form.jsx").Form} form */
    const upload = (form) =>
        changeAfterPlan(form, "POST", target, form.data.get("file")).then(() => "Imported the definitions.");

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
                        <Action label="Import" title={`Import into ${scope}?`} run={upload}>
                            <p>Users, permissions and policies with the same names are replaced.</p>
                            <Field label="File" name="file" type="file" required />
                            <AcceptLoss />
                        </Action>
                    </div>
                </Card>
            </div>
        </>
    );
}
