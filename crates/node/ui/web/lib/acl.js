/**
 * Tokens, policies and roles. Paths hold accessors; secrets travel only in headers and bodies.
 *
 * @typedef {{ ID: string, Name: string }} Link
 * @typedef {{ Policies?: Link[], Roles?: Link[], ServiceIdentities?: { ServiceName: string, Datacenters?: string[] }[],
 *   NodeIdentities?: { NodeName: string, Datacenter: string }[],
 *   TemplatedPolicies?: { TemplateName: string, TemplateVariables?: { Name?: string }, Datacenters?: string[] }[] }} Privileges
 * @typedef {Privileges & Partial<Link & { AccessorID: string, SecretID: string, Description: string, Type: string,
 *   Rules: string, Datacenters: string[], Enforce: boolean, Local: boolean, ExpirationTime: string,
 *   DisplayName: string, MaxTokenTTL: string, TokenLocality: string, Config: object, AuthMethod: string, Selector: string,
 *   BindType: string, BindName: string, BindVars: { Name: string }, ModifyIndex: number }>} AclObject
 */

import { request } from "./api.js";

/** @param {AclObject} token */
export const tokenName = (token) => token.Description || "Unnamed token";

/** @param {string} secret @returns {Promise<AclObject>} */
export const readSelf = async (secret) =>
  (await request("acl/token/self", { token: secret, query: { stale: "" } })).data;
