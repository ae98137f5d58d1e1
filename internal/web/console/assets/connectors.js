// The PostgreSQL connectors, the Iceberg sinks, the hooks, the pipes and the deliveries, from the reports that they write to a topic.
import { get } from './api.js';
import { atLeast, bytes, groupLink, h, link, number, time, topicLink } from './dom.js';
import { lagColumn } from './groups.js';
import { badge, notice, numeric, slot, table } from './widgets.js';

const systems = { pg: 'PostgreSQL', iceberg: 'Iceberg' };
const tones = { running: 'good', stalled: 'warn', retrying: 'warn', stopped: 'bad', down: 'bad' };

// toneOf is never good for a connector whose status command fails.
const toneOf = ({ state, failure }) => (failure && ['running', 'copying'].includes(state) ? 'bad' : tones[state]);
const kindOf = (c) => (c.system in systems ? `${systems[c.system]} ${c.kind}` : c.kind);
const subjectOf = (c) => `${c.name} (${kindOf(c)})`; // a source and its sink often have the same name

function recordLink({ topic, partition, offset }) {
  return h('p', link('topic', { name: topic, record: `${partition}:${offset}` }, 'Show the record'));
}

function rejectsCell({ rejects, rejectsKept }) {
  const count = rejectsKept && `${atLeast(rejectsKept.records, rejectsKept.lowerBound)} in `;
  return rejects && [count, topicLink(rejects)];
}

// failingConnectors returns the notice of the overview.
export function failingConnectors(page) {
  const line = (c) => h('p', link('connectors', { q: c.name }, subjectOf(c)), ` ${c.failure}`);
  const element = slot((some) => some.length > 0 && notice('warn', 'Some connectors need attention', some.map(line)));
  page.poll(async () => {
    const all = await get('connectors', { brief: 'on' }).catch(() => []); // the page works without them
    const failing = all.filter((c) => c.failure && c.state !== 'starting').slice(0, 5);
    element.update(failing.map(({ name, system, kind, failure }) => ({ name, system, kind, failure })));
  }, 15000);
  return element;
}

function rows(t) {
  const total = t.rowsEstimate ? ` of about ${number(t.rowsEstimate)}` : '';
  const left = t.secondsLeft ? `, ${number(Math.ceil(t.secondsLeft / 60))} min left` : '';
  return number(t.rows) + total + left;
}

const topicsOf = (c) => [...new Set([...(c.tables ?? []).map((t) => t.topic), ...(c.outputs ?? [])])];

// A source may have thousands of topics, which the table below lists.
function topicLinks(c) {
  const shown = 4;
  const topics = topicsOf(c);
  const links = topics.slice(0, shown).flatMap((topic, i) => [i > 0 ? ', ' : '', topicLink(topic)]);
  return h('span', ...links, topics.length > shown ? ` and ${number(topics.length - shown)} more` : '');
}

export function connectorsPage(page) {
  const errors = slot((failed) =>
    failed.map(({ subject, error, hint, record, tone = 'bad' }) =>
      notice(tone, subject, h('p', error), hint && h('p', hint), record && recordLink(record)),
    ),
  );
  const connectors = table({
    filter: 'Filter connectors',
    onFilter: showTables,
    none: ['No connectors', 'Start them with moldau run, or one with moldau pg, moldau iceberg, moldau hook or moldau pipe.'],
    columns: [
      { name: 'Connector', value: (c) => c.name, cell: (c) => [c.name, c.group && h('small.doc', groupLink(c.group))] },
      { name: 'Kind', value: kindOf },
      { name: 'State', value: (c) => c.state, cell: (c) => badge(c.state, toneOf(c)) },
      { name: 'Topics', value: (c) => topicsOf(c).join(' '), cell: topicLinks },
      { name: 'Location', value: (c) => c.database },
      { name: 'Host', value: (c) => c.host },
      numeric('Copies', (c) => c.copies),
      numeric('Retained WAL', (c) => c.retainedWalBytes, bytes),
      { name: 'Reported', value: (c) => c.time, cell: (c) => time(c.time) },
      { name: 'Rejects', value: (c) => c.rejects, cell: rejectsCell },
      lagColumn('Lag'),
    ],
  });
  const tables = table({
    title: 'Tables',
    none: ['No tables'],
    columns: [
      { name: 'Connector', value: (t) => t.connector },
      { name: 'Table or destination', value: (t) => t.table },
      { name: 'Topic', value: (t) => t.topic, cell: (t) => topicLink(t.topic) },
      { name: 'State', value: (t) => t.state, cell: (t) => badge(t.state, t.error || t.state === 'outdated' ? 'bad' : '') },
      { ...numeric('Rows', (t) => t.rows), cell: rows },
      numeric('Dead letters', (t) => t.deadLetters),
      { ...numeric('Lag', (t) => t.lag), isMain: true },
    ],
  });
  page.setHeader({ title: 'Connectors' });
  page.show(errors, connectors, tables);
  page.pollList(() => get('connectors'), update);

  let allTables = [];
  function showTables(text = new URLSearchParams(location.search).get('q')?.trim().toLowerCase() ?? '') {
    const matches = (name) => name.toLowerCase().includes(text);
    tables.update(allTables.filter((t) => [t.connector, t.table, t.topic].some(matches)));
  }

  function update(all) {
    allTables = all.flatMap((c) => (c.tables ?? []).map((t) => ({ ...t, connector: subjectOf(c) })));
    const reports = [
      ...all.map((c) => ({ subject: subjectOf(c), error: c.error, hint: c.hint, record: c.failedRecord })),
      ...allTables.map((t) => ({ subject: `${t.connector}: ${t.table}`, error: t.error })),
      ...all.flatMap((c) => (c.warnings ?? []).map((error) => ({ subject: subjectOf(c), error, tone: 'warn' }))),
      ...allTables.map((t) => ({ subject: `${t.connector}: ${t.table}`, error: t.warning, tone: 'warn' })),
    ];
    errors.update(reports.filter((report) => report.error));
    connectors.update(all);
    showTables();
  }
}
