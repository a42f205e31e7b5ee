// Updates the document. Data enters it only as text. Elements change in place, so the focus stays
// where it is.
// @ts-check

/// <reference lib="dom" />
/// <reference path="./types.d.ts" />

/** @type {(selector: string, within?: ParentNode) => HTMLElement} */
export const $ = (
  selector,
  within = document,
) => /** @type {HTMLElement} */ (within.querySelector(selector));
/** @type {(selector: string, within?: ParentNode) => HTMLElement[]} */
export const findAll = (
  selector,
  within = document,
) => /** @type {HTMLElement[]} */ ([...within.querySelectorAll(selector)]);
/** @type {(selector: string) => HTMLInputElement} */
export const input = (selector) => /** @type {HTMLInputElement} */ ($(selector));
/** @type {(button: HTMLElement) => boolean} */
export const isDisabled = (button) => button.getAttribute('aria-disabled') === 'true';

/**
 * Disables a button. Unlike `disabled`, this leaves the focus on it.
 * @type {(button: HTMLElement, isOff: boolean) => void}
 */
export const disable = (button, isOff) => button.setAttribute('aria-disabled', String(isOff));

/** @type {(template: string) => HTMLElement} */
export function cloneOf(template) {
  const { content } = /** @type {HTMLTemplateElement} */ ($(template));
  return /** @type {HTMLElement} */ ($('*', content).cloneNode(true));
}

/**
 * Sets an element's text only if it differs, so that a selection survives and a screen reader does
 * not repeat the text.
 * @type {(element: HTMLElement, text: string) => void}
 */
export function setText(element, text) {
  if (element.textContent !== text) element.textContent = text;
}

/**
 * Sets an element's text, and hides the element while the text is empty.
 * @type {(element: HTMLElement, text: string) => void}
 */
export function setOrHide(element, text) {
  setText(element, text);
  element.hidden = !text;
}

/**
 * Gives a parent one child for each key, in that order. A key keeps its child. If the focused child
 * is removed, the parent takes the focus.
 * @type {(parent: HTMLElement, keys: string[], template: string, update: Update<string>) => void}
 */
export function arrange(parent, keys, template, update) {
  const children = new Map(
    findAll(':scope > *', parent).map((child) => [child.dataset.key ?? '', child]),
  );
  for (const [key, child] of children) {
    if (keys.includes(key)) continue;
    if (child.contains(document.activeElement)) parent.focus({ preventScroll: true });
    child.remove();
  }
  keys.forEach((key, index) => {
    const child = children.get(key) ?? cloneOf(template);
    child.dataset.key = key;
    if (parent.children[index] !== child) {
      parent.insertBefore(child, parent.children[index] ?? null);
    }
    update(child, key, index);
  });
}

/**
 * Gives a parent one child for each item. Unlike with `arrange`, a position keeps its child.
 * @type {<T>(parent: HTMLElement, items: T[], template: string, update: Update<T>) => void}
 */
export function fill(parent, items, template, update) {
  arrange(
    parent,
    Object.keys(items),
    template,
    (child, _, index) => update(child, items[index], index),
  );
}

/**
 * Sets the options of a `select`, and returns whether they have changed.
 * @type {(selector: string, names: string[]) => boolean}
 */
export function setOptions(selector, names) {
  const select = input(selector);
  const selected = select.value;
  if (String(findAll('option', select).map((option) => option.textContent)) === String(names)) {
    return false;
  }
  select.replaceChildren(...names.map((name) => new Option(name, name, false, name === selected)));
  return true;
}

/** @type {(anchor: HTMLElement, link: Link) => void} */
export function setLink(anchor, { text, href }) {
  setText(anchor, text);
  if (href) anchor.setAttribute('href', href);
  else anchor.removeAttribute('href');
}

/**
 * Shows a row for each item, and a remark below them.
 * @type {<T>(selector: string, columns: Column<T>[], items: T[], remark: string) => void}
 */
export function showTable(selector, columns, items, remark) {
  const frame = $(selector);
  if (!frame.firstChild) frame.append(cloneOf('#a-table'));
  $('table', frame).hidden = items.length === 0;
  setOrHide($('p', frame), remark);
  fill($('thead tr', frame), columns, '#a-heading', (heading, { title, isFigure = false }) => {
    heading.classList.toggle('figure', isFigure);
    setText(heading, title);
  });
  fill($('tbody', frame), items, '#a-row', (row, item) => {
    fill(row, columns, '#a-cell', (cell, { of, isFigure = false, isBad }) => {
      const content = of(item);
      cell.classList.toggle('figure', isFigure);
      cell.classList.toggle('bad', isBad?.(item) ?? false);
      setLink($('a', cell), typeof content === 'string' ? { text: content } : content);
    });
  });
}
