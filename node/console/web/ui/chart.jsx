// Live charts of the samples that poll.js collects.
import { Chart, Filler, LinearScale, LineController, LineElement, PointElement, Tooltip } from "chart.js";
import { useEffect, useRef } from "react";
import { count } from "../format.js";
import { useTheme } from "../theme.js";
import { Card } from "./layout.jsx";

Chart.register(Filler, LinearScale, LineController, LineElement, PointElement, Tooltip);

const SHORTEST_SPAN_MS = 60 * 1000;
const GAP_MS = 65 * 1000; // Longer than any interval. The line breaks where the tab was hidden or paused.
const compact = new Intl.NumberFormat("en", { notation: "compact" });

/** @typedef {import("../poll.js").Sample} Sample */

/** @param {string} name */
const cssValue = (name) => getComputedStyle(document.documentElement).getPropertyValue(name).trim();
/** @param {number | string} time */
const clock = (time) => new Date(time).toLocaleTimeString("en-GB");

/** @param {Sample[]} history @returns {import("chart.js").ChartOptions<"line">} */
function optionsFor(history) {
    const max = history.at(-1)?.time ?? Date.now();
    const min = Math.min(history[0]?.time ?? max, max - SHORTEST_SPAN_MS);
    const color = cssValue("--muted");
    const stepSize = max - min > 3 * SHORTEST_SPAN_MS ? 2 * SHORTEST_SPAN_MS : SHORTEST_SPAN_MS / 3;
    return {
        animation: false,
        maintainAspectRatio: false,
        interaction: { mode: "index", intersect: false },
        plugins: { tooltip: { callbacks: { title: (items) => clock(items[0].parsed.x) } } },
        scales: {
            x: {
                type: "linear",
                min,
                max,
                grid: { display: false, drawBorder: false },
                ticks: { color, stepSize, includeBounds: false, maxRotation: 0, callback: clock },
            },
            y: {
                min: 0,
                suggestedMax: 4,
                grid: { color: cssValue("--line"), drawBorder: false },
                ticks: { color, maxTicksLimit: 5, callback: (value) => compact.format(Number(value)) },
            },
        },
    };
}

/**
 * `series` maps keys of the samples to labels.
 * @param {{title: string, history: Sample[], series: Record<string, string>}} props
 */
function LiveChart({ title, history, series }) {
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
        shown.options = optionsFor(history);
        shown.data.datasets = Object.entries(series).map(([key, label], i) => ({
            label,
            data: history.map((sample) => ({ x: sample.time, y: sample.values[key] ?? NaN })),
            borderColor: cssValue(`--series-${i}`),
            backgroundColor: `${cssValue(`--series-${i}`)}22`,
            borderWidth: 2,
            borderDash: i === 2 ? [4, 4] : [],
            pointRadius: history.length > 1 ? 0 : 2,
            cubicInterpolationMode: "monotone",
            spanGaps: GAP_MS,
            fill: i === 0,
            order: i === 2 ? -1 : i, // The dashed line lies on top, since it often equals another.
            clip: 4,
        }));
        shown.update();
    }, [history, theme]);
    return (
        <Card title={title}>
            <ul className="legend">
                {Object.entries(series).map(([key, label], i) => (
                    <li key={key}>
                        <i className={`series-${i}`} />
                        {label} <b>{count(history.at(-1)?.values[key])}</b>
                    </li>
                ))}
            </ul>
            <div className="chart">
                <canvas ref={canvas} role="img" aria-label={`${title} over time`} />
            </div>
        </Card>
    );
}

/** @param {{history: Sample[]}} props */
export function FlowCharts({ history }) {
    return (
        <div className="columns">
            <LiveChart
                title="Messages per second"
                history={history}
                series={{ publish: "Published", deliver: "Delivered", ack: "Acknowledged" }}
            />
            <LiveChart
                title="Queued messages"
                history={history}
                series={{ ready: "Ready", unacked: "Unacknowledged" }}
            />
        </div>
    );
}
