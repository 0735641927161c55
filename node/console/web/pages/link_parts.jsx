// What the pages of shovels and of federation share.
import { duration } from "../format.js";

/** @param {string} [time] */
export const ago = (time) => (time ? `${duration(Date.now() - Date.parse(time))} ago` : "");

/** @param {{of: {last_error?: string, last_error_at?: string}}} props */
export function LastError({ of: link }) {
    return link.last_error ? (
        <>
            {link.last_error}
            <div className="muted">{ago(link.last_error_at)}</div>
        </>
    ) : null;
}
