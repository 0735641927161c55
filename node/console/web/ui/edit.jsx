// SPDX-License-Identifier: Apache-2.0
// The one way to add and to edit. The API's PUT replaces whatever is there, so this reads the object again
// just before it is written, and stops unless it is still absent, or still as the form has shown it.
import { useEffect, useRef, useState } from "react";
import { printJson } from "../exact_json.js";
import { Action } from "./action.jsx";
import { Notice } from "./layout.jsx";

/** @typedef {import("./form.jsx").Form} Form */
/** @typedef {import("./action.jsx").Context} Context */

const DELETED = "It has been deleted meanwhile, so nothing was saved.";
const CHANGED =
    "Somebody has changed it since this form was opened, so nothing was saved. Cancel, and edit it again.";

/**
 * Shows the fields once the present values have been read. A list may be older, or lack some.
 * @template Values
 * @param {object} props
 * @param {() => Promise<Values | undefined>} props.read
 * @param {React.MutableRefObject<Values | undefined>} props.opened
 * @param {(values: Values) => React.ReactNode} props.fields
 */
function Present({ read, opened, fields }) {
    const [values, setValues] = useState(/** @type {Values | undefined} */ (undefined));
    const [error, setError] = useState("");
    const wrapper = useRef(/** @type {HTMLDivElement | null} */ (null));
    useEffect(() => {
        read().then(
            (found) => (found === undefined ? setError(DELETED) : setValues(found)),
            (failure) => setError(failure.message),
        );
    }, []);
    useEffect(() => {
        opened.current = values;
        const first = wrapper.current?.querySelector("input:not([type=hidden], [readonly]), select, button");
        /** @type {HTMLElement | null | undefined} */ (first)?.focus();
    }, [values]);
    return (
        <div ref={wrapper} className="fields">
            {values !== undefined ? fields(values) : error ? <Notice>{error}</Notice> : <p>Loading…</p>}
        </div>
    );
}

/**
 * @template Id, Values
 * @typedef {object} EditProps
 * @property {string} noun
 * @property {Id} [id] Of the object to edit. Without it, the form adds one.
 * @property {string} [name] That object's, for the title.
 * @property {(form: Form) => Id} [idOf] Of the object to add.
 * @property {(id: Id) => Promise<Values | undefined>} read Gives only what changes when somebody edits it.
 * @property {(values?: Values) => React.ReactNode} fields
 * @property {(form: Form, id: Id, context: Context & {values?: Values}) => Result} save
 * @property {(form: Form, id: Id, signal: AbortSignal, values?: Values) => Promise<Plan>} [plan]
 */
/** @typedef {import("./action.jsx").ActionProps} ActionProps */
/** @typedef {ReturnType<ActionProps["run"]>} Result */

/**
 * @template Id, Values
 * @param {EditProps<Id, Values> & Partial<Pick<ActionProps, "label" | "title" | "verb" | "tone">>} props
 */
export function Edit({ noun, id, name, idOf, read, fields, save, plan, ...words }) {
    const opened = useRef(/** @type {Values | undefined} */ (undefined));
    const isNew = id === undefined;
    /** @param {Form} form */
    function identify(form) {
        if (!isNew && opened.current === undefined) {
            throw new Error("Its present values have not been read, so nothing was saved.");
        }
        return /** @type {Id} */ (id ?? idOf?.(form));
    }
    /** @param {Form} form */
    async function check(form) {
        const found = await read(identify(form));
        if (isNew && found !== undefined) {
            throw new Error(`This ${noun} exists already, so nothing was saved. Use its Edit button.`);
        }
        if (printJson(found) !== printJson(opened.current)) {
            throw new Error(found === undefined ? DELETED : CHANGED);
        }
    }
    return (
        <Action
            label={isNew ? `Add ${noun}` : "Edit"}
            title={isNew ? `Add ${noun}` : `Edit ${name ?? `this ${noun}`}`}
            verb="Save"
            check={check}
            plan={plan && ((form, signal) => plan(form, identify(form), signal, opened.current))}
            run={(form, context) => save(form, identify(form), { ...context, values: opened.current })}
            {...words}
        >
            {isNew ? fields() : <Present read={() => read(id)} opened={opened} fields={fields} />}
        </Action>
    );
}
