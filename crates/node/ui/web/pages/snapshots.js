/**
 * Snapshots: the verdict on the backup, the last snapshot, save and restore.
 *
 * @import { Check } from "../lib/health.js"
 * @import { Page } from "../lib/page.js"
 * @import { SnapshotStatus } from "../lib/snapshot-status.js"
 */

import { button, codeBlock, command, emptyState, field, fileButton, heading } from "../components/controls.js";
import { openForm } from "../components/dialog.js";
import { badge, checkDetails } from "../components/status.js";
import { describeState, pollVerdict } from "../lib/backup.js";
import { h } from "../lib/dom.js";
import { ago, duration, size } from "../lib/format.js";
import { requires } from "../lib/permissions.js";
import { navigate } from "../lib/router.js";
import { assess, parseStatus, statusKey, statusPath } from "../lib/snapshot-status.js";
import { browserStorage } from "../lib/storage.js";
import { saveSnapshot } from "./snapshots/archive.js";
import { openContinuous } from "./snapshots/continuous.js";
import { Restore, undoNotice } from "./snapshots/restore.js";
import { verdictCard } from "./snapshots/verdict.js";

/** @param {Page} page */
export function open(page) {
  /** @type {SnapshotStatus | null} */
  let status = null;
  /** @type {Check[]} */
  let checks = [];
  /** @type {Restore | null} */
  let restore = null;
  page.watch(statusPath(), (entries) => (status = parseStatus(entries)), undefined, true);
  page.poll(async () => (checks = await page.get("health/checks/consul-snapshot")));
  const known = pollVerdict(page);
  const failing = () => (known.verdict?.Destinations ?? []).filter((it) => it.State === "failing").map((it) => it.Name);
  // A snapshot agent that has stopped leaves its last status in the key; only the servers notice its silence.
  const isAgentFailing = () =>
    known.verdict?.Destinations.some((it) => it.SavedBy !== "servers" && it.State === "failing");
  const continuous = openContinuous(page, failing);
  const choose = (/** @type {File} */ file) => {
    restore = new Restore(page, file, () => (restore = null));
    return restore.preview();
  };
  return () => [
    heading(
      "Snapshots",
      null,
      button("Save snapshot", () => saveSnapshot(page), { class: !restore && "primary", ...requires(page, "acl") }),
      !restore?.progress && fileButton("Restore from file…", choose, requires(page, "acl")),
    ),
    !restore && undoNotice(page),
    !restore && verdictCard(known),
    restore?.view() ?? (status ? agentCard(page, status, checks, isAgentFailing()) : noAgent()),
    !restore && continuous(),
  ];
}

const noAgent = () =>
  emptyState(
    "No snapshot agent is running in this datacenter.",
    "It is the alternative to the servers' own backup, for machines of its own. Start it with:",
    command("consul snapshot agent -local-path=backups"),
    h(
      "small",
      null,
      "If one is running, your token can't read ",
      h("code", null, statusKey()),
      ", or it uses another key.",
    ),
    button("Set status key…", openStatusKey),
  );

export function openStatusKey() {
  const form = { key: statusKey() };
  openForm({
    title: "Snapshot status key",
    submit: "Use this key",
    body: () => [
      field("Key", form, "key"),
      h(
        "small",
        null,
        "The snapshot agent writes its status beside its lock key. The setting applies to this browser.",
      ),
    ],
    action() {
      browserStorage.set("snapshot-status-key", form.key);
      navigate(location.href);
    },
  });
}

/** @param {Page} page @param {SnapshotStatus} snapshot @param {Check[]} checks @param {boolean} [isFailing] */
function agentCard(page, snapshot, checks, isFailing) {
  const [status, label] = isFailing ? describeState("failing") : assess(snapshot);
  const { savedAt, nextAt, failure } = snapshot;
  return h(
    "article",
    `card ${status}`,
    h(
      "header",
      null,
      badge(status, label),
      h(
        "h2",
        { title: savedAt },
        savedAt ? `Last snapshot ${ago(savedAt)}` : "No snapshot yet",
        !isFailing && nextAt > Date.now() && `, next in ${duration(nextAt - Date.now())}`,
      ),
      h("span", "trailing quiet", snapshot.schedule),
    ),
    failure && codeBlock(failure),
    snapshot.destinations.map(({ name, state, text }) => [
      h(
        "p",
        "line",
        badge(state === "verified" ? "passing" : "critical", state),
        h("code", null, name),
        h("small", "trailing", `${snapshot.name}, ${size(snapshot.size)}`),
      ),
      text && codeBlock(text),
    ]),
    checks.map((check) => checkDetails(page, check)),
  );
}
