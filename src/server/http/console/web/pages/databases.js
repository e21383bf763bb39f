// The list of databases on the Cluster page, with their replicas and connection strings.

import { pgAddresses, shellWord } from "../lib/commands.js";
import { ask } from "../lib/dialog.js";
import { h, patch } from "../lib/dom.js";
import { Filter } from "../lib/filter.js";
import { engine } from "../lib/format.js";
import { clusters, isLed, live, nodeOf, watch, withAddress } from "../lib/live.js";
import { badge, button, card, copyable, stateName, table, toneOf } from "../lib/widgets.js";
import { addEndpoint, createCluster, removeEndpoint, setWeight } from "./members.js";
import { replicaTile } from "./picture.js";
import { setPlacement, showScaling, whereabouts } from "./placement.js";

/** The states of a database with their tones, the worst first. */
const STATES = { Unavailable: "bad", Degraded: "warn", Unknown: "plain", Healthy: "good" };

/** The databases with their `state`, the worst first. */
export function rankedDatabases() {
  const rank = (it) => Object.keys(STATES).indexOf(it.state);
  const all = clusters().map((it) => ({ ...it, state: stateOf(it) }));
  return all.sort((a, b) => rank(a) - rank(b));
}

function stateOf({ replicas }) {
  if (!isLed()) return "Unknown";
  if (!replicas.some((it) => it.state === "in_sync")) return "Unavailable";
  return replicas.every((it) => ["in_sync", "followed"].includes(it.state)) ? "Healthy" : "Degraded";
}

export function databasesCard(signal) {
  const content = h("div.databases");
  const expanded = new Map();
  const show = () => patch(content, filter.list(rankedDatabases(), list));
  const filter = new Filter(show);
  const list = (rows) => {
    const isOpen = (it) => expanded.get(it.id) ?? rows.length === 1;
    const name = (it) => {
      const onclick = () => (expanded.set(it.id, !isOpen(it)), show());
      return h("button.disclosure", { type: "button", "aria-expanded": String(isOpen(it)), onclick }, it.name);
    };
    const columns = [
      ["Database", name],
      ["State", (it) => badge(it.state, STATES[it.state])],
      ["Replicas by node", replicaSummary],
      ["Leader", leaderOf],
      ["Owner", (it) => it.owner],
      ["", (it) => it.may_connect && button("Connect", () => connect(it), { "aria-label": `Connect to ${it.name}` }), "tools"],
    ];
    return table(columns, rows, (it) => isOpen(it) && details(it));
  };
  watch(signal, show);
  return card({ title: "Databases", actions: [filter.input, button("New database", createCluster, { icon: "add" })] }, content);
}

/** Sorts replicas by their nodes. External replicas come last. */
function byNode(replicas) {
  const position = (it) => nodeOf(it)?.id ?? Number.MAX_SAFE_INTEGER;
  return replicas.toSorted((a, b) => position(a) - position(b));
}

function replicaSummary({ replicas }) {
  if (!isLed() || replicas.every((it) => it.state === "unknown")) return "–";
  const chip = (it) => {
    const node = nodeOf(it);
    const title = `${node ? `Node ${withAddress(node.id)}` : it.address}: ${stateName(it.state)}`;
    return h(`span.chip.${toneOf(it.state)}`, { title }, node?.id ?? engine(it.engine));
  };
  const chips = byNode(replicas).map(chip);
  const inSync = replicas.filter((it) => it.state === "in_sync").length;
  return h("span.chips", chips, h("span.muted", `${inSync} of ${replicas.length} in sync`));
}

function leaderOf({ id, leader }) {
  if (leader) return `Node ${withAddress(leader)}`;
  const hibernates = live.status.members?.some((it) => it.cluster_id === id && it.state === "closed");
  return h("span.muted", hibernates ? "Hibernating" : "–");
}

function details(cluster) {
  const mayManage = cluster.may_manage && isLed();
  const mayChange = mayManage && cluster.may_connect;
  const changes = (it) => ({ weigh: () => setWeight(cluster, it), remove: () => removeEndpoint(cluster, it) });
  const known = cluster.replicas.filter((it) => it.state !== "unknown");
  const tiles = byNode(known).map((it) => replicaTile(it, isLed(), mayChange && changes(it)));
  const actions = h(
    "div.actions",
    button("Placement", () => setPlacement(cluster)),
    Boolean(cluster.max_read_replicas) && button("Scaling history", () => showScaling(cluster)),
    mayChange
      ? button("Add external replica", () => addEndpoint(cluster), { icon: "add" })
      : h("span.muted", "To connect or to change replicas, share this database with yourself on the Sharing page."),
  );
  return h("div.stack", whereabouts(cluster), h("ul.replicas", tiles), mayManage && actions);
}

function connect({ name }) {
  const [user, database] = [live.session.user, name].map(encodeURIComponent);
  const hosts = pgAddresses();
  const uri = `postgresql://${user}@${hosts}/${database}`;
  const labelled = (label, text) => h("div.field", h("span", label), copyable(text));
  const notes = [
    "These strings do not contain your password.",
    hosts.length > 1 && "The client connects to the first node that is up.",
    hosts.length < live.status.nodes.length && "Nodes that are down are not listed.",
    "Behind a load balancer or a port mapping, use that address instead.",
  ];
  ask({
    title: `Connect to ${name}`,
    act: () => [
      labelled("psql", `psql ${shellWord(uri)}`),
      labelled("URI, for libpq, psycopg and pgx", uri),
      hosts.length > 1 && labelled("URI, for drivers that take one host", `postgresql://${user}@${hosts[0]}/${database}`),
      labelled("JDBC", `jdbc:postgresql://${hosts}/${database}?user=${user}`),
      h("p.muted", notes.filter(Boolean).join(" ")),
    ],
  });
}
