// The overview and the pages about brokers.
import { get, post } from './api.js';
import { chart } from './chart.js';
import { configTable } from './configs.js';
import { bytes, capitalize, difference, h, link, number, plural, sum, topicLink } from './dom.js';
import { badge, button, confirm, errorNotice, muted, notice, numeric, slot, stats, table } from './widgets.js';

const conditions = {
  offline: ['Offline', 'bad', 'cannot be read or written'],
  corrupt: ['Corrupt', 'bad', 'some records cannot be read'],
  'under-min-isr': ['Under min ISR', 'bad', 'cannot be written with acks=all'],
  'under-replicated': ['Under-replicated', 'warn', 'available, but with fewer copies than intended'],
};

export function overviewPage(page) {
  const health = slot((part, counts) => [healthNotice(part, counts), warningsNotice(part.value?.warnings)]);
  const totals = slot(({ info, groups, internalTopics }, size) => stats(
    ['Brokers online', `${info.brokers.filter(isOnline).length} of ${info.brokers.length}`],
    ['Topics', [number(info.topics - internalTopics), internalTopics > 0 && h('small', ` + ${internalTopics} internal`)]],
    ['Partitions', number(info.partitions)], ['Consumer groups', number(groups)], ['Stored, with replicas', bytes(size)]));
  const problems = table({
    title: 'Partitions with problems', pageSize: 10, none: ['No problems'],
    columns: [
      { name: 'Topic', value: (p) => p.topic, cell: (p) => topicLink(p.topic) },
      numeric('Partition', (p) => p.partition),
      { name: 'Condition', value: (p) => p.condition, cell: (p) => badge(...conditions[p.condition]) },
      { name: 'Cause', value: (p) => capitalize(p.cause) },
    ],
  });
  const moves = reassignmentTable();
  const brokers = brokerTable('Brokers');
  problems.hidden = moves.hidden = true;
  page.setHeader({ title: 'Overview' });
  page.show(health, totals, h('div.charts', chart(page, 'records'), chart(page, 'bytes'), chart(page, 'lag')), problems, moves, brokers);
  page.poll(async () => {
    const cluster = await get('cluster');
    const sizes = Object.values(cluster.bytes);
    health.update(cluster.health, cluster.conditions);
    totals.update(cluster, sizes.length ? sum(sizes) : null);
    problems.update(cluster.health.value.partitionProblems);
    problems.hidden = !cluster.health.value.partitionProblems?.length;
    moves.update(cluster.reassignments.value);
    moves.hidden = !cluster.reassignments.value?.length;
    brokers.update(brokerRows(cluster));
  });
}

function healthNotice({ value, error }, counts) {
  if (error) return notice('warn', 'The health of the cluster is unknown', h('p', capitalize(error.message)));
  if (value.healthy) return notice('good', 'The cluster is healthy', h('p', 'All brokers respond, and every replica is in sync.'));
  const partitions = Object.entries(conditions).filter(([key]) => counts[key])
    .map(([key, [label, , effect]]) => `${label}: ${plural(counts[key], 'partition')} (${effect})`);
  const interrupted = counts.offline || counts.corrupt || counts['under-min-isr'];
  return notice(interrupted ? 'bad' : 'warn', interrupted ? 'Some partitions are unavailable' : 'The cluster is degraded',
    h('ul', [...value.nodeProblems, ...partitions].map((text) => h('li', capitalize(text)))));
}

function warningsNotice(warnings) {
  return warnings?.length > 0 && notice('warn', 'Brokers report warnings', h('ul', warnings.map((text) => h('li', capitalize(text)))));
}

function reassignmentTable() {
  const cancel = () => confirm({
    title: 'Cancel all reassignments?', action: 'Cancel reassignments',
    text: 'The partitions return to their original replicas. Data that was already copied is discarded.',
    submit: async () => `Cancelled ${plural((await post('reassignments/cancel'))?.length ?? 0, 'reassignment')}`,
  });
  return table({
    title: 'Reassignments in progress', pageSize: 10, none: ['No reassignments'], tools: button('Cancel all', cancel, 'danger'),
    columns: [
      { name: 'Topic', value: (r) => r.topic, cell: (r) => topicLink(r.topic) },
      numeric('Partition', (r) => r.partition),
      { name: 'Adding brokers', value: (r) => r.adding?.join(', ') },
      { name: 'Removing brokers', value: (r) => r.removing?.join(', ') },
      { name: 'Copied', cell: (r) => [h('progress', { value: r.copiedBytes, max: r.bytes || 1 }), muted(`${bytes(r.copiedBytes)} of ${bytes(r.bytes)}`)] },
    ],
  });
}

const isOnline = (broker) => !broker.fenced && !broker.unreachable;
const brokerRows = ({ info, bytes }) => info.brokers.map((b) => ({ ...b, bytes: bytes[b.id], controller: b.id === info.controller }));

function brokerTable(title) {
  return table({
    title, none: ['No brokers'],
    columns: [
      { name: 'Broker', value: (b) => b.id, cell: (b) => [link('broker', { id: b.id }, `Broker ${b.id}`), b.controller && badge('Controller', 'info')] },
      { name: 'Status', value: isOnline, cell: (b) => (isOnline(b) ? badge('Online', 'good') : badge(b.fenced ? 'Down' : 'Unreachable', 'bad')) },
      { name: 'Address', value: (b) => b.address },
      { name: 'Rack', value: (b) => b.rack ?? '–' },
      numeric('Leaders', (b) => b.leaders), numeric('Replicas', (b) => b.replicas), numeric('Size', (b) => b.bytes, bytes),
    ],
  });
}

export function brokersPage(page) {
  const brokers = brokerTable();
  const quorum = table({
    title: 'Metadata quorum', none: ['No members'],
    columns: [
      { name: 'Node', value: (m) => m.node },
      { name: 'Role', value: (m) => m.role, cell: (m) => badge(capitalize(m.role), m.role === 'leader' ? 'info' : '') },
      { name: 'Address', value: (m) => m.address ?? '–' },
      numeric('Entries behind', (m) => m.lag),
      numeric('Last heard', (m) => m.silentMs, (ms) => (ms == null ? 'never' : ms < 2000 ? 'just now' : `${number(ms / 1000)} s ago`)),
    ],
  });
  page.setHeader({ title: 'Brokers' });
  page.show(brokers, quorum);
  page.poll(async () => {
    const cluster = await get('cluster');
    brokers.update(brokerRows(cluster));
    quorum.update(cluster.quorum.value.members, cluster.quorum.error);
  });
}

export function brokerPage(page) {
  const restart = slot((check) => {
    if (!check) return null;
    const { value, error } = check;
    if (error) return errorNotice(error);
    const reasons = [...(value.reasons ?? []), ...(value.unavoidable ?? [])];
    if (!reasons.length) return notice('good', 'Safe to restart', h('p', 'Without this broker, the quorum and all partitions stay available.'));
    return notice('warn', 'Stopping this broker interrupts clients', h('ul', reasons.map((text) => h('li', capitalize(text)))));
  });
  const dirs = logDirTable();
  const configs = configTable();
  dirs.hidden = true;
  page.setHeader({ title: `Broker ${page.params.id}`, parent: ['brokers', 'Brokers'] });
  page.show(restart, dirs, configs);
  page.poll(async () => {
    const broker = await get('broker', { id: page.params.id });
    restart.update(broker.configs.error ? null : broker.restart); // a broker that is down needs no such advice
    dirs.update(broker.logDirs.value);
    dirs.hidden = !broker.logDirs.value?.length; // the configs show why
    configs.update(broker.configs);
  }, 10000);
}

function logDirTable() {
  const status = (d) => (d.error ? badge('Failed', 'bad') : d.cordoned ? badge('Cordoned', 'warn') : badge('Online', 'good'));
  const space = ({ totalBytes, usableBytes }) => totalBytes > 0 &&
    [h('progress', { value: difference(totalBytes, usableBytes), max: totalBytes }), muted(`${bytes(usableBytes)} free of ${bytes(totalBytes)}`)];
  return table({
    title: 'Log directories', none: ['No log directories'],
    columns: [
      { name: 'Path', value: (d) => d.path, cell: (d) => h('code', d.path) }, { name: 'Status', cell: status },
      numeric('Replicas', (d) => d.replicas), numeric('Size', (d) => d.bytes, bytes), { name: 'Disk', cell: space },
    ],
  });
}
