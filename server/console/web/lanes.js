// Lays the events of a transaction out as lanes, one for each branch or step. Times are milliseconds since 1970.

/**
 * A bar is open if its end is unknown, or has not come yet. It is inferred if its step has ended without a report.
 * @typedef {{ from: number, to: number, tone: string, open?: boolean, inferred?: boolean }} Bar
 */

/**
 * @typedef {object} Lane
 * @property {operator.Event} first describes the branch, step or revocation
 * @property {operator.Event} last
 * @property {operator.Event} [ending] ends its bars. A step's compensation comes later.
 * @property {Bar[]} bars
 * @property {operator.Event[]} points the events that end no bar
 * @property {boolean} offending
 */

/** @typedef {{ began: number, end: number, decided?: number, finished?: boolean }} Span */

/** @type {[RegExp, string][]} */
const tones = [
  [/failed/, "trouble"],
  [/unknown/, "waiting"],
  [/committed|succeeded/, "done"],
  [/rolled back|compensated/, "undone"],
  [/decided|operator|by hand/, "stopped"],
];

/** @param {string} kind that of an event */
export const toneOf = (kind) => tones.find(([pattern]) => pattern.test(kind))?.[1] ?? "open";

/** @param {operator.Event} e */
export const isRevocation = (e) => e.kind === "a handler failed after its reply began";

/** @param {operator.Event} e */
const begins = (e) => e.kind === "registered" || e.kind === "started";

/** @param {operator.Event} e */
const isRetried = (e) => e.kind === "commit failed" || e.kind === "rollback failed";

/** @param {operator.Event} e */
const endsStep = (e) => e.kind === "succeeded" || e.kind === "failed";

/** @param {operator.Event | undefined} e */
export const timeOf = (e) => (e?.at ? Date.parse(e.at) : undefined);

/**
 * @param {operator.Timeline} timeline
 * @param {Span} span
 * @returns {Lane[]}
 */
export function lanesOf({ events, hazards = [] }, span) {
  /** @type {Map<string, operator.Event[]>} */
  const groups = new Map();
  for (const [place, e] of events.entries()) {
    const id = isRevocation(e) ? `revocation ${place}` : e.type && e.branch;
    if (id) groups.set(id, [...(groups.get(id) ?? []), e]);
  }
  const starts = events.filter((e) => e.kind === "started");
  return [...groups.values()].flatMap((own) => {
    const first = own.find(begins) ?? own[0];
    if (!first) return [];
    const results = own.filter((e) => !begins(e));
    const bars =
      first.kind === "started" ? stepBars(first, results[0], timeOf(starts[starts.indexOf(first) + 1]) ?? span.end, span)
      : first.kind === "registered" ? branchBars(first, results.at(-1), span)
      : [];
    const ending = results.find((e) => (first.kind === "started" ? endsStep(e) : !isRetried(e)));
    const points = results.filter((e) => e.at && (e !== ending || bars.length === 0)).flatMap((e) => (e.until ? [e, { ...e, at: e.until }] : e));
    // Several deliveries of one call have the same name, so it counts only where a hazard names no branch.
    const offending = first.offending ?? hazards.some((found) => (found.branch ? found.branch === first.branch : found.call && found.call === first.call));
    return { first, last: results.at(-1) ?? first, ending, bars, points, offending };
  });
}

/**
 * A branch waits for the decision, and then for its phase two.
 * @param {operator.Event} registration
 * @param {operator.Event | undefined} last
 * @param {Span} span
 * @returns {Bar[]}
 */
function branchBars(registration, last, { decided, end }) {
  const from = timeOf(registration);
  if (from === undefined) return [];
  const ended = last && !isRetried(last) ? timeOf(last) : undefined;
  const outcome = { to: ended ?? end, tone: toneOf(last?.kind ?? ""), open: ended === undefined };
  return decided === undefined ? [{ from, ...outcome }] : [{ from, to: decided, tone: "open" }, { from: decided, ...outcome }];
}

/**
 * By default a saga's engine does not report a success, so such a step is drawn up to the next one.
 * @param {operator.Event} start
 * @param {operator.Event | undefined} result
 * @param {number} next
 * @param {Span} span
 * @returns {Bar[]}
 */
function stepBars(start, result, next, { finished }) {
  const from = timeOf(start);
  if (from === undefined) return [];
  const reported = result && endsStep(result) ? result : undefined;
  const ended = timeOf(reported);
  const to = ended ?? Math.min(next, timeOf(result) ?? next);
  if (finished && !reported) return [{ from, to, tone: "done", inferred: true }];
  return [{ from, to, tone: toneOf(reported?.kind ?? ""), open: ended === undefined && !finished, inferred: ended === undefined }];
}

/**
 * Up to five round offsets from 0 to a length, in milliseconds.
 * @param {number} length
 */
export function ticks(length) {
  const [second, minute, hour, day] = [1000, 60_000, 3_600_000, 86_400_000];
  const steps = [
    1, 2, 5, 10, 20, 50, 100, 200, 500, ...[1, 2, 5, 10, 30].flatMap((n) => [n * second, n * minute]), ...[1, 2, 6, 12].map((n) => n * hour),
  ].sort((a, b) => a - b);
  const step = steps.find((size) => length / size < 5) ?? Math.ceil(length / day / 4) * day;
  return Array.from({ length: Math.floor(length / step) + 1 }, (_, i) => i * step);
}
