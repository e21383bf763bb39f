// Dialogs that add and remove nodes, external replicas and databases.

import { quoteName, sql, token } from "../lib/api.js";
import { hostAndPort, isLocalCluster, joinAddresses, listenHost, shellWord } from "../lib/commands.js";
import { ask, outcome, ownPasswordField, textField } from "../lib/dialog.js";
import { fill, h } from "../lib/dom.js";
import { engine } from "../lib/format.js";
import { live } from "../lib/live.js";
import { checkbox, copyable } from "../lib/widgets.js";

export function createCluster() {
  ask({
    title: "New database",
    text: "You will own the database. The REST API calls it a data cluster.",
    fields: textField("Name", "name"),
    action: "Create",
    act: async ({ name }, signal) =>
      outcome(`Created ${name}.`, await sql("pyql", `CREATE DATABASE ${quoteName(name)}`, [], signal)),
  });
}

/** A node joins by itself when it starts, so this only makes its command. */
export function addNode() {
  const id = Math.max(...live.status.nodes.map((it) => it.id)) + 1;
  // Nodes on one machine need different ports.
  const offset = isLocalCluster() ? id - 1 : 0;
  const port = (label, name, first) => textField(label, name, null, { value: Number(first) + offset, pattern: "[0-9]+" });
  ask({
    title: "Add a node",
    text: "You get a command that starts the node. The node joins the cluster, and votes once it has caught up.",
    fields: [
      textField("Host of the new node", "host", "The name or address at which the other nodes reach the new node.", {
        placeholder: `node${id}.example`,
        value: isLocalCluster() && "127.0.0.1",
        pattern: "[\\w.\\-]+|\\[[\\w:]+\\]",
      }),
      h(
        "div.ports",
        port("PostgreSQL port", "pg", isLocalCluster() ? 5433 : hostAndPort(live.session.pg)[1]),
        port("HTTP port", "http", 8080),
        port("Peer port", "peer", 7433),
      ),
      textField("Data directory", "data", null, { value: `pyql-node${id}` }),
      ownPasswordField(),
    ],
    action: "Show the command",
    act: async ({ host, pg, http, peer, data, password }) => {
      const at = (port) => shellWord(`${listenHost(host)}:${port}`);
      const command = [
        `PYQL_CLUSTER_JOIN_TOKEN=${await token("join", live.session.user, password)}`,
        `pyql node --join ${joinAddresses()}`,
        `  --advertise ${shellWord(host)} --data ${shellWord(data)}`,
        `  --pg ${at(pg)} --http ${at(http)} --peer ${at(peer)}`,
      ];
      return [
        h("p", `Run this command on ${host}. The node appears here when it has joined.`),
        copyable(command.join(" \\\n")),
        h("p.muted", "Keep the token secret. It is valid for 30 days."),
      ];
    },
  });
}

export function removeNode({ id, address }) {
  ask({
    title: `Remove node ${id}?`,
    text: `The node at ${address} leaves for good, and its replicas are deleted. Its disk still holds the cluster's keys, so erase the disk and rotate the keys afterwards.`,
    action: "Remove node",
    isDangerous: true,
    act: async (_, signal) =>
      outcome(`Removed node ${id} (${address}).`, await sql("pyql", "CALL pyql.remove_node($1)", [String(id)], signal)),
  });
}

export function addEndpoint({ name: known, owner }) {
  // A join needs the owner in the name of another user's database.
  const name = known.includes("/") || owner === live.session.user ? known : `${owner}/${known}`;
  const tokenCommand = h("div");
  const oninput = ({ target }) => {
    const [address, user] = ["address", "user"].map((it) => target.form.elements[it].value.trim());
    const url = `${address.includes("://") ? "" : "http://"}${address}/auth/token/local`;
    fill(tokenCommand, address && user ? copyable(`curl --user ${shellWord(user)} ${shellWord(url)}`) : null);
  };
  ask({
    title: `Add an external replica to ${name}`,
    text: "Replicates to your PostgreSQL, MariaDB, MySQL or SQLite database. A pyql agent with --local-user and a password must already run beside that database.",
    fields: [
      textField("Address of the agent", "address", null, { placeholder: "db1.example:8081", oninput }),
      textField("User of the agent", "user", null, { required: false, oninput }),
      tokenCommand,
      textField("Token of the agent", "token", "Enter the address and the user to get a command that prints the token.", { type: "password" }),
      checkbox(`Import the existing tables into ${name}`, "imports"),
      checkbox("Move existing tables aside if their names are taken", "replace"),
    ],
    action: "Add replica",
    act: async ({ address, token, imports, replace }, signal) => {
      const parameters = [address.trim(), tokenIn(token), imports ? null : "{}", String(Boolean(replace))];
      const joined = await sql(name, "CALL pyql.join($1, $2, tables => $3, replace => $4)", parameters, signal);
      return outcome(`Added ${address} to ${name}.`, joined);
    },
  });
}

/** Accepts the whole answer that has the token, too. */
function tokenIn(text) {
  return /^\s*\{.*:\s*"([^"]+)"\s*\}\s*$/.exec(text)?.[1] ?? text.trim();
}

export function setWeight({ name }, { id, weight: before }) {
  ask({
    title: `Weight of replica ${id}`,
    text: "Once a replica has a weight above 1, reads are spread by weight. A replica with weight 0 is read only if no other replica is available.",
    fields: textField("Weight", "weight", "From 0 to 1000.", { value: String(before), pattern: "[0-9]+" }),
    action: "Set weight",
    act: async ({ weight }, signal) => {
      const result = await sql(name, "CALL pyql.set_replica_weight($1, $2)", [String(id), weight], signal);
      return outcome(`Replica ${id} has the weight ${weight}.`, result);
    },
  });
}

export function removeEndpoint({ name }, replica) {
  ask({
    title: `Remove this external replica from ${name}?`,
    text: `The ${engine(replica.engine)} database at ${replica.address} keeps its tables, and gets no more writes.`,
    action: "Remove replica",
    isDangerous: true,
    act: async (_, signal) =>
      outcome(`Removed ${replica.address}.`, await sql(name, "CALL pyql.remove($1)", [replica.endpoint], signal)),
  });
}
