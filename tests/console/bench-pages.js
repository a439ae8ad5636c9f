/**
 * Measures every page with 5,000 instances and 50,000 keys for `cargo xtask bench console`. It prints the worst results
 * as JSON, and each page's on the standard error, with the frames a second at which it scrolls.
 * Arguments choose the pages whose address contains one of them.
 */

import { setTimeout } from "node:timers/promises";
import { ACL_SETTINGS, Agent, killAll, MASTER_TOKEN, until } from "./support/agent.js";
import { DESKTOP, launchBrowser } from "./support/browser.js";
import { inParallel, lock, register, seedKeys } from "./support/seed.js";

const INSTANCES = 5000;
const KEYS = 50_000;
const SAMPLES = 3;
const SCROLLED_FRAMES = 60;
/** A refresh has ended when no byte has arrived for this long. Pages poll every five seconds. */
const QUIET_MS = 700;

/** The numbers of services and of nodes. */
const CATALOGS = [
  [250, 1000],
  [INSTANCES, 500],
  [1, INSTANCES],
];
/** The address of each page that depends on the catalog, and the selector of its first row. */
const CATALOG_PAGES = {
  overview: "article",
  services: "tbody a",
  "services?filter=10.0.0.7": "tbody a",
  "services/service-0": "article",
  nodes: "tbody a",
  "nodes?filter=service-0": "tbody a",
  "nodes/node-0": "tbody a",
  servers: "tbody a",
  "history?all=1": ".records summary",
};
const OTHER_PAGES = {
  kv: "tbody a",
  "kv?key=flat/": "tbody a",
  "kv?key=flat/key-7": ".panel pre",
  "kv?filter=key": "tbody a",
  "kv?key=flat/&deleted=1": ".deleted h2",
  "kv?key=flat/&at=-1s": "tbody a",
  locks: "tbody a",
  queries: "tbody a",
  history: ".records summary",
  backup: ".card",
  "servers/members": "tbody b",
  "servers/metrics": "tbody code",
  tokens: "tbody a",
  policies: "tbody a",
  roles: ".empty",
  "auth-methods": ".empty",
};

/** One instance in fifty fails. @param {number} services @param {number} nodes */
async function startCluster(services, nodes) {
  const agent = await Agent.start({ ...ACL_SETTINGS, acl_token: MASTER_TOKEN });
  await seedKeys(agent, KEYS);
  await inParallel(INSTANCES, (at) => {
    const [service, node] = [Math.floor((at * services) / INSTANCES), at % nodes];
    const [Address, Port] = [`10.0.${node >> 8}.${node & 255}`, 20_000 + ((at * 7919) % 12_000)];
    const [Status, answer] = at % 50 ? ["passing", "200 OK"] : ["critical", "503 Service Unavailable"];
    return register(agent, {
      Service: `service-${service}`,
      ID: `service-${service}-${at}`,
      Node: `node-${node}`,
      Address,
      Port,
      Tags: [`v${service % 30}`],
      Status,
      Output: `HTTP GET http://${Address}:${Port}/health: ${answer} Output: {"uptime":${(at * 104_729) % 86_400}}`,
    });
  });
  await lock(agent, "leader", "worker");
  await agent.request("POST", "query", { Name: "nearest", Service: { Service: "service-0" } });
  return agent;
}

/** Runs in the page: notes the time of the first frame that has a match. @param {string} selector */
function noteFirstRow(selector) {
  const observer = new MutationObserver(() => {
    if (!document.querySelector(selector)) return;
    observer.disconnect();
    requestAnimationFrame(() => window.setTimeout(() => Reflect.set(window, "shownAt", performance.now())));
  });
  observer.observe(document, { subtree: true, childList: true });
}

/** Runs in the page: scrolls in each frame, turning at the ends, and returns the frames a second. @param {number} frames */
async function measureScrolling(frames) {
  let step = 100;
  await new Promise(requestAnimationFrame);
  const start = performance.now();
  for (let frame = 0; frame < frames; frame++) {
    const before = scrollY;
    scrollBy(0, step);
    if (scrollY === before) step = -step;
    await new Promise(requestAnimationFrame);
  }
  return (1000 * frames) / (performance.now() - start);
}

/**
 * Returns the median time to the first row with an empty cache, the kilobytes that a reload receives, and the frame rate.
 * A reload repeats every request of the page, so no live update moves more.
 * @param {string} url @param {string} selector
 */
async function measure(url, selector) {
  const page = await browser.newPage({ viewport: DESKTOP });
  await page.addInitScript(noteFirstRow, selector);
  const session = await page.context().newCDPSession(page);
  await session.send("Network.enable");
  let [bytes, lastAt] = [0, 0];
  session.on("Network.loadingFinished", ({ encodedDataLength }) => {
    [bytes, lastAt] = [bytes + encodedDataLength, Date.now()];
  });
  const load = async () => {
    await page.goto("about:blank");
    bytes = 0;
    await page.goto(url);
    const shownAt = () => page.evaluate(() => Reflect.get(window, "shownAt"));
    await page.locator(selector).first().waitFor();
    await until(shownAt);
    return shownAt();
  };
  const times = [];
  while (times.length < SAMPLES) {
    await session.send("Network.clearBrowserCache");
    times.push(await load());
  }
  await load();
  await setTimeout(QUIET_MS);
  await until(() => Date.now() - lastAt > QUIET_MS);
  // The page polls while it scrolls, which would add to the bytes.
  const size = bytes / 1000;
  const rate = await page.evaluate(measureScrolling, SCROLLED_FRAMES);
  await page.close();
  return { time: times.sort((a, b) => a - b)[SAMPLES >> 1], size, rate };
}

/** @param {number} value */
const column = (value) => value.toFixed(0).padStart(6);

const browser = await launchBrowser();
const chosen = process.argv.slice(2);
const worst = { slowest: 0, largest: 0 };
for (const [at, [services, nodes]] of CATALOGS.entries()) {
  const pages = Object.entries({ ...CATALOG_PAGES, ...(at === 0 && OTHER_PAGES) }).filter(
    ([path]) => !chosen.length || chosen.some((word) => path.includes(word)),
  );
  if (!pages.length) continue;
  const agent = await startCluster(services, nodes);
  console.error(`${services} services on ${nodes} nodes`);
  for (const [path, selector] of pages) {
    const { time, size, rate } = await measure(`${agent.url}/ui/dc1/${path}`, selector);
    console.error(`${column(time)} ms ${column(size)} kB ${column(rate)} frames/s  ${path}`);
    [worst.slowest, worst.largest] = [Math.max(worst.slowest, time), Math.max(worst.largest, size)];
  }
  await agent.kill();
}
console.log(JSON.stringify(worst));
killAll();
await browser.close();
