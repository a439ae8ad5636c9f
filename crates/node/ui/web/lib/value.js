/** Converts the bytes of a value to editable text and back, without loss. */

export const VALUE_BYTES_MAX = 512 * 1024;
export const HEX_BYTES_MAX = 4096;

/** @param {string | null} base64 */
export const fromBase64 = (base64) => Uint8Array.from(atob(base64 ?? ""), (char) => char.charCodeAt(0));

/** @param {Uint8Array} bytes */
export const toBase64 = (bytes) => btoa(Array.from(bytes, (byte) => String.fromCharCode(byte)).join(""));

/**
 * Returns the text with `\n` as a text area has it, and the original line ending. Returns null for bytes that wouldn't
 * survive editing: invalid UTF-8, control characters, mixed line endings.
 * @param {Uint8Array} bytes
 */
export function decodeText(bytes) {
  try {
    const raw = new TextDecoder("utf-8", { fatal: true, ignoreBOM: true }).decode(bytes);
    const newline = raw.includes("\r\n") ? "\r\n" : "\n";
    const text = raw.replaceAll("\r\n", "\n");
    return /[^\P{Cc}\t\n]/u.test(text) || text.replaceAll("\n", newline) !== raw ? null : { text, newline };
  } catch {
    return null;
  }
}

/** @param {string} text */
export const encodeText = (text, newline = "\n") => new TextEncoder().encode(text.replaceAll("\n", newline));

/** Formats the first bytes like `hexdump -C`. @param {Uint8Array} bytes */
export function hexDump(bytes) {
  const lines = [];
  for (let at = 0; at < Math.min(bytes.length, HEX_BYTES_MAX); at += 16) {
    const row = [...bytes.subarray(at, at + 16)];
    const hex = row.map((byte) => byte.toString(16).padStart(2, "0")).join(" ");
    const ascii = row.map((byte) => (byte > 31 && byte < 127 ? String.fromCharCode(byte) : ".")).join("");
    lines.push(`${at.toString(16).padStart(4, "0")}  ${hex.padEnd(47)}  ${ascii}`);
  }
  return lines.join("\n");
}

/** @param {string} text */
function parseError(text) {
  try {
    JSON.parse(text);
    return "";
  } catch (error) {
    return `Invalid JSON: ${/** @type {Error} */ (error).message}`;
  }
}

/** Returns whether the key or the first line shows a text to be YAML. @param {string} key @param {string} text */
export const isYaml = (key, text) => /\.ya?ml$/i.test(key) || (!key.endsWith(".json") && /^---\n/.test(text));

/** Returns the syntax error of a text whose key, start or earlier version shows it to be JSON. @param {string} key @param {string} text */
export function jsonError(key, text, earlier = "") {
  const isJson =
    key.endsWith(".json") || /^\s*(\{\s*"|\[\s*[{"])/.test(text) || (/^\s*[{[]/.test(earlier) && !parseError(earlier));
  return isJson ? parseError(text) : "";
}
