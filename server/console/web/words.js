// The words of the pages, in the language of the browser or the one that somebody chose.

import { consequences } from "./words/consequences.js";
import { en } from "./words/en.js";
import { remedies, remedyFor } from "./words/hazards.js";
import { errorInChinese, inChinese } from "./words/reasons.js";
import { zh } from "./words/zh.js";

/** @typedef {keyof typeof en} Word */

const languages = { en, zh };
const stored = "qiao.language";

/** @returns {keyof typeof languages} */
function preferred() {
  const wanted = [remembered(stored), ...navigator.languages];
  for (const language of wanted) {
    if (language.startsWith("zh")) return "zh";
    if (language.startsWith("en")) return "en";
  }
  return "en";
}

let current = preferred();

export const language = () => current;

/** @param {string} chosen */
export function speak(chosen) {
  current = chosen === "zh" ? "zh" : "en";
  remember(stored, current);
  document.documentElement.lang = current === "zh" ? "zh-CN" : "en";
}

/**
 * The words for a key; {name} in them becomes values.name.
 * @param {Word} key
 * @param {Record<string, string | number>} [values]
 */
export function t(key, values = {}) {
  return languages[current][key].replace(/\{(\w+)\}/g, (all, name) => String(values[name] ?? all));
}

/**
 * The words for a value of the server, or the value itself when it has none.
 * @param {string} family
 * @param {string} value
 */
export function named(family, value) {
  const key = `${family}.${value}`;
  return key in en ? t(/** @type {Word} */ (key)) : value;
}

/**
 * What the server says of an action, in the language of the page.
 * @param {string} said
 */
export const consequence = (said) =>
  current === "zh" ? said.split(/(?<=\.)(?=\s)/).map((sentence) => consequences[sentence.trim()] ?? sentence).join("") : said;

/**
 * Why a transaction has not ended or was rolled back, with Qiao's own phrases in the language of the page.
 * @param {string} [reason]
 */
export const translated = (reason = "") => (current === "zh" ? inChinese(reason) : reason);

/**
 * An error of the server or its remedy in the language of the page, or undefined if only its English is known.
 * @param {string} said
 */
export const errorWords = (said) => (current === "zh" ? errorInChinese(said) : said);

/**
 * The signals and times that a saga waits for.
 * @param {string} list
 */
export const awaited = (list) =>
  current === "zh" ? list.replace(/(^|, )the (signal|time) /g, (_, comma, what) => `${comma && "、"}${what === "signal" ? "信号" : "时刻"} `) : list;

export const hazardKinds = Object.keys(remedies);

/**
 * What to do about hazards, in the language of the page.
 * @param {{ kind: string, remedy: string, client?: string }} found
 */
export function hazardRemedy(found) {
  // Without a client, the server's remedy has either both wordings or, on a timeline, only Go's.
  const client = found.client ?? (found.remedy.includes("(in Java") ? undefined : "go");
  return (current === "zh" && remedyFor(found.kind, client)) || found.remedy;
}

/**
 * What this browser remembers, if it may remember anything.
 * @param {string} name
 */
export function remembered(name) {
  try {
    return localStorage.getItem(name) ?? "";
  } catch {
    return "";
  }
}

/**
 * @param {string} name
 * @param {string} value
 */
export function remember(name, value) {
  try {
    localStorage.setItem(name, value);
  } catch {
    // The next visit asks again.
  }
}
