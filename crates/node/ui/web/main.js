/** Starts the console, and opens the page of the current address. @import { View } from "./lib/dom.js" */

import { button, emptyState, heading } from "./components/controls.js";
import { clearUndo, toastError, toasts } from "./components/toast.js";
import { ignoreRepeatedClick } from "./frame/clicks.js";
import { handleShortcut } from "./frame/keyboard.js";
import { navigation, pageBody, topBar } from "./frame/layout.js";
import { applyTheme, openPalette } from "./frame/palette.js";
import { SECTIONS } from "./frame/sections.js";
import { find, h, mount, phone, redraw } from "./lib/dom.js";
import { identity, listDatacenters, loadAgent, loadTokenName } from "./lib/identity.js";
import { Page } from "./lib/page.js";
import { currentPlace, currentRoute, href, navigate, root } from "./lib/router.js";
import { browserStorage } from "./lib/storage.js";

let page = new Page(currentRoute());
/** @type {View} */
let view = () => null;
/** The position to restore. Each draw tries, until the page is long enough or the user acts. */
let pendingScroll = 0;

async function openRoute() {
  page.place.scroll = pendingScroll || scrollY;
  const place = currentPlace();
  pendingScroll = place.scroll ?? 0;
  const route = currentRoute();
  const section = SECTIONS.find(({ id }) => id === route.section);
  if (route.dc) history.replaceState(history.state, "", href(route));
  document.title = [route.name || route.query.key, section?.title, route.dc, "Consul"].filter(Boolean).join(" · ");
  redraw();
  if (page.onNavigate && !page.signal.aborted && route.dc === page.dc && route.section === page.route.section) {
    [page.route, page.place] = [route, place];
    // On a phone, the opened entry replaces its list.
    if (phone.matches || place.scroll === 0) scrollTo(0, pendingScroll);
    return page.onNavigate();
  }
  page.close();
  clearUndo();
  page = new Page(route);
  if (!route.dc) page.poll(chooseDatacenter);
  else if (section) await loadPage((route.name && section.detail) || section.list);
  else
    showMessage(() => [
      heading("Page not found"),
      h("p", null, h("a", { href: page.href("overview") }, "Go to the overview")),
    ]);
}

/** @param {import("./frame/sections.js").Loader} load */
async function loadPage(load) {
  const opened = page;
  const module = await load().catch(() => null);
  if (opened !== page) return;
  if (!module) {
    return showMessage(() => [
      heading("Consul"),
      emptyState(
        "Can't load this page",
        "The agent is unreachable, or it was upgraded.",
        button("Reload", () => location.reload()),
      ),
    ]);
  }
  view = module.open(page);
  page.monitorConnection();
  if (page.isLoaded) redraw();
  revealSection();
}

/** On a phone, the sections are a strip that scrolls. */
function revealSection() {
  const link = find("#sections [aria-current]");
  if (phone.matches) link?.closest("nav")?.scrollTo(link.offsetLeft - 100, 0);
}

/** @param {View} message */
function showMessage(message) {
  view = message;
  page.isLoaded = true;
  redraw();
}

/** Opens the datacenter that was chosen last, or else the agent's own. */
async function chooseDatacenter() {
  // Without servers, the agent's own datacenter still has an overview that says why.
  const names = await listDatacenters().catch((error) => (identity.dc ? [identity.dc] : Promise.reject(error)));
  const last = browserStorage.get("datacenter");
  history.replaceState(null, "", href({ ...page.route, dc: page.dc || (names.includes(last) ? last : names[0]) }));
  await openRoute();
}

function restoreScroll() {
  scrollTo(0, pendingScroll);
  if (page.isLoaded && scrollY > pendingScroll - 1) pendingScroll = 0;
}

function drawPage() {
  if (pendingScroll) queueMicrotask(restoreScroll);
  return pageBody(page, view);
}

/** Loads everything that depends on the token. */
function start() {
  page.close();
  openRoute();
  loadTokenName();
  loadAgent();
}

addEventListener("click", ignoreRepeatedClick, { capture: true });
addEventListener("click", (event) => {
  const link = /** @type {Element} */ (event.target).closest("a");
  if (!link?.href.startsWith(root.href) || event.ctrlKey || event.metaKey || event.shiftKey || event.altKey) return;
  event.preventDefault();
  navigate(link.href, link.matches(".crumb"));
});
addEventListener("keydown", (event) => {
  if (!(event.ctrlKey || event.metaKey) || event.key !== "k") return handleShortcut(event, page);
  event.preventDefault();
  openPalette(page);
});
addEventListener("popstate", () => {
  openRoute();
  if (!page.isLoaded) find("#page")?.focus({ preventScroll: true });
});
addEventListener("tokenchange", start);
addEventListener("storage", ({ key }) => key === `${root.pathname}token` && dispatchEvent(new Event("tokenchange")));
addEventListener("scroll", () => find("[data-virtual]") && redraw());
for (const action of ["wheel", "pointerdown", "keydown"]) addEventListener(action, () => (pendingScroll = 0));
addEventListener("resize", redraw);
phone.addEventListener("change", revealSection);
// Actions that don't show their own error end here.
addEventListener("unhandledrejection", (event) => {
  toastError(event.reason);
  if (!(event.reason instanceof TypeError)) event.preventDefault();
});

history.scrollRestoration = "manual";
applyTheme();
start();
const regions = { bar: () => topBar(page), sections: () => navigation(page), page: drawPage, toasts };
for (const [id, region] of Object.entries(regions)) mount(/** @type {Element} */ (find(`#${id}`)), region);
