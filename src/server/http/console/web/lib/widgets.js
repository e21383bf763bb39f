// The parts of which pages are made. A tone is `good`, `warn`, `bad`, `accent` or `plain`.

import { h } from "./dom.js";
import { words } from "./format.js";
import { icon } from "./icons.js";

/** How long a message about a finished action stays. */
const TOAST_MILLISECONDS = 5000;

/** The tones of the states of nodes, replicas, jobs and transactions. Others are `warn`. */
const TONES = {
  good: ["in_sync", "follower", "asked", "reached", "active"],
  accent: ["leader", "running", "followed"],
  plain: ["learner", "queued"],
  bad: ["missing", "out_of_sync", "quarantined", "lost", "ahead", "failing", "idle in transaction (aborted)"],
};

export function toneOf(state) {
  return Object.keys(TONES).find((tone) => TONES[tone].includes(state)) ?? "warn";
}

export function badge(text, tone = "plain") {
  return h(`span.badge.${tone}`, text);
}

export function stateName(state) {
  return { asked: "This node", reached: "Reachable", missing: "Unreachable" }[state] ?? words(state);
}

export function stateBadge(state) {
  return badge(stateName(state), toneOf(state));
}

/** `kind` is `primary`, `danger`, or `bare` for an icon without its label. */
export function button(label, onclick, { icon: name, kind, ...attributes } = {}) {
  const named = kind === "bare" ? { "aria-label": label, title: label } : {};
  return h(
    "button.button",
    { type: "button", class: kind, onclick, ...named, ...attributes },
    name && icon(name),
    kind !== "bare" && label,
  );
}

export function heading(title, summary, ...actions) {
  return h("div.heading", h("div", h("h1", title), h("p.muted", summary)), h("div.actions", actions));
}

export function card({ title, note, actions = [] }, ...content) {
  const head = h("header", h("div.titles", h("h2", title), note && h("span.muted", note)), h("div.actions", actions));
  return h("section.card", head, content);
}

export function callout(tone, title, lines = [], ...more) {
  const paragraphs = lines.filter(Boolean).map((line) => h("p", line));
  const symbol = icon(tone === "plain" ? "info" : "alert");
  return h(`div.callout.${tone}`, symbol, h("div", h("strong", title), paragraphs, more));
}

/** Shows the error of a request or a statement. */
export function failure({ message, detail, hint, context, code }, ...more) {
  const [title, ...lines] = message.split("\n");
  const shown = callout("bad", title, [...lines, detail, hint, context], more, code && h("p.code", `SQLSTATE ${code}`));
  shown.setAttribute("role", "alert");
  return shown;
}

export function empty(name, title, text) {
  return h("div.empty", icon(name), h("strong", title), h("p.muted", text));
}

/**
 * A table of objects. A column is `[title, cell, class]`, where `cell` is a function of the row.
 * On a phone each row becomes a list. `details` may return elements to show below a row.
 */
export function table(columns, rows, details) {
  const head = columns.map(([title, , kind]) => h("th", { scope: "col", class: kind }, title));
  const line = (row) =>
    h(
      "tr",
      columns.map(([title, cell, kind]) => h("td", { class: kind, "data-title": title }, cell(row))),
    );
  const below = (content) => content && h("tr.details", h("td", { colspan: columns.length }, content));
  const lines = rows.map((row) => [line(row), below(details?.(row))]);
  return h("div.scroll", h("table.list", h("thead", h("tr", head)), h("tbody", lines)));
}

export function field(label, control, help) {
  return h("label.field", h("span", label), control, help && h("small.muted", help));
}

export function checkbox(label, name) {
  return h("label.check", h("input", { type: "checkbox", name }), label);
}

export function select(options, chosen, attributes) {
  return h(
    "select",
    attributes,
    options.map((it) => h("option", { value: it, selected: it === chosen }, it)),
  );
}

export function progress(done, total, label) {
  return h("progress", { "aria-label": label, ...(total ? { value: done ?? 0, max: total } : {}) });
}

/** A text to be pasted elsewhere. */
export function copyable(text) {
  const copy = async ({ currentTarget }) => {
    getSelection().selectAllChildren(currentTarget.previousSibling);
    // Without TLS there is no clipboard API.
    const isCopied = await (navigator.clipboard?.writeText(text).then(() => true, () => false) ?? document.execCommand("copy"));
    if (isCopied) toast("Copied.");
  };
  return h("div.copyable", h("pre", text), button("Copy", copy, { icon: "copy", kind: "bare" }));
}

export function toast(text) {
  const shown = h("div.toast", text);
  document.querySelector(".toasts")?.append(shown);
  setTimeout(() => shown.remove(), TOAST_MILLISECONDS);
}
