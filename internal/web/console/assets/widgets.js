// The building blocks of pages. A widget with an update method keeps its state across refreshes.
import { capitalize, fill, h, icon, number, setParams, stringify } from './dom.js';

export const badge = (text, tone = '') => h(`span.badge.${tone}`, text);
export const button = (text, onclick, tone = '') => h(`button.${tone}`, { type: 'button', onclick }, text);
export const muted = (...text) => h('span.muted', text);
export const card = (title, ...content) => h('section.card', title && h('header', h('h2', title)), content);
export const empty = (title, text) => h('div.empty', icon('empty'), h('strong', title), text && h('p', text));
export const notice = (tone, title, ...details) =>
  h(
    `div.notice.${tone}`,
    { role: tone === 'bad' ? 'alert' : null },
    icon({ good: 'ok', info: 'info' }[tone] ?? 'warning'),
    h('div', h('strong', title), details),
  );
export const warningNotice = (message) => notice('warn', asSentence(message));
// asSentence keeps the case of a first word that is a name, such as user:alice or retention.ms.
export const asSentence = (message) => (/^[a-z0-9]+[.:_-]\w/.test(message) && !/^(read|out|under)-/.test(message) ? message : capitalize(message));
export const errorNotice = (error) =>
  notice('bad', asSentence(error.message), error.hint && h('p', asSentence(error.hint)));

// stats shows [name, value] pairs. It skips arguments that are false or missing.
export const stats = (...pairs) =>
  h(
    'dl.stats',
    pairs.filter(Boolean).map(([name, value]) => h('div', h('dt', name), h('dd', value))),
  );

// bulletList shows sentences, and says how many are beyond the limit.
export function bulletList(texts, { limit = Infinity } = {}) {
  const items = texts.slice(0, limit).map((text) => h('li', asSentence(text)));
  return h('ul', items, texts.length > limit && h('li', `And ${number(texts.length - limit)} more`));
}

// copyButton returns nothing without HTTPS or localhost, where browsers deny the clipboard.
export function copyButton(text, label = 'Copy') {
  return !!navigator.clipboard && button(label, () => navigator.clipboard.writeText(text).then(() => toast('Copied')));
}

export function stateBadge(state) {
  return badge(state, { Stable: 'good', Empty: '', Dead: '' }[state] ?? 'warn');
}

// slot returns an element whose update(...args) shows render(...args). Unchanged arguments leave the
// content alone, so that a refresh does not clear a text selection.
export function slot(render) {
  const element = h('div.slot');
  let shown;
  element.update = (...args) => {
    const key = stringify(args);
    if (key !== shown) replaceKeepingPlace(element, render(...args));
    shown = key;
  };
  return element;
}

// replaceKeepingPlace replaces content, and keeps the keyboard focus and how far a table is scrolled sideways.
function replaceKeepingPlace(element, content) {
  const focusable = () => [...element.querySelectorAll('a, button, select, [tabindex]')];
  const focused = document.activeElement;
  const focusedAt = focusable().indexOf(focused);
  const left = element.querySelector('.scroll')?.scrollLeft;
  fill(element, content);
  if (left) element.querySelector('.scroll')?.scrollTo({ left });
  // A pager's buttons follow a varying number of links, and the one that was pressed may be disabled now.
  if (focusedAt >= 0 && focused.matches('.pager button')) {
    const enabled = [...element.querySelectorAll('.pager button:enabled')];
    (enabled.find((b) => b.textContent === focused.textContent) ?? enabled[0])?.focus({ preventScroll: true });
    return;
  }
  const successor = focusable()[focusedAt];
  // The same button of another row must not get the focus, or Enter would act on that row.
  if (successor && identify(successor) === identify(focused)) successor.focus({ preventScroll: true });
}

const identify = (control) =>
  `${control.closest('tr')?.cells[0].textContent} ${control.matches('.scroll') || control.textContent}`;

// table returns a card with a table that can be sorted, filtered and paged. Its update method takes
// the rows, or an error. A column is {name, value(row), cell(row), numeric, isMain}: value is for sorting and
// filtering, and cell for display. Either may be missing. A main column stays in view on a narrow screen.
// A column that is false is left out. onFilter gets the lower-case text of the filter whenever that changes.
// A table with a filter is the main one of its page, and keeps the filter and the order in the URL.
export function table({ title, columns: candidates, none, filter, tools, pageSize = 50, onFilter }) {
  const columns = candidates.filter(Boolean);
  const params = new URLSearchParams(filter ? location.search : '');
  const order = params.get('sort') ?? ''; // the name of a column, after a minus if descending
  const state = {
    rows: null,
    page: 0,
    column: columns.findIndex((c) => c.name === order.replace(/^-/, '')),
    sign: order.startsWith('-') ? -1 : 1,
  };
  const search =
    filter &&
    h('input', {
      type: 'search',
      placeholder: filter,
      'aria-label': filter,
      value: params.get('q'),
      oninput: () => {
        change({ page: 0 });
        setParams({ q: search.value });
        onFilter?.(search.value.trim().toLowerCase());
      },
    });
  const body = slot((error, rows, total) => {
    if (error) return errorNotice(error);
    if (!rows.length) return state.rows.length ? empty('No matches', 'Nothing matches the filter.') : empty(...none);
    const head = h('thead', h('tr', columns.map(heading)));
    const content = h('table', head, h('tbody', rows.map(row)));
    const footer = total > pageSize && pager(state.page, pageSize, total, (page) => change({ page }));
    return [h('div.scroll', { tabindex: 0 }, content), footer];
  });

  function row(data) {
    const cells = columns.map((c) => h(`td${classesOf(c)}`, (c.cell ?? c.value)(data)));
    return h('tr', cells);
  }

  function heading(column, i) {
    const direction = state.sign > 0 ? 'ascending' : 'descending';
    const label = h(column.isUnlabeled ? 'span.for-screen-readers' : 'span', column.name);
    const content = column.value ? button(column.name, () => sortBy(i)) : label;
    return h(`th${classesOf(column)}`, { 'aria-sort': state.column === i && direction }, content);
  }

  function sortBy(column) {
    const firstSign = columns[column].numeric ? -1 : 1;
    const sign = state.column === column ? -state.sign : firstSign;
    if (filter) setParams({ sort: `${sign < 0 ? '-' : ''}${columns[column].name}` });
    change({ column, sign, page: 0 });
  }

  function change(changes) {
    Object.assign(state, changes);
    if (!state.rows) return;
    const text = search ? search.value.trim().toLowerCase() : '';
    const matches = (value) => typeof value === 'string' && value.toLowerCase().includes(text);
    const rows = state.rows.filter((r) => !text || columns.some((c) => matches(c.value?.(r))));
    const key = columns[state.column]?.value;
    if (key) rows.sort((a, b) => state.sign * compare(key(a) ?? -Infinity, key(b) ?? -Infinity));
    state.page = Math.min(state.page, Math.max(Math.ceil(rows.length / pageSize) - 1, 0));
    body.update(
      state.error,
      rows.slice(state.page * pageSize, (state.page + 1) * pageSize),
      rows.length,
      state.column,
      state.sign,
      state.rows.length,
    );
  }

  const element = h(
    'section.card',
    (title || search || tools) && h('header', title && h('h2', title), search, tools),
    fill(body, h('div.loading')),
  );
  element.update = (rows, error) => change({ rows: rows ?? [], error });
  return element;
}

const classesOf = (column) => (column.numeric ? '.numeric' : '') + (column.isMain ? '.main' : '');

// pager shows the position in a table. The first page is 0.
function pager(page, pageSize, total, goTo) {
  const end = Math.min((page + 1) * pageSize, total);
  return h(
    'footer.pager',
    muted(`${number(page * pageSize + 1)}–${number(end)} of ${number(total)}`),
    h('button', { disabled: page === 0, onclick: () => goTo(page - 1) }, 'Previous'),
    h('button', { disabled: end === total, onclick: () => goTo(page + 1) }, 'Next'),
  );
}

const naturalOrder = new Intl.Collator('en', { numeric: true }); // orders-2 before orders-10

function compare(a, b) {
  if (typeof a === 'string' && typeof b === 'string') return naturalOrder.compare(a, b);
  return Number(a > b) - Number(a < b);
}

// numeric returns a column for a number.
export const numeric = (name, value, format = number) => ({
  name,
  value,
  numeric: true,
  cell: (row) => format(value(row)),
});

// actions returns a column of buttons.
export const actions = (cell) => ({
  name: 'Actions',
  isUnlabeled: true,
  numeric: true,
  cell: (row) => h('div.actions', cell(row)),
});

export const field = (label, control, help) => h('label.field', h('span', label), control, help && h('small', help));
export const input = (name, attributes) =>
  h('input', { name, autocomplete: 'off', spellcheck: 'false', ...attributes });
export const checkbox = (label, attributes) => h('label.check', h('input', { type: 'checkbox', ...attributes }), label);

// select takes options as values, or as [value, label] pairs.
export const select = (name, options, attributes) =>
  h(
    'select',
    { name, ...attributes },
    options.map((o) => (Array.isArray(o) ? h('option', { value: o[0] }, o[1]) : h('option', o))),
  );

// form returns a form that calls submit with its values by name, and shows an error that it throws. If that
// is a risk, and the user accepts it, the next values have it as accepted. Text inputs lose the spaces that a
// paste brings along, unless they have data-exact or still hold the name of an existing object.
export function form(content, buttons, submit) {
  const failure = h('div.slot');
  const element = h('form', content, failure, h('footer', buttons));
  element.addEventListener('submit', async (event) => {
    event.preventDefault();
    if (element.ariaBusy) return;
    element.ariaBusy = 'true';
    for (const control of element.querySelectorAll('input:not([data-exact])')) {
      const isTyped = control.type === 'text' && control.value !== control.defaultValue;
      if (isTyped) control.value = control.value.trim();
    }
    const values = Object.fromEntries(new FormData(element));
    fill(failure);
    try {
      await submit(values);
    } catch (error) {
      fill(failure, error.isRisk ? riskNotice(error.message) : errorNotice(error));
    }
    element.ariaBusy = null;
  });
  return element;
}

function riskNotice(risk) {
  const element = notice('warn', risk, checkbox('I accept this risk', { name: 'accepted', value: risk }));
  element.role = 'alert';
  return element;
}

// dialog opens a modal form. It closes when submit succeeds, shows a text that submit returns, and
// refreshes the page. It cannot be cancelled while submit runs, because that would not stop the work.
export function dialog({ title, content, action, danger, submit }) {
  const close = () => element.close();
  const cancel = button('Cancel', close);
  const buttons = [
    cancel,
    h(danger ? 'button.destructive' : 'button.primary', { type: 'submit' }, action),
  ];
  const element = h(
    'dialog',
    {
      'aria-label': title,
      onclose: () => element.remove(),
      oncancel: (event) => cancel.disabled && event.preventDefault(),
    },
    h('h2', title),
    form(content, buttons, async (values) => {
      cancel.disabled = true;
      element.setAttribute('closedby', 'none');
      const message = await (async () => submit(values))()
        .catch((error) => (error.hasNoEffect ? `Nothing has changed: ${error.message}` : Promise.reject(error)))
        .finally(() => {
          cancel.disabled = false;
          element.removeAttribute('closedby');
        });
      close();
      if (message) toast(message);
      dispatchEvent(new Event('refresh'));
    }),
  );
  document.body.append(element);
  element.showModal();
  if (!element.querySelector('input, select, textarea')) cancel.focus(); // so that Enter confirms nothing
}

// showNotes says what an action that has succeeded has not achieved.
export function showNotes(title, notes) {
  if (notes?.length > 0) dialog({ title, action: 'OK', content: notes.map(warningNotice), submit() {} });
}

// confirm asks before a destructive action. If name is set, the user must type it.
export function confirm({ title, text, action, name, submit }) {
  dialog({
    title,
    action,
    danger: true,
    content: [
      h('p', text),
      name && field(['Type ', h('code', name), ' to confirm'], input('confirmation', { required: !!name.trim() })),
    ],
    submit(values) {
      if (name && values.confirmation !== name.trim()) throw new Error('the name does not match');
      return submit(values);
    },
  });
}

export function toast(message) {
  document.querySelector('.toast')?.remove();
  const element = h('div.toast', { role: 'status' }, icon('ok'), message);
  document.body.append(element);
  setTimeout(() => element.remove(), 6000);
}

// parsePairs returns the [key, value] pairs of a text with one key=value per line.
export function parsePairs(text) {
  return text
    .split(/\r?\n/)
    .filter((line) => line.trim())
    .map((line) => {
      const at = line.indexOf('=');
      if (at < 0) throw new Error(`expected key=value, but found "${line}"`);
      return [line.slice(0, at).trim(), line.slice(at + 1).trim()];
    });
}
