// Browsing and tailing records. Keys, values and headers are untrusted.
import { post } from './api.js';
import { fill, h, link, number, plural, setParams, time } from './dom.js';
import { formatSelect, preview, readFullRecord, recordDetails } from './record.js';
import {
  badge,
  bulletList,
  button,
  card,
  checkbox,
  empty,
  errorNotice,
  field,
  input,
  muted,
  notice,
  select,
} from './widgets.js';

const tailRecordsMax = 200;
const downloadMiBMax = 256;

const isWholeSecond = (position) =>
  /^@\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d(\.0+)?Z$/.test(position) && !Number.isNaN(Date.parse(position.slice(1)));

// positionFields returns the controls that choose a position, and a function that returns it in the
// syntax of the command line. initial is a position in that syntax.
export function positionFields(label, choices, initial) {
  const offset = input('offset', { type: 'number', min: 0, value: 0, required: true });
  const at = input('time', {
    type: 'datetime-local',
    step: 1,
    required: true,
    value: time(Date.now() - 3600000).replace(' ', 'T'),
  });
  const other = input('position', { required: true, placeholder: '-10 or @-1h' });
  const extras = { offset: field('Offset', offset), time: field('Time', at), other: field('Position', other) };
  const extra = h('div.slot');
  const showExtra = () => fill(extra, extras[kind.value]);
  const kind = select('from', [...choices, ['other', 'As in a command']], { onchange: showExtra });
  if (/^\d+$/.test(initial)) {
    kind.value = 'offset';
    offset.value = initial;
  } else if (isWholeSecond(initial)) {
    kind.value = 'time';
    at.value = time(initial.slice(1)).replace(' ', 'T');
  } else if (choices.some(([value]) => value === initial)) {
    kind.value = initial;
  } else if (initial) {
    kind.value = 'other'; // the server reads it
    other.value = initial;
  }
  showExtra();
  const position = () => {
    if (kind.value === 'offset') return offset.value;
    if (kind.value === 'time') return `@${new Date(at.value).toISOString()}`;
    return kind.value === 'other' ? other.value.trim() : kind.value;
  };
  return [[field(label, kind), extra], position];
}

// splitColumns splits at the commas outside strings and brackets.
function splitColumns(text = '') {
  const columns = [''];
  let depth = 0;
  for (const [token] of text.matchAll(/"(?:\\.|[^"\\])*"|./gs)) {
    depth += Number('([{'.includes(token)) - Number(')]}'.includes(token));
    if (token === ',' && depth <= 0) columns.push('');
    else columns.push(columns.pop() + token);
  }
  return columns.map((column) => column.trim()).filter(Boolean);
}

// isSearching reports whether the URL selects only some records.
export function isSearching() {
  const params = new URLSearchParams(location.search);
  const hasPosition = !['start', 'end', null].includes(params.get('from'));
  return hasPosition || ['partition', 'key', 'search', 'filter'].some((name) => params.get(name));
}

// searchForm returns the controls of a search, set from the URL, and a function that returns their URL parameters.
function searchForm(params, queue, buttons) {
  const [from, position] = positionFields(
    'Start from',
    [
      ['end', 'Newest'],
      ['start', 'Oldest'],
      ['offset', 'Offset'],
      ['time', 'Time'],
    ],
    params.from,
  );
  const text = (name, placeholder) => input(name, { type: 'search', placeholder, value: params[name] });
  const element = h(
    'form.search',
    h(
      'div.toolbar',
      from,
      checkbox('Backwards', { name: 'back', checked: !!params.back, title: 'Show the records before that position' }),
      field('Partition', input('partition', { type: 'number', min: 0, placeholder: 'All', value: params.partition })),
      field('Key', text('key', 'The whole key')),
      field('Text', text('search', 'In the key, value or headers')),
      field('Filter', text('filter', '.value.total > 100 and .key == "k1"')),
    ),
    h(
      'div.toolbar',
      field('Key format', formatSelect('keyFormat', [['', 'Detect']], params.keyFormat)),
      field('Value format', formatSelect('valueFormat', [['', 'Detect']], params.valueFormat)),
      field('Columns', text('columns', '.value.total, .headers.source')),
      !queue &&
        checkbox('Uncommitted', {
          name: 'uncommitted',
          checked: !!params.uncommitted,
          title: 'Also show records of open and aborted transactions',
        }),
      buttons,
    ),
  );
  const read = () => ({
    uncommitted: null,
    back: null,
    ...Object.fromEntries(new FormData(element)),
    offset: null,
    time: null,
    position: null,
    from: position(),
  });
  return [element, read];
}

// recordBrowser shows the records of a topic. With a queue, it shows only the current dead letters of that queue.
export function recordBrowser(page, name, queue) {
  if (page.params.record && !queue) return singleRecord(page, name);
  const tailButton = button('Live tail', () => restart({ tail: !view.tail }));
  const [controls, readParams] = searchForm(page.params, queue, [
    h('button', { type: 'submit' }, 'Search'),
    tailButton,
  ]);
  controls.addEventListener('submit', (event) => {
    event.preventDefault();
    restart({ tail: view.tail });
  });
  controls.addEventListener('change', (event) => {
    if (event.target.matches('select, [type=checkbox]')) restart({ tail: false });
  });
  const headings = h('tr');
  const rows = h('tbody');
  const list = h('div.scroll', { tabindex: 0 }, h('table.records', h('thead', headings), rows));
  const messages = h('div.slot');
  const failure = h('div.slot'); // beside the button that has caused it
  const footer = h('div.slot');
  const turn = h('div.slot');
  const downloadButton = button('Download', async () => {
    downloadButton.disabled = true;
    await download({ ...view.query, partition: view.keyProgress?.partition ?? view.query.partition }).then(
      (undecoded) => fill(failure, warningNotices([], undecoded)),
      (error) => fill(failure, errorNotice(error)),
    );
    downloadButton.disabled = false;
  });
  downloadButton.title = `All matches, up to ${downloadMiBMax} MiB`;
  let view; // the current query and its progress

  function toggleColumn(path) {
    const columns = new Set(splitColumns(controls.columns.value));
    if (columns.has(path)) columns.delete(path);
    else columns.add(path);
    controls.columns.value = [...columns].join(', ');
    restart({ tail: view.tail });
  }

  // turnButton continues on the other side of the position.
  function turnButton(isBackward) {
    const onclick = () => {
      controls.back.checked = !isBackward;
      restart({ tail: false });
    };
    return h('footer', button(isBackward ? 'Later records' : 'Earlier records', onclick));
  }

  function restart({ tail, allPartitions = tail }) {
    if (view && !controls.reportValidity()) return;
    const params = readParams();
    const from = params.from === 'end' ? null : params.from;
    const all = allPartitions && !tail ? 'on' : null;
    if (view) setParams({ ...params, from, tail: tail ? 'on' : null, all }, 'pushState');
    const query = buildQuery(name, queue, { ...params, from: tail ? 'end' : params.from });
    const paused = view?.tail && !tail && JSON.stringify(query) === JSON.stringify(view.query);
    tailButton.ariaPressed = String(tail);
    if (paused) {
      view.tail = false;
      fill(footer, h('footer', muted('Paused'), downloadButton));
      return;
    }
    view = { query, tail, allPartitions, scanned: 0, undecoded: 0 };
    list.hidden = true;
    fill(turn, !['start', 'end'].includes(query.from) && turnButton(query.backward));
    fill(headings, headingCells(query));
    fill(rows);
    fill(messages);
    fill(failure);
    fill(footer, h('div.loading'));
    load(view, {});
  }

  async function load(own, cursor) {
    if (own.loading) return;
    own.loading = true;
    const { query, allPartitions, keyProgress, topicId } = own;
    const request = { ...query, allPartitions, keyProgress, topicId, ...cursor };
    const result = await post('topic/records', request).catch((error) => ({ error }));
    own.loading = false;
    if (own !== view || (cursor.after && !own.tail)) return;
    if (result.error) {
      fill(cursor.remaining ? failure : messages, errorNotice(result.error));
      if (list.hidden && !cursor.remaining) fill(footer);
      return;
    }
    const hasMore = Object.keys(result.remaining).length > 0;
    if (result.restarted) {
      fill(rows);
      own.scanned = 0;
      own.undecoded = 0;
    }
    own.keyProgress = result.keyProgress ?? own.keyProgress;
    own.ends = result.ends;
    own.topicId = result.topicId;
    own.scanned += result.scanned;
    own.undecoded += result.undecoded;
    own.skipped ||= cursor.after && hasMore;
    rows[own.tail ? 'prepend' : 'append'](...result.records.map((r) => recordRow(page, own.query, r, toggleColumn)));
    if (own.tail) [...rows.children].slice(tailRecordsMax).forEach((row) => row.remove());
    const count = rows.querySelectorAll('.record').length;
    const loadMore = hasMore && (() => load(own, { remaining: result.remaining, from: result.from }));
    list.hidden = !count;
    fill(messages, warningNotices(result.warnings, own.undecoded));
    const searchAll = () => restart({ tail: false, allPartitions: true });
    const hadFocus = footer.contains(document.activeElement);
    fill(failure);
    fill(footer, listFooter(own, count, downloadButton, loadMore), keyFooter(own.keyProgress, searchAll));
    if (hadFocus) (footer.querySelector('.more') ?? list).focus({ preventScroll: true });
  }

  restart({ tail: !!page.params.tail, allPartitions: !!(page.params.tail || page.params.all) });
  page.poll(() => view.tail && load(view, view.ends ? { after: view.ends } : {}), 1000);
  for (const event of ['produced', 'redriven']) page.listen(event, () => view.tail || restart({ tail: false }));
  page.listen('deadletters', () => {
    const reload = () => restart({ tail: false });
    if (view.tail) return;
    const isInUse = rows.querySelector('.details') || controls.contains(document.activeElement);
    if (isInUse) fill(messages, notice('info', 'The dead letters have changed ', button('Show them', reload)));
    else reload();
  });
  return h('section.card', controls, turn, messages, list, failure, footer);
}

function buildQuery(name, queue, params) {
  return {
    name,
    queue,
    from: params.from,
    backward: !!params.back,
    partition: params.partition ? +params.partition : null,
    key: params.key,
    search: params.search,
    filter: params.filter,
    columns: splitColumns(params.columns),
    keyFormat: params.keyFormat,
    valueFormat: params.valueFormat,
    uncommitted: !!(queue || params.uncommitted),
  };
}

function headingCells({ queue, columns }) {
  const position = queue ? ['Original', 'Cause'] : ['Partition', 'Offset'];
  const fields = columns.map((column) => column.replace(/^\.value\./, ''));
  return ['Time', ...position, 'Key', ...fields, 'Value'].map((text) => h('th', text));
}

function warningNotices(warnings, undecoded) {
  const advice = 'The filter omits such records, although they may match. Remove the filter to see them and the cause.';
  return [
    warnings.length > 0 && notice('warn', 'Some partitions cannot be read', bulletList(warnings, { limit: 5 })),
    undecoded > 0 && notice('warn', `${plural(undecoded, 'record')} could not be decoded`, h('p', advice)),
  ];
}

// keyFooter says which partitions a search for a key reads.
function keyFooter(progress, searchAll) {
  if (!progress) return null;
  const isNarrow = progress.partition !== null;
  return h('footer', muted(`Reading ${progress.scope}.`), isNarrow && button('Read all partitions', searchAll));
}

// listFooter says how far a search has come. loadMore is a function, or false if all has been read.
function listFooter({ query, tail, skipped, scanned }, count, downloadButton, loadMore) {
  const isFiltered = !!(query.key || query.search || query.filter);
  if (tail) {
    const state = skipped ? 'Live. Records arrive too fast to show all of them.' : 'Live. Waiting for new records…';
    return h('footer', h('span.live'), muted(state));
  }
  if (count > 0 || loadMore) {
    return h(
      'footer',
      muted(plural(count, 'record'), isFiltered && ` found in ${number(scanned)} read`),
      count > 0 && downloadButton,
      loadMore && button(isFiltered ? 'Search further' : 'Load more', loadMore, 'more'),
    );
  }
  if (query.queue && !isFiltered) return empty('No dead letters', 'Those that have been redriven are not shown.');
  if (scanned) return empty('No records', `None of ${plural(scanned, 'record')} matches the filter.`);
  return empty('No records', `There are no ${query.uncommitted ? '' : 'committed '}records in this range.`);
}

// singleRecord shows the record that the URL names as PARTITION:OFFSET.
function singleRecord(page, name) {
  const { keyFormat, valueFormat, uncommitted } = page.params;
  const [partition, offset] = page.params.record.split(':');
  const query = { name, keyFormat, valueFormat, uncommitted: !!uncommitted };
  const content = h('div.details', h('div.loading'));
  readFullRecord(query, +partition, offset).then(
    (record) => fill(content, h('p', muted(timestamp(record))), recordDetails(page, query, record, { isFull: true })),
    (error) => fill(content, errorNotice(error)),
  );
  return card(
    null,
    h('header', h('h2', `Offset ${offset} of partition ${partition}`), link('topic', { name }, 'All records')),
    content,
  );
}

// download saves all matches of a query, as moldau consume -o json prints them. It returns the number of records
// that it has omitted without decoding them.
async function download(query) {
  const lines = [];
  let size = 0;
  let undecoded = 0;
  let part = { from: query.from };
  do {
    part = await post('topic/download', { ...query, from: part.from, remaining: part.remaining, topicId: part.topicId });
    undecoded += part.undecoded;
    lines.push(new Blob([part.lines]));
    size += lines.at(-1).size;
    if (size > downloadMiBMax * 2 ** 20) {
      throw new Error(`the matches exceed ${downloadMiBMax} MiB; narrow the search, or use moldau consume -o json`);
    }
  } while (Object.keys(part.remaining).length > 0);
  const href = URL.createObjectURL(new Blob(lines, { type: 'application/jsonl' }));
  h('a', { href, download: `${query.name}.jsonl` }).click();
  URL.revokeObjectURL(href);
  return undecoded;
}

const timestamp = (record) =>
  record.timestamp === -1 ? muted('No timestamp') : time(record.timestamp, { withMilliseconds: true });

const originCells = ({ topic, partition, offset, attempts, rejected, invalidDelay }) => [
  `${topic}-${partition} at ${offset}`,
  (invalidDelay && 'Invalid delay') || (rejected ? 'Rejected' : `Failed ${plural(attempts, 'time')}`),
];

function transactionBadge(state) {
  const label = { aborted: ['Aborted', 'bad'], open: ['Not yet visible', 'warn'], unknown: ['May be aborted', 'warn'] }[state];
  return !!label && [' ', badge(...label)];
}

function recordRow(page, query, record, toggleColumn) {
  let details;
  const expander = h('button.expander', { type: 'button', 'aria-expanded': 'false', 'aria-label': 'Details' });
  const toggle = () => {
    expander.ariaExpanded = String(!details);
    if (details) {
      details.remove();
      details = null;
      return;
    }
    details = h(
      'tr.details',
      h('td', { colspan: row.cells.length }, recordDetails(page, query, record, { toggleColumn })),
    );
    row.after(details);
  };
  const row = h(
    'tr.record',
    { onclick: toggle },
    h('td', expander, timestamp(record), transactionBadge(record.transaction)),
    (record.origin ? originCells(record.origin) : [record.partition, record.offset]).map((cell) => h('td', cell)),
    h('td', preview(record.key)),
    query.columns.map((_, i) => h('td', h('code', record.columns?.[i]))),
    h('td', record.unchecked && muted('Not checked by the filter: '), preview(record.value)),
  );
  return row;
}
