// On which nodes a database lives, and the dialogs that change that.

import { sql } from "../lib/api.js";
import { ask, outcome, textField } from "../lib/dialog.js";
import { h } from "../lib/dom.js";
import { count, sentence } from "../lib/format.js";
import { live, withAddress } from "../lib/live.js";
import { table } from "../lib/widgets.js";

/** A sentence about the nodes of a database; nothing while no leader says where it is. */
export function whereabouts(cluster) {
  const { id, leader, nodes, read_replicas, max_read_replicas } = cluster;
  if (!nodes) return null;
  const members = live.status.members.filter((it) => it.cluster_id === id);
  const moving = members.filter((it) => ["joining", "leaving", "damaged"].includes(it.state));
  const isClosed = members.some((it) => it.state === "closed");
  const withoutLeader = isClosed ? "The database hibernates until a client connects." : "No leader answers.";
  const parts = [
    `On ${count(nodes.length, "node", "nodes")}: ${nodes.map(withAddress).join(", ")}.`,
    leader === null ? withoutLeader : `Node ${withAddress(leader)} leads.`,
    max_read_replicas && `${read_replicas} to ${max_read_replicas} read replicas follow the load.`,
    ...moving.map((it) => `Node ${withAddress(it.node)} is ${it.state}.`),
    members.length > 0 && sentence(`last change: ${members[0].reason}`),
  ];
  return h("p.muted", parts.filter(Boolean).join(" "));
}

export function setPlacement({ name, voters, read_replicas, max_read_replicas, labels }) {
  ask({
    title: `Placement of ${name}`,
    text: "The database stays available while its replicas move.",
    fields: [
      textField("Voters", "voters", "From 1 to 7. Writes need a majority of the voters.", { value: String(voters), pattern: "[1-7]" }),
      textField("Read replicas", "readers", "Replicas that do not vote. Enter -1 for a replica on every node.", {
        value: String(read_replicas),
        pattern: "-1|[0-9]+",
      }),
      textField("Maximum read replicas", "maximum", "Replicas are added under load, up to this number. Leave it empty for a fixed number.", {
        value: String(max_read_replicas ?? ""),
        pattern: "[0-9]+",
        required: false,
      }),
      textField("Required node labels", "labels", "Separate labels with commas: disk=ssd, region=eu.", {
        value: labels.join(", "),
        required: false,
      }),
    ],
    action: "Set placement",
    act: async ({ voters, readers, maximum, labels }, signal) => {
      const list = labels.split(",").map((it) => it.trim()).filter(Boolean);
      const parameters = [voters, readers, `{${list.map((it) => JSON.stringify(it))}}`, name, maximum || readers];
      const result = await sql("pyql", "CALL pyql.set_placement($1, $2, $3, $4, $5)", parameters, signal);
      return outcome(`${name} has the new placement.`, result);
    },
  });
}

export function showScaling({ id, name }) {
  ask({
    title: `Scaling history of ${name}`,
    act: async (_, signal) => {
      const query = `SELECT date_trunc('second', decided) AS time, action, node, read_replicas, reason
        FROM pyql.scaling WHERE cluster_id = $1 ORDER BY decided DESC`;
      const [rows] = (await sql("pyql", query, [id], signal)).results;
      const actions = { add: "Add on node", remove: "Remove from node" };
      const columns = [
        ["Time", (it) => it.time],
        ["Decision", (it) => (it.node ? `${actions[it.action]} ${it.node}` : "Hold")],
        ["Read replicas", (it) => String(it.read_replicas)],
        ["Reason", (it) => sentence(it.reason)],
      ];
      return rows.length > 0 ? table(columns, rows) : h("p.muted", "The load has needed no change yet.");
    },
  });
}
