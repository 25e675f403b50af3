// Draws descriptions of elements, and changes only what differs, so that focus, selection and typed text stay.
// Text is always text: nothing here parses markup.

/**
 * @typedef {{ tag: string, props: Record<string, any>, children: Drawn[] }} Drawn
 * @typedef {Drawn | string | number | null | undefined | false} Piece
 */

const SVG = "http://www.w3.org/2000/svg";
const SVG_TAGS = new Set(["svg", "rect", "line", "circle", "path", "text", "g"]);

/**
 * Describes an element. Of the properties, functions are handlers (`onclick`), `style` sets custom properties, `key` names
 * the element among its siblings, and all others are attributes.
 * @param {string} tag
 * @param {Record<string, any> | null} props
 * @param {...(Piece | Piece[])} children
 * @returns {Drawn}
 */
export function h(tag, props, ...children) {
  /** @type {Drawn[]} */
  const list = [];
  for (const child of children.flat()) {
    if (child === null || child === undefined || child === false) continue;
    list.push(typeof child === "object" ? child : { tag: "", props: { text: String(child) }, children: [] });
  }
  return { tag, props: props ?? {}, children: list };
}

/** @param {Drawn} drawn */
function create(drawn) {
  if (drawn.tag === "") return document.createTextNode("");
  return SVG_TAGS.has(drawn.tag) ? document.createElementNS(SVG, drawn.tag) : document.createElement(drawn.tag);
}

/** @type {WeakMap<Node, Drawn>} */
const before = new WeakMap();

/**
 * Makes the children of an element those described.
 * @param {Node} parent
 * @param {Drawn[]} children
 */
export function draw(parent, children) {
  /** @type {Map<any, Node>} */
  const keyed = new Map();
  for (const node of parent.childNodes) {
    const key = before.get(node)?.props.key;
    if (key !== undefined) keyed.set(key, node);
  }
  let next = parent.firstChild;
  for (const drawn of children) {
    const { key } = drawn.props;
    const known = key === undefined ? next : keyed.get(key);
    const old = known ? before.get(known) : undefined;
    let node = known ?? null;
    if (!node || !old || old.tag !== drawn.tag || old.props.key !== key) node = create(drawn);
    if (node === next) next = next.nextSibling;
    else parent.insertBefore(node, next);
    update(node, drawn);
  }
  while (next) {
    const gone = next;
    next = next.nextSibling;
    parent.removeChild(gone);
  }
}

/**
 * @param {Node} node
 * @param {Drawn} drawn
 */
function update(node, drawn) {
  const old = before.get(node)?.props ?? {};
  before.set(node, drawn);
  if (drawn.tag === "") {
    if (old.text !== drawn.props.text) node.nodeValue = drawn.props.text;
    return;
  }
  const element = /** @type {HTMLElement} */ (node);
  for (const name in drawn.props) if (drawn.props[name] !== old[name]) set(element, name, drawn.props[name]);
  for (const name in old) if (!(name in drawn.props)) set(element, name, undefined);
  draw(element, drawn.children);
}

/**
 * @param {HTMLElement} element
 * @param {string} name
 * @param {any} value
 */
function set(element, name, value) {
  if (name === "key") return;
  if (name.startsWith("on")) /** @type {any} */ (element)[name] = value ?? null;
  else if (name === "style") for (const key in value) element.style.setProperty(key, String(value[key]));
  else if (value === undefined || value === null || value === false) element.removeAttribute(name);
  else element.setAttribute(name, value === true ? "" : String(value));
}

/**
 * An element of the static page.
 * @param {string} id
 */
export function byId(id) {
  const element = document.getElementById(id);
  if (!element) throw new Error(`the page has no #${id}`);
  return element;
}

/**
 * A table that stays one for screen readers where narrow windows show its rows as blocks.
 * @param {string} caption
 * @param {string[]} heads
 * @param {Drawn[]} rows made by `row`
 */
export function table(caption, heads, rows) {
  return h(
    "table",
    { role: "table" },
    h("caption", { class: "unseen" }, caption),
    h(
      "thead",
      { role: "rowgroup" },
      h(
        "tr",
        { role: "row" },
        heads.map((head) => h("th", { scope: "col", role: "columnheader" }, head)),
      ),
    ),
    h("tbody", { role: "rowgroup" }, rows),
  );
}

/**
 * A row of a `table`. Its first cell names it.
 * @param {string | number} key
 * @param {string[]} heads those of the table
 * @param {(Piece | Piece[])[]} cells
 * @param {Record<string, any>} [props]
 */
export function row(key, heads, cells, props) {
  const cell = (/** @type {Piece | Piece[]} */ content, /** @type {number} */ index) =>
    index === 0
      ? h("th", { scope: "row", role: "rowheader" }, ...[content].flat())
      : h("td", { role: "cell", "data-head": heads[index] }, h("div", null, ...[content].flat()));
  return h("tr", { role: "row", key, ...props }, cells.map(cell));
}
