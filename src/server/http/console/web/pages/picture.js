// Pictures of the nodes and of a replica.

import { h, svg } from "../lib/dom.js";
import { count, duration, engine, number, sentence, words } from "../lib/format.js";
import { icon } from "../lib/icons.js";
import { lagOf, nodeOf, withAddress } from "../lib/live.js";
import { badge, button, progress, stateBadge, stateName, toneOf } from "../lib/widgets.js";

/** The size of the ring, and the height of one or two nodes, which stand in a row. */
const [WIDTH, HEIGHT, ROW_HEIGHT] = [300, 200, 100];

/** Draws the nodes in a ring, with a line to each from the one whose view this is. */
export function nodesPicture(nodes) {
  const radius = nodes.length > 6 ? 14 : 21;
  const height = nodes.length > 2 ? HEIGHT : ROW_HEIGHT;
  const placed = nodes.map((node, index) => ({ ...node, ...position(index, nodes.length) }));
  const origin = placed.find((it) => ["leader", "asked"].includes(it.state));
  const link = (to) => svg(`line.link.${toneOf(to.state)}`, { x1: origin.x, y1: origin.y, x2: to.x, y2: to.y });
  const dot = ({ id, state, x, y }) =>
    svg(
      `g.dot.${toneOf(state)}`,
      { transform: `translate(${x} ${y})` },
      svg("circle", { r: radius }),
      svg("text.id", { dy: "0.35em" }, id),
      svg(
        "text.role",
        { y: y < height / 2 && nodes.length > 2 ? -radius - 8 : radius + 16 },
        state && stateName(state),
      ),
    );
  const label = nodes.map((it) => `Node ${withAddress(it.id)}: ${it.state}`).join(", ");
  return svg(
    "svg.ring",
    { viewBox: `0 0 ${WIDTH} ${height}`, role: "img", "aria-label": label },
    svg("g", origin && placed.filter((it) => it !== origin).map(link)),
    placed.map(dot),
  );
}

function position(index, total) {
  if (total <= 2) return { x: WIDTH / 2 + (index - (total - 1) / 2) * 140, y: ROW_HEIGHT / 2 - 8 };
  const angle = (2 * Math.PI * index) / total;
  // With an odd number there is no node at the bottom, so the ring is stretched to fill the height.
  const lowest = total % 2 ? Math.cos(Math.PI / total) : 1;
  return { x: WIDTH / 2 + 95 * Math.sin(angle), y: 48 + (104 * (1 - Math.cos(angle))) / (1 + lowest) };
}

/** Shows a replica. Unless `isCurrent`, its state is only the last known. `changes` may be false. */
export function replicaTile(replica, isCurrent, changes) {
  const { id, state, address, reason, role, location } = replica;
  const [node, behind] = [nodeOf(replica), lagOf(replica)];
  const lag = behind > 0 ? `${count(behind, "entry", "entries")} behind` : behind === 0 && "No lag";
  return h(
    `li.replica.${isCurrent ? toneOf(state) : "plain"}`,
    { "data-replica": id },
    h(
      "div.top",
      h("span.symbol", icon("database")),
      h("div.name", h("strong", engine(replica.engine)), h("span.muted", node ? `on node ${withAddress(node.id)}` : address)),
      changes && id !== null && button(`Weight of replica ${id}`, changes.weigh, { icon: "charts", kind: "bare" }),
      changes && !node && button(`Remove replica ${address}`, changes.remove, { icon: "remove", kind: "bare" }),
    ),
    h(
      "div.facts",
      isCurrent ? stateBadge(state) : badge(`Was ${state.replaceAll("_", " ")}`),
      h("span.muted", [!node && role && words(role), id !== null && `Replica ${id}`, lag].filter(Boolean).join(" · ")),
    ),
    location && h("div.facts", h("span.muted", location)),
    isCurrent && id !== null && reads(replica),
    replica.phase && repair(replica),
    reason && h("p.reason", node?.state === "missing" ? `Node ${withAddress(node.id)} is unreachable.` : sentence(reason)),
  );
}

function reads({ weight, reads, whole_reads }) {
  const parts = [
    count(reads, "read"),
    reads > whole_reads && `${number(reads - whole_reads)} not pushed down`,
    `Weight ${weight}`,
  ];
  return h("div.facts", h("span.muted", parts.filter(Boolean).join(" · ")));
}

function repair({ phase, rows_done, rows_total, seconds_left }) {
  const parts = [
    words(phase),
    rows_total > 0 && `${number(rows_done ?? 0)} of ${count(rows_total, "row")}`,
    seconds_left > 0 && `${duration(seconds_left)} left`,
  ];
  return h("div.repair", progress(rows_done, rows_total, "Repair"), h("span.muted", parts.filter(Boolean).join(" · ")));
}
