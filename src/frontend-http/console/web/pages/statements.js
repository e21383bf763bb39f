// The page of the statements that have taken the most time, with their plans.

import { query, sql } from "../lib/api.js";
import { fill, h } from "../lib/dom.js";
import { duration, number } from "../lib/format.js";
import { databases } from "../lib/live.js";
import { button, callout, card, empty, failure, field, heading, select, table } from "../lib/widgets.js";
import { answerView } from "./results.js";

const STATEMENTS = `SELECT query, calls, rows, total_exec_time, mean_exec_time FROM pyql.pg_stat_statements
  WHERE query IS NOT NULL ORDER BY total_exec_time DESC LIMIT 25;
  SELECT FROM pg_extension WHERE extname = 'pg_stat_statements'`;

const RECORD = "CREATE EXTENSION IF NOT EXISTS pg_stat_statements SCHEMA public";

/** The statements that have a plan. */
const PLANNED = /^\s*(select|with|values|table|insert|update|delete|merge)\b/i;

/** The number of lines that are shown of a plan, and the most parameters that it may have. */
const LINES = 1000;
const PARAMETERS_MAX = 10_000;

export function statementsPage(_, signal) {
  const names = databases();
  const [list, plan] = [h("div.stack"), h("div.stack.output")];
  const chooser = select(names, names[0], { name: "database", onchange: () => load() });
  const load = async (first) => {
    const database = chooser.value;
    fill(plan);
    try {
      if (first) await sql(database, first, [], signal);
      const [rows, extensions] = (await sql(database, STATEMENTS, [], signal)).results;
      if (database !== chooser.value) return;
      if (extensions.length === 0) fill(list, offer(() => load(RECORD)));
      else fill(list, statements(rows, (text) => explain(database, text, plan, signal)));
    } catch (error) {
      if (!signal.aborted) fill(list, failure(error));
    }
  };
  const summary = "What has taken the most time since the leader began. Values are not recorded.";
  if (names.length === 0) {
    return [heading("Statements", summary), h("section.card", empty("database", "No data cluster yet", "Create one first."))];
  }
  load();
  return [heading("Statements", summary, field("Database", chooser), button("Refresh", () => load())), h("div.stack", plan, list)];
}

function offer(record) {
  const text = "This adds the extension pg_stat_statements to the schema public.";
  return callout("plain", "The statements of this database are not recorded", [text], button("Record them", record));
}

function statements(rows, explain) {
  const time = (milliseconds) => duration(milliseconds / 1000);
  const columns = [
    ["Statement", (it) => h("code.statement", it.query)],
    ["Total", (it) => time(it.total_exec_time), "number"],
    ["Calls", (it) => number(it.calls), "number"],
    ["Mean", (it) => time(it.mean_exec_time), "number"],
    ["Rows", (it) => number(it.rows), "number"],
    ["", (it) => PLANNED.test(it.query) && button("Plan", () => explain(it.query), { icon: "route" }), "tools"],
  ];
  if (rows.length === 0) return h("section.card", empty("statements", "No statement yet", "They appear as clients run them."));
  return card({ title: "By total time" }, table(columns, rows));
}

/** Shows the plan that a statement has without the values of its parameters. It is not run. */
async function explain(database, text, output, signal) {
  const numbers = [...text.matchAll(/\$(\d+)/g)].map((it) => Number(it[1]));
  const parameters = Array(Math.min(PARAMETERS_MAX, Math.max(0, ...numbers))).fill(null);
  const [request, began] = [{ database, text, parameters, explain: true, rows: LINES }, performance.now()];
  try {
    const answer = await query(request, signal);
    fill(output, h("code.statement", text), answerView(request, answer, (performance.now() - began) / 1000));
  } catch (error) {
    if (!signal.aborted) fill(output, failure(error));
  }
  scrollTo(0, 0);
}
