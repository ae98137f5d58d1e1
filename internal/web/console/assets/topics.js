// The list of topics and the page of one topic.
import { topicAclsTab } from './acls.js';
import { get } from './api.js';
import { charts } from './chart.js';
import { configTable } from './configs.js';
import {
  bytes,
  difference,
  duration,
  fill,
  groupLink,
  h,
  link,
  number,
  rate,
  setParams,
  sum,
  time,
  topicLink,
} from './dom.js';
import { lagColumn } from './groups.js';
import { produceDialog } from './record.js';
import { recordBrowser } from './records.js';
import { findSubjects } from './schemas.js';
import { timeline } from './timeline.js';
import {
  createTopicDialog,
  editConfigDialog,
  manageCard,
  mayManageTopic,
  protectedKey,
  replicasDialog,
  undeleteDialog,
} from './topic_forms.js';
import { oldTransactions } from './transactions.js';
import {
  actions,
  badge,
  button,
  card,
  checkbox,
  empty,
  errorNotice,
  notice,
  numeric,
  slot,
  stateBadge,
  stats,
  table,
} from './widgets.js';

const replication = (t) =>
  t.maxReplicationFactor ? `${t.replicationFactor}–${t.maxReplicationFactor}` : t.replicationFactor;

const topicSize = (t) =>
  t.remoteBytes == null ? bytes(t.bytes) : `${bytes(t.bytes)} local, ${bytes(t.remoteBytes)} remote`;

// healthRank sorts unavailable topics first, and then those that are under-replicated.
const healthRank = (t) =>
  -(t.offlinePartitions + t.corruptPartitions + (t.underMinIsrPartitions ?? 0)) * 1e6 - t.underReplicatedPartitions;

function healthBadge(t) {
  if (t.offlinePartitions) return badge(`${number(t.offlinePartitions)} offline`, 'bad');
  if (t.corruptPartitions) return badge(`${number(t.corruptPartitions)} corrupt`, 'bad');
  if (t.underMinIsrPartitions) return badge(`${number(t.underMinIsrPartitions)} under min ISR`, 'bad');
  return t.underReplicatedPartitions
    ? badge(`${number(t.underReplicatedPartitions)} under-replicated`, 'warn')
    : badge('In sync', 'good');
}

export function topicsPage(page) {
  let topics = [];
  let withInternal = !!page.params.internal;
  const show = () => list.update(topics.filter((t) => withInternal || !t.internal));
  const toggleInternal = (event) => {
    withInternal = event.target.checked;
    setParams({ internal: withInternal ? 'on' : null });
    show();
  };
  const list = table({
    filter: 'Filter topics',
    none: page.may.createTopic
      ? ['No topics yet', 'Create one here, with moldau topic create, or with any Kafka client.']
      : ['No topics', 'Only the topics that you may describe are listed.'],
    tools: checkbox('Show internal topics', { checked: withInternal, onchange: toggleInternal }),
    columns: [
      {
        name: 'Name',
        value: (t) => t.name,
        cell: (t) => [
          topicLink(t.name),
          t.internal && badge('internal'),
          t.readOnly && badge('read-only', 'info'),
          t.remoteBytes != null && badge('tiered', 'info'),
        ],
      },
      { name: 'Health', value: healthRank, cell: healthBadge },
      numeric('Partitions', (t) => t.partitions),
      { name: 'Replicas', numeric: true, value: (t) => t.replicationFactor, cell: replication },
      numeric('Offsets', (t) => t.offsets),
      { name: 'Size', numeric: true, value: (t) => t.remoteBytes ?? t.bytes, cell: topicSize },
      numeric('Produced', (t) => t.rate, rate),
      lagColumn('Largest lag'),
    ],
  });
  page.setHeader({
    title: 'Topics',
    actions: page.may.createTopic && button('Create topic', () => createTopicDialog(page), 'primary'),
  });
  page.show(list, page.may.describeCluster && deletedTable(page));
  page.pollList(
    () => get('topics'),
    (rows) => {
      topics = rows;
      show();
    },
  );
}

// deletedTable lists the records that can be restored. It is hidden if there is nothing.
function deletedTable(page) {
  const command = (d) =>
    `moldau topic undelete ${d.topic} --id ${d.id}` + (d.cause === 'deleted' ? '' : ` --as ${d.topic}-restored`);
  const causes = { deleted: 'Topic deleted', retention: 'Retention shortened', compaction: 'Compaction turned on' };
  const deleted = table({
    title: 'Recently deleted',
    none: ['Nothing to restore'],
    columns: [
      { name: 'Topic', value: (d) => d.topic, cell: (d) => [d.topic, d.missing.length > 0 && badge('partly', 'warn')] },
      { name: 'Cause', value: (d) => causes[d.cause] },
      numeric('Size', (d) => d.bytes, bytes),
      { name: 'Deleted', value: (d) => d.time, cell: (d) => time(d.time) },
      { name: 'Restorable until', value: (d) => d.until, cell: (d) => time(d.until) },
      { name: 'Command', cell: (d) => h('code', command(d)) },
      page.may.undeleteTopic &&
        actions((d) => d.cause === 'deleted' && button('Restore', () => undeleteDialog(d, command(d)))),
    ],
  });
  deleted.hidden = true;
  page.poll(async () => {
    const { deletions } = await get('topics/deleted');
    deleted.update(deletions);
    deleted.hidden = deletions.length === 0;
  }, 30000);
  return deleted;
}

// retentionStats describes what a topic keeps. It is empty if the user may not read the configs.
function retentionStats(configs) {
  const values = Object.fromEntries(configs.map((c) => [c.key, c.value]));
  const policy = values['cleanup.policy'];
  if (policy == null) return [];
  const limitOf = (key) => {
    const limit = Number(values[key]);
    return policy.includes('delete') && limit >= 0 && limit < 2 ** 62 ? limit : null;
  };
  const ms = limitOf('retention.ms');
  const size = limitOf('retention.bytes');
  const limits = [ms != null && duration(ms / 1000), size != null && bytes(size)].filter(Boolean);
  const retention = limits.join(' or ') || (policy.includes('compact') ? 'Latest per key' : 'Unlimited');
  return [
    ['Cleanup policy', policy || 'none'],
    ['Retention', [retention, size != null && h('small', ' per partition')]],
    values[protectedKey] === 'true' && ['Protection', 'On'],
  ];
}

const subjectStat = (label, subject) =>
  subject && [label, link('schema', { name: subject.name }, `Version ${subject.shown.version}`)];

const ownerStat = ({ owner, internal, readOnly }) =>
  (internal || readOnly) && [
    'Owner',
    [owner.name || owner.kind, h('small', ` ${readOnly ? 'mirror, read-only' : owner.name ? owner.kind : ''}`)],
  ];

function topicStats({ topic, summary, label, tiers, configs }, subjects) {
  const isTiered = tiers?.length > 0;
  const size = sum(topic.partitions.map((p) => p.bytes));
  return stats(
    ['Partitions', number(topic.partitions.length)],
    ['Replication factor', replication(summary)],
    ['Offsets', number(sum(topic.partitions.map(recordCount)))],
    [isTiered ? 'Local size' : 'Size', bytes(size)],
    isTiered && ['Remote size', bytes(sum(tiers.map((p) => p.remoteBytes)))],
    ...retentionStats(configs.value),
    ownerStat(label),
    subjectStat('Key schema', subjects.key),
    subjectStat('Value schema', subjects.value),
  );
}

function refusalNotice(refusals) {
  if (!refusals?.length) return null;
  const describe = (r) =>
    `${number(r.count)} × ${r.error}, last at ${time(r.last)} ` +
    `from client "${r.clientId}" on ${r.host} (${r.principal}): ${r.reason}`;
  return notice('warn', 'Records were refused in the last hour', ...refusals.map((r) => h('p', describe(r))));
}

export function topicPage(page) {
  const { name = '' } = page.params;
  const { may, session } = page;
  const status = slot(healthBadge);
  const refusals = slot(refusalNotice);
  const totals = slot(topicStats);
  const partitions = partitionTable(may.alterCluster && ((partition) => replicasDialog(name, partition)));
  const tiers = tierTable();
  const configs = configTable(may.alterTopicConfigs && ((entry) => editConfigDialog(name, entry)));
  const manage = slot((isProtected) => manageCard(page, name, isProtected));
  const records = () =>
    may.readRecords
      ? [!page.params.record && timeline(page, name), recordBrowser(page, name)]
      : card(null, empty('You may not read the records', 'That needs READ on the topic.'));
  let described;
  let subjects = {};
  const produceFailure = h('div.slot');
  // A guess at the format could put plain text into a topic that has a schema.
  async function produce() {
    fill(produceFailure);
    try {
      produceDialog(name, { subjects: session.subjects ? await page.waitFor(findSubjects(name)) : {} });
    } catch (error) {
      fill(produceFailure, errorNotice(new Error(`cannot tell whether the topic has a schema: ${error.message}`)));
    }
  }
  page.setHeader({
    title: name,
    parent: ['topics', 'Topics'],
    status,
    actions: may.produce && button('Produce record', produce, 'primary'),
  });
  const blockers = oldTransactions(page);
  blockers.setTopics([name]);
  page.show(
    produceFailure,
    blockers,
    refusals,
    totals,
    page.tabs(
      ['records', 'Records', records],
      ['consumers', 'Consumers', () => consumerTable(page, name)],
      ['partitions', 'Partitions', () => [partitions, tiers]],
      ['traffic', 'Traffic', () => charts(page, name, 'records', may.describeCluster && 'bytes')],
      may.describeTopicConfigs && ['configs', 'Configuration', () => configs],
      session.enforcesAcls && may.describeCluster && ['acls', 'ACLs', () => topicAclsTab(page, name)],
      mayManageTopic(may) && ['manage', 'Manage', () => manage],
    ),
  );
  page.poll(async () => {
    described = await get('topic', { name });
    status.update(described.summary);
    refusals.update(described.refusals);
    totals.update(described, subjects);
    tiers.update(described.tiers ?? []);
    tiers.hidden = !described.tiers?.length;
    partitions.update(described.topic.partitions.map((p) => ({ ...described.moves[p.partition], ...p })));
    configs.update(described.configs);
    manage.update(described.configs.value.some((c) => c.key === protectedKey && c.value === 'true'));
  });
  if (!session.subjects) return;
  page.poll(async () => {
    subjects = await findSubjects(name).catch(() => ({})); // the page works without its registry
    if (described) totals.update(described, subjects);
  }, 30000);
}

const recordCount = (p) =>
  p.startOffset == null || p.endOffset == null ? null : difference(p.endOffset, p.startOffset);

// partitionTable offers to change the replicas of a partition if changeReplicas is a function.
function partitionTable(changeReplicas) {
  const replica = (p, id) => {
    if (p.isr?.includes(id) && p.leader >= 0) return badge(id, id === p.leader ? 'info' : '');
    return p.adding?.includes(id) ? badge(`${id} · being added`) : badge(`${id} · out of sync`, 'bad');
  };
  return table({
    none: ['No partitions'],
    columns: [
      { name: 'Partition', value: (p) => p.partition },
      {
        name: 'Leader',
        value: (p) => p.leader,
        cell: (p) => (p.leader < 0 ? badge('None', 'bad') : link('broker', { id: p.leader }, `Broker ${p.leader}`)),
      },
      { name: 'Replicas', cell: (p) => p.replicas.map((id) => replica(p, id)) },
      numeric('Start offset', (p) => p.startOffset),
      numeric('End offset', (p) => p.endOffset),
      numeric('Offsets', recordCount),
      numeric('Size', (p) => p.bytes, bytes),
      changeReplicas && actions((p) => button('Change replicas', () => changeReplicas(p))),
    ],
  });
}

function tierTable() {
  const offsets = (start, end) => {
    if (start == null || end == null) return number(null);
    return start < end ? `${number(start)} to ${number(difference(end, 1))}` : 'None';
  };
  const tiers = table({
    title: 'Tiered storage',
    none: ['No partitions'],
    columns: [
      { name: 'Partition', value: (p) => p.partition },
      { name: 'Remote offsets', cell: (p) => offsets(p.startOffset, p.remoteEndOffset) },
      { name: 'Local offsets', cell: (p) => offsets(p.localStartOffset, p.endOffset) },
      numeric('Remote segments', (p) => p.remoteSegments),
      numeric('Remote size', (p) => p.remoteBytes, bytes),
      numeric('Stored size', (p) => p.storedBytes, bytes),
      numeric('Local size', (p) => p.localBytes, bytes),
      numeric('Not uploaded', (p) => p.unuploadedRecords),
    ],
  });
  tiers.hidden = true;
  return tiers;
}

function consumerTable(page, name) {
  const groups = table({
    filter: 'Filter groups',
    none: ['No consumer groups', 'No group has a member or an offset in this topic.'],
    columns: [
      { name: 'Group', value: (g) => g.name, cell: (g) => groupLink(g.name) },
      { name: 'State', value: (g) => g.state, cell: (g) => stateBadge(g.state) },
      { name: 'Protocol', value: (g) => g.type },
      lagColumn('Lag in this topic'),
    ],
  });
  page.pollList(
    () => get('topic/groups', { name }),
    (rows) => groups.update(rows),
  );
  return groups;
}
