/** Formats numbers, times, names, stores and shell commands, and matches search words. */

/** Groups digits; `toLocaleString` would load locale data during the first draw. @param {number} value */
export const number = (value) => String(value).replace(/\B(?=(\d{3})+$)/g, ",");

/** @param {number} count @param {string} one */
export const plural = (count, one, many = `${one}s`) => `${number(count)} ${count === 1 ? one : many}`;

/** @param {number} bytes */
export function size(bytes) {
  if (bytes < 1000) return plural(bytes, "byte");
  const [unit, factor] = bytes < 999_500 ? ["kB", 1e3] : ["MB", 1e6];
  return `${Number((bytes / factor).toPrecision(3))} ${unit}`;
}

/** @param {number} milliseconds */
export function duration(milliseconds) {
  const seconds = Math.max(1, Math.round(milliseconds / 1000));
  if (seconds < 60) return plural(seconds, "second");
  if (seconds < 7200) return plural(Math.floor(seconds / 60), "minute");
  if (seconds < 172_800) return plural(Math.floor(seconds / 3600), "hour");
  return plural(Math.floor(seconds / 86_400), "day");
}

/** @param {string} time RFC 3339 */
export const ago = (time) => `${duration(Date.now() - Date.parse(time))} ago`;

/** Converts a typed duration into one for the API, which knows no days. Empty text stays. @param {string} typed */
export function apiDuration(typed) {
  const text = typed.toLowerCase().replace(/\s/g, "");
  if (!/^(0|(\d+(\.\d+)?(ms|[smhd]))*)$/.test(text))
    throw new Error(`Write "${typed}" with a unit, as in 90m, 12h or 7d.`);
  return text.replace(/([\d.]+)d/g, (_, days) => `${days * 24}h`);
}

/** Returns the local time of day, with the date unless it is today, and the year unless it is this one. @param {string | number} time */
export function clock(time) {
  const date = new Date(time);
  const day = date.toDateString();
  const today = new Date().toDateString();
  const shown = day.slice(4, day.slice(11) === today.slice(11) ? 10 : undefined);
  return (day === today ? "" : `${shown}, `) + date.toTimeString().slice(0, 5);
}

/**
 * Marks what would make two names look alike: spaces at an end or in a row, and characters that draw nothing. The two
 * joiners stay, since emoji and some scripts need them.
 * @param {string} name
 */
export const visibleName = (name) =>
  name
    .replace(/(?! |\u200c|\u200d)[\p{Cc}\p{Cf}\p{Z}␣]/gu, (char) => `\\u{${char.codePointAt(0)?.toString(16)}}`)
    .replace(/(?<=^| ) | (?=$| )/g, "␣");

/** Lists the first names and counts the others. `count` is the number of all, if `names` is cut. @param {string[]} names */
export function abridge(names, limit = 3, count = names.length) {
  return names.slice(0, limit).join(", ") + (count > limit ? ` and ${number(count - limit)} more` : "");
}

/**
 * Returns a test for lower-case texts that contain all words of a search, as the servers' search of keys does.
 * It compares in upper case, which has only one sigma.
 * @param {string} search
 */
export function matcher(search = "") {
  const words = search.toLowerCase().toUpperCase().split(/\s+/).filter(Boolean);
  return (/** @type {string} */ text) => words.every((word) => text.toUpperCase().includes(word));
}

/**
 * Splits a text so that the odd parts are its web addresses, without the punctuation of the sentence around them.
 * @param {string} text
 */
export const splitAtUrls = (text) =>
  text.split(/\b(https?:\/\/(?:[\w.,:;!?'/#@$%&*+=~[\]-]|\([\w.%-]*\)){0,2000}(?:[\w/#=-]|\([\w.%-]*\)))/i);

/** Returns `name=value` for each entry. @param {Record<string, string>} [meta] */
export const pairs = (meta = {}) => Object.entries(meta).map((pair) => pair.join("="));

/** Returns a file name without paths, control characters or a leading dot or dash. @param {string} name */
export const fileName = (name) =>
  name
    .replace(/[^\p{L}\p{N}._-]+/gu, "_")
    .slice(-100)
    .replace(/^[.-]+/, "") || "value";

/** Quotes a word for a shell. Control characters are escaped, since a terminal would act on them. @param {string} word */
export function shellQuote(word) {
  if (/^[\w@+:,./-]+$/.test(word)) return word;
  if (!/[\p{Cc}\p{Cf}]/u.test(word)) return `'${word.replace(/['\\]/g, "'\\$&'")}'`;
  const octal = (/** @type {string} */ char) =>
    Array.from(new TextEncoder().encode(char), (byte) => `\\${byte.toString(8).padStart(3, "0")}`).join("");
  return `$'${word.replace(/[\p{Cc}\p{Cf}'\\!]/gu, octal)}'`;
}
