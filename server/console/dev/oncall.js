// What a person on call does with the console on a real server: oncall_test.go runs it.

import assert from "node:assert/strict";
import { test } from "node:test";

import { chromium } from "playwright-core";

/** @type {Record<"dirty" | "away" | "hung" | "halted", string>} */
const hanging = JSON.parse(process.env.HANGING ?? "{}");

/** @param {string} what */
const byHand = async (what) => assert.ok((await fetch(`${process.env.OUTSIDE}/${what}`, { method: "POST" })).ok);

test("what hangs is found and ended", async (t) => {
  const timeout = 120_000; // long enough for a busy machine
  const browser = await chromium.launch({
    timeout,
    executablePath: process.env.CHROMIUM ?? "chromium", chromiumSandbox: process.getuid?.() !== 0, args: ["--disable-gpu"],
  });
  t.after(() => browser.close());
  const page = await browser.newPage({ locale: "en-GB" });
  page.setDefaultTimeout(timeout);

  /**
   * @param {string} xid
   * @param {string} action
   * @param {string} [result]
   */
  const act = async (xid, action, result) => {
    await page.getByRole("link", { name: xid }).first().click();
    await page.getByRole("button", { name: action }).click();
    const dialog = page.getByRole("dialog");
    if (result) {
      await dialog.getByText("order-17").waitFor();
      await dialog.getByLabel("Result of the step").fill(result);
    }
    await dialog.getByLabel("Reason").fill("on call");
    await dialog.getByRole("button", { name: action }).click();
    await dialog.getByText("The transaction is now").waitFor();
    await dialog.getByRole("button", { name: "Close" }).click();
  };

  const ended = () => page.getByText(/^This transaction (has ended|is not open)/).first().waitFor();

  await page.goto(process.env.CONSOLE ?? "");
  await page.getByRole("link", { name: "Show them" }).click(); // what waits for an operator
  await page.getByText("expected 99, found 7").waitFor();
  await byHand("correct");
  await act(hanging.dirty, "Try again now");
  await ended();

  await page.getByRole("link", { name: "Transactions", exact: true }).click();
  await act(hanging.hung, "Roll back");
  await ended();

  await page.getByRole("link", { name: "Transactions", exact: true }).click();
  await act(hanging.away, "Roll back");
  await page.getByText("Start the services that are not connected").waitFor();
  await byHand("start");
  await ended();

  await page.getByRole("link", { name: "Transactions", exact: true }).click();
  await act(hanging.halted, "Stop retrying");
  await page.getByRole("link", { name: /^Transactions/ }).first().click(); // it counts what waits
  await act(hanging.halted, "Mark as resolved", '"ch_1"');
  await ended();

  await page.getByRole("link", { name: "Qiao" }).first().click();
  await page.getByText("No transaction needs an operator").waitFor();
});
