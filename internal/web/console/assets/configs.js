import { bytes, duration, h } from './dom.js';
import { actions, badge, button, field, input, muted, table } from './widgets.js';

// configTable returns a table of configs, with those that are set first. edit, if given, is called
// with the entry that the user wants to change.
export function configTable(edit) {
  const columns = [
    { name: 'Key', value: (c) => c.key, cell: (c) => [h('code', c.key), h('small.doc', c.doc)] },
    { name: 'Value', value: (c) => c.value, cell: describeValue, isMain: true },
    { name: 'Source', value: (c) => c.source, cell: (c) => badge(c.source, c.source === 'default' ? '' : 'info') },
  ];
  if (edit) columns.push(actions((c) => !c.readOnly && button('Edit', () => edit(c))));
  const element = table({ filter: 'Filter configs', none: ['No configs'], columns });
  const show = element.update;
  element.update = ({ value, error }) =>
    show(
      value.toSorted((a, b) => (a.source === 'default') - (b.source === 'default')),
      error,
    );
  return element;
}

function describeValue({ key, value, sensitive }) {
  if (sensitive) return muted('hidden');
  if (!value) return muted(value === null ? 'null' : 'empty');
  const readable = inReadableUnits(key, value);
  return [h('code', value), readable && muted(` (${readable})`)];
}

// inReadableUnits returns a time or a size in a larger unit, or null for other values.
function inReadableUnits(key, value) {
  const n = Number(value);
  if (n > 2 ** 62 || (n === -1 && /retention\.(ms|bytes)$/.test(key))) return 'unlimited';
  if (key.endsWith('.ms') && n >= 1000) return duration(n / 1000);
  if (key.includes('.bytes') && n >= 1024) return bytes(n);
  return null;
}

// valueField edits the value of a config. It repeats a time or a size in a larger unit, which shows a missing zero.
export function valueField({ key, value, sensitive, doc }) {
  const readable = h('output');
  const showReadable = () => {
    const isMilliseconds = key.endsWith('.ms') && /^\d+$/.test(control.value);
    readable.value = inReadableUnits(key, control.value) ?? (isMilliseconds ? `${control.value} ms` : '');
  };
  const control = input('value', { value, type: sensitive ? 'password' : 'text', oninput: showReadable });
  showReadable();
  return [field('Value', control, doc), readable];
}
