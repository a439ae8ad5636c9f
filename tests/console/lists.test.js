/** Lists show whole names, find them in any case, and keep the user's place. @import { User } from "./support/user.js" */

import assert from "node:assert/strict";
import { test } from "node:test";
import { Agent, until } from "./support/agent.js";
import { PHONE } from "./support/browser.js";
import { inParallel, register, seedKeys, seedServices } from "./support/seed.js";
import { visit } from "./support/user.js";

const agent = await Agent.start();

/** Returns the texts of a table's links that are partly hidden. @param {User} user */
const cutNames = (user) =>
  user.page.locator("tbody a").evaluateAll((links) =>
    links
      .filter((link) => {
        const [own, cell, row] = [link, link.closest("td"), link.closest("tr")].map((it) =>
          it?.getBoundingClientRect(),
        );
        return Number(own?.right) > Number(cell?.right) || Number(own?.bottom) > Number(row?.bottom);
      })
      .map((link) => link.textContent),
  );

test("on a phone, found keys can be told apart, and an opened one has its path", async (t) => {
  const keys = ["eu", "us"].map(
    (it) => `platform/production/payments/${it}-central-1/checkout/database/primary/password`,
  );
  await agent.setKeys(Object.fromEntries(keys.map((key) => [key, "1"])));
  const user = await visit(t, agent, "dc1/nodes");
  await user.page.setViewportSize(PHONE);
  for (const at of ["", await agent.lastChange(keys[0])]) {
    await user.go(`dc1/kv?filter=password&at=${at}`);
    await user.sees(...keys);
    assert.deepEqual(await cutNames(user), []);
    await user.click(keys[1]);
    await user.sees("Download");
    assert.equal(await user.text(".panel h2"), keys[1]);
  }
});

test("a search ignores the case of all letters", async (t) => {
  await agent.setKeys({ "words/Ärger": "1", "words/other": "1" });
  await register(agent, { Service: "Äpfel" });
  const at = await agent.lastChange("words/Ärger");
  const user = await visit(t, agent, "dc1/kv?filter=ä");
  await user.sees("1 match", "words/Ärger");
  for (const [path, name] of [
    ["services?filter=ä", "Äpfel"],
    [`kv?filter=ä&at=${at}`, "words/Ärger"],
    ["history?filter=ärger", "words/"],
  ]) {
    await user.go(`dc1/${path}`);
    await user.sees(name);
  }
  await user.press("Control+k");
  await user.type("ä");
  await until(async () => (await user.text("#results")) === "Äpfel Service words/Ärger Key");
});

test("a wide screen shows whole names, on one line if they fit", async (t) => {
  const [Service, Node] = ["payments-gateway-canary-eu-west", "ip-10-12-104-233.eu-west-1.internal"];
  await register(agent, { Service, Node });
  await register(agent, { Service: "long-".repeat(30), Node: "long-".repeat(30) });
  await agent.put("session/create", { Name: Service.repeat(2), Node, Checks: [] });
  const user = await visit(t, agent, "dc1/nodes");
  for (const [path, name] of [
    ["nodes", Node],
    ["services", Service],
    [`nodes/${Node}`, Service],
    ["locks", Node],
  ]) {
    await user.go(`dc1/${path}`);
    const link = user.page.locator("tbody").getByRole("link", { name, exact: true });
    assert.equal(await link.evaluate((it) => it.getClientRects().length), 1, path);
    assert.deepEqual(await cutNames(user), [], path);
  }
});

test("Back returns to the same place, also in a list that was extended", async (t) => {
  await seedKeys(agent, 1000);
  await seedServices(agent, 200);
  await inParallel(120, (at) =>
    register(agent, { Service: "wide", Node: `wide-${at}`, Status: "critical", Output: "x".repeat(at + 1) }),
  );
  const user = await visit(t, agent, "dc1/nodes");
  /** Opens an entry of the list, after a button has extended that. @param {string} path @param {string} selector @param {string} [more] */
  const leaveAndReturn = async (path, selector, more) => {
    await user.go(`dc1/${path}`);
    const height = () => user.page.evaluate(() => document.documentElement.scrollHeight);
    await user.page.locator(selector).first().waitFor({ state: "attached" });
    for (const label of more ? [more] : []) {
      const before = await height();
      await user.click(user.page.getByRole("button", { name: label }));
      await until(async () => (await height()) > 1.5 * before);
    }
    await user.page.evaluate(
      (top) =>
        new Promise((done) => {
          scrollTo(0, top);
          requestAnimationFrame(done);
        }),
      (await height()) - 1200,
    );
    /** The position, and the name of the entry in the middle of the window. */
    const place = () =>
      user.page.locator("tr[aria-rowindex], article, .records details").evaluateAll((entries) => {
        const middle = entries.find((it) => it.getBoundingClientRect().bottom > 400);
        return `${scrollY},${middle?.querySelector("a, b")?.textContent ?? ""}`;
      });
    await until(async () => !(await place()).endsWith(","));
    const before = await place();
    await user.page.locator(selector).last().dispatchEvent("click");
    await until(async () => (await place()) !== before);
    await user.page.goBack();
    await until(async () => (await place()) === before).catch(async () => assert.equal(await place(), before, path));
  };
  await leaveAndReturn("services", "tbody a");
  const top = await user.page.evaluate(() => scrollY);
  await user.page.locator("tbody a").last().dispatchEvent("click");
  await user.click(user.page.locator(".crumb"));
  await until(async () => (await user.page.evaluate(() => scrollY)) === top);
  await leaveAndReturn("services/wide", "article h2 a", "Show more");
  await leaveAndReturn("overview", "article h2 a", "Show more");
  await leaveAndReturn("history", "#sections a", "Show older");
  await user.page.setViewportSize(PHONE);
  await leaveAndReturn("kv?key=flat/", "tbody a", "Show more");
});

test("a long folder", async (t) => {
  const names = Array.from({ length: 500 }, (_, at) => `${1000 + at}`.padEnd(at % 4 ? 105 : 4, "x"));
  const value = Array.from({ length: 40 }, (_, at) => `line ${at}`).join("\n");
  await inParallel(10, (batch) =>
    agent.setKeys(Object.fromEntries(names.slice(batch * 50, batch * 50 + 50).map((name) => [`long/${name}`, value]))),
  );
  const user = await visit(t, agent, "dc1/kv?key=long/");
  const { page } = user;
  const laptop = { width: 1366, height: 650 };
  /** Scrolls, and waits until the rows are drawn. @param {number} pixels */
  const scroll = (pixels) =>
    page.evaluate(async (top) => {
      scrollBy(0, top);
      for (let frame = 0; frame < 2; frame++) await new Promise(requestAnimationFrame);
    }, pixels);

  await t.test("opens a key at a double click, and at two taps", async () => {
    for (const [viewport, clickCount] of /** @type {const} */ ([
      [laptop, 2],
      [PHONE, 1],
    ])) {
      await page.setViewportSize(viewport);
      // Finds where Delete appears for a key that is opened from the scrolled list.
      const openAt = async (/** @type {{ x: number, y: number }} */ { x, y }) => {
        await user.open("dc1/kv?key=long/");
        await user.sees("500 entries", "1000");
        // The second click comes at once, however slow this machine is.
        await page.evaluate(() => void Object.defineProperty(Event.prototype, "timeStamp", { value: 0 }));
        await scroll(2000);
        await page.mouse.click(x, y);
        await user.control("Delete").waitFor();
      };
      await openAt({ x: viewport.width / 2, y: 300 });
      const box = await user.control("Delete").boundingBox();
      assert.ok(box);
      await openAt({ x: box.x + box.width / 2, y: box.y + box.height - 2 });
      assert.ok(await user.control("Delete").evaluate((button) => button.matches(":hover")));
      await page.mouse.down({ clickCount });
      await page.mouse.up({ clickCount });
      await user.press("e");
      await user.click("Cancel");
      assert.equal((await agent.get("kv/long/?keys")).length, 500);
    }
    // The second click would hit the backdrop, which closes the dialog.
    await page.setViewportSize(laptop);
    const jump = await page.locator(".jump").boundingBox();
    assert.ok(jump);
    const [clientX, clientY] = [jump.x + jump.width / 2, jump.y + jump.height / 2];
    await page.mouse.click(clientX, clientY);
    // Firefox counts clicks by its own clock, so the test can't make a second one with the mouse.
    await page.locator(".palette[open]").evaluate(
      (backdrop, position) => {
        backdrop.dispatchEvent(new MouseEvent("click", { ...position, detail: 2, bubbles: true }));
      },
      { clientX, clientY },
    );
    assert.equal(await page.locator(".palette[open]").count(), 1);
    await user.press("Escape");
  });

  await t.test("leaves the editor's buttons in the window", async () => {
    await page.setViewportSize(laptop);
    await user.go("dc1/kv?key=long/1000");
    await user.edit(value.replaceAll("line", "mine"));
    /** @param {string} label */
    const assertInReach = async (label) => {
      for (const pixels of [-1e6, 3000]) {
        await scroll(pixels);
        const box = await user.control(label).boundingBox();
        assert.ok(box && box.y > 48 && box.y + box.height <= laptop.height, `${label} is at ${box?.y}`);
      }
    };
    await assertInReach("Review changes");
    await user.click("Review changes");
    await assertInReach("Save");
    await agent.setKeys({ "long/1000": value.replaceAll("line", "theirs") });
    await assertInReach("Discard my changes");
    await user.click("Discard my changes");
  });

  await t.test("shows every row of long names, page by page in both directions", async () => {
    const visibleRows = () =>
      page
        .locator("tr[aria-rowindex]")
        .evaluateAll((rows) =>
          rows
            .filter((row) => row.getBoundingClientRect().bottom > 48 && row.getBoundingClientRect().top < innerHeight)
            .map((row) => Number(row.ariaRowIndex)),
        );
    for (const [start, direction] of [
      [-1e6, 1],
      [1e6, -1],
    ]) {
      await user.open("dc1/kv?key=long/1000");
      await user.sees("500 entries");
      await scroll(start);
      const seen = new Set();
      for (let pages = 0; pages < 12; pages++) {
        for (const row of await visibleRows()) seen.add(row);
        await scroll(direction * (laptop.height - 100));
      }
      assert.ok(seen.size > 80, `${seen.size} rows`);
      assert.equal(Math.max(...seen) - Math.min(...seen) + 1, seen.size, `${[...seen]}`);
    }
  });

  await t.test("lists its folders first, also in the past, and names with spaces apart", async () => {
    const added = ["z1/a", "z2/a/b", "0 b", "0  b", "0 b "];
    await agent.setKeys(Object.fromEntries(added.map((name) => [`long/${name}`, "1"])));
    for (const at of ["", await agent.lastChange("long/z1/a")]) {
      await user.open(`dc1/kv?key=long/&at=${at}`);
      await user.sees("Showing 500 of 505");
      const rows = await page.locator("tbody a").allInnerTexts();
      assert.deepEqual(rows.slice(0, 6), ["z1/", "z2/", "0␣␣b", "0 b", "0 b␣", "1000"]);
    }
  });
});
