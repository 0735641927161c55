// JSON whose large integers keep their digits. JavaScript rounds those above 2^53, and ids in headers and
// timestamps in nanoseconds are larger.

// While JSON.parse or JSON.stringify runs, such an integer is a string that begins with this. No user's text
// can, since it is random.
const MARK = `${crypto.getRandomValues(new Uint32Array(4)).join("-")}:`;
const MARKED = new RegExp(`"${MARK}(-?\\d+)"`, "g");
const TOKEN = /\\.|"|-?\d[\d.eE+-]*/g;
// The fields of the API whose numbers users choose. The node's own figures stay plain numbers.
const USERS_FIELDS = new Set([
    "arguments", "client_properties", "definition", "effective_policy_definition", "offset", "offsets",
    "previous_arguments", "priority", "properties", "value", "writers",
]);

/** It counts as the nearest number in arithmetic, and is shown and sent with all its digits. */
export class LargeInteger extends Number {
    #digits;

    /** @param {string} digits */
    constructor(digits) {
        super(digits);
        this.#digits = digits;
    }

    toString() {
        return this.#digits;
    }

    toLocaleString() {
        return BigInt(this.#digits).toLocaleString("en");
    }
}

/** @param {string} json */
function markLargeIntegers(json) {
    let isInString = false;
    return json.replace(TOKEN, (token) => {
        if (token === '"') {
            isInString = !isInString;
        }
        const isLarge = !isInString && /^-?[1-9]\d+$/.test(token) && !Number.isSafeInteger(Number(token));
        return isLarge ? `"${MARK}${token}"` : token;
    });
}

/** @param {any} value @param {boolean} isExact @returns {any} */
function unmark(value, isExact) {
    if (typeof value === "string" && value.startsWith(MARK)) {
        const digits = value.slice(MARK.length);
        return isExact ? new LargeInteger(digits) : Number(digits);
    }
    if (typeof value === "object" && value !== null) {
        for (const key of Object.keys(value)) {
            value[key] = unmark(value[key], isExact || USERS_FIELDS.has(key));
        }
    }
    return value;
}

/** @param {string} json @param {boolean} isExact Whether all of it is a user's value. @returns {any} */
export const parseJson = (json, isExact = false) =>
    /\d{16}/.test(json) ? unmark(JSON.parse(markLargeIntegers(json)), isExact) : JSON.parse(json);

/** Takes the place of `response.json()` for an answer with users' values. @param {Response} response */
export const readJson = async (response) => parseJson(await response.text());

/** @param {unknown} value */
export function printJson(value) {
    const json = JSON.stringify(value, (_, v) => (v instanceof LargeInteger ? MARK + v.toString() : v));
    return json?.replace(MARKED, "$1");
}
