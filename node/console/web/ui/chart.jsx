// Charts of the history that the nodes keep, with a choice of range.
import { Chart, Filler, LinearScale, LineController, LineElement, PointElement, Tooltip } from "chart.js";
import { useEffect, useRef } from "react";
import { atLeast, bytes, count, duration, localTime } from "../format.js";
import {
    chooseRange, CLIENT_RANGES, levels, markPartial, RANGES, rates, stepMs, useRange,
} from "../history.js";
import { answerTimes, completeSince } from "../poll.js";
import { useSession } from "../session.js";
import { useTheme } from "../theme.js";
import { ZONE } from "../time_zone.js";
import { Card } from "./layout.jsx";

Chart.register(Filler, LinearScale, LineController, LineElement, PointElement, Tooltip);

const compact = new Intl.NumberFormat("en", { notation: "compact" });
const DOTTED = [2, 3];
const LABEL_STEPS_S = [15, 120, 900, 7200, 21600];

/** @typedef {import("../history.js").Range} Range */
/** @typedef {import("../history.js").Drawn} Drawn */
/** @typedef {{label: string, points: Drawn[], value: number | undefined, isComplete: boolean}} Line */
/** @typedef {{title: string, lines: Line[], range: Range, isBytes?: boolean}} Drawing */

/** @param {string} name */
const cssValue = (name) => getComputedStyle(document.documentElement).getPropertyValue(name).trim();
/** @param {number | string} time @param {boolean} hasSeconds */
const clock = (time, hasSeconds) =>
    new Date(time).toLocaleTimeString("en-GB", { timeStyle: hasSeconds ? "medium" : "short" });

/** At most six round times of the local day. @param {number} min @param {number} max */
function timeLabels(min, max) {
    const step = 1000 * (LABEL_STEPS_S.find((s) => max - min < 6 * 1000 * s) ?? 86400);
    const zone = new Date(max).getTimezoneOffset() * 60 * 1000;
    const first = Math.ceil((min - zone) / step) * step + zone;
    const length = Math.floor((max - first) / step) + 1;
    return Array.from({ length }, (_, i) => ({ value: first + i * step }));
}

/** @param {Drawing} drawing @returns {import("chart.js").ChartOptions<"line">} */
function optionsFor({ lines, range, isBytes }) {
    const points = lines[0].points;
    const min = points[0]?.x ?? Date.now() - range.age * 1000;
    const max = points.at(-1)?.x ?? Date.now();
    const color = cssValue("--muted");
    const format = isBytes ? bytes : count;
    const highest = Math.max(...lines.flatMap((line) => line.points.map((point) => point.y || 0)));
    return {
        animation: false,
        maintainAspectRatio: false,
        interaction: { mode: "index", intersect: false },
        plugins: {
            tooltip: {
                callbacks: {
                    title: (items) => clock(items[0].parsed.x, true),
                    label: (item) => {
                        const { y, isPartial } = /** @type {Drawn} */ (item.raw);
                        return `${item.dataset.label}: ${format(y)}${isPartial ? " (incomplete)" : ""}`;
                    },
                },
            },
        },
        scales: {
            x: {
                type: "linear",
                min,
                max,
                afterBuildTicks: (axis) => (axis.ticks = timeLabels(min, max)),
                grid: { display: false, drawBorder: false },
                ticks: { color, maxRotation: 0, callback: (time) => clock(time, max - min < 120 * 1000) },
            },
            y: {
                min: 0,
                suggestedMax: highest > 0 && highest < 1 ? undefined : 4,
                grid: { color: cssValue("--line"), drawBorder: false },
                ticks: {
                    color,
                    maxTicksLimit: 5,
                    stepSize: isBytes && highest > 4 ? 2 ** Math.ceil(Math.log2(highest / 4)) : undefined,
                    callback: (value) => (isBytes ? bytes(Number(value)) : compact.format(Number(value))),
                },
            },
        },
    };
}

/** A point between two gaps is part of no line. @param {Drawn[]} points @param {number} at */
const isAlone = (points, at) => [at - 1, at + 1].every((i) => Number.isNaN(points[i]?.y ?? NaN));

/** @param {Drawing} drawing */
function HistoryChart(drawing) {
    const { title, lines, range, isBytes } = drawing;
    const canvas = useRef(/** @type {HTMLCanvasElement | null} */ (null));
    const chart = useRef(/** @type {Chart<"line"> | null} */ (null));
    const theme = useTheme();
    useEffect(() => {
        const created = new Chart(/** @type {HTMLCanvasElement} */ (canvas.current), {
            type: "line",
            data: { datasets: [] },
        });
        chart.current = created;
        return () => created.destroy();
    }, []);
    useEffect(() => {
        const shown = /** @type {Chart<"line">} */ (chart.current);
        shown.options = optionsFor(drawing);
        shown.data.datasets = lines.map(({ label, points }, i) => ({
            label,
            data: points,
            borderColor: cssValue(`--series-${i}`),
            backgroundColor: `${cssValue(`--series-${i}`)}22`,
            borderWidth: 2,
            borderDash: i === 2 ? [4, 4] : [],
            segment: {
                borderDash: ({ p0DataIndex: at }) => (points[at].isPartial ? DOTTED : undefined),
                backgroundColor: ({ p0DataIndex: at }) => (points[at].isPartial ? "transparent" : undefined),
            },
            pointRadius: points.map((_, at) => (isAlone(points, at) ? 2 : 0)),
            cubicInterpolationMode: "monotone",
            fill: i === 0,
            order: i === 2 ? -1 : i, // The dashed line lies on top, since it often equals another.
            clip: 4,
        }));
        shown.update();
    }, [lines, theme]);
    return (
        <Card title={title}>
            <ul className="legend">
                {lines.map(({ label, value, isComplete }, i) => (
                    <li key={label}>
                        <i className={`series-${i}`} />
                        {label} <b>{atLeast(value, isComplete, isBytes ? bytes : count)}</b>
                    </li>
                ))}
            </ul>
            <div className="chart">
                <canvas ref={canvas} role="img" aria-label={`${title} in the last ${range.label}`} />
            </div>
        </Card>
    );
}

/** @param {{ranges: Range[], charts: Omit<Drawing, "range">[], since?: number}} props */
function Charts({ ranges, charts, since = 0 }) {
    const chosen = useRange(ranges);
    const isPartial = charts.some(({ lines }) => lines[0].points[0]?.isPartial);
    return (
        <section className="history" aria-label="History">
            <div className="ranges" role="group" aria-label="Range">
                <span className="muted">
                    One point every {duration(chosen.step * 1000)}. Times are in {ZONE}.
                </span>
                {ranges.map((range) => (
                    <button
                        key={range.age}
                        aria-pressed={range === chosen}
                        onClick={() => chooseRange(range)}
                    >
                        {range.label}
                    </button>
                ))}
            </div>
            {since > 0 && (isPartial || since === Infinity) && (
                <p className="muted">
                    {since === Infinity
                        ? "A node does not answer, or has only just returned."
                        : `Before ${localTime(since)}, not every node was running and in reach.`}{" "}
                    Dotted lines may lack its part, and gaps are unknown.
                </p>
            )}
            <div className="charts">
                {charts.map((chart) => (
                    <HistoryChart key={chart.title} range={chosen} {...chart} />
                ))}
            </div>
        </section>
    );
}

/**
 * The API leaves out a counter that is still 0, so its line takes the times of another.
 * @param {string} title @param {object} answer @param {object | undefined} owner It has the counters.
 * @param {Record<string, string>} labels @param {number} since As for markPartial.
 */
function rateChart(title, answer, owner, labels, since) {
    const all = Object.keys(labels).map((key) => rates(owner, key, answerTimes.get(answer)));
    const zeros = (all.find((points) => points.length > 0) ?? []).map((point) => ({ ...point, y: 0 }));
    // Without any counter there are no points, and the legend's 0 stands for the last step.
    const isStepPartial = (answerTimes.get(answer) ?? Infinity) - stepMs() < since;
    const lines = Object.values(labels).map((label, i) => {
        const points = markPartial(all[i].length > 0 ? all[i] : zeros, since);
        const isComplete = since !== Infinity && !(points.at(-1)?.isPartial ?? isStepPartial);
        return { label, points, value: points.at(-1)?.y ?? 0, isComplete };
    });
    return { title, lines };
}

/**
 * @param {object} answer @param {QueueTotals} totals @param {number} since
 * @param {boolean} isComplete Whether the current totals have every queue.
 */
function lengthChart(answer, totals, since, isComplete) {
    /** @param {string} label @param {keyof QueueTotals} key */
    const line = (label, key) => ({
        label,
        points: markPartial(levels(totals, key, answerTimes.get(answer)), since),
        value: totals[key],
        isComplete,
    });
    return {
        title: "Queued messages",
        lines: [line("Ready", "messages_ready"), line("Unacknowledged", "messages_unacknowledged")],
    };
}

const MESSAGES = { publish: "Published", deliver_get: "Delivered", ack: "Acknowledged" };
const EXCEPTIONS = { redeliver: "Redelivered", return_unroutable: "Returned", drop_unroutable: "Dropped" };

/** @param {Flow} answer @param {number} since @param {Record<string, string>} labels */
const messageChart = (answer, since, labels = MESSAGES) =>
    rateChart("Messages per second", answer, answer.message_stats, labels, since);

/** @param {Flow} answer @param {number} since */
const exceptionChart = (answer, since) =>
    rateChart("Redelivered or unroutable per second", answer, answer.message_stats, EXCEPTIONS, since);

/** @param {object} answer @param {number} since */
const byteChart = (answer, since) => ({
    ...rateChart("Bytes per second", answer, answer, { recv_oct: "Received", send_oct: "Sent" }, since),
    isBytes: true,
});

/**
 * From when on the answer's samples are complete. That about an object without counters does not say.
 * @param {object} answer
 */
const useSince = (answer) => (useSession().missing.length > 0 ? Infinity : (completeSince.get(answer) ?? 0));

/** @param {{overview: Overview}} props */
export function OverviewCharts({ overview }) {
    const since = useSince(overview);
    const lengths = lengthChart(overview, overview.queue_totals, since, overview.uncounted_queues === 0);
    const charts = [messageChart(overview, since), lengths, exceptionChart(overview, since)];
    return <Charts ranges={RANGES} charts={charts} since={since} />;
}

/** @param {{vhost: Flow, isComplete: boolean}} props Whether its totals have every queue. */
export function VhostCharts({ vhost, isComplete }) {
    const since = useSince(vhost);
    const charts = [
        messageChart(vhost, since),
        lengthChart(vhost, vhost, since, isComplete),
        exceptionChart(vhost, since),
        byteChart(vhost, since),
    ];
    return <Charts ranges={RANGES} charts={charts} since={since} />;
}

/** @param {{queue: Flow}} props */
export function QueueCharts({ queue }) {
    const since = useSince(queue);
    const messages = messageChart(queue, since, { ...MESSAGES, redeliver: "Redelivered" });
    const lengths = lengthChart(queue, queue, since, queue.messages !== undefined);
    return <Charts ranges={RANGES} charts={[messages, lengths]} since={since} />;
}

/** A node has no samples from before its start. @param {{node: ClusterNode}} props */
export function NodeCharts({ node }) {
    const now = answerTimes.get(node);
    const started = (now ?? Date.now()) - (node.uptime ?? 0);
    /** @param {string} label @param {"mem_used" | "disk_free" | "fd_used" | "sockets_used"} key */
    const line = (label, key) => ({
        label,
        points: levels(node, key, now).map(({ x, y }) => ({ x, y: x < started ? NaN : y, isPartial: false })),
        value: node[key],
        isComplete: true,
    });
    const open = [line("Connections", "sockets_used"), line("Open files", "fd_used")];
    const written = rateChart("Log bytes per second", node, node, { io_write_bytes: "Written" }, started);
    const charts = [
        { title: "Memory", lines: [line("Used", "mem_used")], isBytes: true },
        { title: "Disk space", lines: [line("Free", "disk_free")], isBytes: true },
        { title: "Connections and files", lines: open },
        { ...written, isBytes: true },
    ];
    return <Charts ranges={RANGES} charts={charts} />;
}

/** @param {{exchange: Exchange}} props */
export function ExchangeCharts({ exchange }) {
    const since = useSince(exchange);
    const messages = messageChart(exchange, since, { publish_in: "In", publish_out: "Out" });
    return <Charts ranges={RANGES} charts={[messages]} since={since} />;
}

// A client's history is all on its own node, so it is always complete.

/** @param {{connection: Connection}} props */
export function ConnectionCharts({ connection }) {
    return <Charts ranges={CLIENT_RANGES} charts={[byteChart(connection, 0)]} />;
}

/** @param {{channel: Channel}} props */
export function ChannelCharts({ channel }) {
    return <Charts ranges={CLIENT_RANGES} charts={[messageChart(channel, 0), exceptionChart(channel, 0)]} />;
}
