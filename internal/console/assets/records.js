// Browsing, tailing and producing records. Keys, values and headers are untrusted.
import { post } from './api.js';
import { bytes, capitalize, fill, h, number, plural, stringify, time } from './dom.js';
import { badge, button, checkbox, dialog, empty, errorNotice, field, input, muted, notice, parsePairs, select } from './widgets.js';

const tailRecordsMax = 200;

// positionFields returns the controls that choose a position, and a function that returns it in the
// syntax of the command line.
export function positionFields(label, choices) {
  const offset = input('offset', { type: 'number', min: 0, value: 0, required: true });
  const at = input('time', { type: 'datetime-local', step: 1, required: true, value: time(Date.now() - 3600000).replace(' ', 'T') });
  const extra = h('div.slot');
  const kind = select('from', choices, { onchange: () => fill(extra, { offset: field('Offset', offset), time: field('Time', at) }[kind.value]) });
  const position = () => (kind.value === 'offset' ? offset.value : kind.value === 'time' ? `@${new Date(at.value).toISOString()}` : kind.value);
  return [[field(label, kind), extra], position];
}

// recordBrowser shows the records of a topic. With a queue, it shows only the current dead letters of that queue.
export function recordBrowser(page, name, queue) {
  const [from, position] = positionFields('Start from', [['end', 'Newest'], ['start', 'Oldest'], ['offset', 'Offset'], ['time', 'Time']]);
  const tailButton = button('Live tail', () => restart(!view.tail));
  const controls = h('form.toolbar', { onsubmit: (event) => { event.preventDefault(); restart(view.tail); } },
    from, field('Partition', input('partition', { type: 'number', min: 0, placeholder: 'All' })),
    field('Filter', input('search', { type: 'search', placeholder: 'Text in the key, value or headers' })),
    !queue && checkbox('Uncommitted', { name: 'uncommitted', title: 'Also show records of open and aborted transactions' }),
    h('button', { type: 'submit' }, 'Search'), tailButton);
  controls.addEventListener('change', (event) => event.target.matches('select, [type=checkbox]') && restart(false));
  const rows = h('tbody');
  const headings = ['Time', ...(queue ? ['Original', 'Cause'] : ['Partition', 'Offset']), 'Key', 'Value'];
  const list = h('div.scroll', h(queue ? 'table.records.dead' : 'table.records', h('thead', h('tr', headings.map((text) => h('th', text)))), rows));
  const [messages, footer] = [h('div.slot'), h('div.slot')];
  const downloadButton = button('Download', () => download(`${name}.json`, [...rows.querySelectorAll('.record')].map((row) => row.record)));
  let view; // the current query and its progress

  function restart(tail) {
    const values = Object.fromEntries(new FormData(controls));
    if (!controls.reportValidity()) return;
    const query = { name, queue, from: tail ? 'end' : position(), partition: values.partition ? +values.partition : null, search: values.search, uncommitted: !!(queue || values.uncommitted) };
    const paused = view?.tail && !tail && JSON.stringify(query) === JSON.stringify(view.query);
    tailButton.ariaPressed = String(tail);
    if (paused) {
      view.tail = false;
      fill(footer, h('footer', muted('Paused'), downloadButton));
      return;
    }
    view = { query, tail, scanned: 0 };
    list.hidden = true;
    fill(rows);
    fill(messages);
    fill(footer, h('div.loading'));
    load(view, {});
  }

  async function load(own, cursor) {
    if (own.loading) return;
    own.loading = true;
    const result = await post('topic/records', { ...own.query, ...cursor }).catch((error) => ({ error }));
    own.loading = false;
    if (own !== view || (cursor.after && !own.tail)) return;
    if (result.error) {
      fill(messages, errorNotice(result.error));
      if (list.hidden) fill(footer);
      return;
    }
    const more = Object.keys(result.remaining).length > 0;
    Object.assign(own, { ends: result.ends, scanned: own.scanned + result.scanned, skipped: own.skipped || (cursor.after && more) });
    rows[own.tail ? 'prepend' : 'append'](...result.records.map((r) => recordRow(own.query, r)));
    if (own.tail) [...rows.children].slice(tailRecordsMax).forEach((row) => row.remove());
    const count = rows.querySelectorAll('.record').length;
    list.hidden = !count;
    fill(messages, result.warnings.length > 0 && notice('warn', 'Some partitions cannot be read', h('ul', result.warnings.slice(0, 5).map((text) => h('li', text)))));
    if (own.tail) {
      fill(footer, h('footer', h('span.live'), muted(own.skipped ? 'Live. Records arrive too fast to show all of them.' : 'Live. Waiting for new records…')));
    } else if (!count && !more && queue && !own.query.search) {
      fill(footer, empty('No dead letters', 'Those that have been redriven are not shown.'));
    } else if (!count && !more) {
      fill(footer, empty('No records', own.scanned ? `None of ${plural(own.scanned, 'record')} matches the filter.`
        : `There are no ${own.query.uncommitted ? '' : 'committed '}records in this range.`));
    } else {
      fill(footer, h('footer', muted(plural(count, 'record'), own.query.search && ` found in ${number(own.scanned)} read`), count > 0 && downloadButton,
        more && button(own.query.search ? 'Search further' : 'Load more', () => load(own, { remaining: result.remaining }))));
    }
  }

  restart(false);
  page.poll(() => view.tail && load(view, view.ends ? { after: view.ends } : {}), 1000);
  for (const event of ['produced', 'redriven']) page.listen(event, () => view.tail || restart(false));
  return h('section.card', controls, messages, list, footer);
}

// download saves the records as they are listed. One that is shortened has "truncated": true.
function download(file, records) {
  const href = URL.createObjectURL(new Blob([stringify(records, 2)], { type: 'application/json' }));
  h('a', { href, download: file }).click();
  URL.revokeObjectURL(href);
}

function preview(f) {
  if (!f?.text) return muted(f ? 'empty' : 'null');
  return [f.format !== 'text' && badge(f.format), h('code', f.text.slice(0, 300))];
}

const originCells = ({ topic, partition, offset, attempts, rejected }) =>
  [`${topic}-${partition} at ${offset}`, rejected ? 'Rejected' : `Failed ${plural(attempts, 'time')}`];

function recordRow(query, record) {
  let details;
  const toggle = () => {
    row.ariaExpanded = String(!details);
    if (details) details = void details.remove();
    else row.after((details = h('tr.details', h('td', { colspan: 5 }, recordDetails(query, record)))));
  };
  const row = h('tr.record', { tabindex: 0, 'aria-expanded': 'false', onclick: toggle, onkeydown: (event) => event.key === 'Enter' && toggle() },
    h('td', record.timestamp === -1 ? muted('No timestamp') : time(record.timestamp, true)),
    (record.origin ? originCells(record.origin) : [record.partition, record.offset]).map((cell) => h('td', cell)),
    h('td', preview(record.key)), h('td', preview(record.value)));
  return Object.assign(row, { record });
}

function recordDetails(query, record, isFull) {
  if (record.value?.format === 'omitted') return h('p', muted(record.value.text));
  const loadFull = async () => {
    try {
      const { records } = await post('topic/records', { ...query, search: '', from: String(record.offset), partition: record.partition, full: true });
      if (records[0]?.offset !== record.offset) throw new Error('the record no longer exists');
      element.replaceWith(recordDetails(query, records[0], true));
    } catch (error) {
      element.append(errorNotice(error));
    }
  };
  const element = h('div',
    fieldDetails('Key', record.key), fieldDetails('Value', record.value),
    record.headers.length > 0 && [h('h3', 'Headers'), h('dl.headers', record.headers.map(({ key, value }) =>
      [h('dt', h('code', key)), h('dd', value?.text ? [value.format === 'hex' && badge('hex'), h('code', value.text)] : preview(value))]))],
    record.truncated && h('p', muted('This is only the beginning of the record. '), !isFull && button('Show all', loadFull)));
  return element;
}

function fieldDetails(title, f) {
  if (!f?.text) return h('h3', title, preview(f));
  const isHex = f.format === 'hex';
  const integer = isHex && (f.bytes === 4 || f.bytes === 8) && `as an integer: ${BigInt.asIntN(8 * f.bytes, BigInt(`0x${f.text}`))}`;
  return [
    h('h3', title, muted([f.format, f.schema && `schema ${f.schema}`, bytes(f.bytes), integer].filter(Boolean).join(' · ')),
      navigator.clipboard && !f.truncated && button('Copy', () => navigator.clipboard.writeText(f.text))),
    f.note && h('p.muted', capitalize(f.note)), h('pre', f.format === 'text' ? f.text : isHex ? hexDump(f.text) : highlightJSON(f.text)),
  ];
}

// hexDump shows 16 bytes per line, with their position and their printable ASCII characters.
function hexDump(hex) {
  const character = (code) => (code >= 32 && code < 127 ? String.fromCharCode(code) : '.');
  return hex.match(/.{1,32}/g).map((line, i) => {
    const pairs = line.match(/../g);
    return `${(16 * i).toString(16).padStart(6, '0')}  ${pairs.join(' ').padEnd(47)}  ${pairs.map((pair) => character(parseInt(pair, 16))).join('')}`;
  }).join('\n');
}

// highlightJSON indents JSON token by token. Parsing it would round large numbers and drop repeated keys.
function highlightJSON(text) {
  if (text.length > 100000) return text;
  const out = document.createDocumentFragment();
  let depth = 0;
  const newline = () => `\n${'  '.repeat(Math.max(Math.min(depth, 40), 0))}`;
  for (const [token, string, colon] of text.matchAll(/("(?:[^"\\]|\\.)*"?)(\s*:)?|\{\s*\}|\[\s*\]|[{}[\],]|[^\s"{}[\],]+/g)) {
    if (string) out.append(h(colon ? 'span.key' : 'span.string', string), colon ? ': ' : '');
    else if (token === '{' || token === '[') out.append(token, newline(++depth));
    else if (token === '}' || token === ']') out.append(newline(--depth), token);
    else if (token === ',') out.append(token, newline());
    else out.append(h('span.literal', token));
  }
  return out;
}

export function produceDialog(page, name) {
  const formats = [['text', 'Text'], ['json', 'JSON'], ['hex', 'Hexadecimal'], ['null', 'Null']];
  if (page.session.registry) formats.push(['registry', 'JSON, encoded with the topic’s latest schema']);
  dialog({
    title: 'Produce record', action: 'Produce',
    content: [
      h('div.row', field('Key', input('key', { placeholder: 'No key' })), field('Key format', select('keyFormat', formats))),
      field('Value', h('textarea', { name: 'value', rows: 7, spellcheck: 'false' })),
      h('div.row', field('Value format', select('valueFormat', formats)), field('Partition', input('partition', { type: 'number', min: 0, placeholder: 'By key' }))),
      field('Headers', h('textarea', { name: 'headers', rows: 2, spellcheck: 'false' }), 'One key=value per line.'),
    ],
    async submit(v) {
      const written = await post('topic/produce', {
        name, partition: v.partition ? +v.partition : null, headers: parsePairs(v.headers).map(([key, value]) => ({ key, value })),
        key: { format: v.key ? v.keyFormat : 'null', text: v.key }, value: { format: v.valueFormat, text: v.value },
      });
      dispatchEvent(new Event('produced'));
      return `Wrote offset ${written.offset} of partition ${written.partition}`;
    },
  });
}
