/** Measures the console for `cargo xtask bench console`, and prints the results as JSON. */

import { readdirSync, readFileSync } from "node:fs";
import { setTimeout } from "node:timers/promises";
import { Agent, killAll } from "./support/agent.js";
import { DESKTOP, launchBrowser } from "./support/browser.js";
import { numberedService, register, seedServices } from "./support/seed.js";

const SAMPLES = 5;
const IDLE_MS = 15_000;
const browser = await launchBrowser();
const agent = await Agent.start();
const SERVICES_URL = `${agent.url}/ui/dc1/services`;

/** @param {number[]} values */
const median = (values) => values.sort((a, b) => a - b)[values.length >> 1];

/** Runs in the page: waits for the frame that shows a text, marks it in the trace, and returns the time. @param {string} text @returns {Promise<number>} */
const whenShown = (text) =>
  new Promise((resolve) => {
    const observer = new MutationObserver(() => {
      if (!document.querySelector("tbody")?.textContent.includes(text)) return;
      observer.disconnect();
      requestAnimationFrame(() =>
        window.setTimeout(() => {
          console.timeStamp("shown");
          console.log("shown");
          resolve(Date.now());
        }),
      );
    });
    observer.observe(document, { subtree: true, childList: true, characterData: true });
  });

/** Loads the services with an empty cache. Returns the main thread's CPU time from the arrival of the document. */
async function traceLoad() {
  const page = await browser.newPage({ viewport: DESKTOP });
  await page.addInitScript(whenShown, "service-");
  await browser.startTracing(page, { categories: ["devtools.timeline", "loading"] });
  await Promise.all([page.waitForEvent("console", (line) => line.text() === "shown"), page.goto(SERVICES_URL)]);
  await setTimeout(200);
  /** @type {{ name: string, pid: number, tid: number, ts: number, tts?: number }[]} */
  const all = JSON.parse(String(await browser.stopTracing())).traceEvents;
  await page.close();
  const shown = all.find(({ name }) => name === "TimeStamp");
  const events = all.filter(({ pid, tid }) => pid === shown?.pid && tid === shown.tid).sort((a, b) => a.ts - b.ts);
  // Not every event has a thread time; the next one that does is an upper bound.
  const cpuAt = (/** @type {string} */ name) => {
    const time = Number(events.findLast((event) => event.name === name)?.ts);
    return Number(events.find(({ ts, tts }) => ts >= time && tts)?.tts) / 1000;
  };
  return {
    paint: cpuAt("firstContentfulPaint") - cpuAt("CommitLoad"),
    content: cpuAt("TimeStamp") - cpuAt("CommitLoad"),
  };
}

async function measureLoad() {
  const loads = [];
  while (loads.length < SAMPLES) loads.push(await traceLoad());
  return { paint: median(loads.map((load) => load.paint)), content: median(loads.map((load) => load.content)) };
}

/** @param {string} url @param {(page: import("playwright-core").Page) => Promise<number>} measure */
async function withPage(url, measure) {
  const page = await browser.newPage({ viewport: DESKTOP });
  await page.goto(url);
  await page.locator(".content").waitFor();
  return measure(page).finally(() => page.close());
}

/** Returns the wall time from sending a changed check to its frame. @param {import("playwright-core").Page} page */
async function measureUpdate(page) {
  /** @type {number[]} */
  const times = [];
  while (times.length < SAMPLES) {
    const Output = `failure ${times.length}`;
    const shown = page.evaluate(whenShown, Output);
    await setTimeout(500);
    const start = Date.now();
    await register(agent, { ...numberedService(times.length), Status: "critical", Output });
    times.push((await shown) - start);
  }
  return median(times);
}

/** Returns the main thread's CPU time for a letter, with its frame. @param {import("playwright-core").Page} page */
async function measureTyping(page) {
  const session = await page.context().newCDPSession(page);
  await session.send("Performance.enable");
  const cpu = async () =>
    1000 *
    Number((await session.send("Performance.getMetrics")).metrics.find(({ name }) => name === "ThreadTime")?.value);
  await page.keyboard.press("/");
  const times = [];
  for (const letter of "e-04711") {
    const start = await cpu();
    await page.keyboard.type(letter);
    await setTimeout(200);
    times.push((await cpu()) - start);
  }
  return median(times);
}

/** Returns the server's share of a core in percent. */
async function measureIdle() {
  const tasks = `/proc/${agent.process?.pid}/task`;
  const nanoseconds = () =>
    new Map(
      readdirSync(tasks).map((id) => [id, Number.parseInt(readFileSync(`${tasks}/${id}/schedstat`, "utf8"), 10)]),
    );
  await setTimeout(1000);
  const before = nanoseconds();
  await setTimeout(IDLE_MS);
  return [...nanoseconds()].reduce((sum, [id, time]) => sum + time - (before.get(id) ?? 0), 0) / 1e4 / IDLE_MS;
}

await seedServices(agent, 30);
const { paint, content } = await measureLoad();
await seedServices(agent, 1000);
const update = await withPage(SERVICES_URL, measureUpdate);
const idle = Math.max(0, (await withPage(`${agent.url}/ui/`, measureIdle)) - (await measureIdle()));
await seedServices(agent, 10_000);
const rows = (await measureLoad()).content;
const letter = await withPage(SERVICES_URL, measureTyping);
console.log(JSON.stringify({ paint, content, update, idle, rows, letter }));
killAll();
await browser.close();
