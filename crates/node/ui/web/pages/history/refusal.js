/** Explains why history has no answer. */

import { command, emptyState } from "../../components/controls.js";
import { signInActions } from "../../components/sign-in.js";
import { conditionOf, DENIED, denialReason, hasStatus } from "../../lib/api.js";
import { refusalOf } from "../../lib/feed.js";
import { shellQuote } from "../../lib/format.js";
import { identity } from "../../lib/identity.js";

/** Returns a title and an explanation. @param {unknown} error @returns {[string, string]} */
export function explain(error) {
  const { Reason, Message, From, To } = refusalOf(error);
  switch (Reason) {
    case "disabled":
      return ["History is disabled", "Once it is enabled, the servers record who changes what, and can undo it."];
    case "expired":
      return ["History doesn't reach back that far", `It has nothing up to index ${To}. A backup may have it.`];
    case "gap":
      return ["History has a gap", `The server lacks indexes ${From} to ${To}, until it gets them from a peer.`];
    case "timeline":
    case "diverged":
      return [
        "This is before the current timeline",
        "Since then a snapshot was restored, or history was started anew. A backup may have the earlier state.",
      ];
    case "excluded":
      return ["These keys are not recorded", "History excludes a prefix that they have."];
    case "purged":
      return ["This version was purged", "It has been removed from history for good."];
    case "ambiguous":
      return ["This time is ambiguous", "A server's clock went backwards across it. Choose an index."];
  }
  if (hasStatus(error, 403)) return [DENIED, denialReason(error)];
  return ["The request failed", Message ?? conditionOf(error)];
}

/** @param {import("../../lib/page.js").Page} page */
export const enableCommand = ({ dc }) =>
  command(`consul history enable${dc === identity.dc ? "" : ` -datacenter=${shellQuote(dc)}`}`);

/** @param {import("../../lib/page.js").Page} page @param {unknown} error @param {...import("../../lib/dom.js").Child} rest */
export function refusalView(page, error, ...rest) {
  return emptyState(
    ...explain(error),
    refusalOf(error).Reason === "disabled" && enableCommand(page),
    hasStatus(error, 403) && signInActions(),
    rest,
  );
}
