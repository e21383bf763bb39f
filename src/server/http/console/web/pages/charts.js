// The Charts page: reads, writes, latency and errors of the cluster, by node and by database.

import { call } from "../lib/api.js";
import { h, patch } from "../lib/dom.js";
import { Filter } from "../lib/filter.js";
import { duration, short } from "../lib/format.js";
import { clusters, live, watch, withAddress } from "../lib/live.js";
import { DatabaseLoad, HISTORY_SECONDS } from "../lib/rates.js";
import { card, heading } from "../lib/widgets.js";

const HEIGHT = 190;
/** The time that the charts span at first. */
const FIRST_SECONDS = 60;

const COLORS = ["blue", "green", "amber", "violet", "cyan", "red"];
/** The number of databases in a chart. */
const DATABASES_MAX = 5;

/** `least` is the smallest top of the axis. */
const READS = { title: "Reads", note: "per second, estimated from samples", format: short, least: 10 };
const WRITES = { title: "Writes", note: "transactions per second", format: short, least: 4 };
const LATENCY = { title: "Latency", note: "until the answer begins", format: duration, least: 0.002 };
const ERRORS = { title: "Errors", note: "per second", format: short, least: 1 };

const VIEWS = [
  { by: "cluster", title: "Whole cluster", charts: clusterCharts },
  { by: "node", title: "By node", charts: nodeCharts },
  { by: "database", title: "By database", charts: databaseCharts },
];

export function chartsPage(parameters, signal) {
  const view = VIEWS.find((it) => it.by === parameters.get("by")) ?? VIEWS[0];
  const tab = (it) => h("a.button", { href: `#/charts?by=${it.by}`, "aria-current": it === view && "true" }, it.title);
  return [heading("Charts", "Ten-second averages for the last 30 minutes.", VIEWS.map(tab)), view.charts(signal)];
}

function clusterCharts(signal) {
  const line = (key, label, color) => ({ key, label, color, value: (point) => point[key] });
  const latencies = [
    line("readMedian", "Read, median", "blue"),
    line("writeMedian", "Write, median", "green"),
    line("writeSlow", "Write, p99", "amber"),
  ];
  return trafficCharts(signal, [
    [READS, () => [line("reads", "Queries", "blue")]],
    [WRITES, () => [line("writes", "Transactions", "green")]],
    [LATENCY, () => latencies],
    [ERRORS, () => [line("sqlErrors", "SQL", "red"), line("httpErrors", "HTTP", "amber")]],
  ]);
}

function nodeCharts(signal) {
  const lines = (value) => () =>
    live.status.nodes.map(({ id }, at) => ({
      key: id,
      label: `Node ${withAddress(id)}`,
      color: COLORS[at % COLORS.length],
      value: (point) => point.nodes?.[id] && value(point.nodes[id]),
    }));
  return trafficCharts(signal, [
    [READS, lines((it) => it.reads)],
    [{ ...WRITES, note: "per second, in the databases that the node leads" }, lines((it) => it.writes)],
    [{ ...LATENCY, title: "Write latency", note: "p99" }, lines((it) => it.writeSlow)],
    [ERRORS, lines((it) => it.sqlErrors + it.httpErrors)],
  ]);
}

function trafficCharts(signal, definitions) {
  const cards = definitions.map(([definition, lines]) => {
    const { element, draw } = chart(definition, signal);
    watch(signal, () => draw(live.traffic.points, lines()));
    return element;
  });
  return h("div.charts", cards);
}

function databaseCharts(signal) {
  const load = new DatabaseLoad();
  const charts = {
    reads: chart({ ...READS, note: "per second" }, signal),
    rows: chart({ ...WRITES, title: "Rows written", note: "per second" }, signal),
  };
  const show = () => {
    if (signal.aborted) return;
    const [points, matches] = [load.points(), filter.matches(clusters())];
    for (const [kind, { draw }] of Object.entries(charts)) {
      const lines = matches.map(({ id, name }) => {
        const value = (point) => point[kind][id] ?? 0;
        return { key: id, label: name, value, total: points.reduce((sum, it) => sum + value(it), 0) };
      });
      const busiest = lines.toSorted((a, b) => b.total - a.total).slice(0, DATABASES_MAX);
      // In the order of the names, so that the colors stay when the ranks change.
      draw(points, lines.filter((it) => busiest.includes(it)).map((it, at) => ({ ...it, color: COLORS[at] })));
    }
  };
  const filter = new Filter(show);
  // The frame reports a node that does not answer.
  watch(signal, () => call(`node/load/${load.after}`, { signal }).then((nodes) => (load.add(nodes), show()), show));
  const note = h("span.muted", `Each chart shows the ${DATABASES_MAX} busiest databases that match.`);
  return h("div.stack", h("div.actions", filter.input, note), charts.reads.element, charts.rows.element);
}

/** Returns a card, and `draw(points, lines)`. A line has a `key`, a `label`, a `color` and the `value` of a point. */
function chart(definition, signal) {
  const { title, note, format } = definition;
  const legend = h("dl.legend");
  const area = h("div.plot", { role: "img", "aria-label": `Chart: ${title}, ${note}` });
  let [plot, points, lines] = [null, [], []];

  // The legend shows the values under the pointer, or else the latest values.
  const showValues = (index) => {
    const point = points.at(index ?? -1);
    const entry = ({ key, label, color, value }) => {
      const shown = (point && value(point)) ?? null;
      return h("div", h(`dt.${color}`, label), h("dd", { "data-series": key }, shown === null ? "–" : format(shown)));
    };
    patch(legend, lines.map(entry));
  };
  const resize = () => area.clientWidth > 0 && plot?.setSize({ width: area.clientWidth, height: HEIGHT });
  const draw = (newPoints, newLines) => {
    const fits = plot && newLines.length === lines.length;
    [points, lines] = [newPoints, newLines];
    if (!fits) {
      plot?.destroy();
      plot = new uPlot(options(definition, lines, showValues), [[], ...lines.map(() => [])], area);
      resize();
    }
    plot.setData([points.map((it) => it.time), ...lines.map(({ value }) => points.map((it) => value(it) ?? null))]);
    showValues(plot.cursor.idx);
  };

  const resizing = new ResizeObserver(resize);
  resizing.observe(area);
  addEventListener("themechange", () => plot?.redraw(false), { signal });
  signal.addEventListener("abort", () => (resizing.disconnect(), plot?.destroy()));
  return { element: card({ title, note }, legend, area), draw };
}

function options({ format, least }, series, showValues) {
  const axis = {
    stroke: () => color("muted"),
    font: `11px ${getComputedStyle(document.body).fontFamily}`,
    grid: { stroke: () => color("line"), width: 1 },
    ticks: { show: false },
  };
  const clock = (time) => new Date(time * 1000).toLocaleTimeString([], { hourCycle: "h23" });
  const span = (plot, first) => {
    const last = plot.data[0].at(-1) ?? Date.now() / 1000;
    return [Math.max(Math.min(first ?? last, last - FIRST_SECONDS), last - HISTORY_SECONDS), last];
  };
  const line = ({ label, color: name }) => ({
    label,
    width: 2,
    stroke: () => color(name),
    fill: series.length === 1 ? () => color(name).replace(")", ", 0.12)") : undefined,
    // A value between two gaps has no line.
    points: { show: true, size: 3, width: 0, fill: () => color(name) },
  });
  return {
    width: 300,
    height: HEIGHT,
    padding: [10, 36, 0, 0],
    legend: { show: false },
    cursor: { y: false, drag: { x: false, y: false } },
    scales: { x: { range: span }, y: { range: (_, __, most) => [0, Math.max(least, most * 1.15)] } },
    axes: [
      { ...axis, size: 30, space: 90, grid: { show: false }, values: (_, times) => times.map(clock) },
      { ...axis, size: 58, space: 36, values: (_, values) => values.map((it) => format(it)) },
    ],
    series: [{}, ...series.map(line)],
    hooks: { setCursor: [(plot) => showValues(plot.cursor.idx)] },
  };
}

/** Resolves a color of the theme, since a canvas knows no variables. */
function color(name) {
  const probe = document.body.appendChild(h("span"));
  probe.style.color = `var(--${name})`;
  const { color } = getComputedStyle(probe);
  probe.remove();
  return color;
}
