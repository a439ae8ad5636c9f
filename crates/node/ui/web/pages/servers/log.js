/** The live log of the agent. */

import { codeBlock, field, searchBox } from "../../components/controls.js";
import { send } from "../../lib/api.js";
import { h, redraw } from "../../lib/dom.js";
import { matcher } from "../../lib/format.js";
import { mayBlock, POLL_MS } from "../../lib/live.js";

const LINES_MAX = 1000;
const STREAM_MS = 3_600_000;
const DRAW_INTERVAL_MS = 100;

/** @param {import("../../lib/page.js").Page} page */
export function openLog(page) {
  const form = { level: "info" };
  /** @type {{ id: number, text: string }[]} */
  let lines = [];
  let nextId = 0;
  const loop = page.repeat(async (signal, isFresh) => {
    // A short first round fetches the recent lines even while updates are paused, and clears an earlier error.
    const isBrief = isFresh || !mayBlock();
    const { body } = await send("agent/monitor", { query: { loglevel: form.level }, signal, timeout: STREAM_MS });
    let isFirst = true;
    if (isFresh) lines = [];
    for await (const texts of readLines(/** @type {ReadableStream} */ (body), isBrief ? 500 : STREAM_MS)) {
      // The agent begins every stream with its recent lines.
      lines = [...(isFirst ? [] : lines), ...texts.map((text) => ({ id: nextId++, text }))].slice(-LINES_MAX);
      isFirst = false;
      redraw();
    }
    return mayBlock() ? DRAW_INTERVAL_MS : POLL_MS;
  });
  return () => {
    const matches = matcher(page.route.query.filter);
    const shown = lines.filter(({ text }) => matches(text.toLowerCase()));
    return [
      h(
        "div",
        "toolbar",
        searchBox(page, "Search the log"),
        field("Level", form, "level", {
          options: ["trace", "debug", "info", "warn", "err"],
          oninput: () => loop.refresh(),
        }),
      ),
      codeBlock(
        h(
          "code",
          null,
          shown.length
            ? shown.map(({ id, text }) =>
                h("span", { key: id, "data-level": /\[(\w+)\]/.exec(text)?.[1] }, `${text}\n`),
              )
            : "No log lines",
        ),
        "log",
      ),
    ];
  };
}

/** Yields batches of lines until the stream ends or breaks, or the time is up. @param {ReadableStream} body @param {number} time */
async function* readLines(body, time) {
  const reader = body.getReader();
  const decoder = new TextDecoder();
  const timer = setTimeout(() => reader.cancel().catch(() => null), time);
  const next = () =>
    reader.read().then(
      ({ value }) => value,
      () => null,
    );
  let partial = "";
  for (let chunk = await next(); chunk; chunk = await next()) {
    const texts = (partial + decoder.decode(chunk, { stream: true })).split("\n");
    partial = texts.pop() ?? "";
    yield texts;
    await new Promise((resolve) => setTimeout(resolve, DRAW_INTERVAL_MS));
  }
  clearTimeout(timer);
}
