// Draws the route of a statement from the lines of EXPLAIN; see src/query/dispatch/explain.rs.

import { h } from "../lib/dom.js";
import { count, engine } from "../lib/format.js";
import { icon } from "../lib/icons.js";
import { clusters, live, nodeOf, withAddress } from "../lib/live.js";

export function routeView(lines, database) {
  const steps = stepsOf(lines, clusters().find((it) => it.name === database)?.replicas ?? []);
  const step = ([title, ...boxes]) => h("li", h("span.stage", title), h("div.boxes", boxes));
  return [h("ol.route", { "aria-label": "Route" }, steps.map(step)), h("pre.plan", lines.join("\n"))];
}

/** Returns the steps, each as a title and its boxes. */
function stepsOf(lines, replicas) {
  const [kind] = lines;
  const [{ leader, voters, needed }] = live.status.quorum;
  const steps = [["Plan", box("node", `Node ${withAddress(leader)}`, "The leader")]];

  const readers = lines.flatMap((line) => line.match(/^ {2}Replica: (\d+)/)?.[1] ?? []).map(Number);
  const inSync = replicas.filter((it) => it.state === "in_sync");
  if (kind.startsWith("Read on one replica")) {
    steps.push(["Read on one replica", inSync.map((it) => replicaBox(it, readers.includes(it.id)))]);
  } else if (readers.length > 0) {
    steps.push(["Find the rows", replicas.filter((it) => readers.includes(it.id)).map((it) => replicaBox(it, true))]);
  }

  if (kind.startsWith("System relations")) steps.push(["Read", box("tables", "System relations", "In memory")]);
  if (kind.startsWith("Write to temporary")) steps.push(["Write", box("tables", "Temporary tables", "Not logged")]);
  if (kind.includes("lock rows")) steps.push(["Lock", box("tokens", "The rows", "Until the transaction ends")]);
  if (kind.includes("applied by")) {
    const entry = kind.startsWith("Point write") ? "A point write" : "The changed rows";
    steps.push(["Log", box("log", entry, `Stored by ${needed} of ${count(voters, "voter")}`)]);
    steps.push(["Apply on in-sync replicas", inSync.map((it) => replicaBox(it, true))]);
  }
  return steps;
}

function replicaBox(replica, isUsed) {
  const node = nodeOf(replica);
  const where = `${engine(replica.engine)} ${node ? `on node ${withAddress(node.id)}` : `at ${replica.address}`}`;
  return box("database", `Replica ${replica.id}`, isUsed ? where : `${where}, not asked`, isUsed);
}

function box(symbol, title, note, isUsed = true) {
  return h("div.box", { class: isUsed && "used" }, icon(symbol), h("div", h("strong", title), h("span.muted", note)));
}
