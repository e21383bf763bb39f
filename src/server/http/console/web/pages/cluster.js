// The Cluster page: what needs attention, the nodes, the databases and the jobs.

import { withLogin } from "../lib/commands.js";
import { h, patch } from "../lib/dom.js";
import { count, duration, number, sentence, words } from "../lib/format.js";
import { isLed, lagOf, live, nodeOf, watch } from "../lib/live.js";
import { button, callout, card, copyable, heading, progress, stateBadge, table } from "../lib/widgets.js";
import { databasesCard, rankedDatabases } from "./databases.js";
import { addNode, removeNode } from "./members.js";
import { nodesPicture } from "./picture.js";

const ARCHIVING = ["backup", "archive_log", "archive_catalog", "expire_archive"];

/** The number of jobs that are listed. */
const JOBS_MAX = 5;

export function clusterPage(_, signal) {
  const [above, below] = [h("div.stack"), h("div.stack")];
  watch(signal, () => (patch(above, findings(), figures(), nodes()), patch(below, jobs())));
  return [heading("Cluster", "The health of your nodes and databases."), h("div.stack", above, databasesCard(signal), below)];
}

/** The findings of `pyql doctor`. Only admins get the details. */
function findings() {
  const { attention, findings } = live.health ?? {};
  if (!attention) return null;
  if (!findings) return callout("warn", `The health checks have ${count(attention, "finding")}`, ["Sign in as an admin to see the details."]);
  return findings.map(finding);
}

function finding({ severity, text, similar, impact, advice, commands }) {
  // A quoted name may contain backticks. Without them it would be the name of another database.
  const withCode = (text) =>
    text.split(/`((?:'[^']*'|"[^"]*"|\\.|[^`'"\\])*)`/).map((part, at) => (at % 2 ? h("code", part) : part));
  const details = h(
    "dl.finding",
    impact && [h("dt", "Impact"), h("dd", impact)],
    h("dt", "Next step"),
    h("dd", withCode(advice), commands.map(withLogin).map(copyable)),
  );
  return callout(severity === "problem" ? "bad" : "warn", sentence(text), similar.map(sentence), details);
}

function figures() {
  const [{ leader, voters, reached, needed }] = live.status.quorum;
  const { replicas } = live.status;
  const inSync = replicas.filter((it) => it.state === "in_sync").length;
  const lag = Math.max(0, ...replicas.map((it) => lagOf(it) ?? 0));
  const figure = (title, value, note, tone) =>
    h("div.card.figure", { class: tone }, h("dt", title), h("dd.value", value), h("dd.muted", note));
  const ofLeader = (title, ...known) => (isLed() ? figure(title, ...known) : figure(title, "Unknown", "No leader answers", "plain"));
  const rest = inSync < replicas.length ? `${replicas.length - inSync} not in sync` : "None is behind";
  const lagging = lag > 0 && inSync === replicas.length ? `Up to ${count(lag, "entry", "entries")} behind` : rest;
  const spare = reached - needed;
  // A database may have fewer voters than the system group.
  const weakest = Math.min(spare, live.health?.tolerated ?? spare);
  const scope = weakest < spare ? " in the weakest database" : "";
  const margin = spare < 0 ? `${needed} needed` : `${weakest || "None"} to spare${scope}`;
  const databases = rankedDatabases();
  const [down, degraded] = ["Unavailable", "Degraded"].map((state) => databases.filter((it) => it.state === state).length);
  const available = `${databases.length - down} of ${databases.length}`;
  return h(
    "dl.figures",
    ofLeader("Databases available", available, `${degraded || "None"} degraded`, down > 0 && "bad"),
    figure("Voters reachable", `${reached} of ${voters}`, margin, spare < 0 ? "bad" : reached < voters && "warn"),
    figure("Leader", leader === null ? "None" : `Node ${leader}`, leader === null ? "An election needs a majority" : live.status.nodes.find((node) => node.id === leader)?.address, leader === null && "bad"),
    ofLeader("Replicas in sync", `${inSync} of ${replicas.length}`, lagging, inSync < replicas.length && "warn"),
  );
}

function nodes() {
  const { nodes } = live.status;
  const mayChange = live.session.is_admin && isLed();
  const remove = (it) => button(`Remove node ${it.id}`, () => removeNode(it), { icon: "remove", kind: "bare" });
  const columns = [
    ["Node", (it) => h("strong", `Node ${it.id}`)],
    ["State", (it) => it.state && stateBadge(it.state)],
    ["Address", (it) => h("code", it.address)],
    ["Entries behind", (it) => it.behind ?? "–", "number"],
    ["Version", (it) => it.version ?? "–"],
    ["", (it) => mayChange && nodes.length > 1 && remove(it), "tools"],
  ];
  const actions = mayChange && button("Add node", addNode, { icon: "add" });
  return card({ title: "Nodes", actions }, h("div.nodes", nodesPicture(nodes), table(columns, nodes)));
}

/** The jobs that do something, or wait for something other than their next turn. */
function jobs() {
  const isResting = (it) => ARCHIVING.includes(it.kind) && it.state === "queued" && !it.note;
  const isRoutine = (it) => (["compare", "compact_log"].includes(it.kind) && it.state !== "waiting") || isResting(it);
  // The finding about an unreachable node stands for the repairs that wait for it.
  const unreachable = new Set(live.status.replicas.filter((it) => nodeOf(it)?.state === "missing").map((it) => it.id));
  const jobs = live.status.jobs?.filter((it) => !isRoutine(it) && !unreachable.has(it.replica)) ?? [];
  jobs.sort((a, b) => (b.state === "running") - (a.state === "running"));
  const note = jobs.length > JOBS_MAX && `${JOBS_MAX} of ${number(jobs.length)}. The view pyql.jobs lists all jobs.`;
  const done = (it) => [
    progress(it.done, it.total, words(it.kind)),
    `${number(it.done)} of ${number(it.total)} ${it.unit}`,
    it.seconds_left > 0 && ` · ${duration(it.seconds_left)} left`,
  ];
  const columns = [
    ["Job", (it) => h("strong", words(it.kind))],
    ["Database", (it) => it.cluster],
    ["Replica", (it) => it.replica],
    ["State", (it) => stateBadge(it.state)],
    ["Progress", (it) => it.total > 0 && done(it)],
    ["Note", (it) => it.note && sentence(it.note)],
  ];
  return jobs.length > 0 && card({ title: "Jobs", note }, table(columns, jobs.slice(0, JOBS_MAX)));
}
