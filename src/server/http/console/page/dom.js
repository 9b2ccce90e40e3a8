// Builds elements, and brings the page up to date without disturbing its reader.
//
// Invariant: strings only ever become text, so no name or key is read as markup. A part in which text is selected stays
// as it is, and says so, until the selection ends.

export const byId = id => document.getElementById(id);

/** Children may be nested lists. Those that are null, undefined or false are left out. */
const flattened = children => children.flat(Infinity).filter(child => (child ?? false) !== false);

function build(element, attributes, children) {
  for (const [name, value] of Object.entries(attributes)) {
    element.setAttribute(name, value);
  }
  element.append(...flattened(children));
  return element;
}

export const html = (tag, attributes, ...children) => build(document.createElement(tag), attributes, children);

export const svg = (tag, attributes, ...children) =>
  build(document.createElementNS('http://www.w3.org/2000/svg', tag), attributes, children);

/** Gives `shown` the children of `wanted`. Nodes are kept where possible, and with them the pointer's tooltip. */
function patchChildren(shown, wanted) {
  const children = [...wanted.childNodes];
  children.forEach((child, place) => patch(shown, shown.childNodes[place], child));
  while (shown.childNodes.length > children.length) {
    shown.lastChild.remove();
  }
}

function patch(parent, shown, wanted) {
  if (!shown) {
    parent.append(wanted);
  } else if (shown.nodeName !== wanted.nodeName) {
    shown.replaceWith(wanted);
  } else if (shown.isEqualNode(wanted)) {
    return;
  } else if (shown instanceof Text) {
    shown.data = wanted.data;
  } else {
    shown.getAttributeNames().filter(name => !wanted.hasAttribute(name)).forEach(name => shown.removeAttribute(name));
    wanted.getAttributeNames().forEach(name => shown.setAttribute(name, wanted.getAttribute(name)));
    patchChildren(shown, wanted);
  }
}

/** The parts that are not updated now, each with what it is to show. */
const held = new Map();

function isSelected(part) {
  const selection = getSelection();
  if (!selection.containsNode(part, true)) return false;
  // A selected paragraph ends at the very beginning of the next part, of which it has no text.
  const within = selection.getRangeAt(0).cloneRange();
  if (!part.contains(within.startContainer)) within.setStartBefore(part);
  if (!part.contains(within.endContainer)) within.setEndAfter(part);
  return within.toString() !== '';
}

function update(part, wanted) {
  const isCurrent = part.textContent === wanted.textContent;
  const isHeld = !isCurrent && isSelected(part);
  part.classList.toggle('held', isHeld);
  if (isHeld) {
    held.set(part, wanted);
  } else {
    held.delete(part);
    patchChildren(part, wanted);
  }
}

document.addEventListener('selectionchange', () => held.forEach((wanted, part) => update(part, wanted)));

/** Shows `children` in the part of the page that has this id. */
export const show = (id, ...children) => update(byId(id), html('div', {}, children));
