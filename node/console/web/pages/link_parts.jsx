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

/** The credentials and the query may hold passwords. @param {string} uri */
export const withoutSecrets = (uri) => uri.replace(/\/\/.*@/s, "//").replace(/\?.*/s, "");

/** One URI, several, or undefined. @param {import("../ui/form.jsx").Form} form @param {string} name */
export function typedUris(form, name) {
    const uris = form.text(name).split(/\s+/).filter(Boolean);
    return uris.length > 1 ? uris : uris.at(0);
}
