// The page of the storage: the sizes and backups of the databases, and the room on the nodes.

import { h, patch } from "../lib/dom.js";
import { Filter } from "../lib/filter.js";
import { bytes, duration, sentence } from "../lib/format.js";
import { clusters, live, watch, withAddress } from "../lib/live.js";
import { badge, callout, card, heading, progress, table } from "../lib/widgets.js";

export function storagePage(_, signal) {
  const content = h("div.stack");
  const show = () => patch(content, missingArchive(), nodes(), databases(filter));
  const filter = new Filter(show);
  watch(signal, show);
  return [heading("Storage", "Disk space, database sizes and backups.", filter.input), content];
}

function missingArchive() {
  const mismatches = live.health?.nodes?.flatMap((it) => it.vitals?.archive_mismatch ?? []) ?? [];
  if (mismatches.length > 0) return callout("bad", "The archive is interrupted", mismatches.map((it) => sentence(it)));
  const isMissing = live.health?.nodes?.every((it) => !it.vitals?.archive);
  const advice = "Start the nodes with --archive for continuous backups and point-in-time recovery.";
  return isMissing && callout("plain", "Nothing is archived", [advice]);
}

function databases(filter) {
  const columns = [
    ["Database", (it) => h("strong", it.name)],
    ["Size of a replica", (it) => bytes(it.bytes), "number"],
    ["Replicas", (it) => it.replicas.length, "number"],
    ["Last backup", (it) => outcome(it, "backup")],
    ["Last archived writes", (it) => outcome(it, "archive_log")],
  ];
  const all = clusters().sort((a, b) => b.bytes - a.bytes);
  const note = "Sizes are approximate. Hibernating databases show no backups.";
  return card({ title: "Databases", note }, filter.list(all, (rows) => table(columns, rows)));
}

/** When a job of a database was last completed, or why it fails. */
function outcome(cluster, kind) {
  const job = live.status.jobs?.find((it) => it.kind === kind && it.subject === cluster.id);
  if (job?.note) return [badge("Failing", "bad"), " ", sentence(job.note)];
  if (job?.state === "running") return progress(job.done, job.total, "Backup");
  return job?.finished ? `${duration(Math.max(1, (Date.now() - Date.parse(job.finished)) / 1000))} ago` : "–";
}

function nodes() {
  const all = live.health?.nodes;
  const share = (used, size, label) => [progress(used, size, label), `${bytes(used)} of ${bytes(size)}`];
  const disk = ([free, size]) => share(size - free, size, "Disk");
  const lag = (it) => (it.failure ? badge("Failing", "bad") : `${Math.round(it.lag_seconds)} s behind`);
  const columns = [
    ["Node", (it) => h("strong", `Node ${withAddress(it.id)}`)],
    ["Disk", ({ vitals }) => (vitals?.disk ? disk(vitals.disk) : "–")],
    ["Memory", ({ vitals }) => (vitals?.memory ? share(...vitals.memory, "Memory") : "–")],
    ["Archive", ({ vitals }) => (vitals?.archive ? lag(vitals.archive) : "–")],
  ];
  return all && card({ title: "Nodes" }, table(columns, all));
}
