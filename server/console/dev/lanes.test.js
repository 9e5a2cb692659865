import assert from "node:assert/strict";
import { test } from "node:test";

import { lanesOf } from "../web/lanes.js";

/**
 * @param {string} branch
 * @param {number} millis
 * @returns {operator.Event}
 */
const started = (branch, millis) => ({ kind: "started", type: "SAGA", branch, at: new Date(millis).toISOString() });

/** @param {boolean} finished */
const bars = (finished) => lanesOf({ events: [started("1", 10), started("2", 30)] }, { began: 0, end: 50, finished }).flatMap((lane) => lane.bars);

test("the steps of a finished saga have ended, although the engine reports no success", () => {
  assert.deepEqual(bars(true).map((bar) => [bar.from, bar.to, bar.tone, Boolean(bar.open)]), [[10, 30, "done", false], [30, 50, "done", false]]);
});

test("the last step of a running saga has not ended", () => {
  assert.equal(bars(false).at(-1)?.open, true);
});
