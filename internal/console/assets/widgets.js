// The building blocks of pages. A widget with an update method keeps its state across refreshes.
import { capitalize, fill, h, icon, number, setParams, stringify } from './dom.js';

export const badge = (text, tone = '') => h(`span.badge.${tone}`, text);
export const button = (text, onclick, tone = '') => h(`button.${tone}`, { type: 'button', onclick }, text);
export const muted = (...text) => h('span.muted', text);
export const card = (title, ...content) => h('section.card', title && h('header', h('h2', title)), content);
export const empty = (title, text) => h('div.empty', icon('empty'), h('strong', title), text && h('p', text));
export const notice = (tone, title, ...details) =>
  h(`div.notice.${tone}`, { role: tone === 'bad' ? 'alert' : null }, icon(tone === 'good' ? 'ok' : 'warning'), h('div', h('strong', title), details));
export const errorNotice = (error) => notice('bad', capitalize(error.message), error.hint && h('p', capitalize(error.hint)));
export const stats = (...pairs) => h('dl.stats', pairs.map(([name, value]) => h('div', h('dt', name), h('dd', value))));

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
    if (key !== shown) fill(element, render(...args));
    shown = key;
  };
  return element;
}

// table returns a card with a table that can be sorted, filtered and paged. Its update method takes
// the rows, or an error. A column is {name, value(row), cell(row), numeric}: value is for sorting and
// filtering, and cell for display. Either may be missing.
export function table({ title, columns, none, filter, tools, pageSize = 50 }) {
  const state = { rows: null, page: 0, column: null, sign: 1 };
  const search = filter && h('input', {
    type: 'search', placeholder: filter, 'aria-label': filter, value: new URLSearchParams(location.search).get('q'),
    oninput: () => {
      change({ page: 0 });
      setParams({ q: search.value });
    },
  });
  const body = slot((error, rows, total) => {
    if (error) return errorNotice(error);
    if (!rows.length) return state.rows.length ? empty('No matches', 'Nothing matches the filter.') : empty(...none);
    return [h('div.scroll', h('table', h('thead', h('tr', columns.map(heading))), h('tbody', rows.map(row)))), total > pageSize && pager(total)];
  });
  const row = (r) => h('tr', columns.map((c) => h(c.numeric ? 'td.numeric' : 'td', (c.cell ?? c.value)(r))));
  const heading = (c, i) => h(c.numeric ? 'th.numeric' : 'th',
    { 'aria-sort': state.column === i ? (state.sign > 0 ? 'ascending' : 'descending') : null },
    c.value ? button(c.name, () => change({ column: i, sign: state.column === i ? -state.sign : c.numeric ? -1 : 1, page: 0 })) : c.name);
  const pager = (total) => h('footer',
    muted(`${number(state.page * pageSize + 1)}–${number(Math.min((state.page + 1) * pageSize, total))} of ${number(total)}`),
    h('button', { disabled: state.page === 0, onclick: () => change({ page: state.page - 1 }) }, 'Previous'),
    h('button', { disabled: (state.page + 1) * pageSize >= total, onclick: () => change({ page: state.page + 1 }) }, 'Next'));

  function change(changes) {
    Object.assign(state, changes);
    if (!state.rows) return;
    const text = search ? search.value.trim().toLowerCase() : '';
    const rows = state.rows.filter((r) => !text || columns.some((c) => !c.numeric && c.value && String(c.value(r)).toLowerCase().includes(text)));
    const key = columns[state.column]?.value;
    if (key) rows.sort((a, b) => state.sign * compare(key(a) ?? -Infinity, key(b) ?? -Infinity));
    state.page = Math.min(state.page, Math.max(Math.ceil(rows.length / pageSize) - 1, 0));
    body.update(state.error, rows.slice(state.page * pageSize, (state.page + 1) * pageSize), rows.length, state.column, state.sign, state.rows.length);
  }

  const element = h('section.card', (title || search || tools) && h('header', title && h('h2', title), search, tools), fill(body, h('div.loading')));
  element.update = (rows, error) => change({ rows: rows ?? [], error });
  return element;
}

const compare = (a, b) => (a < b ? -1 : a > b ? 1 : 0);

// numeric returns a column for a number.
export const numeric = (name, value, format = number) => ({ name, value, numeric: true, cell: (row) => format(value(row)) });

// actions returns a column of buttons.
export const actions = (cell) => ({ name: '', numeric: true, cell: (row) => h('div.actions', cell(row)) });

export const field = (label, control, help) => h('label.field', h('span', label), control, help && h('small', help));
export const input = (name, attributes) => h('input', { name, autocomplete: 'off', spellcheck: 'false', ...attributes });
export const checkbox = (label, attributes) => h('label.check', h('input', { type: 'checkbox', ...attributes }), label);

// select takes options as values, or as [value, label] pairs.
export const select = (name, options, attributes) =>
  h('select', { name, ...attributes }, options.map((o) => (Array.isArray(o) ? h('option', { value: o[0] }, o[1]) : h('option', o))));

// form returns a form that calls submit with its values by name, and shows an error that it throws.
export function form(content, buttons, submit) {
  const failure = h('div.slot');
  const element = h('form', content, failure, h('footer', buttons));
  element.addEventListener('submit', async (event) => {
    event.preventDefault();
    if (element.ariaBusy) return;
    element.ariaBusy = 'true';
    fill(failure);
    try {
      await submit(Object.fromEntries(new FormData(element)));
    } catch (error) {
      fill(failure, errorNotice(error));
    }
    element.ariaBusy = null;
  });
  return element;
}

// dialog opens a modal form. It closes when submit succeeds, shows a text that submit returns, and
// refreshes the page.
export function dialog({ title, content, action, danger, submit }) {
  const close = () => element.close();
  const buttons = [button('Cancel', close), h(danger ? 'button.destructive' : 'button.primary', { type: 'submit' }, action)];
  const element = h('dialog', { 'aria-label': title, onclose: () => element.remove() }, h('h2', title), form(content, buttons, async (values) => {
    const message = await submit(values);
    close();
    if (message) toast(message);
    dispatchEvent(new Event('refresh'));
  }));
  document.body.append(element);
  element.showModal();
  if (!element.querySelector('input, select, textarea')) buttons[0].focus(); // so that Enter confirms nothing
}

// confirm asks before a destructive action. If name is set, the user must type it.
export function confirm({ title, text, action, name, submit }) {
  dialog({
    title, action, danger: true,
    content: [h('p', text), name && field(['Type ', h('code', name), ' to confirm'], input('confirmation', { required: true }))],
    submit(values) {
      if (name && values.confirmation !== name) throw new Error('the name does not match');
      return submit();
    },
  });
}

function toast(message) {
  document.querySelector('.toast')?.remove();
  const element = h('div.toast', { role: 'status' }, icon('ok'), message);
  document.body.append(element);
  setTimeout(() => element.remove(), 6000);
}

// parsePairs returns the [key, value] pairs of a text with one key=value per line.
export function parsePairs(text) {
  return text.split(/\r?\n/).filter((line) => line.trim()).map((line) => {
    const at = line.indexOf('=');
    if (at < 0) throw new Error(`expected key=value, but found "${line}"`);
    return [line.slice(0, at).trim(), line.slice(at + 1).trim()];
  });
}
