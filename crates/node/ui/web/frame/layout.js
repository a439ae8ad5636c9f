/** The top bar, the navigation, and the error states around a page. @import { Page } from "../lib/page.js" */

import { button, codeBlock, emptyState, heading, keyHint, loading, notice } from "../components/controls.js";
import { denied, openSignIn, signInActions } from "../components/sign-in.js";
import { icon, withAge } from "../components/status.js";
import { denialReason, hasStatus, lacks, messageOf, UNREACHABLE } from "../lib/api.js";
import { find, h } from "../lib/dom.js";
import { clock, duration } from "../lib/format.js";
import { identity, isUnknownToken } from "../lib/identity.js";
import { isPaused, togglePause } from "../lib/live.js";
import { openDatacenters } from "./datacenters.js";
import { openShortcuts } from "./keyboard.js";
import { openPalette } from "./palette.js";
import { MENU, SECTIONS } from "./sections.js";

/** @param {unknown} error */
const isRefusal = (error) => hasStatus(error, 401) || hasStatus(error, 403);

/** @param {Page} page */
export function topBar(page) {
  const live = page.hasLeader ? "Live" : "No leader";
  const isTokenGone = isUnknownToken(page.failure?.error);
  const connection = isTokenGone || (page.failure && !isRefusal(page.failure.error)) ? "Disconnected" : live;
  const state = isPaused ? "Paused" : connection;
  return [
    button("Skip to content", () => find("#page")?.focus(), { class: "skip" }),
    h(
      "a",
      { class: "brand", href: page.href("overview") },
      h("img", { src: "icon.svg", alt: "", width: 20, height: 20 }),
      h("span", null, "consul"),
    ),
    h(
      "button",
      {
        class: "datacenter",
        "aria-label": `Datacenter ${page.dc}`,
        "aria-haspopup": "dialog",
        onclick: () => openDatacenters(page),
      },
      h("span", null, page.dc),
      icon("M4 6l4 4 4-4"),
    ),
    h(
      "button",
      { class: "jump", onclick: () => openPalette(page) },
      icon("M7 2a5 5 0 1 0 0 10A5 5 0 0 0 7 2m4 9 3 3"),
      h("span", null, "Search or jump to…"),
      keyHint("Ctrl K"),
    ),
    h(
      "button",
      {
        class: "live",
        "data-state": state,
        title: `${isPaused ? "Resume" : "Pause"} updates (p)`,
        onclick: togglePause,
      },
      state,
    ),
    h(
      "button",
      { onclick: openSignIn },
      h("span", null, isTokenGone ? "Invalid token" : identity.tokenName || "Sign in"),
    ),
  ];
}

/** @param {Page} page */
export const navigation = (page) => [
  Object.entries(MENU).map(([task, sections]) =>
    h(
      "div",
      { role: "group", "aria-label": task },
      h("small", { "aria-hidden": "true" }, task),
      sections.map(({ id, title, shortcut }) =>
        h(
          "a",
          {
            href: page.href(id),
            "aria-current": page.route.section === id && "page",
            title: `Shortcut: g ${shortcut}`,
          },
          title,
        ),
      ),
    ),
  ),
  button("Shortcuts", openShortcuts, { hint: "?" }),
];

/** @param {Page} page @param {import("../lib/dom.js").View} view */
export function pageBody(page, view) {
  const { failure, route } = page;
  if (!page.isLoaded || isRefusal(failure?.error)) {
    const title = SECTIONS.find(({ id }) => id === route.section)?.title ?? "Consul";
    return [heading(title), page.tabs?.(), failure ? errorState(page, failure.error) : loading(), page.advice?.()];
  }
  return [
    failure &&
      notice(
        "critical",
        h(
          "span",
          null,
          h("b", null, describe(page, failure.error)[0]),
          ` Showing data from ${clock(failure.failedAt)}. `,
          !hasStatus(failure.error, UNREACHABLE) && describe(page, failure.error)[1],
        ),
        retryButton(page),
      ),
    !failure && !page.hasLeader && noLeader(page),
    page.isFiltered &&
      notice("info", `Some results are hidden by access control. ${lacks("read", `some ${subjectOf(route)}`)}`),
    h(
      "div",
      { key: `${route.dc}/${route.section}/${route.name}`, class: failure ? "content outdated" : "content" },
      withAge(page, view),
    ),
  ];
}

/** Returns what a page lists, in the words of rules. @param {Page["route"]} route */
const subjectOf = ({ section, name }) =>
  ({
    kv: "keys",
    locks: "sessions or keys",
    queries: name ? "prepared queries, services or nodes" : "prepared queries",
  })[section] ?? (section === "servers" && name === "events" ? "events" : "services or nodes");

/** @param {Page} page */
const retryButton = (page) => button("Retry now", () => page.refresh());

/** @param {Page} page */
function noLeader(page) {
  // A client agent's copy has the same headers as the answer of a server without a leader.
  const source = identity.isServer && identity.dc === page.dc ? identity.node : "a server or this agent's copy";
  // A server that has never had a leader reports no usable age.
  const hasAge = page.lastContact > 0 && page.lastContact < Date.now() / 2;
  const age = hasAge ? `${duration(page.lastContact)} old` : "which may be outdated";
  return notice(
    "critical",
    h(
      "span",
      null,
      h("b", null, "No leader: writes fail. "),
      h("span", { "aria-live": "off" }, `Showing data from ${source}, ${age}.`),
    ),
    page.route.section !== "overview" && h("a", { href: page.href("overview") }, "Find out why"),
  );
}

/** Returns the title and the explanation of an error. @param {Page} page @param {unknown} error @returns {[string, string]} */
function describe(page, error) {
  const message = messageOf(error);
  if (hasStatus(error, UNREACHABLE))
    return ["Can't reach the agent. Retrying…", "Check that the agent is running and reachable from this machine."];
  if (page.dc !== identity.dc && /No path to datacenter|failed to get conn/.test(message))
    return [`Can't reach datacenter ${page.dc}. Retrying…`, message];
  if (/No known Consul servers|no server answers|failed to get conn/.test(message))
    return [
      "No server answers. Retrying…",
      `Applications get only this agent's copies. The last error was: ${message}`,
    ];
  return [message.includes("No cluster leader") ? "No leader: writes fail." : "The agent returned an error.", message];
}

/** @param {Page} page @param {unknown} error */
function errorState(page, error) {
  if (isUnknownToken(error)) return emptyState("Invalid token", messageOf(error), signInActions());
  if (hasStatus(error, 403)) return denied(denialReason(error));
  if (hasStatus(error, 401)) {
    return emptyState(
      "Access control is disabled",
      "To enable it, add this to all agents, restart them, and run consul acl bootstrap.",
      codeBlock('acl { enabled = true, default_policy = "deny" }'),
    );
  }
  return emptyState(...describe(page, error), retryButton(page));
}
