// Indents a JSON body. Its tokens stay as they are, since parsing would round numbers and drop repeated keys.

const TOKEN = /"(?:[^"\\]|\\.)*"|\{\s*\}|\[\s*\]|[{}[\],:]|[^\s{}[\],:"]+/gs;
const INDENTS_MAX = 20; // Without a limit, the result would grow with the square of the depth.

/** Any other text is returned unchanged. @param {string} body */
export function layOutJson(body) {
    try {
        if (!(JSON.parse(body) instanceof Object)) {
            return body;
        }
    } catch {
        return body;
    }
    let depth = 0;
    const newLine = () => `\n${"  ".repeat(Math.min(depth, INDENTS_MAX))}`;
    /** @param {string} token */
    function place(token) {
        if (token === "{" || token === "[") {
            depth++;
            return token + newLine();
        }
        if (token === "}" || token === "]") {
            depth--;
            return newLine() + token;
        }
        if (token === ",") {
            return token + newLine();
        }
        return token === ":" ? ": " : token;
    }
    return (body.match(TOKEN) ?? []).map(place).join("");
}
