// DOM helpers: `h` creates elements and `draw` renders them. Nothing here parses HTML, so text cannot become markup.

const SVG = new Set(['svg', 'path', 'g', 'rect', 'line', 'circle', 'text', 'title']);

/**
 * Creates an element. `name` is a tag with classes, such as `p.quiet`. Properties starting with `on` are handlers,
 * `key` identifies the element among its siblings, `keep` skips the update if its value is unchanged, and a field shows
 * each new `current` value unless it `isEdited`; the rest are attributes.
 * Children that are not nodes become text; `null`, `undefined` and `false` are dropped. With `keep`, the
 * only child may be a function that creates the children on demand.
 */
export function h(name, properties, ...children) {
  const [tag, ...classes] = name.split('.');
  const isSvg = SVG.has(tag) && tag !== 'title';
  const node = isSvg ? document.createElementNS('http://www.w3.org/2000/svg', tag) : document.createElement(tag);
  if (classes.length) node.setAttribute('class', classes.join(' '));
  node.handlers = {};
  for (const [key, value] of Object.entries(properties ?? {})) {
    if (value === null || value === undefined || value === false) continue;
    if (key === 'key' || key === 'keep' || key === 'current') node[key] = value;
    else if (key.startsWith('on')) node[key] = node.handlers[key] = value;
    else node.setAttribute(key, value === true ? '' : value);
  }
  if (typeof children[0] === 'function') [node.make] = children;
  else append(node, children);
  if ('current' in node) node.value = node.current;
  return node;
}

function append(node, children) {
  const nodes = children
    .flat(Infinity)
    .filter(isShown)
    .map((child) => (child instanceof Node ? child : String(child)));
  node.unmade = nodes.filter((child) => child.make || child.unmade?.length);
  node.append(...nodes);
}

/** Creates deferred children before an element is inserted. */
function createDeferred(node) {
  if (node.make) append(node, [node.make()]);
  node.make = null;
  for (const child of node.unmade ?? []) createDeferred(child);
  node.unmade = null;
}

const isShown = (child) => child !== null && child !== undefined && child !== false;

/** Updates an element's children, reusing existing nodes to preserve focus, selection and scroll position. */
export function draw(parent, ...nodes) {
  reconcile(
    parent,
    nodes
      .flat(Infinity)
      .filter(isShown)
      .map((child) => (child instanceof Node ? child : new Text(child))),
  );
}

function reconcile(parent, nodes) {
  const keyed = new Map();
  for (const child of parent.childNodes) if (child.key !== undefined) keyed.set(child.key, child);
  let cursor = parent.firstChild;
  for (const node of nodes) {
    const old = node.key !== undefined ? keyed.get(node.key) : cursor?.key === undefined ? cursor : null;
    if (!old || old.nodeName !== node.nodeName) {
      createDeferred(node);
      parent.insertBefore(node, cursor);
      continue;
    }
    if (old === cursor) cursor = cursor.nextSibling;
    else if (!old.contains(document.activeElement)) parent.insertBefore(old, cursor);
    else cursor = skipTo(old, cursor);
    updateNode(old, node);
  }
  while (cursor) {
    const next = cursor.nextSibling;
    cursor.remove();
    cursor = next;
  }
}

/** Moves the siblings from `cursor` up to a node behind it, since moving the node itself would take its focus. */
function skipTo(node, cursor) {
  const skipped = [];
  for (let sibling = cursor; sibling && sibling !== node; sibling = sibling.nextSibling) skipped.push(sibling);
  node.after(...skipped);
  return node.nextSibling;
}

/** Attributes that the user can change. */
const USER_ATTRIBUTES = new Set(['open', 'value', 'checked']);

function updateNode(old, node) {
  if (old.nodeType !== Node.ELEMENT_NODE) {
    if (old.data !== node.data) old.data = node.data;
    return;
  }
  if (node.keep && old.keep === node.keep) return;
  old.keep = node.keep;
  if (node.make) createDeferred(node);
  for (const { name } of [...old.attributes])
    if (!USER_ATTRIBUTES.has(name) && !node.hasAttribute(name)) old.removeAttribute(name);
  for (const { name, value } of node.attributes) {
    const isUserAttribute = USER_ATTRIBUTES.has(name) && old.nodeName !== 'PROGRESS';
    if (!isUserAttribute && old.getAttribute(name) !== value) old.setAttribute(name, value);
  }
  for (const name of Object.keys({ ...old.handlers, ...node.handlers })) old[name] = node.handlers[name] ?? null;
  old.handlers = node.handlers;
  reconcile(old, [...node.childNodes]);
  if (old.current === node.current) return;
  old.current = node.current;
  if (!old.isEdited && old.value !== String(node.current)) old.value = node.current;
}
