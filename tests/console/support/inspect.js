/** Checks the open view with axe-core in both colour schemes and widths, and leaves pictures in `target/console`. */

import { join } from "node:path";
import axe from "axe-core";
import { TARGET } from "./agent.js";
import { DESKTOP, isFirefox, PHONE } from "./browser.js";

/** The pictures are for people, and nobody sees those of CI. */
const TAKES_PICTURES = process.env.CI !== "true";

/** Runs in the page. The dark scheme changes only colours, so only their rules are repeated. @param {boolean} isDark */
async function findViolations(isDark) {
  /** @type {axe.AxeResults} */
  const { violations } = await Reflect.get(window, "axe").run({
    preload: false,
    resultTypes: ["violations"],
    ...(isDark && { runOnly: ["color-contrast", "link-in-text-block"] }),
  });
  const findings = violations.flatMap(({ id, nodes }) => nodes.map(({ html }) => `${id}: ${html}`));
  if (document.documentElement.scrollWidth > innerWidth) findings.push("the page scrolls sideways");
  for (const box of document.querySelectorAll("dialog[open], #sections"))
    if (innerWidth > 760 && box.scrollHeight > box.clientHeight) findings.push(`${box.ariaLabel} doesn't fit`);
  const buttons = document.querySelector("dialog[open] footer")?.getBoundingClientRect();
  return buttons && buttons.bottom > innerHeight ? [...findings, "the buttons are out of view"] : findings;
}

/** @param {import("playwright-core").Page} page @param {string} name */
export async function inspect(page, name) {
  const findings = [];
  if (!(await page.evaluate(() => "axe" in window))) await page.evaluate(axe.source);
  await page.mouse.move(0, 0);
  for (const viewport of [PHONE, DESKTOP]) {
    await page.setViewportSize(viewport);
    for (const colorScheme of /** @type {const} */ (["light", "dark"])) {
      const variant = `${name}-${viewport.width}-${colorScheme}${isFirefox ? "-firefox" : ""}`;
      // Firefox can't be told the system's scheme, so it gets the console's own setting.
      if (isFirefox) await page.evaluate((theme) => (document.documentElement.dataset.theme = theme), colorScheme);
      else await page.emulateMedia({ colorScheme });
      if (TAKES_PICTURES && (viewport === DESKTOP || colorScheme === "light"))
        await page.screenshot({ path: join(TARGET, "console", `${variant}.png`), caret: "initial" });
      findings.push(
        ...(await page.evaluate(findViolations, colorScheme === "dark")).map((text) => `${variant}: ${text}`),
      );
    }
  }
  if (await page.locator("dialog[open]").count()) await page.keyboard.press("Escape");
  return findings;
}
