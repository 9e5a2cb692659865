// A transaction as a chart: a bar for each branch or step on a time axis. The policy of the pages allows no styles in
// attributes, so the bars are SVG with lengths in per cent.

import { now } from "./api.js";
import { lapse } from "./format.js";
import { isRevocation, lanesOf, ticks, timeOf, toneOf } from "./lanes.js";
import { section, status, text } from "./parts.js";
import { accessTag, happened, nameOfBranch } from "./timeline.js";
import { h } from "./view.js";
import { named, t } from "./words.js";

/** @typedef {import("./lanes.js").Lane} Lane */
/** @typedef {import("./lanes.js").Span} Span */
/** @typedef {import("./view.js").Child} Child */

/** The bars leave this many per cent free on each side, for what is drawn at their ends. */
const margin = 1.5;
/** The shortest bar in per cent. Many events are within one millisecond. */
const shortest = 1;

/**
 * @param {operator.Details | operator.Finished} d
 * @param {operator.Timeline | undefined} timeline
 */
export function waterfall(d, timeline) {
  if (!d.began || !timeline) return null;
  const began = Date.parse(d.began);
  const times = timeline.events.map((e) => timeOf(e) ?? began);
  const decision = timeline.events.find((e) => e.kind.endsWith(" decided"));
  /** @type {Span} */
  const span = { began, end: Math.max(began + 1, d.ended ? Date.parse(d.ended) : now(), ...times), decided: timeOf(decision), finished: Boolean(d.ended) };
  const lanes = lanesOf(timeline, span);
  const calls = unplacedCalls(timeline, lanes);
  if (lanes.length + calls.length === 0) return null;
  const parts = "parts" in d ? d.parts : [];
  return section(t("chart"),
    h("div", { class: "waterfall" },
      h("div", { class: "lane axis", "aria-hidden": "true" }, h("div", { class: "quiet" }, t("chart.sinceBegin")), axis(span)),
      h("ol", null,
        lanes.map((lane) => row(lane.offending, label(lane, parts.find((b) => b.id === lane.first.branch)), track(lane, span))),
        calls.map((call) => row(true, h("p", null, h("b", null, text(call))), h("p", { class: "quiet" }, t("chart.noBranch"))))),
      legend(lanes, decision)),
    lanes.some((lane) => lane.first.type === "AT") && h("p", { class: "quiet small" }, t("chart.plainReads")),
    !d.ended && timeline.incomplete && h("p", { class: "quiet" }, t("timeline.incomplete")), // else the table of events says so
    !d.ended && timeline.omitted && h("p", { class: "quiet" }, t("timeline.omitted", { n: timeline.omitted })));
}

/**
 * The calls that hazards blame, and of which no lane is known.
 * @param {operator.Timeline} timeline
 * @param {Lane[]} lanes
 */
function unplacedCalls({ hazards = [] }, lanes) {
  const calls = hazards.flatMap(({ call }) => (call && !lanes.some((lane) => lane.offending && lane.first.call === call) ? [call] : []));
  return [...new Set(calls)];
}

/**
 * @param {boolean} offending
 * @param {Child} description
 * @param {Child} picture
 */
const row = (offending, description, picture) =>
  h("li", { class: offending ? "lane offending" : "lane" },
    h("div", null, offending && h("p", null, h("b", { class: "flag" }, t("chart.offending"))), description), picture);

/**
 * @param {Lane} lane
 * @param {operator.Branch | undefined} present the branch, if the transaction still has it
 */
function label({ first, last, ending, bars }, present) {
  const took = bars.length > 0 && !bars.some((bar) => bar.open || bar.inferred) && lapse((bars.at(-1)?.to ?? 0) - (bars[0]?.from ?? 0));
  return [
    isRevocation(first)
      ? h("p", { class: "line" }, happened(first), " ", text(first.service))
      : h("p", { class: "line" }, h("b", null, text(nameOfBranch(first))), " ", accessTag(first), h("span", { class: "tag" }, first.type), " ", text(first.service), " ",
          took && h("span", { class: "quiet" }, took), " ", ending && ending !== last && happened(ending), " ",
          present && last === first ? status(present.status, "branch")
          : last === first && bars[0]?.tone === "done" ? h("span", { class: "status done" }, t("chart.noFailure"))
          : happened(last)),
    h("p", { class: "line quiet small" },
      first.call && h("span", null, `${t("hazards.call")} `, h("code", null, text(first.call))), " ",
      first.branch && h("span", null, `${t("branch")} `, h("code", null, first.branch))),
  ];
}

/**
 * @param {Span} span
 * @param {number} time
 */
const place = ({ began, end }, time) => margin + (100 - 2 * margin) * Math.min(1, Math.max(0, (time - began) / (end - began)));

/** @param {number} n */
const percent = (n) => `${n.toFixed(2)}%`;

/** @param {Span} span */
const axis = (span) =>
  h("svg", null, ticks(span.end - span.began).map((offset) => {
    const x = place(span, span.began + offset);
    return h("text", { x: percent(x), y: 14, "text-anchor": x < 5 ? "start" : x > 93 ? "end" : "middle" }, offset ? lapse(offset) : 0);
  }));

/**
 * @param {Span} span
 * @param {number} time
 * @param {string} kind
 */
function rule(span, time, kind) {
  const x = percent(place(span, time));
  return h("line", { class: kind, x1: x, x2: x, y1: 0, y2: "100%" });
}

/**
 * The table of events has the same facts for those who do not see this.
 * @param {Lane} lane
 * @param {Span} span
 */
function track({ first, bars, points }, span) {
  const reads = first.access === "read";
  const height = reads ? 6 : 14;
  return h("svg", { "aria-hidden": "true" },
    ticks(span.end - span.began).map((offset) => rule(span, span.began + offset, "grid")),
    h("svg", { y: "50%" },
      bars.map(({ from, to, tone, open }) =>
        h("rect", {
          class: `bar ${tone}${open ? " unfinished" : ""}${reads ? " read" : ""}`, y: -height / 2, height, rx: 2,
          x: percent(place(span, from)), width: percent(Math.max(shortest, place(span, to) - place(span, from))),
        }, h("title", null, `${lapse(from - span.began)} – ${open ? "…" : lapse(to - span.began)}`))),
      points.map((e) =>
        h("circle", { class: `point ${toneOf(e.kind)}`, cx: percent(place(span, timeOf(e) ?? 0)), cy: 0, r: 5 }, h("title", null, named("happened", e.kind))))),
    span.decided !== undefined && rule(span, span.decided, "decision"));
}

/**
 * Explains what the chart has.
 * @param {Lane[]} lanes
 * @param {operator.Event | undefined} decision
 */
function legend(lanes, decision) {
  const bars = lanes.flatMap((lane) => lane.bars);
  const points = new Set(lanes.flatMap((lane) => lane.points.map((e) => e.kind)));
  /** @param {string} kind */
  const bar = (kind) => h("rect", { class: `bar ${kind}`, x: 1, y: 2, width: 16, height: 10, rx: 2 });
  /**
   * @param {Child} sample
   * @param {string} meaning
   */
  const entry = (sample, meaning) => h("li", null, h("svg", { "aria-hidden": "true" }, sample), meaning);
  return h("ul", { class: "key quiet small" },
    bars.some((b) => b.tone === "open" && !b.open) && entry(bar("open"), t("chart.undecided")),
    decision && entry(h("line", { class: "decision", x1: 9, x2: 9, y1: 0, y2: 14 }), named("happened", decision.kind)),
    decision && bars.some((b) => b.tone !== "open" && !b.open) && entry(bar(decision.kind.startsWith("commit") ? "done" : "undone"), t("chart.phaseTwo")),
    lanes.some((lane) => lane.first.access === "read") &&
      entry(h("rect", { class: "bar read", x: 1, y: 4, width: 16, height: 6, rx: 2 }), t("chart.read")),
    bars.some((b) => b.inferred && b.tone === "done") && entry(bar("done"), t("chart.untilNext")),
    bars.some((b) => b.open) && entry(bar("open unfinished"), t("chart.unfinished")),
    [...points].map((kind) => entry(h("circle", { class: `point ${toneOf(kind)}`, cx: 9, cy: 7, r: 5 }), named("happened", kind))));
}
