// Builds the page's elements. Data only ever becomes text nodes; the CSP forbids parsing strings as HTML.

/** @typedef {Node | string | null | undefined | false} Child */

/** @param {string} id */
export const byId = (id) => /** @type {HTMLElement} */ (document.getElementById(id));
/** @param {Child[]} children */
const present = (children) => /** @type {(Node | string)[]} */ (children.filter(Boolean));

/** @param {string} selector A tag and its classes, such as `span.muted`. @param {Child[]} children */
export function el(selector, ...children) {
  const [tag = "", ...classes] = selector.split(".");
  const element = document.createElement(tag);
  element.className = classes.join(" ");
  element.append(...present(children));
  return element;
}

/** Gives `target` the children of `next`, and replaces only the nodes that differ. @param {Node} target @param {Node} next */
function patch(target, next) {
  const children = [...next.childNodes];
  [...target.childNodes].slice(children.length).forEach((child) => child.remove());
  children.forEach((child, index) => {
    const old = target.childNodes[index];
    if (!old) target.appendChild(child);
    else if (!old.cloneNode().isEqualNode(child.cloneNode())) old.replaceWith(child);
    else if (!old.isEqualNode(child)) patch(old, child);
  });
}

/** Sets an element's content. Selected text stays selected, and an element with an id keeps the focus.
 * @param {string} id @param {Child[]} children */
export function fill(id, ...children) {
  const focused = document.activeElement;
  patch(byId(id), el("div", ...children));
  if (focused?.id && !focused.isConnected) document.getElementById(focused.id)?.focus({ preventScroll: true });
}

/** @param {string} id @param {unknown} visible */
export const showSection = (id, visible) => byId(id).closest("section")?.toggleAttribute("hidden", !visible);
/** @param {string} health @param {string} word */
export const state = (health, word = health) => el(`span.state.${health}`, word);

/** @type {?string} */
let commandPrefix = null;
/** Sets how a shell calls zeta-bft for a node under `up`, or null on an installed node. @param {?string} prefix */
export const setCommandPrefix = (prefix) => { commandPrefix = prefix; };
/** Gives a command what it needs to work as pasted. @param {string} command @param {?string} prefix */
export const pasteable = (command, prefix) => (prefix === null
  ? command.replace(/(^|&& )(?=(zeta-bft|systemctl|journalctl) )/g, "$1sudo ")
  : command.replace(/(?<=^|&& )(sudo )?zeta-bft(?= )/g, () => prefix));
/** Sets text as a command to copy. `zeta-bft up` only names the process that is running already. @param {string} text */
export const code = (text) => (text === "zeta-bft up" ? el("samp", text) : el("code", pasteable(text, commandPrefix)));
/** Sets `quoted` commands as code. Only for our own advice: other text keeps its backquotes. @param {string} text */
export const prose = (text) => text.split("`").map((part, index) => (index % 2 ? code(part) : part));

/** On a narrow screen each row becomes a card, and its cells show their labels.
 * @param {string[]} labels @param {Child[][]} rows @param {Child[]} heads */
export function tableParts(labels, rows, heads = labels) {
  /** @param {Child} content @param {number} index */
  const cell = (content, index) => {
    const element = el(index ? "td" : "th", content || "–");
    element.dataset.label = labels[index];
    return element;
  };
  const body = rows.map((row) => el("tr", ...row.map(cell)));
  return [rows.length > 0 && el("thead", el("tr", ...heads.map((head) => el("th", head)))), el("tbody", ...body)];
}

/** @param {number} ms */
export function span(ms) {
  if (ms < 1e3) return `${Math.round(ms)} ms`;
  if (ms < 12e4) return `${Math.round(ms / 1e3)} s`;
  if (ms < 72e5) return `${Math.floor(ms / 6e4)} min`;
  return ms < 72 * 36e5 ? `${Math.floor(ms / 36e5)} h` : `${Math.floor(ms / 864e5)} days`;
}

/** @param {number} count @param {string} noun */
export const counted = (count, noun) => `${count} ${noun}${count === 1 ? "" : "s"}`;
/** @param {number} ms */
export const localTime = (ms) => new Date(ms).toLocaleString([], { dateStyle: "medium", timeStyle: "medium", hourCycle: "h23" });
