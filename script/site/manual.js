// Where the manual's pages are, and how its Markdown maps to the site. Paths are relative to docs/.

import { readdirSync, readFileSync } from "node:fs";
import path from "node:path";
import { fileURLToPath } from "node:url";

import { slug } from "github-slugger";

export const repository = "https://github.com/qiao-tx/qiao";
export const docs = fileURLToPath(new URL("../../docs/", import.meta.url));

/** The directories of the languages. */
export const languages = ["", "zh/"];

/** Files that are not part of the manual: the translation of samples/README.md. */
export const excluded = ["zh/samples.md"];

export const pages = languages
  .flatMap((language) => readdirSync(docs + language).map((name) => language + name))
  .filter((name) => name.endsWith(".md") && !excluded.includes(name));

/**
 * Makes VitePress read a page as GitHub does: with the same anchors, and without a syntax for attributes in braces.
 * @type {import("vitepress").MarkdownOptions}
 */
export const likeGitHub = { anchor: { slugify: slug }, attrs: { disable: true } };

/** @param {string} file */
export function read(file) {
  return readFileSync(docs + file, "utf8");
}

/**
 * Finds where a link on a page leads. A web or mail address has no target in the repository.
 * @param {string} page
 * @param {string} href
 * @returns {{file: string, anchor: string} | undefined}
 */
export function target(page, href) {
  if (/^(https?|mailto):/.test(href)) return undefined;
  const [file = "", anchor = ""] = href.split("#").map(decodeURIComponent);
  return { file: file ? path.posix.join(path.posix.dirname(page), file) : page, anchor };
}

/**
 * Returns the address of a file: on the site if it is a page, and otherwise in the repository.
 * @param {string} file
 */
export function address(file) {
  if (pages.includes(file)) return `/${file.replace(/README\.md$/, "")}`;
  return `${repository}/blob/main/${path.posix.join("docs", file)}`;
}

/**
 * Derives the navigation from a language's README.md. Each ## heading is a group. Its entries are the links in the
 * items of a list, or in the first column of a table.
 * @param {string} language
 * @returns {{text: string, items: {text: string, link: string}[]}[]}
 */
export function navigation(language) {
  const index = `${language}README.md`;
  return read(index).split(/^## /m).slice(1).map((section) => {
    const entries = section.match(/^(\d+\. .*|[-*] .*|\|[^|\n]*)/gm) ?? [];
    const items = [...entries.join("\n").matchAll(/\[(.+?)\]\((.+?)\)/g)].map(([, text = "", href = ""]) => {
      const file = target(index, href)?.file;
      return { text: text.charAt(0).toUpperCase() + text.slice(1), link: file ? address(file) : href };
    });
    return { text: section.slice(0, section.indexOf("\n")), items };
  });
}
