// The list of topics and the page of one topic.
import { get, post } from './api.js';
import { chart } from './chart.js';
import { configTable } from './configs.js';
import { bytes, difference, groupLink, h, link, number, rate, sum, topicLink, url } from './dom.js';
import { lagCell } from './groups.js';
import { produceDialog } from './record.js';
import { recordBrowser } from './records.js';
import { badge, button, card, checkbox, confirm, dialog, field, input, numeric, parsePairs, slot, stats, table } from './widgets.js';

const replication = (t) => (t.maxReplicationFactor ? `${t.replicationFactor}–${t.maxReplicationFactor}` : t.replicationFactor);

const topicSize = (t) => (t.remoteBytes == null ? bytes(t.bytes) : `${bytes(t.bytes)} local, ${bytes(t.remoteBytes)} remote`);

function healthBadge(t) {
  if (t.offlinePartitions) return badge(`${number(t.offlinePartitions)} offline`, 'bad');
  if (t.corruptPartitions) return badge(`${number(t.corruptPartitions)} corrupt`, 'bad');
  return t.underReplicatedPartitions ? badge(`${number(t.underReplicatedPartitions)} under-replicated`, 'warn') : badge('In sync', 'good');
}

export function topicsPage(page) {
  let topics = [], withInternal = false;
  const show = () => list.update(topics.filter((t) => withInternal || !t.internal));
  const list = table({
    filter: 'Filter topics', none: ['No topics yet', 'Create a topic, or produce to one with any Kafka client.'],
    tools: checkbox('Show internal topics', { onchange: (event) => { withInternal = event.target.checked; show(); } }),
    columns: [
      { name: 'Name', value: (t) => t.name, cell: (t) => [topicLink(t.name), t.internal && badge('internal'), t.remoteBytes != null && badge('tiered', 'info')] },
      { name: 'Health', value: (t) => -(t.offlinePartitions + t.corruptPartitions) * 1e6 - t.underReplicatedPartitions, cell: healthBadge },
      numeric('Partitions', (t) => t.partitions),
      { name: 'Replicas', numeric: true, value: (t) => t.replicationFactor, cell: replication },
      numeric('Records', (t) => t.records), { name: 'Size', numeric: true, value: (t) => t.bytes, cell: topicSize },
      numeric('Produced', (t) => t.rate, rate),
    ],
  });
  page.setHeader({ title: 'Topics', actions: button('Create topic', () => createDialog(page), 'primary') });
  page.show(list);
  page.poll(async () => {
    topics = await get('topics');
    show();
  });
}

function createDialog(page) {
  dialog({
    title: 'Create topic', action: 'Create',
    content: [
      field('Name', input('name', { required: true, maxlength: 249 })),
      h('div.row',
        field('Partitions', input('partitions', { type: 'number', min: 1, placeholder: 'Broker default' })),
        field('Replication factor', input('replication', { type: 'number', min: 1, placeholder: 'Broker default' }))),
      field('Configs', h('textarea', { name: 'configs', rows: 3, placeholder: 'cleanup.policy=compact' }), 'One key=value per line.'),
    ],
    async submit({ name, partitions, replication, configs }) {
      await post('topic/create', { name, partitions: +partitions, replication: +replication, configs: Object.fromEntries(parsePairs(configs)) });
      page.navigate(url('topic', { name }));
      return `Created topic ${name}`;
    },
  });
}

export function topicPage(page) {
  const { name = '' } = page.params;
  const status = slot(healthBadge);
  const totals = slot((t, tiers) => stats(
    ['Partitions', number(t.partitions.length)], ['Replication factor', replication(t)],
    ['Records', number(sum(t.partitions.map(recordCount)))], [tiers.length ? 'Local size' : 'Size', bytes(sum(t.partitions.map((p) => p.bytes)))],
    ...(tiers.length ? [['Remote size', bytes(sum(tiers.map((p) => p.remoteBytes)))]] : [])));
  const partitions = partitionTable(), tiers = tierTable();
  const configs = configTable((entry) => editDialog(name, entry));
  page.setHeader({ title: name, parent: ['topics', 'Topics'], status, actions: button('Produce record', () => produceDialog(name), 'primary') });
  page.show(totals, page.tabs(
    ['records', 'Records', () => recordBrowser(page, name)],
    ['partitions', 'Partitions', () => [partitions, tiers]],
    ['traffic', 'Traffic', () => [h('div.charts', chart(page, 'records', name), chart(page, 'bytes', name)), consumerTable(page, name)]],
    ['configs', 'Configuration', () => configs],
    ['manage', 'Manage', () => manageCard(page, name)]));
  page.poll(async () => {
    const described = await get('topic', { name });
    status.update(described.summary);
    totals.update(described.topic, described.tiers ?? []);
    tiers.update(described.tiers ?? []);
    tiers.hidden = !described.tiers?.length;
    partitions.update(described.topic.partitions);
    configs.update(described.configs);
  });
}

const recordCount = (p) => (p.startOffset == null || p.endOffset == null ? null : difference(p.endOffset, p.startOffset));

function partitionTable() {
  const replica = (p, id) => (p.isr?.includes(id) && p.leader >= 0 ? badge(id, id === p.leader ? 'info' : '') : badge(`${id} · out of sync`, 'bad'));
  return table({
    none: ['No partitions'],
    columns: [
      { name: 'Partition', value: (p) => p.partition },
      { name: 'Leader', value: (p) => p.leader, cell: (p) => (p.leader < 0 ? badge('None', 'bad') : link('broker', { id: p.leader }, `Broker ${p.leader}`)) },
      { name: 'Replicas', cell: (p) => p.replicas.map((id) => replica(p, id)) },
      numeric('Start offset', (p) => p.startOffset), numeric('End offset', (p) => p.endOffset),
      numeric('Records', recordCount), numeric('Size', (p) => p.bytes, bytes),
    ],
  });
}

function tierTable() {
  const offsets = (start, end) => {
    if (start == null || end == null) return number(null);
    return start < end ? `${number(start)} to ${number(end - 1)}` : 'None';
  };
  const tiers = table({
    title: 'Tiered storage', none: ['No partitions'],
    columns: [
      { name: 'Partition', value: (p) => p.partition },
      { name: 'Remote offsets', cell: (p) => offsets(p.startOffset, p.remoteEndOffset) },
      { name: 'Local offsets', cell: (p) => offsets(p.localStartOffset, p.endOffset) },
      numeric('Remote segments', (p) => p.remoteSegments), numeric('Remote size', (p) => p.remoteBytes, bytes),
      numeric('Local size', (p) => p.localBytes, bytes), numeric('Not uploaded', (p) => p.unuploadedRecords),
    ],
  });
  tiers.hidden = true;
  return tiers;
}

function consumerTable(page, name) {
  const groups = table({
    title: 'Consumer groups', none: ['No consumer groups', 'No group has committed offsets for this topic.'],
    columns: [
      { name: 'Group', value: (g) => g.name, cell: (g) => groupLink(g.name) },
      { ...numeric('Lag in this topic', (g) => g.lag), cell: (g) => lagCell(g.lag, g) },
    ],
  });
  page.poll(async () => groups.update(await get('topic/groups', { name })));
  return groups;
}

// Changing these can delete records.
const destructiveKeys = /^(retention\.|cleanup\.policy|unclean\.|local\.retention\.|remote\.storage\.enable)/;

function editDialog(name, { key, value, source, doc }) {
  const danger = destructiveKeys.test(key);
  dialog({
    title: `Edit ${key}`, action: 'Save', danger,
    content: [
      field('Value', input('value', { value }), doc),
      source === 'topic' && checkbox('Use the broker’s default instead', { name: 'reset' }),
      danger && h('p', h('strong', 'This setting can delete records of the topic, which cannot be undone.')),
    ],
    submit: (values) => post('topic/config', { name, key, value: values.reset ? null : values.value }).then(() => `Saved ${key}`),
  });
}

function manageCard(page, name) {
  const item = (title, text, onclick, tone) => h('div.setting', h('div', h('strong', title), h('p.muted', text)), button(title, onclick, tone));
  const grow = () => dialog({
    title: 'Add partitions', action: 'Add', danger: true,
    content: field('New total', input('partitions', { type: 'number', min: 2, required: true }), 'Keys will map to other partitions. Partitions cannot be removed again.'),
    submit: ({ partitions }) => post('topic/partitions', { name, partitions: +partitions }).then(() => `${name} has ${partitions} partitions`),
  });
  const trim = () => confirm({
    title: 'Delete all records?', action: 'Delete records', name, text: 'The records of all partitions are deleted. This cannot be undone.',
    submit: () => post('topic/trim', { name }).then(() => `Deleted the records of ${name}`),
  });
  const remove = () => confirm({
    title: 'Delete topic?', action: 'Delete topic', name, text: 'The topic and all its records are deleted. This cannot be undone.',
    async submit() {
      await post('topic/delete', { name });
      page.navigate(url('topics'));
      return `Deleted topic ${name}`;
    },
  });
  return card(null,
    item('Add partitions', 'More partitions allow more consumers in a group.', grow),
    item('Delete records', 'Empty the topic, and keep its configuration and offsets.', trim, 'danger'),
    item('Delete topic', 'Remove the topic with all its records.', remove, 'danger'));
}
