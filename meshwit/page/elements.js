// DOM helpers: `h` creates elements and `draw` renders them. Nothing here parses HTML, so text cannot become markup.

const SVG = new Set(['svg', 'path', 'g', 'rect', 'line', 'circle', 'text', 'title']);

/**
 * Creates an element. `name` is a tag with classes, such as `p.quiet`. Properties starting with `on` are handlers,
 * `key` identifies the element among its siblings, and `keep` skips the update if its value is unchanged; the rest are
 * attributes. Children that are not nodes become text; `null`, `undefined` and `false` are dropped. With `keep`, the
 * only child may be a function that creates the children on demand.
 */
export function h(name, properties, ...children) {
  const [tag, ...classes] = name.split('.');
  const isDrawing = SVG.has(tag) && tag !== 'title';
  const node = isDrawing ? document.createElementNS('http://www.w3.org/2000/svg', tag) : document.createElement(tag);
  if (classes.length) node.setAttribute('class', classes.join(' '));
  node.handlers = {};
  for (const [key, value] of Object.entries(properties ?? {})) {
    if (value === null || value === undefined || value === false) continue;
    if (key === 'key' || key === 'keep') node[key] = value;
    else if (key.startsWith('on')) node[key] = node.handlers[key] = value;
    else node.setAttribute(key, value === true ? '' : value);
  }
  if (typeof children[0] === 'function') [node.make] = children;
  else append(node, children);
  return node;
}

function append(node, children) {
  const nodes = children
    .flat(Infinity)
    .filter(isShown)
    .map((each) => (each instanceof Node ? each : String(each)));
  node.unmade = nodes.filter((each) => each.make || each.unmade?.length);
  node.append(...nodes);
}

/** Creates deferred children before an element is inserted. */
function complete(node) {
  if (node.make) append(node, [node.make()]);
  node.make = null;
  for (const child of node.unmade ?? []) complete(child);
  node.unmade = null;
}

const isShown = (child) => child !== null && child !== undefined && child !== false;

/** Updates an element's children, reusing existing nodes to preserve focus, selection and scroll position. */
export function draw(place, ...nodes) {
  align(
    place,
    nodes
      .flat(Infinity)
      .filter(isShown)
      .map((each) => (each instanceof Node ? each : new Text(each))),
  );
}

function align(place, nodes) {
  const keyed = new Map();
  for (const child of place.childNodes) if (child.key !== undefined) keyed.set(child.key, child);
  let at = place.firstChild;
  for (const node of nodes) {
    const old = node.key !== undefined ? keyed.get(node.key) : at?.key === undefined ? at : null;
    if (!old || old.nodeName !== node.nodeName) {
      complete(node);
      place.insertBefore(node, at);
      continue;
    }
    if (old === at) at = at.nextSibling;
    else place.insertBefore(old, at);
    renew(old, node);
  }
  while (at) {
    const next = at.nextSibling;
    at.remove();
    at = next;
  }
}

/** Attributes that the user can change. */
const OWN = new Set(['open', 'value', 'checked']);

function renew(old, node) {
  if (old.nodeType !== Node.ELEMENT_NODE) {
    if (old.data !== node.data) old.data = node.data;
    return;
  }
  if (node.keep && old.keep === node.keep) return;
  old.keep = node.keep;
  if (node.make) complete(node);
  for (const { name } of [...old.attributes]) if (!OWN.has(name) && !node.hasAttribute(name)) old.removeAttribute(name);
  for (const { name, value } of node.attributes) {
    const isOwn = OWN.has(name) && old.nodeName !== 'PROGRESS';
    if (!isOwn && old.getAttribute(name) !== value) old.setAttribute(name, value);
  }
  for (const name of Object.keys({ ...old.handlers, ...node.handlers })) old[name] = node.handlers[name] ?? null;
  old.handlers = node.handlers;
  align(old, [...node.childNodes]);
}
