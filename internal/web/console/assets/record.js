// One record: its details, and producing or resending it. Keys, values and headers are untrusted.
import { post } from './api.js';
import { bytes, capitalize, h, link, plural } from './dom.js';
import {
  asSentence,
  badge,
  button,
  checkbox,
  copyButton,
  dialog,
  errorNotice,
  field,
  input,
  muted,
  parsePairs,
  select,
} from './widgets.js';

const formats = [
  ['text', 'Text'],
  ['json', 'JSON'],
  ['registry', 'Registry schema'],
  ['bare', 'Registry schema, no ID'],
  ['hex', 'Hexadecimal'],
  ...['int16', 'int32', 'int64', 'float32', 'float64'].map((format) => [format, capitalize(format)]),
  ['uuid', 'UUID'],
];
const keyFormats = [
  ['window:auto', 'Time window'],
  ['session:auto', 'Session window'],
  ['window-store:auto', 'Window store'],
];

// formatSelect offers the options in first, the usual formats, and the initial one.
export function formatSelect(name, first, initial) {
  const options = [...first, ...formats, ...(name === 'keyFormat' ? keyFormats : [])];
  if (initial && !options.some(([value]) => value === initial)) options.push([initial, initial]);
  return Object.assign(select(name, options), initial && { value: initial });
}

export async function readFullRecord({ name, keyFormat, valueFormat, uncommitted }, partition, offset) {
  const { records, warnings } = await post('topic/records', {
    name,
    keyFormat,
    valueFormat,
    uncommitted,
    partition,
    from: String(offset),
    full: true,
  });
  if (String(records[0]?.offset) !== String(offset))
    throw new Error(warnings[0] ?? 'the record does not exist, or no longer');
  return records[0];
}

export function preview(f) {
  if (!f?.text) return muted(f ? 'empty' : 'null');
  return [f.format !== 'text' && f.format !== 'json' && badge(f.format), h('code', f.text.slice(0, 300))];
}

export function recordDetails(page, query, record, { isFull, toggleColumn }) {
  if (record.value?.format === 'omitted') return h('p', muted(record.value.text));
  const withFull = (use) =>
    (record.truncated && !isFull
      ? readFullRecord(query, record.partition, record.offset)
      : Promise.resolve(record)
    ).then(use, (error) => element.append(errorNotice(error)));
  const showAll = () =>
    withFull((full) => element.replaceWith(recordDetails(page, query, full, { isFull: true, toggleColumn })));
  const address = {
    name: query.name,
    record: `${record.partition}:${record.offset}`,
    keyFormat: query.keyFormat || null,
    valueFormat: query.valueFormat || null,
    uncommitted: query.uncommitted ? 'on' : null,
  };
  const paths = toggleColumn ? fieldPaths(record.value) : [];
  const element = h(
    'div',
    record.origin && originDetails(record.origin),
    fieldDetails(page, query, 'key', record.key),
    fieldDetails(page, query, 'value', record.value),
    paths.length > 0 &&
      h(
        'p.paths',
        muted('Show as a column:'),
        paths.map((path) =>
          Object.assign(
            button(path.replace(/^\.value\.?/, ''), () => toggleColumn(path)),
            { ariaPressed: String(query.columns.includes(path)) },
          ),
        ),
      ),
    record.headers.length > 0 && [
      h('h2', 'Headers'),
      h(
        'dl.headers',
        record.headers.map(({ key, value }) => [
          h('dt', h('code', key)),
          h(
            'dd',
            value?.text ? [value.format !== 'text' && badge(value.format), h('code', value.text)] : preview(value),
          ),
        ]),
      ),
    ],
    record.truncated &&
      h('p', muted('This is only the beginning of the record. '), !isFull && button('Show all', showAll)),
    h(
      'p.paths',
      !query.queue &&
        page.may.resend &&
        button('Resend', () => withFull((full) => produceDialog(query.name, { record: full }))),
      link('topic', address, 'Link to this record'),
    ),
  );
  return element;
}

// originDetails leads from a dead letter to its error. An acknowledgement cannot tell that to the broker.
function originDetails({ topic, partition, offset, invalidDelay }) {
  if (invalidDelay) return h('p', 'Its header moldau.delay.ms is malformed, or exceeds 15 minutes.');
  const words = `offset ${offset} of ${topic}-${partition} `;
  return h('p', 'Only the worker knows the error. With moldau queue work, search its log for ', h('code', words), copyButton(words));
}

// fieldPaths returns the expressions for the first members of a JSON value and of the objects in it.
function fieldPaths(f) {
  const isObject = (value) => value !== null && typeof value === 'object' && !Array.isArray(value);
  // Commas are escaped because they separate columns.
  const step = (key) =>
    /^[A-Za-z_]\w*$/.test(key) ? `.${key}` : `[${JSON.stringify(key).replaceAll(',', '\\u002c')}]`;
  const walk = (value, path, depth) =>
    isObject(value) && depth < 4
      ? Object.keys(value).flatMap((key) => walk(value[key], path + step(key), depth + 1))
      : [path];
  try {
    const value = JSON.parse(f.text);
    return isObject(value) && f.format !== 'text' ? walk(value, '.value', 0).slice(0, 40) : [];
  } catch {
    return []; // it is null, truncated or not JSON
  }
}

function fieldDetails(page, query, part, f) {
  if (!f?.text) return h('h2', capitalize(part), preview(f));
  const schemaLabel = `schema ${f.schema}`;
  const hasPage = page.session.subjects && /^\d+$/.test(f.schema);
  const schema = f.schema && [
    ' · ',
    hasPage ? link('schema', { name: `${query.name}-${part}`, id: f.schema }, schemaLabel) : schemaLabel,
  ];
  return [
    h(
      'h2',
      capitalize(part),
      muted(f.format, schema, f.message && ` · ${f.message}`, ` · ${bytes(f.bytes)}`),
      !f.truncated && copyButton(f.text),
    ),
    f.note && h('p.muted', asSentence(f.note)),
    h('pre', { tabindex: 0 }, formatContent(f)),
  ];
}

function formatContent({ format, text }) {
  if (format === 'text' || format === 'uuid') return text;
  return format === 'hex' ? hexDump(text) : highlightJSON(text);
}

// hexDump shows 16 bytes per line, with their position and their printable ASCII characters.
function hexDump(hex) {
  const character = (code) => (code >= 32 && code < 127 ? String.fromCharCode(code) : '.');
  return hex
    .match(/.{1,32}/g)
    .map((line, i) => {
      const pairs = line.match(/../g);
      const position = (16 * i).toString(16).padStart(6, '0');
      const text = pairs.map((pair) => character(parseInt(pair, 16))).join('');
      return `${position}  ${pairs.join(' ').padEnd(47)}  ${text}`;
    })
    .join('\n');
}

// highlightJSON indents JSON token by token. Parsing it would round large numbers and drop repeated keys.
function highlightJSON(text) {
  if (text.length > 100000) return text;
  const out = document.createDocumentFragment();
  let depth = 0;
  const newline = () => `\n${'  '.repeat(Math.max(Math.min(depth, 40), 0))}`;
  for (const [token, string, colon] of text.matchAll(
    /("(?:[^"\\]|\\.)*"?)(\s*:)?|\{\s*\}|\[\s*\]|[{}[\],]|[^\s"{}[\],]+/g,
  )) {
    if (token === '{' || token === '[') depth++;
    if (token === '}' || token === ']') depth--;
    if (string) out.append(h(colon ? 'span.key' : 'span.string', string), colon ? ': ' : '');
    else if (token === '{' || token === '[') out.append(token, newline());
    else if (token === '}' || token === ']') out.append(newline(), token);
    else if (token === ',') out.append(token, newline());
    else out.append(h('span.literal', token));
  }
  return out;
}

// partFields returns the controls for a key or value, and a function that returns what they hold. What the
// user leaves as it was in a resent record keeps its exact bytes.
function partFields(part, control, original, subject) {
  const isResent = original !== undefined;
  const newFormat = subject ? 'registry' : 'text'; // consumers that expect a schema would fail on plain text
  const format = formatSelect(`${part}Format`, [['null', 'Null']], isResent ? (original?.format ?? 'null') : newFormat);
  control.value = original?.text ?? '';
  control.readOnly = !!original?.truncated;
  format.disabled = control.readOnly;
  control.addEventListener('input', () => {
    if (format.value === 'null' && control.value) format.value = newFormat;
  });
  format.addEventListener('change', () => {
    if (format.value === 'null') control.value = '';
  });
  const initial = { text: control.value, format: format.value };
  // A control has only LF, or no line endings at all.
  const hasOnlyCRLF = original?.text.includes('\r\n') && !/[\r\n]/.test(original.text.replaceAll('\r\n', ''));
  const restore = (text) => (hasOnlyCRLF ? text.replaceAll('\n', '\r\n') : text);
  const message = input(`${part}Message`, { placeholder: 'The first one' });
  const read = () => {
    const isEdit = isResent && format.value === initial.format;
    if (isEdit && control.value === initial.text) return { format: 'original' };
    if (part === 'key' && !control.value) return { format: 'null' };
    return {
      format: format.value,
      text: restore(control.value),
      message: format.value === 'registry' ? message.value : '',
      ...(isEdit && { isEdit, schema: original?.schema, message: original?.message }),
    };
  };
  const sideEffect =
    (original && restore(initial.text) !== original.text && 'An edit also changes its line endings.') ||
    (original?.format === 'protobuf' && 'An edit also drops the fields that its schema does not have.');
  const formatFields = h(
    'div.slot',
    field(`${capitalize(part)} format`, format),
    subject?.shown.type === 'PROTOBUF' && field(`${capitalize(part)} message`, message),
  );
  return [field(capitalize(part), control, sideEffect), formatFields, read];
}

// produceDialog writes a new record, which may start as a copy of one in the topic. subjects is the result of
// findSubjects.
export function produceDialog(name, { record, subjects }) {
  const [key, keyFormat, readKey] = partFields(
    'key',
    input('key', { placeholder: 'No key', 'data-exact': true }),
    record?.key,
    subjects?.key,
  );
  const [value, valueFormat, readValue] = partFields(
    'value',
    h('textarea', { name: 'value', rows: 7, spellcheck: 'false' }),
    record?.value,
    subjects?.value,
  );
  const partition = input('partition', { type: 'number', min: 0, placeholder: 'By key', value: record?.partition });
  const partitioner = select('partitioner', [
    ['', 'Like existing keys'],
    ['murmur2', 'Murmur2 (Java)'],
    ['crc32', 'CRC32 (librdkafka)'],
    ['fnv1a', 'FNV-1a (Sarama)'],
    ['fnv1amasked', 'FNV-1a, masked'],
  ]);
  const partitionByKey = () => {
    if (record) partition.value = ''; // the original partition belongs to its key and topic
  };
  for (const control of [key, keyFormat, partitioner]) control.addEventListener('input', partitionByKey);
  const topic = input('topic', { value: name, required: true, oninput: partitionByKey });
  const hasHeaders = record?.headers.length > 0;
  dialog({
    title: record ? 'Resend record' : 'Produce record',
    action: 'Produce',
    content: [
      record && field('Topic', topic, 'Another topic gets the record with its own schema, if it has one.'),
      h('div.row', key, keyFormat),
      value,
      h('div.row', valueFormat, field('Partition', partition), field('Partitioner', partitioner)),
      hasHeaders &&
        checkbox(`Keep its ${plural(record.headers.length, 'header')}`, { name: 'keepHeaders', checked: true }),
      field(
        hasHeaders ? 'Further headers' : 'Headers',
        h('textarea', { name: 'headers', rows: 2, spellcheck: 'false' }),
        'One key=value per line.',
      ),
    ],
    async submit(v) {
      const written = await post('topic/produce', {
        name: topic.value,
        partition: v.partition ? +v.partition : null,
        partitioner: v.partitioner,
        key: readKey(),
        value: readValue(),
        headers: parsePairs(v.headers).map(([key, value]) => ({ key, value })),
        original: record && { name, partition: record.partition, offset: record.offset, keepHeaders: !!v.keepHeaders },
      });
      dispatchEvent(new Event('produced'));
      return `Wrote offset ${written.offset} of partition ${written.partition}`;
    },
  });
}
