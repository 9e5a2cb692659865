// Takes the README's picture of the console: screenshot_test.go runs it.

import { test } from "node:test";

import { open, show } from "./real.js";

test("the list of transactions", async (t) => {
  const page = await open(t, "en-GB");
  await page.setViewportSize({ width: 1280, height: 400 }); // the picture is as high as the page
  await show(page, "#/transactions");
  await page.getByRole("navigation").getByRole("link", { name: "History" }).waitFor();
  await page.getByRole("table", { name: "Transactions" }).getByText("503 Service Unavailable").waitFor();
  await page.screenshot({ path: process.env.SCREENSHOT, fullPage: true });
});
