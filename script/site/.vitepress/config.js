import { fileURLToPath } from "node:url";

import { defineConfig } from "vitepress";

import { address, docs, excluded, likeGitHub, navigation, repository, target } from "../manual.js";

/**
 * Adds what the pages need beyond VitePress's own Markdown.
 * @param {import("vitepress").MarkdownRenderer} md
 */
function extend(md) {
  md.core.ruler.push("manual", (state) => {
    const page = String(state.env.relativePath);
    for (const token of state.tokens.flatMap((block) => block.children ?? [])) {
      if (token.type === "code_inline") token.attrSet("v-pre", ""); // or Vue would evaluate {{…}}
      const href = token.attrGet("href");
      const to = href && !href.startsWith("#") && target(page, href);
      if (to) token.attrSet("href", address(to.file) + (to.anchor && `#${to.anchor}`));
    }
  });

  // For the layout of tables in style.css, each cell gets its column's title, and a class if it holds a sentence.
  md.core.ruler.push("cells", ({ tokens }) => {
    /** @type {string[]} */
    let titles = [];
    let column = 0;
    for (const [i, token] of tokens.entries()) {
      const text = tokens[i + 1]?.children?.map((child) => child.content).join("") ?? "";
      if (token.type === "table_open") titles = [];
      if (token.type === "tr_open") column = 0;
      if (token.type === "th_open") titles.push(text);
      if (token.type !== "td_open") continue;
      const title = titles[column++];
      if (title) token.attrSet("data-column", title);
      if (text.replace(/\p{sc=Han}/gu, "xx").length > 30) token.attrSet("class", "long"); // Chinese characters are twice as wide
    }
  });

  const fence = md.renderer.rules.fence;
  md.renderer.rules.fence = (tokens, i, ...rest) =>
    tokens[i]?.info === "mermaid" ? `<Diagram source="${encodeURIComponent(tokens[i].content)}" />` : (fence?.(tokens, i, ...rest) ?? "");

  // Highlighting is slow, and each block comes four times: in both languages, for the page and for the search.
  const highlight = md.options.highlight;
  /** @type {Map<string, string>} */
  const highlighted = new Map();
  md.options.highlight = (...block) => {
    const key = block.join("\n");
    const html = highlighted.get(key) ?? highlight?.(...block) ?? "";
    highlighted.set(key, html);
    return html;
  };
}

/**
 * Splits a text or a query into search terms. Chinese has no spaces, so each pair of adjacent characters is a term.
 * VitePress sends the source of this function to the browser, so it must not use anything outside of itself.
 * @param {string} text
 */
function tokenize(text) {
  const runs = text.match(/\p{sc=Han}+|(?:(?!\p{sc=Han})[\p{L}\p{N}])+/gu) ?? [];
  return runs.flatMap((run) => (/^\p{sc=Han}{3}/u.test(run) ? [...run.matchAll(/(?=(..))/gu)].map((pair) => pair[1] ?? "") : run));
}

/** @type {import("vitepress").DefaultTheme.Config} */
const chinese = {
  sidebar: navigation("zh/"),
  outline: { level: [2, 3], label: "本页内容" },
  editLink: { pattern: `${repository}/edit/main/docs/:path`, text: "在 GitHub 上编辑此页" },
  docFooter: { prev: "上一页", next: "下一页" },
  sidebarMenuLabel: "目录",
  returnToTopLabel: "回到顶部",
  langMenuLabel: "切换语言",
  skipToContentLabel: "跳到正文",
  darkModeSwitchLabel: "外观",
  darkModeSwitchTitle: "切换到深色模式",
  lightModeSwitchTitle: "切换到浅色模式",
};

const chineseSearch = {
  button: { buttonText: "搜索", buttonAriaLabel: "搜索" },
  modal: {
    displayDetails: "显示摘要",
    resetButtonTitle: "清除",
    backButtonTitle: "关闭搜索",
    noResultsText: "没有找到",
    footer: { selectText: "打开", navigateText: "切换", closeText: "关闭" },
  },
};

export default defineConfig({
  title: "Qiao",
  description: "Distributed transactions for Go and Java",
  head: [["link", { rel: "icon", href: "data:," }]],
  srcDir: docs,
  srcExclude: excluded,
  outDir: "../../bin/site",
  cacheDir: "../../.cache/site/vite",
  rewrites: { "README.md": "index.md", "zh/README.md": "zh/index.md" },
  ignoreDeadLinks: "localhostLinks", // such as the console's address
  metaChunk: true,
  markdown: { ...likeGitHub, config: extend },
  locales: {
    root: { label: "English", lang: "en" },
    zh: { label: "简体中文", lang: "zh-CN", description: "面向 Go 和 Java 的分布式事务", themeConfig: chinese },
  },
  themeConfig: {
    sidebar: navigation(""),
    outline: { level: [2, 3] },
    editLink: { pattern: `${repository}/edit/main/docs/:path`, text: "Edit this page on GitHub" },
    socialLinks: [{ icon: "github", link: repository }],
    search: {
      provider: "local",
      options: {
        detailedView: true,
        miniSearch: { options: { tokenize }, searchOptions: { combineWith: "AND", fuzzy: 0.1 } },
        locales: { zh: { translations: chineseSearch } },
      },
    },
  },
  vite: {
    plugins: [{
      name: "vue-for-pages", // the compiled pages import Vue, but docs/ has no node_modules above it
      resolveId(id) {
        return /^vue($|\/)/.test(id) ? this.resolve(id, fileURLToPath(import.meta.url)) : null;
      },
    }],
    build: { chunkSizeWarningLimit: 4000 }, // the search indexes, which load on demand
  },
});
