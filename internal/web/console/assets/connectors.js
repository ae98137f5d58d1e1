// The PostgreSQL connectors, the Iceberg sinks, the hooks, the pipes and the deliveries, from the reports that they write to a topic.
import { get } from './api.js';
import { bytes, h, number, time, topicLink } from './dom.js';
import { badge, notice, numeric, slot, table } from './widgets.js';

const systems = { pg: 'PostgreSQL', iceberg: 'Iceberg' };
const tones = { running: 'good', stalled: 'warn', retrying: 'warn', stopped: 'bad', down: 'bad' };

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
    failed.map(({ subject, error, hint, tone = 'bad' }) => notice(tone, subject, h('p', error), hint && h('p', hint))),
  );
  const connectors = table({
    filter: 'Filter connectors',
    none: ['No connectors', 'Start them with moldau run, or one with moldau pg, moldau iceberg, moldau hook or moldau pipe.'],
    columns: [
      { name: 'Connector', value: (c) => c.name },
      { name: 'Kind', value: (c) => c.kind },
      { name: 'State', value: (c) => c.state, cell: (c) => badge(c.state, tones[c.state]) },
      numeric('Lag', (c) => c.lag),
      { name: 'Topics', value: (c) => topicsOf(c).join(' '), cell: topicLinks },
      { name: 'Location', value: (c) => c.database },
      { name: 'Host', value: (c) => c.host },
      numeric('Copies', (c) => c.copies),
      numeric('Retained WAL', (c) => c.retainedWalBytes, bytes),
      { name: 'Reported', value: (c) => c.time, cell: (c) => time(c.time) },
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
      numeric('Lag', (t) => t.lag),
      numeric('Dead letters', (t) => t.deadLetters),
    ],
  });
  page.setHeader({ title: 'Connectors' });
  page.show(errors, connectors, tables);
  page.pollList(() => get('connectors'), update);

  function update(listed) {
    const all = listed.map((c) => ({ ...c, kind: c.system in systems ? `${systems[c.system]} ${c.kind}` : c.kind }));
    const subjectOf = (c) => `${c.name} (${c.kind})`; // a source and its sink often have the same name
    const allTables = all.flatMap((c) => (c.tables ?? []).map((t) => ({ ...t, connector: subjectOf(c) })));
    const reports = [
      ...all.map((c) => ({ subject: subjectOf(c), error: c.error, hint: c.hint })),
      ...allTables.map((t) => ({ subject: `${t.connector}: ${t.table}`, error: t.error })),
      ...all.flatMap((c) => (c.warnings ?? []).map((error) => ({ subject: subjectOf(c), error, tone: 'warn' }))),
      ...allTables.map((t) => ({ subject: `${t.connector}: ${t.table}`, error: t.warning, tone: 'warn' })),
    ];
    errors.update(reports.filter((report) => report.error));
    connectors.update(all);
    tables.update(allTables);
  }
}
