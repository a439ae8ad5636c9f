/**
 * All calls of the token API. Paths hold accessors; secrets travel only in headers and bodies.
 *
 * @import { Page } from "./page.js"
 * @typedef {{ AccessorID: string, Description: string, Type: string, ModifyIndex: number }} TokenSummary
 * @typedef {TokenSummary & { SecretID: string, Rules?: string }} Token
 */

import { request, segment } from "./api.js";

/** @param {TokenSummary} token */
export const tokenName = (token) => token.Description || "Unnamed token";

/** @param {Token} token */
export const isAnonymous = (token) => token.SecretID === "anonymous";

/** @param {string} secret @returns {Promise<TokenSummary>} */
export const readSelf = async (secret) =>
  (await request("acl/token/self", { token: secret, query: { stale: "" } })).data;

/** @param {Page} page @param {(tokens: TokenSummary[]) => unknown} receive */
export const watchTokens = (page, receive) => page.watch("acl/tokens", receive);

/** @param {Page} page @param {string} accessor @returns {Promise<Token>} */
export const readToken = (page, accessor) => page.get(`acl/token/${segment(accessor)}`);

/** Updates a token, or creates one if it has no secret. Returns its accessor. @param {Page} page @param {Partial<Token>} token */
export async function saveToken(page, { AccessorID, SecretID, Description, Type, Rules }) {
  const body = JSON.stringify({ ID: SecretID, Name: Description, Type, Rules });
  const { ID } = await page.write(SecretID ? "acl/update" : "acl/create", { body });
  // The token exists now, so a failed lookup must not make the user create it again.
  return AccessorID ?? (await readSelf(ID).catch(() => null))?.AccessorID;
}

/** @param {Page} page @param {string} accessor */
export const deleteToken = (page, accessor) => page.write(`acl/token/${segment(accessor)}`, { method: "DELETE" });
