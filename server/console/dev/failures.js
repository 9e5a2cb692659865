// What an operator sees who opens the console after many orders have failed: failures_test.go runs it.

import assert from "node:assert/strict";
import { test } from "node:test";

import { measure, open, show } from "./real.js";

test("the overview lists earlier rollbacks by cause, and leads to them in the history", async (t) => {
  const page = await open(t, "en-GB");
  await show(page, "#/");
  await page.getByText("301 of 400 transactions were rolled back").waitFor();
  await page.getByText(/Rolled back: .* \(301 in total\)/).waitFor();
  const rows = page.getByRole("table", { name: "Rollbacks in the last hour" }).locator("tbody tr");
  await rows.last().getByText("2", { exact: true }).waitFor();
  assert.deepEqual(await rows.locator("b").allInnerTexts(), ["150", "100", "49", "2"]);
  await measure(page, "failures-overview-en");

  await rows.filter({ hasText: "<h1>Bad Gateway</h1>" }).getByRole("link", { name: "Show them" }).click();
  await page.getByText("order-6", { exact: true }).waitFor();
  assert.equal(await page.locator("tbody tr").count(), 49);
  await measure(page, "failures-history-en");
  await page.getByRole("checkbox", { name: "Only the selected cause" }).uncheck();
  await page.getByRole("button", { name: "Search" }).click();
  await page.getByText("order-397").waitFor();

  await page.getByRole("button", { name: "中文" }).click();
  await show(page, "#/");
  await page.getByText("400 个事务中有 301 个被回滚").waitFor();
  await measure(page, "failures-overview-zh");
});

test("the chart tells reads from writes by word and by shape", async (t) => {
  const page = await open(t, "en-GB");
  for (const [reads, expected] of Object.entries({ locked: ["Read", "Read", "Write"], checked: ["Read", "Write"] })) {
    await show(page, `#/transactions/${encodeURIComponent(process.env[reads.toUpperCase()] ?? "")}`);
    const lanes = page.locator("li.lane");
    assert.deepEqual(await lanes.getByText(/^(Read|Write)$/).allInnerTexts(), expected);
    const [read, write] = await Promise.all([lanes.first(), lanes.last()].map((lane) => lane.locator("rect").first().boundingBox()));
    assert.ok(Number(read?.height) < Number(write?.height));
    await measure(page, `failures-${reads}-en`);
  }
});
