/**
 * Statuses, tags and checks.
 *
 * @import { Child } from "../lib/dom.js"
 * @import { ChangeTime, Check, Status } from "../lib/health.js"
 * @import { Page } from "../lib/page.js"
 * @typedef {(service: string) => Status | undefined} StatusLookup
 */

import { h } from "../lib/dom.js";
import { ago, clock, duration, splitAtUrls } from "../lib/format.js";
import { endpoint, isMaintenance, metaOf, outputOf, reasonOf, splitAtServices, statusOf } from "../lib/health.js";
import { codeBlock } from "./controls.js";

const SHAPES = {
  critical: ["M5 1h6l4 4v6l-4 4H5l-4-4V5z", "M5.5 5.5l5 5m0-5l-5 5"],
  warning: ["M8 1.5 15 14.5H1z", "M8 6.5v3.2m0 2.2v.2"],
  maintenance: ["M8 1a7 7 0 1 1 0 14A7 7 0 0 1 8 1", "M6.5 5.5v5m3-5v5"],
  passing: ["M8 1a7 7 0 1 1 0 14A7 7 0 0 1 8 1", "M5 8.2l2.2 2.2L11 6"],
  quiet: ["M8 1a7 7 0 1 1 0 14A7 7 0 0 1 8 1", "M6 6.5a2 2 0 1 1 2 2v1m0 2v.2"],
};

/** What is outdated in the view that is being drawn. */
let outdated = { all: false, checks: false };

/**
 * Draws a view whose badges show nothing as good that is only known to have been so. Only a leader records checks.
 * @param {Page} page @param {import("../lib/dom.js").View} view
 */
export function withAge(page, view) {
  outdated = { all: Boolean(page.failure), checks: !page.hasLeader };
  try {
    return view();
  } finally {
    outdated = { all: false, checks: false };
  }
}

/** @param {...string} paths */
export const icon = (...paths) =>
  h(
    "svg",
    { viewBox: "0 0 16 16", "aria-hidden": "true" },
    paths.map((d) => h("path", { d })),
  );

/** Shows a status by shape, word and colour. That of a check has no label of its own. @param {Status} status @param {string} label */
export function badge(status, label = status) {
  const isOfCheck = !label || label === status;
  const isPast = status === "passing" && (outdated.all || (outdated.checks && isOfCheck));
  const [kind, text] = isPast ? ["quiet", `was ${(label || status).toLowerCase()}`] : [status, label || status];
  return h(
    "span",
    { class: `badge ${kind}`, ...(!label && { role: "img", "aria-label": text }) },
    icon(...SHAPES[isPast ? "quiet" : status]),
    label && h("span", null, text),
  );
}

/**
 * The badge of a row; a filled one if a service has no healthy instance, and a calm one if maintenance is the cause.
 * @param {{ status: Status, isOutage?: boolean, isPlanned?: boolean, label?: string }} row
 */
export const rowBadge = ({ status, isOutage, isPlanned, label }) =>
  isOutage ? h("span", "outage", badge(status, "down")) : badge(isPlanned ? "maintenance" : status, label);

/**
 * A card in the colour of a status, whose header begins with its badge.
 * @param {{ key: string, status: Status, isOutage?: boolean, isGone?: boolean }} row @param {Child} header @param {Child} body
 */
export const statusCard = (row, header, body) =>
  h(
    "article",
    { key: row.key, class: `card ${row.isGone ? "gone" : row.status}` },
    h("header", null, rowBadge(row), header),
    body,
  );

/** A line of a card with labelled lists; empty ones are left out. @param {Record<string, string[]>} lists */
export function factLine(lists) {
  const shown = Object.entries(lists).filter(([, values]) => values.length);
  return (
    shown.length > 0 &&
    h(
      "div",
      "line",
      shown.map(([label, values]) => h("span", null, h("small", "source", label), tags(values))),
    )
  );
}

/** The metadata, weights and further addresses of an instance. @param {import("../lib/health.js").CatalogNode} node @param {import("../lib/health.js").Instance} instance */
export const instanceFacts = (node, { Service, Meta, Weights, TaggedAddresses = {} }) =>
  factLine({
    Meta: metaOf({ Service, Meta }),
    Weights: Weights ? [`passing ${Weights.Passing}`, `warning ${Weights.Warning}`] : [],
    Addresses: Object.entries(TaggedAddresses).map(([tag, address]) => `${tag}=${endpoint(node, address)}`),
    "Node meta": metaOf(node),
  });

/** Makes links of the web addresses in notes. Outputs get none, since other programs write them. @param {string} notes */
const withLinks = (notes) =>
  splitAtUrls(notes).map((part, at) =>
    at % 2 ? h("a", { href: part, target: "_blank", rel: "noopener noreferrer" }, part) : part,
  );

/** @param {string[] | null} names */
export const tags = (names) =>
  names?.[0] !== undefined &&
  h(
    "span",
    { class: "tags", title: names.join(", ") },
    names.toSorted().map((name) => h("span", "tag", name)),
  );

/** Says how long a status has lasted. @param {ChangeTime | null} [change] */
export function since(change) {
  if (!change) return null;
  const elapsed = Date.now() - Date.parse(change.Time);
  const span = elapsed < 60_000 ? "under a minute" : duration(elapsed);
  return h("time", { title: change.Time }, change.Exact ? `for ${span}` : `since before ${clock(change.Time)}`);
}

/** Says how old an output is, unless it never changes. @param {Check} check */
function outputAge(check, label = "Output from ") {
  if (!check.Output || isMaintenance(check) || check.CheckID === "serfHealth") return null;
  const { Time = "", Exact } = check.Modified ?? {};
  const title = "While the status stays, an agent sends a new output only every few minutes (check_update_interval)";
  return h(
    "small",
    { class: "source", title },
    Time ? `${label}${Exact ? ago(Time) : `before ${clock(Time)}`}` : "Output of unknown age",
  );
}

/** One line for a failing check. @param {Check | undefined} check @param {string} [source] */
export const reason = (check, source) =>
  check &&
  statusOf(check) !== "passing" && [
    source && h("span", "source", source),
    outputAge(check, ""),
    h("code", { class: "quiet", title: outputOf(check) }, reasonOf(check)),
  ];

/** A check's output, with links to the services that it names, and its notes. @param {Page} page @param {Check} check @param {StatusLookup} [lookup] */
export function checkOutput(page, check, lookup) {
  if (statusOf(check) === "critical" && !check.Output && !check.Notes) {
    return codeBlock("No output. A new check is critical until it passes.");
  }
  const text = outputOf(check);
  if (isMaintenance(check) || !check.Output) return codeBlock(withLinks(text));
  const output = splitAtServices(text).map((part, at) => {
    if (at % 2 === 0) return part;
    const status = lookup?.(part);
    return h("a", { href: page.href("services", part) }, status && badge(status, ""), part);
  });
  const age = outputAge(check);
  return [
    codeBlock(output),
    age && h("div", "age", age),
    check.Notes && h("div", "line quiet", h("p", null, withLinks(check.Notes))),
  ];
}

/** A check that is expanded while it fails. @param {Page} page @param {Check} check @param {StatusLookup} [lookup] */
export function checkDetails(page, check, lookup) {
  const status = statusOf(check);
  const isFailing = status !== "passing";
  return h(
    "details",
    { key: check.CheckID, open: isFailing },
    h(
      "summary",
      null,
      badge(status),
      h("span", null, check.Name || check.CheckID),
      !check.ServiceID && h("small", null, "Node check"),
      isFailing && h("small", "trailing", since(check.StatusSince)),
    ),
    checkOutput(page, check, lookup),
  );
}
