// What the pages of shovels, federation and standbys share.
import { duration } from "../format.js";

/** @param {string} [time] */
export const ago = (time) => (time ? `${duration(Date.now() - Date.parse(time))} ago` : "");

/** @param {React.ReactNode} first @param {string} second */
export const twoLines = (first, second) => (
    <>
        <div>{first}</div>
        <div className="muted">{second}</div>
    </>
);

/** @param {{of: {last_error?: string, last_error_at?: string}}} props */
export function LastError({ of: link }) {
    return link.last_error ? (
        <>
            {link.last_error}
            <div className="muted">{ago(link.last_error_at)}</div>
        </>
    ) : null;
}
