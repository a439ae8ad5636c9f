/**
 * A minimal virtual DOM. `h` describes an element, `mount` binds a view to a container, and `redraw` patches all
 * containers. Strings always become text nodes, never markup.
 *
 * @typedef {(event: KeyboardEvent & { target: HTMLInputElement }) => unknown} Handler
 * @typedef {{ [event: `on${string}`]: Handler | undefined, [name: string]: unknown, created?: (element: HTMLElement) => void }} Attributes
 * @typedef {{ tag: string, attributes: Attributes, children: VNode[], node?: Element }} VElement
 * @typedef {VElement | { text: string, node?: Text }} VNode
 * @typedef {VElement | string | number | null | undefined | false | Child[]} Child
 * @typedef {() => Child} View
 */

const SVG = "http://www.w3.org/2000/svg";
/** Properties that the user changes; they are compared with the element instead of the last description. */
const CONTROLLED = new Set(["value", "checked"]);

/** The breakpoint of the style sheets. */
export const phone = matchMedia("(max-width: 760px)");

/** @type {Map<Element, { view: View, children: VNode[] }>} */
const mounted = new Map();
let isScheduled = false;

/**
 * Describes an element. `key` identifies it among its siblings, and `created` is called once it is in the document.
 * Event handlers cause a redraw when they return, and again when their promise settles.
 * @param {string} tag @param {Attributes | string | null} [attributes] a string is the class
 * @param {...Child} children @returns {VElement}
 */
export function h(tag, attributes, ...children) {
  return {
    tag,
    attributes: typeof attributes === "string" ? { class: attributes } : (attributes ?? {}),
    children: flatten(children),
  };
}

/** Draws a view now and at every redraw, until the container leaves the document. @param {Element} container @param {View} view */
export function mount(container, view) {
  const children = flatten([view()]);
  container.replaceChildren();
  patchChildren(container, [], children);
  mounted.set(container, { view, children });
}

/** Redraws all views before the next event, so that fast typing finds the new focus. */
export function redraw() {
  if (isScheduled) return;
  isScheduled = true;
  queueMicrotask(() => {
    isScheduled = false;
    for (const [container, root] of mounted) {
      if (!container.isConnected) {
        mounted.delete(container);
        continue;
      }
      const children = flatten([root.view()]);
      patchChildren(container, root.children, children);
      root.children = children;
    }
  });
}

/** @param {string} selector @returns {HTMLElement | null} */
export const find = (selector) => document.querySelector(selector);

/** @param {HTMLElement} element */
export const focus = (element) => element.focus();

/** @param {Child[]} children @param {VNode[]} list */
function flatten(children, list = []) {
  for (const child of children) {
    if (Array.isArray(child)) flatten(child, list);
    else if (child && typeof child === "object") list.push(child);
    else if (child || child === 0) list.push({ text: String(child) });
  }
  return list;
}

/** Nodes with the same identity can reuse each other's DOM node. @param {VNode} node */
const identity = (node) => ("text" in node ? "" : `${node.tag} ${node.attributes.key ?? node.attributes.class}`);

/** @param {Element} parent @param {VNode[]} before @param {VNode[]} after */
function patchChildren(parent, before, after) {
  const unused = Map.groupBy(before, identity);
  const previous = after.map((child) => unused.get(identity(child))?.shift());
  // Removing first keeps the other nodes in place; a node that moves loses the focus.
  for (const rest of unused.values()) for (const child of rest) child.node?.remove();
  let next = parent.firstChild;
  after.forEach((child, at) => {
    const node = patch(previous[at], child, parent);
    if (node === next) next = next.nextSibling;
    else parent.insertBefore(node, next);
  });
}

/** @param {VNode | undefined} previous @param {VNode} child @param {Element} parent @returns {Node} */
function patch(previous, child, parent) {
  if ("text" in child) {
    child.node = /** @type {Text} */ (previous?.node ?? document.createTextNode(child.text));
    if (child.node.data !== child.text) child.node.data = child.text;
    return child.node;
  }
  const old = /** @type {VElement | undefined} */ (previous);
  const { tag, attributes } = child;
  const node = old?.node ?? document.createElementNS(tag === "svg" ? SVG : parent.namespaceURI, tag);
  child.node = node;
  patchChildren(node, old?.children ?? [], child.children);
  for (const name in old?.attributes) if (!(name in attributes)) assign(node, name, null);
  for (const name in attributes) {
    if (CONTROLLED.has(name) || attributes[name] !== old?.attributes[name]) assign(node, name, attributes[name]);
  }
  if (!old && attributes.created) queueMicrotask(() => attributes.created?.(/** @type {HTMLElement} */ (node)));
  return node;
}

/** @param {any} node @param {string} name @param {any} value */
function assign(node, name, value) {
  if (name === "key" || name === "created") return;
  if (name.startsWith("on")) node[name] = value && listener(node, value);
  else if (name === "style") Object.assign(node.style, value);
  else if (CONTROLLED.has(name)) {
    if (node[name] !== value) node[name] = value ?? "";
  } else if (value === null || value === undefined || value === false) node.removeAttribute(name);
  else node.setAttribute(name, value === true ? "" : value);
}

/** Wraps a handler; a button ignores clicks while its action runs. @param {Element} node @param {Handler} handler @returns {Handler} */
const listener = (node, handler) => async (event) => {
  if (node.ariaBusy) return;
  redraw();
  const result = handler(event);
  if (!(result instanceof Promise)) return;
  if (event.type === "click") node.ariaBusy = "true";
  await result.finally(() => {
    node.ariaBusy = null;
    redraw();
  });
};
