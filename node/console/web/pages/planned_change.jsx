// Changes of policies and imports, which first show what they would do to waiting messages.
import { change, request } from "../api.js";
import { Check } from "../ui/form.jsx";

const QUEUES_SHOWN_MAX = 5;

/** @typedef {{vhost: string, name: string, detail: string}} Effect */

export function AcceptLoss() {
    return <Check label="Go on even if waiting messages can be removed" name="accept_loss" />;
}

/**
 * Makes the change, unless the server's plan names a queue and the form's AcceptLoss is not checked.
 * @param {import("../ui/form.jsx").Form} form
 * @param {"POST" | "PUT" | "DELETE"} method
 * @param {string} target
 * @param {unknown} [body]
 */
export async function changeAfterPlan(form, method, target, body) {
    if (!form.has("accept_loss")) {
        /** @type {{cuts: Effect[], risks: Effect[]}} */
        const { cuts, risks } = await (await request(method, `plans/${target}`, { body })).json();
        const effects = [...cuts, ...risks];
        const lines = effects
            .slice(0, QUEUES_SHOWN_MAX)
            .map(({ vhost, name, detail }) => `Queue ${name} in ${vhost}: ${detail.replace(/\.?$/, ".")}`);
        if (effects.length > lines.length) {
            lines.push(`${effects.length - lines.length} more queues are affected.`);
        }
        if (lines.length > 0) {
            throw new Error(`Nothing was changed yet. ${lines.join(" ")} Check the box to go on.`);
        }
    }
    await change(method, target, body);
}
