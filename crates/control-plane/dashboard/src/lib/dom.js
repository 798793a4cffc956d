// DOM construction and in-place updates. Strings always become text nodes, never markup.

/** @typedef {Node | string | number | false | null | undefined} Leaf */
/** @typedef {Leaf | readonly unknown[]} Child A node, text, nothing, or nested arrays of those. */
/** @typedef {Record<string, string | number | boolean | null | undefined | ((event: any) => void)>} Attributes */

/** The event handler properties that were set on each element. @type {WeakMap<Element, Record<string, unknown>>} */
const handlers = new WeakMap();

/**
 * @param {readonly unknown[]} children
 * @returns {Node[]}
 */
function toNodes(children) {
  return children.flatMap((child) => {
    if (Array.isArray(child)) return toNodes(child);
    if (child === null || child === undefined || child === false || child === "") return [];
    return child instanceof Node ? child : document.createTextNode(String(child));
  });
}

/**
 * @template {Element} E
 * @param {E} element
 * @param {Attributes} attributes
 * @param {Child[]} children
 * @returns {E}
 */
function fill(element, attributes, children) {
  for (const [name, value] of Object.entries(attributes)) {
    if (typeof value === "function") handlers.set(element, { ...handlers.get(element), [name]: value });
    else if (value === true) element.setAttribute(name, "");
    else if (value !== false && value !== null && value !== undefined) element.setAttribute(name, String(value));
  }
  Object.assign(element, handlers.get(element));
  for (const node of toNodes(children)) element.append(node);
  return element;
}

/**
 * Creates an HTML element. Functions among the attributes (`onclick`) become event handlers.
 * @template {keyof HTMLElementTagNameMap} T
 * @param {T} tag
 * @param {Attributes} [attributes]
 * @param {...Child} children
 * @returns {HTMLElementTagNameMap[T]}
 */
export function h(tag, attributes = {}, ...children) {
  return fill(document.createElement(tag), attributes, children);
}

/**
 * Creates an SVG element.
 * @param {keyof SVGElementTagNameMap} tag
 * @param {Attributes} [attributes]
 * @param {...Child} children
 * @returns {SVGElement}
 */
export function svg(tag, attributes = {}, ...children) {
  return fill(document.createElementNS("http://www.w3.org/2000/svg", tag), attributes, children);
}

/**
 * An element of index.html.
 * @param {string} id
 * @returns {HTMLElement}
 */
export function byId(id) {
  const element = document.getElementById(id);
  if (!element) throw new Error(`index.html has no element #${id}`);
  return element;
}

/** @param {Node} node */
const identity = (node) => `${node.nodeName} ${node instanceof Element ? (node.getAttribute("data-key") ?? "") : ""}`;

/**
 * Makes `children` the content of `parent`. Existing nodes are reused by tag and `data-key`, so a
 * live update keeps the focus, the selection, scroll positions and open `<details>`.
 * @param {Element} parent
 * @param {...Child} children
 */
export function render(parent, ...children) {
  /** @type {Map<string, ChildNode[]>} */
  const unused = new Map();
  for (const node of [...parent.childNodes].reverse()) {
    const same = unused.get(identity(node));
    if (same) same.push(node);
    else unused.set(identity(node), [node]);
  }
  const nodes = toNodes(children).map((wanted) => {
    const existing = unused.get(identity(wanted))?.pop();
    if (existing) update(existing, wanted);
    return existing ?? wanted;
  });
  for (const node of [...unused.values()].flat()) node.remove();
  let next = parent.firstChild;
  for (const node of nodes) {
    if (node === next) next = next.nextSibling;
    else parent.insertBefore(node, next);
  }
}

/**
 * @param {Node} existing
 * @param {Node} wanted
 */
function update(existing, wanted) {
  if (!(existing instanceof Element && wanted instanceof Element)) {
    if (existing.nodeValue !== wanted.nodeValue) existing.nodeValue = wanted.nodeValue;
    return;
  }
  for (const name of existing.getAttributeNames()) {
    if (name !== "open" && !wanted.hasAttribute(name)) existing.removeAttribute(name);
  }
  for (const { name, value } of wanted.attributes) {
    if (existing.getAttribute(name) !== value) existing.setAttribute(name, value);
  }
  for (const name of Object.keys(handlers.get(existing) ?? {})) Object.assign(existing, { [name]: null });
  const current = handlers.get(wanted);
  if (current) handlers.set(Object.assign(existing, current), current);
  render(existing, [...wanted.childNodes]);
}
