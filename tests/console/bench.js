/** Measures the console for `cargo xtask bench console`, and prints the results as JSON. */

import { setTimeout } from "node:timers/promises";
import { Agent, killAll } from "./support/agent.js";
import { DESKTOP, launchBrowser } from "./support/browser.js";
import { numberedService, register, seedServices } from "./support/seed.js";

const SAMPLES = 5;
const browser = await launchBrowser();
const agent = await Agent.start();
const SERVICES_URL = `${agent.url}/ui/dc1/services`;

/** @param {number[]} values */
const median = (values) => values.sort((a, b) => a - b)[values.length >> 1];

/** Runs in the page: waits for the frame that shows a text, and returns the time. @param {string} text @returns {Promise<number>} */
const whenShown = (text) =>
  new Promise((resolve) => {
    const observer = new MutationObserver(() => {
      if (!document.querySelector("tbody")?.textContent.includes(text)) return;
      observer.disconnect();
      requestAnimationFrame(() => window.setTimeout(() => resolve(Date.now())));
    });
    observer.observe(document, { subtree: true, childList: true, characterData: true });
  });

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

await seedServices(agent, 1000);
const update = await withPage(SERVICES_URL, measureUpdate);
await seedServices(agent, 10_000);
const letter = await withPage(SERVICES_URL, measureTyping);
console.log(JSON.stringify({ update, letter }));
killAll();
await browser.close();
