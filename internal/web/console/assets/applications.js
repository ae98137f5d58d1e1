// Streams applications. The server lays out the topology, and this file draws it.
import { get } from './api.js';
import { charts } from './chart.js';
import { bytes, compact, duration, groupLink, h, link, number, svg, time, topicLink, url } from './dom.js';
import { distinctTopics, lagColumn, lagColumns, memberColumns, totalLag } from './groups.js';
import { oldTransactions } from './transactions.js';
import { asSentence, badge, card, errorNotice, notice, numeric, slot, stateBadge, stats, table } from './widgets.js';

const library = (a) => ({ moldau: 'Moldau streams', kafka: 'Kafka Streams' })[a.library] ?? '–';

function applicationBadge(state, failed, stuck, timedOut, isCauseUnknown) {
  if (failed) return badge('Failed', 'bad');
  if (timedOut) return badge('Timed out', 'bad');
  if (state === 'Empty') return isCauseUnknown ? badge('Stopped, cause unknown', 'warn') : badge('Stopped');
  return stuck ? badge('Stuck', 'bad') : stateBadge(state);
}

function stuckNotice(tasks) {
  if (!tasks) return null;
  const text = 'They have input, but cannot advance. The log of their instance has the cause.';
  return notice('bad', `These tasks are stuck: ${tasks.join(', ')}`, h('p', text));
}

function stopNotice(stop) {
  if (!stop) return null;
  const tone = { error: 'bad', timeout: 'warn' }[stop.kind] ?? 'info';
  const title = ['Stopped at ', time(stop.time), ` (instance ${stop.instance})`];
  return notice(tone, title, h('p', asSentence(stop.reason)));
}

export function applicationsPage(page) {
  const list = table({
    filter: 'Filter applications',
    none: ['No streams applications', 'Applications of Moldau streams and of Kafka Streams appear here.'],
    columns: [
      { name: 'Application', value: (a) => a.name, cell: (a) => link('application', { name: a.name }, a.name) },
      {
        name: 'State',
        value: (a) => a.state,
        cell: (a) => applicationBadge(a.state, a.failed, a.stuck, a.timedOut, a.causeUnknown),
      },
      { name: 'Library', value: library },
      numeric('Internal topics', (a) => a.internalTopics),
      lagColumn('Lag'),
    ],
  });
  page.setHeader({ title: 'Streams applications' });
  page.show(list);
  page.pollList(
    () => get('applications'),
    (rows) => list.update(rows),
  );
}

export function applicationPage(page) {
  const { name = '' } = page.params;
  const status = slot(applicationBadge);
  const stopped = slot(stopNotice);
  const stuck = slot(stuckNotice);
  const totals = slot((a, lag, seconds) =>
    stats(
      ['Library', library(a)],
      ['Members', number(a.members?.length ?? 0)],
      ['Lag', lag],
      ['Time behind', duration(seconds)],
      a.records && ['Late records', number(a.records.late)],
      a.records && ['Dropped records', number(a.records.dropped)],
      a.records && ['Skipped records', number(a.records.skipped)],
      ['Consumer group', groupLink(name)],
    ),
  );
  const viewport = h('div.graph', { tabindex: 0 }); // outside the slot, so that a refresh keeps the scroll position
  const graph = viewport.appendChild(slot(({ value, error }) => (error ? errorNotice(error) : drawGraph(value))));
  const tasks = table({ none: ['No tasks'], columns: [{ name: 'Task', value: (p) => p.task ?? '–' }, ...lagColumns] });
  const members = table({
    none: ['No members', 'The application is not running.'],
    columns: [
      ...memberColumns,
      { name: 'Tasks', cell: (m) => m.tasks?.map((task) => badge(task)) },
      { name: 'Standby tasks', cell: (m) => m.standbyTasks?.map((task) => badge(task)) ?? '–' },
    ],
  });
  const topics = table({
    none: ['No internal topics'],
    columns: [
      { name: 'Topic', value: (t) => t.name, cell: (t) => topicLink(t.name) },
      { name: 'Kind', value: (t) => t.kind },
      numeric('Partitions', (t) => t.partitions),
      numeric('Size', (t) => t.bytes, bytes),
    ],
  });
  const watermarks = table({
    none: ['No watermarks', 'They appear when an operator of Moldau streams depends on event time.'],
    columns: [
      { name: 'Operator', value: (w) => w.operator },
      numeric('Partition', (w) => w.partition),
      { name: 'Watermark', value: (w) => w.time ?? '', cell: (w) => (w.time ? time(w.time) : '–') },
      { name: 'Held back by', value: (w) => w.heldBy ?? '–' },
      { name: 'Upstream application', value: (w) => w.upstream ?? '–' },
    ],
  });
  const stops = table({
    none: ['No stops', 'The coordinator of the group remembers them until it restarts.'],
    columns: [
      { name: 'Time', value: (s) => s.time, cell: (s) => time(s.time) },
      { name: 'Instance', value: (s) => s.instance },
      { name: 'Reason', value: (s) => asSentence(s.reason) },
    ],
  });
  page.setHeader({ title: name, parent: ['applications', 'Streams applications'], status });
  const blockers = oldTransactions(page);
  page.show(
    stopped,
    stuck,
    blockers,
    totals,
    page.tabs(
      ['topology', 'Topology', () => [card(null, viewport), charts(page, name, 'lag')]],
      ['tasks', 'Tasks', () => tasks],
      ['watermarks', 'Watermarks', () => watermarks],
      ['members', 'Members', () => members],
      ['stops', 'Stops', () => stops],
      ['topics', 'Internal topics', () => topics],
    ),
  );
  page.poll(async () => {
    const { application, lag, graph: layout } = await get('application', { name });
    const stop = application.stopped?.kind;
    status.update(application.state, stop === 'error', Boolean(application.stuckTasks), stop === 'timeout', !stop);
    blockers.setTopics(distinctTopics(lag.partitions));
    stuck.update(application.stuckTasks);
    stopped.update(application.stopped);
    stops.update([application.stopped ?? [], application.earlierStops ?? []].flat());
    totals.update(application, totalLag(lag), lag.lagSeconds);
    graph.update(layout);
    tasks.update(lag.partitions);
    watermarks.update(application.watermarks ?? []);
    members.update(application.members);
    topics.update(application.internalTopics);
  });
}

const captions = {
  topic: 'Topic',
  repartition: 'Repartition topic',
  store: 'State store',
  global: 'Global table',
  dynamic: 'Topics',
  subtopology: 'Processing',
  application: 'Application',
};

function drawGraph({ width, height, nodes, edges }) {
  const arrow = svg(
    'marker',
    { id: 'arrow', viewBox: '0 0 8 8', refX: 8, refY: 4, markerWidth: 6, markerHeight: 6, orient: 'auto' },
    svg('path', { d: 'M0 0l8 4-8 4z' }),
  );
  const image = svg(
    'svg',
    { viewBox: `0 0 ${width} ${height}`, role: 'group', 'aria-label': 'Topology' },
    svg('defs', arrow),
    edges?.map(drawEdge),
    nodes.map(drawNode),
  );
  Object.assign(image.style, { maxWidth: `${width}px`, minWidth: `${width * 0.7}px` });
  const isUnknown = nodes.some((n) => n.kind === 'application');
  return [
    image,
    isUnknown && h('p.muted', 'Only the consumed topics are known, because no member is reporting a topology.'),
  ];
}

function drawEdge({ points, label, lag }) {
  const [first, last] = [points[0], points.at(-1)];
  const curves = points
    .slice(1, -1)
    .map((p, i) => `Q${p.x} ${p.y} ${(p.x + points[i + 2].x) / 2} ${(p.y + points[i + 2].y) / 2}`);
  return [
    svg('path.edge', {
      d: `M${first.x} ${first.y}${curves.join('')}L${last.x} ${last.y}`,
      'marker-end': 'url(#arrow)',
    }),
    lag != null &&
      svg(
        lag ? 'g.lag.behind' : 'g.lag',
        { transform: `translate(${label.x} ${label.y})` },
        svg('rect', { x: -34, y: -11, width: 68, height: 22, rx: 11 }),
        svg('text', { y: 4 }, `lag ${compact(lag)}`),
      ),
  ];
}

function drawNode({ kind, name, label, topic, lag, x, y, width, height }) {
  const node = svg(
    `g.node.${kind}`,
    { transform: `translate(${x} ${y})` },
    svg('title', name),
    svg('rect', { x: -width / 2, y: -height / 2, width, height, rx: 8 }),
    svg('text.caption', { y: -7 }, captions[kind], lag != null && ` · lag ${compact(lag)}`),
    svg('text', { y: 13 }, label),
  );
  return topic ? svg('a', { href: url('topic', { name: topic }) }, node) : node;
}
