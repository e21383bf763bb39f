// The page that leads through the move of an existing database: import, verify, cut over, finish.

import { sql, token } from "../lib/api.js";
import { hostAndPort, isLocalCluster, joinAddresses, listenHost, shellWord } from "../lib/commands.js";
import { ask, outcome, ownPasswordField, textField } from "../lib/dialog.js";
import { h, patch } from "../lib/dom.js";
import { count, duration, engine, number, sentence, words } from "../lib/format.js";
import { clusters, live, watch } from "../lib/live.js";
import { badge, button, callout, card, checkbox, copyable, empty, heading, progress, table } from "../lib/widgets.js";

const TONES = { following: "accent", serving: "good" };

const MEANINGS = {
  importing: "pyql is copying the tables. Your application keeps using the source.",
  following: "The source accepts the writes, and pyql follows it. Verify, and then cut over.",
  standby: "The source accepts writes that pyql cannot follow. A cutover imports all tables again.",
  serving: "pyql accepts the writes, and replicates them to the source.",
};

/** Says how the owner of a source that pyql serves gets it back. */
function wayBack({ is_shared }, { is_proxied }) {
  if (is_proxied) return " To write to your server directly again, stop the proxy and run pyql release.";
  return is_shared ? " You cannot cut back, because not all tables come from this source." : " You can still go back.";
}

export function movesPage(_, signal) {
  const content = h("div.stack");
  watch(signal, () => {
    const moves = clusters().flatMap(movesOf).filter(Boolean);
    const none = empty("moves", "No move in progress", "You can move a PostgreSQL, MariaDB, MySQL or SQLite database.");
    patch(content, moves.length > 0 ? moves : h("section.card", none));
  });
  const summary = "Move an existing database to pyql while its application runs. You can move back.";
  return [heading("Moves", summary, button("Start a move", start, { icon: "add", kind: "primary" })), content];
}

function start() {
  ask({
    title: "Start a move",
    text: "You get the commands that check your database and start an agent beside it.",
    fields: [
      textField("URL of your database", "url", "Also mysql://… or sqlite:PATH. The URL stays in your browser.", {
        placeholder: "postgres://ann:secret@localhost:5432/shop",
      }),
      textField("Name of the database in pyql", "name"),
      textField("Address of the agent", "address", "The host and a free port at which the nodes will reach the agent.", {
        placeholder: "db1.example:8090",
        value: isLocalCluster() && "127.0.0.1:8090",
        pattern: "[^\\/ ]+:[0-9]+",
      }),
      ownPasswordField(),
    ],
    action: "Show the commands",
    act: async ({ url, name, address, password }) => {
      const [host, port] = hostAndPort(address);
      const database = `PYQL_DB=${shellWord(url)}`;
      // A SQLite file has no change stream to follow.
      const isFile = url.startsWith("sqlite:");
      const agent = [
        `PYQL_CLUSTER_JOIN_TOKEN=${await token("join", live.session.user, password, name)}`,
        database,
        `pyql agent --action ${isFile ? "init" : "follow"} --database ${shellWord(name)} --data ${shellWord(`pyql-agent-${name}`)}`,
        `  --http ${shellWord(`${listenHost(host)}:${port}`)} --advertise ${shellWord(address)}`,
        `  --cluster-svc ${joinAddresses()}`,
      ];
      return [
        h("p", `On ${host}, check what pyql can import. This command changes nothing.`),
        copyable(`pyql doctor --db ${shellWord(url)}`),
        h("p", `Fix what the check reports. Then start the agent, which imports the tables${isFile ? "" : " and follows their changes"}.`),
        isFile && callout("warn", "A SQLite file is cut over at once", ["From the start of the import, only pyql can write to the file."]),
        copyable(agent.join(" \\\n")),
      ];
    },
  });
}

/** A card for each source of a database. */
function movesOf(cluster) {
  const sources = (live.status.source ?? []).filter((it) => cluster.replicas.some((own) => own.endpoint === it.endpoint));
  return sources.length > 0 ? sources.map((it) => move(cluster, it, sources.length === 1)) : [releases(cluster)];
}

function move(cluster, source, isOnly) {
  const replica = cluster.replicas.find((it) => it.endpoint === source.endpoint);
  const { state } = replica;
  const isBehind = source.phase === "serving" && state !== "in_sync";
  const standing = isBehind
    ? [badge(words(state), "warn"), " pyql accepts the writes, but the source does not get them now."]
    : [badge(words(source.phase), TONES[source.phase] ?? "warn"), " ", MEANINGS[source.phase], source.phase === "serving" && wayBack(source, replica)];
  return card(
    { title: cluster.name, note: source.location, actions: cluster.may_manage && steps(cluster.name, source, replica, isOnly) },
    h(
      "div.padded.stack",
      h("p", standing),
      source.activity && h("p", sentence(source.activity)),
      source.phase === "importing" && progress(source.rows_done, source.rows_total, "Rows copied"),
      h("p.muted", figures(source)),
      source.unequal_tables > 0 && callout("bad", `The last verification found differences in ${count(source.unequal_tables, "table")}`),
      source.error && callout("bad", isBehind ? "The source is not in sync" : "The last step has failed", [sentence(source.error)]),
    ),
  );
}

function figures({ phase, rows_done, rows_total, lag_seconds, retained_bytes, verified_at, unequal_tables }) {
  const verdict = unequal_tables > 0 ? "" : ": no table differed";
  return [
    phase === "importing" && rows_done !== null && `${number(rows_done)} of about ${number(rows_total)} rows.`,
    lag_seconds !== null && `Lag: ${duration(lag_seconds)}.`,
    phase !== "serving" && retained_bytes !== null && `The source keeps ${number(Math.ceil(retained_bytes / 2 ** 20))} MiB for pyql.`,
    verified_at === null ? "Not verified yet." : `Verified on ${new Date(verified_at).toLocaleString()}${verdict}.`,
  ]
    .filter(Boolean)
    .join(" ");
}

function steps(name, { phase, endpoint, error, unequal_tables, location }, { state, is_proxied }, isOnly) {
  const may = (...phases) => phases.includes(phase);
  const differs = unequal_tables > 0;
  const isQuarantined = state === "quarantined";
  return [
    button("Notes", () => notes(name)),
    may("following", "serving") && button("Verify", () => verify(name)),
    may("following") && (differs || error) && button("Import again", () => reimport(name), { kind: "primary" }),
    may("following", "standby") && !differs && button("Cut over", () => cutOver(name), { kind: "primary" }),
    may("serving") && (differs || isQuarantined) && button("Repair", () => repair(name)),
    // Under the proxy, a cutback only serves to keep the rows of a quarantined source.
    may("serving") && isOnly && (!is_proxied || isQuarantined) && button("Cut back", () => cutBack(name, isQuarantined)),
    !may("handed over") && (!is_proxied || state !== "in_sync") && button("Remove the source", () => remove(name, endpoint, location)),
  ];
}

function notes(name) {
  ask({
    title: `What was not imported into ${name}`,
    act: async (_, signal) => {
      const [rows] = (await sql(name, "SELECT * FROM pyql.source_notes", [], signal)).results;
      const columns = [
        ["Kind", (it) => words(it.kind)],
        ["Note", (it) => sentence(it.note)],
      ];
      return rows.length > 0 ? table(columns, rows) : "Everything was imported.";
    },
  });
}

function verify(name) {
  ask({
    title: `Verify ${name}`,
    text: "Compares all rows in the source and in pyql. Writes continue meanwhile.",
    action: "Verify",
    act: async (_, signal) => {
      // Tables that differ are shown below.
      await sql(name, "CALL pyql.verify()", [], signal).catch((error) => {
        if (error.code !== "22000") throw error;
      });
      const [rows] = (await sql(name, "SELECT * FROM pyql.verification ORDER BY is_equal, table_name", [], signal)).results;
      const columns = [
        ["Table", (it) => it.table_name],
        ["Source", (it) => number(it.source_rows), "number"],
        ["pyql", (it) => number(it.cluster_rows), "number"],
        ["Result", (it) => (it.is_equal === "t" ? badge("Equal", "good") : [it.is_equal === "f" ? badge("Differs", "bad") : badge("Incomplete", "warn"), " ", it.differences])],
      ];
      const unequal = rows.filter((it) => it.is_equal === "f").length;
      const verdict = rows.every((it) => it.is_equal === "t") ? "All tables are equal." : "The compared columns are equal.";
      return [h("p", unequal > 0 ? `Found differences in ${count(unequal, "table")}.` : verdict), table(columns, rows)];
    },
  });
}

function reimport(name) {
  ask({
    title: `Import ${name} again`,
    text: "All tables are copied from the source again. Until that is done, clients of pyql see no tables.",
    action: "Import",
    act: async (_, signal) => outcome("The tables were imported.", await sql(name, "CALL pyql.reimport()", [], signal)),
  });
}

function repair(name) {
  ask({
    title: `Repair the source of ${name}`,
    text: "The rows in which the source differs are overwritten with pyql's rows. What other programs wrote there is lost.",
    action: "Overwrite",
    isDangerous: true,
    act: async (_, signal) => outcome("The source is in sync.", await sql(name, "CALL pyql.repair_source()", [], signal)),
  });
}

function cutOver(name) {
  ask({
    title: `Cut ${name} over`,
    text: "From then on the source refuses writes, and pyql accepts them. Have the application ready to use pyql.",
    fields: textField("Names in brackets of the notes that you accept, separated by commas", "accept", null, { required: false }),
    action: "Cut over",
    act: async ({ accept }, signal) =>
      outcome("pyql accepts the writes.", await sql(name, "CALL pyql.cutover(accept => $1)", [`{${accept}}`], signal)),
  });
}

function cutBack(name, isQuarantined) {
  ask({
    title: `Cut ${name} back`,
    text: "From then on pyql refuses writes, and the source accepts them.",
    fields: isQuarantined && checkbox("Discard the writes that the source lacks", "discard"),
    action: "Cut back",
    isDangerous: isQuarantined,
    act: async ({ discard }, signal) =>
      outcome("The source accepts the writes.", await sql(name, "CALL pyql.cutback($1)", [String(Boolean(discard))], signal)),
  });
}

function remove(name, endpoint, location) {
  ask({
    title: `Remove the source of ${name}?`,
    text: `Replication to ${location} stops, and it keeps its current rows. The source and pyql then accept writes independently.`,
    action: "Remove",
    isDangerous: true,
    act: async (_, signal) => outcome("The source was removed.", await sql(name, "CALL pyql.remove($1)", [endpoint], signal)),
  });
}

/** The last step of a move, for a database that has external replicas and no source. */
function releases({ name, replicas, may_manage }) {
  const joined = replicas.filter((it) => it.state === "in_sync" && !live.status.nodes.some((node) => node.address === it.address));
  if (!may_manage || joined.length === 0) return null;
  const columns = [
    ["External replica", (it) => it.location ?? `${engine(it.engine)} with the agent ${it.address}`],
    ["", (it) => button("Release", () => release(name, it))],
  ];
  return card({ title: name, note: "To stop using pyql, release the database to an external replica" }, table(columns, joined));
}

function release(name, { endpoint, address }) {
  ask({
    title: `Release ${name} to ${address}?`,
    text: "pyql stops accepting writes, and the external replica becomes a standalone database with all rows.",
    fields: textField("Names in brackets of the losses that you accept, separated by commas", "accept", null, { required: false }),
    action: "Release",
    isDangerous: true,
    act: async ({ accept }, signal) =>
      outcome("The database accepts the writes.", await sql(name, "CALL pyql.hand_over($1, accept => $2)", [endpoint, `{${accept}}`], signal)),
  });
}
