// The building blocks of a page.
import { useEffect, useState } from "react";
import { count, text } from "../format.js";
import { href } from "../router.js";

/** @typedef {{children?: React.ReactNode}} Parent */

export const Brand = () => (
    <span className="brand">
        <img src="icon.svg" alt="" />
        Warren
    </span>
);

/**
 * The top of a page. Its children are the page's actions.
 * @param {Parent & {title: string, note?: React.ReactNode, back?: [id: string, label: string]}} props
 */
export function Heading({ title, note, back, children }) {
    useEffect(() => {
        document.title = `${title} · Warren`;
    }, [title]);
    return (
        <div className="heading">
            <div>
                {back && <a href={href(back[0])}>‹ {back[1]}</a>}
                <h1>{title}</h1>
                {note && <p className="muted">{note}</p>}
            </div>
            <div className="actions">{children}</div>
        </div>
    );
}

/** @param {Parent & {title?: React.ReactNode, action?: React.ReactNode}} props */
export function Card({ title, action, children }) {
    return (
        <section className="card">
            {title && (
                <header>
                    <h2>{title}</h2>
                    {action}
                </header>
            )}
            {children}
        </section>
    );
}

/** @param {Parent & {tone?: "bad" | "warn" | "good" | "note"}} props */
export function Notice({ tone = "bad", children }) {
    return (
        <div className={`notice ${tone}`} role={tone === "bad" ? "alert" : "status"}>
            {children}
        </div>
    );
}

/**
 * Shows an answer once it has arrived, or why there is none. The shell reports a silent node.
 * @template Data
 * @param {{from: import("../poll.js").Polled<Data>, children: (data: Data) => React.ReactNode}} props
 */
export function Loaded({ from: { data, error }, children }) {
    return (
        <>
            {error && (error.status !== 0 || !data) && <Notice>{error.message}</Notice>}
            {data === undefined ? !error && <p className="empty">Loading…</p> : children(data)}
        </>
    );
}

/** @param {Parent & {tone?: string, title?: string}} props */
export function Badge({ tone = "", title, children }) {
    return (
        <span className={`badge ${tone}`} title={title}>
            {children}
        </span>
    );
}

/** @param {{words: string[]}} props */
export const Badges = ({ words }) => (
    <>
        {words.map((word) => (
            <Badge key={word}>{word}</Badge>
        ))}
    </>
);

const ITEMS_AT_FIRST = 20;

/**
 * Nothing for an empty list.
 * @template Item
 * @param {{label: string, items: Item[], show: (item: Item) => React.ReactNode}} props
 */
export function LongList({ label, items, show }) {
    const [showsAll, setShowsAll] = useState(false);
    return items.length === 0 ? null : (
        <ul className="lines" aria-label={label}>
            {items.slice(0, showsAll ? Infinity : ITEMS_AT_FIRST).map((item, i) => (
                <li key={i}>{show(item)}</li>
            ))}
            {items.length > ITEMS_AT_FIRST && (
                <li>
                    <button type="button" aria-expanded={showsAll} onClick={() => setShowsAll(!showsAll)}>
                        {showsAll ? "Show fewer" : `Show all ${count(items.length)}`}
                    </button>
                </li>
            )}
        </ul>
    );
}

const SHORT_NAME = 24;
const NAME_ENDING = 10;

/**
 * A name on one line. If it does not fit it loses its middle, since similar names often differ at the end.
 * @param {{name: string, to?: string}} props
 */
export function ShortName({ name, to }) {
    const letters = [...name];
    const at = letters.length > SHORT_NAME ? letters.length - NAME_ENDING : letters.length;
    return (
        <a className="short-name" href={to} title={name} aria-label={to && name}>
            <span>{letters.slice(0, at).join("")}</span>
            {at < letters.length && <span>{letters.slice(at).join("")}</span>}
        </a>
    );
}

const GOOD_STATES = ["running", "active", "leader", "follower", "following", "writer", "replica", "direct"];
const BAD_STATES = ["down", "failing", "minority", "blocked", "stuck", "broken", "diverged"];

/** @param {{state: string, title?: string}} props */
export function State({ state, title }) {
    const isBad = BAD_STATES.includes(state) || state.endsWith(" alarm");
    const isGood = GOOD_STATES.includes(state);
    return (
        <span className={`state ${isGood ? "good" : isBad ? "bad" : "warn"}`} title={title}>
            {state}
        </span>
    );
}

/**
 * Labels and values. Those without a value are left out.
 * @param {{of: Record<string, React.ReactNode>}} props
 */
export function Facts({ of }) {
    const known = Object.entries(of).filter(([, value]) => value || value === 0);
    return (
        <dl className="facts">
            {known.map(([label, value]) => (
                <div key={label}>
                    <dt>{label}</dt>
                    <dd>{value}</dd>
                </div>
            ))}
        </dl>
    );
}

/** Large numbers. @param {{of: [label: string, value: string, page?: string][]}} props */
export function Tiles({ of }) {
    return (
        <div className="tiles">
            {of.map(([label, value, page]) => (
                <a key={label} className="tile" href={page && href(page)}>
                    <span>{label}</span>
                    <b>{value}</b>
                </a>
            ))}
        </div>
    );
}

/** Arguments, headers and other tables that users fill. Nothing for an empty one. @param {Table} [table] */
export function pairs(table) {
    const entries = Object.entries(table ?? {});
    return (
        entries.length > 0 && (
            <ul className="pairs">
                {entries.map(([key, value]) => (
                    <li key={key}>
                        <span>{key}:</span> {text(value)}
                    </li>
                ))}
            </ul>
        )
    );
}
