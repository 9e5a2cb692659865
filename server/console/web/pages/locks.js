import * as api from "../api.js";
import { number } from "../format.js";
import { layout } from "../graph.js";
import { empty, field, filterForm, pager, section, since, status, table, text, transactionAddress, xid } from "../parts.js";
import { h } from "../view.js";
import { t } from "../words.js";

/** @typedef {{ waits: operator.Wait[], locks: operator.Page<operator.Lock> }} Seen */

/** @type {import("../main.js").Page<Seen>} */
export const locks = {
  title: "locks",
  async load(route) {
    const [waits, held] = await Promise.all([api.waits(), api.locks(route.query)]);
    return { waits: waits.items, locks: held };
  },
  show: ({ waits, locks: held }, { route, seen }) => [
    section(t("waits"), waits.length === 0 ? empty(t("noWaits")) : [picture(waits), waitTable(waits)]),
    seen.hotRows && section(t("hotRows"), h("p", { class: "quiet" }, t("hotRowsHint")), hotTable(seen.hotRows),
      seen.hotRows.some((r) => r.counters) && [h("p", null, t("counterHint")), h("p", null, t("counterCondition"))]),
    section(t("lockedRows"),
      filterForm(route, field(route, "table", t("table")), field(route, "key", t("key")), field(route, "resource", t("resource")), field(route, "xid", t("xid"))),
      held.items.length > 0 ? lockTable(held.items) : empty(Object.keys(route.query).length > 0 ? t("noLockedRowsFiltered") : t("noLockedRows")),
      pager(route, held.next)),
  ],
};

/** @param {operator.Wait[]} waits */
const waitTable = (waits) =>
  table(t("waits"), [
    { title: t("waiter"), cell: (w) => xid(w.xid) },
    { title: t("holder"), cell: (w) => xid(w.for) },
    { title: t("row"), cell: (w) => [h("code", null, text(`${w.table}:${w.key}`)), h("div", { class: "quiet" }, text(w.resource))] },
    { title: t("since"), class: "number", cell: (w) => since(w.since) },
  ], waits, (w) => `${w.xid} ${w.for} ${w.resource} ${w.table} ${w.key}`);

/** @param {operator.HotRow[]} rows */
const hotTable = (rows) =>
  table(t("hotRows"), [
    { title: t("row"), cell: (r) => [h("code", null, text(`${r.table}:${r.key}`)), h("div", { class: "quiet" }, text(r.resource))] },
    { title: t("rowConflicts"), class: "number", cell: (r) => number(r.conflicts) },
    { title: t("meanWait"), class: "number", cell: (r) => number(Math.round(r.waitedMillis / r.conflicts)) },
    { title: t("possibleCounter"), cell: (r) => r.counters && h("code", null, text(r.counters)) },
  ], rows, (r) => `${r.resource} ${r.table} ${r.key}`);

/** @param {operator.Lock[]} held */
const lockTable = (held) =>
  table(t("lockedRows"), [
    { title: t("table"), cell: (l) => [h("code", null, text(l.table)), h("div", { class: "quiet" }, text(l.resource))] },
    { title: t("key"), cell: (l) => h("code", null, text(l.key)) },
    { title: t("holder"), cell: (l) => xid(l.xid) },
    { title: t("status"), cell: (l) => status(l.status) },
    { title: t("waiting"), class: "number", cell: (l) => number(l.waiting) },
  ], held, (l) => `${l.resource} ${l.table} ${l.key}`);

const most = 60;
const box = { width: 190, height: 40, across: 260, down: 52 };

/** @param {operator.Wait[]} waits */
function picture(waits) {
  const { places, left } = layout(waits, most);
  const at = new Map(places.map((p) => [p.xid, { x: p.column * box.across + 2, y: p.row * box.down + 2 }]));
  const width = Math.max(...places.map((p) => p.column)) * box.across + box.width + 4;
  const height = Math.max(...places.map((p) => p.row)) * box.down + box.height + 4;
  const arrows = places.flatMap((p) =>
    p.waits.flatMap((w) => {
      const from = at.get(w.xid);
      const to = at.get(w.for);
      if (!from || !to) return [];
      const [x1, y1] = [from.x, from.y + box.height / 2];
      const [x2, y2] = [to.x + box.width + 7, to.y + box.height / 2];
      return [h("path", { key: `${w.xid} ${w.for} ${w.key}`, class: "arrow", "marker-end": "url(#head)", d: `M${x1} ${y1}C${x1 - 30} ${y1} ${x2 + 30} ${y2} ${x2} ${y2}` })];
    }));
  return [
    h("p", { class: "quiet" }, t("waitsHint")),
    h("div", { class: "graph", tabindex: 0, role: "group", "aria-label": t("waits") },
      h("svg", { width, height, viewBox: `0 0 ${width} ${height}` },
        h("defs", null, h("marker", { id: "head", viewBox: "0 0 8 8", refX: 1, refY: 4, markerWidth: 7, markerHeight: 7, orient: "auto" }, h("path", { d: "M0 0L8 4L0 8z" }))),
        arrows,
        places.map((p) => node(p, at.get(p.xid) ?? { x: 0, y: 0 })))),
    left > 0 && h("p", { class: "quiet" }, t("waitsCut", { n: number(places.length) })),
  ];
}

/**
 * @param {import("../graph.js").Place} place
 * @param {{ x: number, y: number }} at
 */
function node(place, { x, y }) {
  const [first] = place.waits;
  const row = first ? `${first.table}:${first.key}` : t("holder");
  return h("a", { key: place.xid, href: transactionAddress(place.xid), class: first ? "waiting" : "holder" },
    h("title", null, `${place.xid} ${row}`),
    h("rect", { x, y, width: box.width, height: box.height, rx: 6 }),
    h("text", { x: x + 10, y: y + 17 }, ending(place.xid, 24)),
    h("text", { x: x + 10, y: y + 32, class: "quiet" }, first ? beginning(row, 26) : row));
}

/**
 * @param {string} long
 * @param {number} most
 */
const ending = (long, most) => (long.length > most ? `…${long.slice(1 - most)}` : long);

/**
 * @param {string} long
 * @param {number} most
 */
const beginning = (long, most) => (long.length > most ? `${long.slice(0, most - 1)}…` : long);
