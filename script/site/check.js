// Fails for a dead link or anchor, a page that lacks a translation or a place in the navigation, and a diagram that
// Mermaid cannot parse. It reports all of them at once, before the slower build.

import { existsSync } from "node:fs";

import { Window } from "happy-dom";
import { createMarkdownRenderer } from "vitepress";

import { address, docs, languages, likeGitHub, navigation, pages, read, target } from "./manual.js";

const markdown = await createMarkdownRenderer(docs, { ...likeGitHub, highlight: (code) => code });

// Mermaid's parser cleans labels with the help of a browser's DOM, which must exist when Mermaid is loaded.
Object.assign(globalThis, { window: new Window() });
const { default: mermaid } = await import("mermaid");

/** @type {Map<string, ReturnType<typeof markdown.parse>>} */
const parsed = new Map();

/** @param {string} file */
function tokens(file) {
  const all = parsed.get(file) ?? markdown.parse(read(file), {}).flatMap((token) => [token, ...(token.children ?? [])]);
  parsed.set(file, all);
  return all;
}

/**
 * @param {string} file
 * @param {string} anchor
 */
function exists(file, anchor) {
  if (!existsSync(docs + file)) return false;
  if (!anchor || !file.endsWith(".md")) return true;
  return tokens(file).some((t) => t.attrGet("id") === anchor || (t.type.startsWith("html_") && t.content.includes(`<a id="${anchor}">`)));
}

/**
 * @param {string} page
 * @param {string} problem
 */
function report(page, problem) {
  console.error(`${page.startsWith("../") ? page.slice(3) : `docs/${page}`}: ${problem}`);
  process.exitCode = 1;
}

const listed = languages.flatMap(navigation).flatMap((group) => group.items.map((item) => item.link));
for (const page of pages) {
  if (!page.endsWith("README.md") && !listed.includes(address(page))) {
    report(page, "is not in the navigation: add it to a list or table of the README.md beside it");
  }
  for (const twin of languages.map((language) => language + page.replace(/.*\//, ""))) {
    if (!pages.includes(twin)) report(page, `the language switch needs docs/${twin}`);
  }
}

for (const page of [...pages, "../README.md", "../README.zh-CN.md"]) {
  for (const token of tokens(page)) {
    const href = token.attrGet("href") ?? token.attrGet("src");
    const to = href && target(page, href);
    if (to && !exists(to.file, to.anchor)) report(page, `dead link: ${decodeURI(href)}`);
    if (token.type === "fence" && token.info === "mermaid") {
      await mermaid.parse(token.content).catch((error) => report(page, `diagram at line ${Number(token.map?.[0]) + 1}: ${error}`));
    }
  }
}
