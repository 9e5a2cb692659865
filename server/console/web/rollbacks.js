// The overview's answer to "what has been failing?": the rollbacks of the last hour, by cause.

import { rolledBack, total } from "./chart.js";
import { localTime, moment, number } from "./format.js";
import { gapNotice } from "./pages/history.js";
import { excerpt, failure, nameOf, section, table, transactionAddress, when } from "./parts.js";
import { h } from "./view.js";
import { t, translated } from "./words.js";

/** Some rollbacks are normal. They need attention from this count and this share of the decisions in these minutes. */
const threshold = { count: 10, share: 0.1, minutes: 15 };

/**
 * A notice if many transactions have been rolled back lately. It does not need the history.
 * @param {operator.Activity} activity
 */
export function manyRollbacks({ intervals, now }) {
  const recent = intervals.filter((i) => Date.parse(now) - Date.parse(i.start) <= threshold.minutes * 60_000);
  const failed = total(recent, rolledBack);
  const all = failed + total(recent, (i) => i.committed);
  // A server counts only from its start, although its history goes back further.
  const minutes = Math.min(threshold.minutes, Math.max(1, Math.ceil((Date.parse(now) - Date.parse(intervals[0]?.start ?? now)) / 60_000)));
  const sentence = minutes < threshold.minutes ? "rollbacks.manySinceStart" : "rollbacks.many";
  return failed >= Math.max(threshold.count, threshold.share * all) &&
    h("li", { key: "rollbacks", class: "notice waiting" }, t(sentence, { n: number(failed), all: number(all), minutes }));
}

/** @param {operator.Rollbacks | Error} summary */
export const rollbacksByCause = (summary) => section(t("rollbacks"), summary instanceof Error ? failure(summary) : causeTable(summary));

/** @param {operator.Rollbacks} summary */
function causeTable({ since, total, causes, partial, coverage: { failedSince, gaps } }) {
  if (!failedSince) return h("p", { class: "quiet" }, t("rollbacks.off"));
  /** @param {Record<string, string>} filter */
  const inHistory = (filter) => `#/history?${new URLSearchParams({ ...filter, since: localTime(since) })}`;
  const others = total - causes.reduce((sum, c) => sum + c.count, 0);
  const notes = [
    total > 0 ? t("rollbacks.grouping") : !partial && t("rollbacks.none"),
    others > 0 && t("rollbacks.others", { n: number(others) }),
    Date.parse(failedSince) > Date.parse(since) && t("rollbacks.since", { time: moment(failedSince) }),
  ];
  return [
    gapNotice(gaps),
    partial && h("p", { key: "partial", class: "notice waiting" }, t("rollbacks.partial")),
    total > 0 && table(t("rollbacks"), [
      { title: t("rollbacks.count"), class: "number", cell: (c) => h("b", null, partial && "≥ ", number(c.count)) },
      { title: t("rollbackCause"), class: "half", cell: message },
      { title: t("rollbacks.names"), class: "clipped sixth", cell: (c) => [c.names.map((name, i) => [i > 0 && ", ", nameOf({ name })]), c.moreNames && ", …"] },
      { title: t("rollbacks.latest"), class: "number", cell: (c) => h("a", { href: transactionAddress(c.xid) }, when(c.ended)) },
      { title: t("history"), class: "number", cell: (c) => h("a", { href: inHistory({ causeId: c.id }) }, t("showThem")) },
    ], causes, (c) => c.id),
    h("p", { key: "notes", class: "quiet" }, notes.filter(Boolean).join(" "), " ",
      (total > 0 || partial) && h("a", { href: inHistory({ failed: "true" }) }, t("rollbacks.all"))),
  ];
}

/** @param {operator.RollbackCause} c */
const message = (c) =>
  c.message ? excerpt(translated(c.message.replace(`${c.xid} is rolled back: `, ""))) : h("span", { class: "quiet" }, t("history.noCause"));
