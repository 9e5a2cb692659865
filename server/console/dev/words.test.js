import assert from "node:assert/strict";
import { test } from "node:test";

import { consequences } from "../web/words/consequences.js";
import { en } from "../web/words/en.js";
import { inChinese, reasons } from "../web/words/reasons.js";
import { zh } from "../web/words/zh.js";

/** @param {string} words */
const places = (words) => [...words.matchAll(/\{\w+\}/g)].map(String).sort();

test("both languages have the same keys and the same places for values", () => {
  assert.deepEqual(Object.keys(zh).sort(), Object.keys(en).sort());
  for (const [key, words] of Object.entries(en)) {
    const chinese = zh[/** @type {keyof typeof en} */ (key)];
    assert.notEqual(chinese, "", key);
    assert.deepEqual(places(chinese), places(words), key);
  }
});

test("whatever the server says of an action is there in Chinese, and nothing else", () => {
  /** @type {string[]} */
  const said = JSON.parse(process.env.CONSEQUENCES ?? "[]");
  assert.deepEqual(Object.keys(consequences).sort(), said.sort());
});

test("each phrase of a reason is translated whole, and its values and a service's error stay", () => {
  /** @param {string} phrase */
  const filled = (phrase) => `${phrase.replace(/\{(\w+)\}/g, "$1:$$&")} connection refused`;
  for (const [english, chinese] of Object.entries(reasons)) {
    assert.deepEqual(places(chinese), places(english));
    assert.equal(inChinese(filled(english)), filled(chinese));
  }
});

test("the reason for changed rows keeps only their names and values", () => {
  const reason = "the rows were changed by others since the global transaction changed them, so it does not overwrite them: " +
    'table T, row K=1, column C: expected "A B", found 7\ntable T, row K=1: C before 1, after "A B", found 7\n' +
    "table T, row K=2: before no row, after a row, found no row";
  assert.doesNotMatch(inChinese(reason), /[a-z]/);
  assert.match(inChinese(reason), /T.*K=1.*C.*"A B".*7/);
});
