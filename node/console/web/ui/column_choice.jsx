// Lets the user choose a table's columns. The browser remembers what differs from the default.
import { useState } from "react";

/** @typedef {{label: string, isHidden?: boolean}} Choosable */

/** @param {string} key @returns {Table} */
function stored(key) {
    try {
        return Object(JSON.parse(localStorage.getItem(key) ?? "{}"));
    } catch {
        return {};
    }
}

/**
 * @param {{columns: Choosable[], set: (label: string, isShown: boolean) => void, reset: () => void}} props
 */
function Chooser({ columns, set, reset }) {
    const [isOpen, setOpen] = useState(false);
    return (
        <>
            <button aria-expanded={isOpen} onClick={() => setOpen(!isOpen)}>
                Columns
            </button>
            {isOpen && (
                <div className="column-choice" role="group" aria-label="Columns">
                    {columns.map(({ label, isHidden }) => (
                        <label key={label} className="check">
                            <input
                                type="checkbox"
                                checked={!isHidden}
                                onChange={(e) => set(label, e.target.checked)}
                            />
                            {label}
                        </label>
                    ))}
                    <button onClick={reset}>Reset</button>
                </div>
            )}
        </>
    );
}

/**
 * The first column is always shown.
 * @template {Choosable} Column
 * @param {string} table Its name in the browser's storage.
 * @param {Column[]} all
 * @returns {[shown: Column[], chooser: JSX.Element]}
 */
export function useColumnChoice(table, [first, ...others]) {
    const key = `warren.columns.${table}`;
    const [chosen, setChosen] = useState(() => stored(key));
    /** @param {Table} next */
    function keep(next) {
        localStorage.setItem(key, JSON.stringify(next));
        setChosen(next);
    }
    const set = (/** @type {string} */ label, /** @type {boolean} */ isShown) =>
        keep({ ...chosen, [label]: isShown });
    const columns = others.map((c) => (c.label in chosen ? { ...c, isHidden: !chosen[c.label] } : c));
    const chooser = <Chooser columns={columns} set={set} reset={() => keep({})} />;
    return [[first, ...columns.filter((column) => !column.isHidden)], chooser];
}
