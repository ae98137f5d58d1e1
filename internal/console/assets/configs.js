import { bytes, duration, h } from './dom.js';
import { actions, badge, button, muted, table } from './widgets.js';

// configTable returns a table of configs, with those that are set first. edit, if given, is called
// with the entry that the user wants to change.
export function configTable(edit) {
  const columns = [
    { name: 'Key', value: (c) => c.key, cell: (c) => [h('code', c.key), h('small.doc', c.doc)] },
    { name: 'Value', value: (c) => c.value, cell: describeValue },
    { name: 'Source', value: (c) => c.source, cell: (c) => badge(c.source, c.source === 'default' ? '' : 'info') },
  ];
  if (edit) columns.push(actions((c) => !c.readOnly && button('Edit', () => edit(c))));
  const element = table({ filter: 'Filter configs', none: ['No configs'], columns });
  const show = element.update;
  element.update = ({ value, error }) => show(value.toSorted((a, b) => (a.source === 'default') - (b.source === 'default')), error);
  return element;
}

function describeValue({ key, value, sensitive }) {
  if (!value) return muted(sensitive ? 'hidden' : value === null ? 'null' : 'empty');
  const n = Number(value);
  const readable = n >= 1000 && (n > 2 ** 62 ? 'unlimited' : key.endsWith('.ms') ? duration(n / 1000) : key.includes('.bytes') && bytes(n));
  return [h('code', value), readable && muted(` (${readable})`)];
}
