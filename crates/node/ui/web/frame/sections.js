/**
 * The sections of the console. A page is a module whose `open(page)` starts its requests and returns its view.
 *
 * @typedef {() => Promise<{ open: (page: import("../lib/page.js").Page) => import("../lib/dom.js").View }>} Loader
 * @typedef {{ id: string, title: string, shortcut: string, list: Loader, detail?: Loader }} Section
 */

/** The menu, by task. `shortcut` is the key after `g`; `detail` is the page for an address with a name. @type {Record<string, Section[]>} */
export const MENU = {
  Monitor: [
    { id: "overview", title: "Overview", shortcut: "o", list: () => import("../pages/overview.js") },
    {
      id: "services",
      title: "Services",
      shortcut: "s",
      list: () => import("../pages/services.js"),
      detail: () => import("../pages/service.js"),
    },
    {
      id: "nodes",
      title: "Nodes",
      shortcut: "n",
      list: () => import("../pages/nodes.js"),
      detail: () => import("../pages/node.js"),
    },
    { id: "servers", title: "Servers", shortcut: "r", list: () => import("../pages/servers.js") },
  ],
  Configure: [
    { id: "kv", title: "Key/Value", shortcut: "k", list: () => import("../pages/keys.js") },
    { id: "locks", title: "Sessions and locks", shortcut: "l", list: () => import("../pages/locks.js") },
    { id: "queries", title: "Prepared queries", shortcut: "q", list: () => import("../pages/queries.js") },
  ],
  Recover: [
    { id: "history", title: "History", shortcut: "h", list: () => import("../pages/history.js") },
    { id: "backup", title: "Backup", shortcut: "b", list: () => import("../pages/backup.js") },
  ],
  "Control access": [
    { id: "tokens", title: "Tokens", shortcut: "t", list: () => import("../pages/tokens.js") },
    { id: "policies", title: "Policies", shortcut: "i", list: () => import("../pages/policies.js") },
    { id: "roles", title: "Roles", shortcut: "a", list: () => import("../pages/roles.js") },
    { id: "auth-methods", title: "Auth methods", shortcut: "m", list: () => import("../pages/auth-methods.js") },
  ],
};

export const SECTIONS = Object.values(MENU).flat();
