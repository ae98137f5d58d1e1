// The overview and the list of brokers.
import { get, post } from './api.js';
import { charts } from './chart.js';
import { failingConnectors } from './connectors.js';
import { bytes, capitalize, groupLink, h, link, number, plural, sum, topicLink } from './dom.js';
import { lagColumn, topicList } from './groups.js';
import { createTopicDialog } from './topic_forms.js';
import {
  asSentence,
  badge,
  bulletList,
  button,
  card,
  confirm,
  copyButton,
  muted,
  notice,
  numeric,
  slot,
  stats,
  table,
} from './widgets.js';

const conditions = {
  offline: ['Offline', 'bad', 'cannot be read or written'],
  corrupt: ['Corrupt', 'bad', 'some records cannot be read'],
  'under-min-isr': ['Under min ISR', 'bad', 'cannot be written with acks=all'],
  'under-replicated': ['Under-replicated', 'warn', 'available, but with fewer copies than intended'],
};

export function overviewPage(page) {
  const health = slot((part, counts) =>
    page.may.describeCluster
      ? [healthNotice(part, counts), warningsNotice(part.value?.warnings), notesNotice(part.value?.notes)]
      : notice(
          'info',
          'You see only your part of the cluster',
          h('p', 'Its health and sizes need DESCRIBE on the cluster.'),
        ),
  );
  health.append(h('div.loading'));
  const totals = slot(({ info, groups, internalTopics }, size) =>
    stats(
      ['Brokers online', `${info.brokers.filter(isOnline).length} of ${info.brokers.length}`],
      [
        'Topics',
        [number(info.topics - internalTopics), internalTopics > 0 && h('small', ` + ${internalTopics} internal`)],
      ],
      ['Partitions', number(info.partitions)],
      ['Consumer groups', number(groups)],
      ['Stored, with replicas', bytes(size)],
    ),
  );
  const problems = problemTable();
  const moves = reassignmentTable(page);
  const firstSteps = firstStepsCard(page);
  const traffic = charts(page, '', 'records', page.may.describeCluster && 'bytes', 'lag');
  const groups = laggingGroupTable();
  const brokers = brokerTable('Brokers');
  const optional = [firstSteps, problems, moves, traffic, groups, brokers];
  for (const element of optional) element.hidden = true;
  page.setHeader({
    title: 'Overview',
    actions: h(
      'span.bootstrap',
      muted('Bootstrap server'),
      h('code', page.session.bootstrap),
      copyButton(page.session.bootstrap),
    ),
  });
  page.show(health, page.may.readConnectors && failingConnectors(page), totals, optional);
  page.poll(async () => {
    const cluster = await get('cluster');
    const sizes = Object.values(cluster.bytes);
    health.update(cluster.health, cluster.conditions);
    totals.update(cluster, sizes.length ? sum(sizes) : null);
    problems.update(cluster.health.value.partitionProblems);
    problems.hidden = !cluster.health.value.partitionProblems?.length;
    moves.update(cluster.reassignments.value);
    moves.hidden = !cluster.reassignments.value?.length;
    firstSteps.hidden = cluster.info.topics > cluster.internalTopics;
    traffic.hidden = !firstSteps.hidden;
    groups.update(cluster.laggingGroups);
    groups.hidden = !cluster.laggingGroups.length;
    brokers.update(brokerRows(page, cluster));
    brokers.hidden = false;
  });
}

// firstStepsCard replaces the charts while there are no topics.
function firstStepsCard(page) {
  const { bootstrap, loggedIn } = page.session;
  const connection = `-b ${bootstrap}${loggedIn ? ' --command-config client.properties' : ''}`;
  const commands = [
    `moldau topic create greetings ${connection}`,
    `echo hello | moldau produce greetings ${connection}`,
    `moldau consume greetings --from start ${connection}`,
  ].join('\n');
  return card(
    loggedIn ? 'There are no topics that you may describe' : 'There are no topics yet',
    h(
      'div.steps',
      h(
        'p',
        'Connect any Kafka client to ',
        h('code', bootstrap),
        ', or write and read a first record with these commands:',
      ),
      h('pre', { tabindex: 0 }, commands),
      loggedIn &&
        h('p.muted', 'The file client.properties holds the security settings and the credentials of your client.'),
      h(
        'div.actions',
        page.may.createTopic && button('Create topic', () => createTopicDialog(page), 'primary'),
        copyButton(commands, 'Copy the commands'),
      ),
    ),
  );
}

function problemTable() {
  return table({
    title: 'Partitions with problems',
    pageSize: 10,
    none: ['No problems'],
    columns: [
      { name: 'Topic', value: (p) => p.topic, cell: (p) => topicLink(p.topic) },
      numeric('Partition', (p) => p.partition),
      { name: 'Condition', value: (p) => p.condition, cell: (p) => badge(...conditions[p.condition]) },
      { name: 'Cause', value: (p) => asSentence(p.cause) },
    ],
  });
}

function laggingGroupTable() {
  return table({
    title: 'Groups by lag',
    none: ['No consumer groups'],
    tools: link('groups', { sort: '-Lag' }, 'All groups'),
    columns: [
      { name: 'Group', cell: (g) => groupLink(g.name) },
      { name: 'Topics', cell: (g) => topicList(g.topics) },
      lagColumn('Lag'),
    ],
  });
}

function healthNotice({ value, error }, counts) {
  if (error) return notice('warn', 'The health of the cluster is unknown', h('p', asSentence(error.message)));
  if (value.healthy) {
    const text = value.mayLackTopics
      ? 'All brokers respond. Only the topics that you may describe were checked.'
      : 'All brokers respond, and every replica is in sync.';
    return notice('good', 'The cluster is healthy', h('p', text));
  }
  const partitions = Object.entries(conditions)
    .filter(([key]) => counts[key])
    .map(([key, [label, , effect]]) => `${label}: ${plural(counts[key], 'partition')} (${effect})`);
  const interrupted = counts.offline || counts.corrupt || counts['under-min-isr'];
  return notice(
    interrupted ? 'bad' : 'warn',
    interrupted ? 'Some partitions are unavailable' : 'The cluster is degraded',
    bulletList([...value.nodeProblems, ...partitions]),
  );
}

function warningsNotice(warnings) {
  return warnings?.length > 0 && notice('warn', 'Brokers report warnings', bulletList(warnings));
}

const notesNotice = (notes) => notes?.length > 0 && notice('info', 'Notes', bulletList(notes));

function reassignmentTable(page) {
  const cancel = () =>
    confirm({
      title: 'Cancel all reassignments?',
      action: 'Cancel reassignments',
      text: 'The partitions return to their original replicas. Data that was already copied is discarded.',
      submit: async () => `Cancelled ${plural((await post('reassignments/cancel'))?.length ?? 0, 'reassignment')}`,
    });
  return table({
    title: 'Reassignments in progress',
    pageSize: 10,
    none: ['No reassignments'],
    tools: page.may.alterCluster && button('Cancel all', cancel, 'danger'),
    columns: [
      { name: 'Topic', value: (r) => r.topic, cell: (r) => topicLink(r.topic) },
      numeric('Partition', (r) => r.partition),
      { name: 'Adding brokers', value: (r) => r.adding?.join(', ') },
      { name: 'Removing brokers', value: (r) => r.removing?.join(', ') },
      {
        name: 'Copied',
        cell: (r) => [
          h('progress', { value: r.copiedBytes, max: r.bytes || 1, 'aria-label': 'Copied' }),
          muted(`${bytes(r.copiedBytes)} of ${bytes(r.bytes)}`),
        ],
      },
    ],
  });
}

export const isOnline = (broker) => !broker.fenced && !broker.unreachable;
export const buildOf = (broker) => broker.build || '–';

export function statusBadge(broker) {
  if (isOnline(broker)) return badge('Online', 'good');
  return badge(broker.fenced ? 'Down' : 'Unreachable', 'bad');
}

function brokerRows(page, { info, bytes }) {
  // Without DESCRIBE on the cluster, the metadata names a random broker as the controller.
  const controller = page.may.describeCluster ? info.controller : null;
  return info.brokers.map((b) => ({ ...b, bytes: bytes[b.id], controller: b.id === controller }));
}

function brokerTable(title) {
  return table({
    title,
    none: ['No brokers'],
    columns: [
      {
        name: 'Broker',
        value: (b) => b.id,
        cell: (b) => [link('broker', { id: b.id }, `Broker ${b.id}`), b.controller && badge('Controller', 'info')],
      },
      { name: 'Status', value: isOnline, cell: statusBadge },
      { name: 'Address', value: (b) => b.address },
      { name: 'Rack', value: (b) => b.rack ?? '–' },
      { name: 'Build', value: buildOf },
      numeric('Leaders', (b) => b.leaders),
      numeric('Replicas', (b) => b.replicas),
      numeric('Size', (b) => b.bytes, bytes),
    ],
  });
}

function lastHeard(ms) {
  if (ms == null) return 'never';
  return ms < 2000 ? 'just now' : `${number(ms / 1000)} s ago`;
}

export function brokersPage(page) {
  const brokers = brokerTable();
  const quorum = table({
    title: 'Metadata quorum',
    none: ['No members'],
    columns: [
      { name: 'Node', value: (m) => m.nodeId },
      { name: 'Role', value: (m) => m.role, cell: (m) => badge(capitalize(m.role), m.role === 'leader' ? 'info' : '') },
      { name: 'Address', value: (m) => m.address ?? '–' },
      numeric('Entries behind', (m) => m.lag),
      numeric('Last heard', (m) => m.silentMs, lastHeard),
    ],
  });
  page.setHeader({ title: 'Brokers' });
  page.show(brokers, page.may.describeCluster && quorum);
  page.poll(async () => {
    const cluster = await get('cluster');
    brokers.update(brokerRows(page, cluster));
    quorum.update(cluster.quorum.value.members, cluster.quorum.error);
  });
}
