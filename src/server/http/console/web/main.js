// The frame around the pages: signing in and out, the menu, and the page that the address names.
//
// A page is a function of the address's parameters and of a signal, which is aborted when the
// user leaves. It returns its elements.

import { hasSession, sessionEnds, signOut } from "./lib/api.js";
import { h, patch } from "./lib/dom.js";
import { icon } from "./lib/icons.js";
import { health, live, startPolling, watch, withAddress } from "./lib/live.js";
import { badge, button, callout } from "./lib/widgets.js";
import { chartsPage } from "./pages/charts.js";
import { clusterPage } from "./pages/cluster.js";
import { movesPage } from "./pages/moves.js";
import { queryPage } from "./pages/query.js";
import { sharingPage } from "./pages/sharing.js";
import { signInPage } from "./pages/signin.js";
import { statementsPage } from "./pages/statements.js";
import { storagePage } from "./pages/storage.js";
import { tablesPage } from "./pages/tables.js";
import { tokensPage } from "./pages/tokens.js";
import { transactionsPage } from "./pages/transactions.js";
import { usersPage } from "./pages/users.js";

const PAGES = [
  { name: "cluster", title: "Cluster", group: "Monitor", page: clusterPage },
  { name: "charts", title: "Charts", page: chartsPage },
  { name: "transactions", title: "Transactions", page: transactionsPage },
  { name: "statements", title: "Statements", page: statementsPage },
  { name: "storage", title: "Storage", page: storagePage },
  { name: "query", title: "Query", group: "Data", page: queryPage },
  { name: "tables", title: "Tables", page: tablesPage },
  { name: "moves", title: "Moves", page: movesPage },
  { name: "users", title: "Users", group: "Access", page: usersPage },
  { name: "sharing", title: "Sharing", page: sharingPage },
  { name: "tokens", title: "Tokens", page: tokensPage },
];

/** Aborted when the session ends. */
let session = new AbortController();

function showSignIn(reason) {
  session.abort();
  document.title = "Sign in · pyql";
  document.body.replaceChildren(signInPage(reason, showConsole));
  document.querySelector("input").focus();
}

async function showConsole() {
  session.abort();
  session = new AbortController();
  const { signal } = session;
  await startPolling(signal);
  if (signal.aborted) return;
  if (!live.session) return showSignIn(live.failure.message);

  const [menu, state, alert] = [h("nav", { "aria-label": "Pages" }), h("div.state"), h("div", { role: "status" })];
  const content = h("div.page");
  const main = h("main", { tabindex: -1 }, alert, content);
  document.body.replaceChildren(
    h("button.skip", { onclick: () => main.focus() }, "Skip the menu"),
    h("div.shell", h("header.side", brand(), state, menu, account()), main),
    h("div.toasts", { role: "status" }),
  );
  const { user } = live.session;
  watch(signal, () => {
    // Another tab may have signed in as somebody else.
    if (live.session.user !== user) return location.reload();
    const { tone, text } = health();
    patch(state, badge(text, tone));
    patch(alert, trouble());
  });

  let visit = new AbortController();
  const navigate = () => {
    visit.abort();
    visit = new AbortController();
    const [, parameters] = location.hash.slice(2).split("?");
    const current = currentPage();
    patch(alert, trouble());
    document.title = `${current.title} · pyql`;
    patch(
      menu,
      PAGES.map((it) => menuItem(it, it === current)),
    );
    menu.querySelector("[aria-current]").scrollIntoView({ block: "nearest", inline: "center" });
    content.replaceChildren(...current.page(new URLSearchParams(parameters), visit.signal));
    scrollTo(0, 0);
  };
  signal.addEventListener("abort", () => visit.abort());
  addEventListener("hashchange", () => (navigate(), main.focus({ preventScroll: true })), { signal });
  navigate();
}

function currentPage() {
  const [name] = location.hash.slice(2).split("?");
  return PAGES.find((it) => it.name === name) ?? PAGES[0];
}

function brand() {
  return h("a.brand", { href: "#/cluster" }, h("img", { src: "icon.svg", alt: "" }), "pyql");
}

function menuItem({ name, title, group }, isCurrent) {
  const link = h("a", { href: `#/${name}`, "aria-current": isCurrent && "page" }, icon(name), title);
  return [group && h("span.group", group), link];
}

function account() {
  const { user, is_admin, node } = live.session;
  // Loading the page again also forgets what the user has typed.
  const leave = () => signOut().then(() => location.replace(location.pathname));
  return h(
    "div.account",
    h("div.who", h("strong", user), h("span.muted", `${is_admin ? "Admin" : "User"} at node ${withAddress(node)}`)),
    button("Light or dark", switchTheme, { icon: "theme", kind: "bare" }),
    button("Sign out", leave, { icon: "leave", kind: "bare" }),
  );
}

/** Says why the pages cannot show the present state. */
function trouble() {
  if (live.failure) {
    return callout("bad", `Node ${withAddress(live.session.node)} does not answer`, [
      `${live.failure.message} You see the last known state. The console keeps trying, and you can also open it on any other node.`,
    ]);
  }
  // The findings on the Cluster page name the cause.
  const isExplained = currentPage() === PAGES[0] && live.health?.findings?.length > 0;
  if (!live.leaderFailure || isExplained) return null;
  const [{ reached, voters, needed }] = live.status.quorum;
  const own = `You see the view of node ${withAddress(live.session.node)}, which may be out of date.`;
  if (reached >= needed) return callout("warn", "No leader answers", [own, live.leaderFailure.message]);
  return callout("bad", "The quorum is lost", [
    `Reads and writes fail. Voters reachable: ${reached} of ${voters}, ${needed} needed.`,
    `Start the unreachable nodes. ${own}`,
  ]);
}

/** Chooses the other theme. The system's own choice is not stored, so that it is followed again. */
function switchTheme() {
  const system = matchMedia("(prefers-color-scheme: dark)").matches ? "dark" : "light";
  const next = (localStorage.getItem("pyql.theme") ?? system) === "dark" ? "light" : "dark";
  if (next === system) localStorage.removeItem("pyql.theme");
  else localStorage.setItem("pyql.theme", next);
  applyTheme();
}

function applyTheme() {
  document.documentElement.style.colorScheme = localStorage.getItem("pyql.theme") ?? "";
  dispatchEvent(new Event("themechange"));
}

applyTheme();
matchMedia("(prefers-color-scheme: dark)").addEventListener("change", applyTheme);
sessionEnds.addEventListener("end", ({ detail }) => {
  if (!session.signal.aborted) showSignIn(`${detail} Sign in again.`);
});
if (hasSession()) showConsole();
else showSignIn();
