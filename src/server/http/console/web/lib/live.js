// The state of the cluster, which is polled while the page is visible and shared by all pages.

import { call } from "./api.js";
import { Traffic } from "./rates.js";

const POLL_MILLISECONDS = 2000;
/** The time limits for the leader, after which this node's own view is shown, and for that. */
const LEADER_MILLISECONDS = 4000;
const NODE_MILLISECONDS = 10_000;

export const live = {
  /** The user, this node, and what the user can do with each database. */
  session: null,
  /** The rows of `pyql.nodes`, `pyql.replicas` and so on. Without a leader some are missing. */
  status: null,
  traffic: null,
  /** What `pyql doctor` would find: how much needs `attention`, and for admins the `findings` and `nodes`. */
  health: null,
  /** Why the leader did not answer, and why this node did not. */
  leaderFailure: null,
  failure: null,
};

const updates = new EventTarget();
let [begun, shown] = [0, 0];

/** Calls `show` now, and after each poll until `signal` is aborted. */
export function watch(signal, show) {
  updates.addEventListener("update", () => show(), { signal });
  show();
}

/** Polls until `signal` is aborted. Returns after the first time. */
export async function startPolling(signal) {
  Object.assign(live, { session: null, status: null, health: null, traffic: new Traffic() });
  const poll = async () => {
    if (signal.aborted) return;
    if (!document.hidden || !live.session) await refresh();
    setTimeout(poll, POLL_MILLISECONDS);
  };
  await poll();
}

/** Polls once. Pages call it after they have changed something. */
export async function refresh() {
  const turn = ++begun;
  const state = await fetchState().catch((failure) => ({ failure }));
  if (turn < shown) return;
  shown = turn;
  Object.assign(live, state);
  if (live.session) updates.dispatchEvent(new Event("update"));
}

async function fetchState() {
  const get = (path, limit = NODE_MILLISECONDS) => call(path, { signal: AbortSignal.timeout(limit) });
  let leaderFailure = null;
  let checks = get("leader/health").catch(() => null);
  const ownView = (failure) => {
    leaderFailure = failure;
    checks = get("node/health").catch(() => null);
    return get("node/status");
  };
  const { traffic } = live;
  const history = traffic.hasGap(Date.now() / 1000) && get("node/history").then((nodes) => traffic.recall(nodes));
  const [status] = await Promise.all([
    get("leader/status", LEADER_MILLISECONDS).catch(ownView),
    Promise.all([get("node/traffic"), history]).then(([lines]) => traffic.add(Date.now() / 1000, lines)),
  ]);
  return { session: await get("node/session"), status, health: await checks, leaderFailure, failure: null };
}

/** Whether a leader answers, so that the state is current and can be changed. */
export function isLed() {
  return !live.leaderFailure && !live.failure;
}

/** The databases that the user may see, by name, each with its replicas. */
export function clusters() {
  const { status, session } = live;
  const joined = session.clusters.flatMap((own) => {
    const row = status.clusters.find((it) => it.id === own.id);
    if (!row) return [];
    // A database whose tables are being imported has no id yet, and two owners may use the same name.
    const belongs = (it) => (it.id === null ? it.cluster === row.name : own.replicas.includes(it.id));
    return [{ ...row, ...own, replicas: status.replicas.filter(belongs) }];
  });
  return joined.sort((a, b) => a.name.localeCompare(b.name, "en", { numeric: true }));
}

/** The names under which the user can connect. */
export function databases() {
  return clusters()
    .filter((it) => it.may_connect)
    .map((it) => it.name);
}

/** The id of a node with its address, since the id alone does not tell the machine. */
export function withAddress(id) {
  const address = live.status?.nodes.find((node) => node.id === id)?.address;
  return address ? `${id} (${address})` : `${id}`;
}

/** The node that keeps a replica, unless that is an external replica. */
export function nodeOf(replica) {
  return live.status.nodes.find((it) => it.address === replica.address);
}

/** The number of log entries that a replica lacks. It is not known while the replica has told no position. */
export function lagOf({ state, applied, behind }) {
  return state !== "in_sync" && applied === 0 ? undefined : behind;
}

/** The state of the whole cluster in a word. */
export function health() {
  const { nodes, replicas, quorum } = live.status;
  if (live.failure) return { tone: "bad", text: "No answer" };
  if (live.leaderFailure)
    return { tone: "bad", text: quorum[0].reached < quorum[0].needed ? "No quorum" : "No leader" };
  const isSound = (it) => ["in_sync", "followed"].includes(it.state);
  const isWhole = nodes.every((it) => it.state !== "missing") && replicas.every(isSound);
  if (!isWhole) return { tone: "warn", text: "Degraded" };
  if (!live.health) return { tone: "warn", text: "Not checked" };
  return live.health.attention > 0 ? { tone: "warn", text: "Warning" } : { tone: "good", text: "Healthy" };
}
