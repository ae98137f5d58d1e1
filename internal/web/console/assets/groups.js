// Consumer groups.
import { get, post } from './api.js';
import { charts } from './chart.js';
import { atLeast, difference, duration, groupLink, h, link, number, plural, time, topicLink, url } from './dom.js';
import { positionFields } from './records.js';
import { oldTransactions } from './transactions.js';
import {
  badge,
  bulletList,
  button,
  confirm,
  dialog,
  field,
  input,
  muted,
  notice,
  numeric,
  select,
  slot,
  stateBadge,
  stats,
  table,
  warningNotice,
} from './widgets.js';

// topicList links the first few topics.
export function topicList(topics) {
  return [
    topics.slice(0, 3).map((name, i) => [i > 0 && ', ', topicLink(name)]),
    topics.length > 3 && muted(` and ${number(topics.length - 3)} more`),
  ];
}

export const distinctTopics = (partitions) => [...new Set((partitions ?? []).map((p) => p.topic))];

export function groupsPage(page) {
  const list = table({
    filter: 'Filter groups',
    none: ['No consumer groups', 'A group appears when its first consumer joins.'],
    columns: [
      { name: 'Group', value: (g) => g.name, cell: (g) => groupLink(g.name) },
      { name: 'State', value: (g) => g.state, cell: (g) => stateBadge(g.state) },
      { name: 'Protocol', value: (g) => g.type },
      { name: 'Topics', value: (g) => g.topics?.join(' '), cell: (g) => topicList(g.topics ?? []) },
      lagColumn('Lag'),
    ],
  });
  page.setHeader({ title: 'Consumer groups' });
  page.show(list);
  page.pollList(
    () => get('groups'),
    (rows) => list.update(rows),
  );
}

// The server's admin.Lag decides what is known about a lag. These functions only print it.
const knownLag = ({ lagRecords: n, lagIsLowerBound }) => (lagIsLowerBound && !n ? null : n);
const deletedUnread = ({ deletedUnreadRecords: n }) => n > 0 && [badge(`${number(n)} deleted unread`, 'bad'), ' '];
const blockingTransaction = ({ blockingTransactions: ids }) =>
  ids?.slice(0, 1).map((id) => [link('transactions', { q: id }, badge(`behind transaction ${id}`, 'warn')), ' ']);
const waiting = (lag) =>
  lag.lagIsLowerBound && !lag.lagRecords ? 'unknown' : atLeast(lag.lagRecords, lag.lagIsLowerBound);
const lagCell = (lag) => [deletedUnread(lag), blockingTransaction(lag), waiting(lag)];
export const lagColumn = (name, lagOf = (row) => row) => ({
  ...numeric(name, (row) => knownLag(lagOf(row))),
  cell: (row) => lagCell(lagOf(row)),
  isMain: true,
});

export const lagColumns = [
  { name: 'Topic', value: (p) => p.topic, cell: (p) => topicLink(p.topic) },
  numeric('Partition', (p) => p.partition),
  numeric('Committed', (p) => p.offset),
  numeric('End offset', (p) => p.endOffset),
  {
    ...numeric('Lag', (p) => p.lagRecords),
    isMain: true,
    cell: (p) => (p.offset > (p.endOffset ?? Infinity) ? badge('Beyond the end', 'bad') : lagCell(p)),
  },
  numeric('Time behind', (p) => p.lagSeconds, duration),
];

// totalLag is the text for the page of a reader, which names the transactions in a notice.
export function totalLag(lag) {
  const deleted = lag.deletedUnreadRecords;
  return deleted > 0 ? `${waiting(lag)} (${number(deleted)} deleted unread)` : waiting(lag);
}

export const memberColumns = [
  { name: 'Member', value: (m) => m.id, cell: (m) => [h('code', m.id), m.instanceId && badge(m.instanceId)] },
  { name: 'Client ID', value: (m) => m.clientId },
  { name: 'Host', value: (m) => m.host.replace(/^\//, '') },
];

// membersOf returns the IDs of a partition's members. Only a share group has several.
const membersOf = (p) => p.members ?? (p.member ? [p.member] : []);

export function groupPage(page) {
  const { name = '' } = page.params;
  const status = slot(stateBadge);
  const totals = slot((members, lag, protocol, assignor, id) =>
    stats(
      ['Members', number(members)],
      ['Lag', lag],
      ['Protocol', protocol === 'share' ? [protocol, h('small', ' · ', link('queue', { name }, 'Queue'))] : protocol],
      ['Assignor', assignor || '–'],
      ['Coordinator', link('broker', { id }, `Broker ${id}`)],
    ),
  );
  const partitions = table({
    none: ['No offsets', 'The group has no assigned partitions and no committed offsets.'],
    columns: [...lagColumns, { name: 'Consumer', value: (p) => p.consumer ?? '–' }],
  });
  const assignment = (m) =>
    [...Map.groupBy(m.assigned, (p) => p.topic)].map(([topic, assigned]) =>
      h('div', topicLink(topic), muted(` ${assigned.map((p) => p.partition).join(', ')}`)),
    );
  const members = table({
    none: ['No members', 'No consumer is running.'],
    columns: [...memberColumns, { name: 'Assignment', cell: assignment }, numeric('Partitions', (m) => m.partitions)],
  });
  const remove = () => confirmDeletion(page, name, group?.type);
  let group;
  const resetButton = button('Reset offsets', () => resetDialog(group));
  resetButton.disabled = true;
  page.setHeader({
    title: name,
    parent: ['groups', 'Consumer groups'],
    status,
    actions: [page.may.resetOffsets && resetButton, page.may.deleteGroup && button('Delete group', remove, 'danger')],
  });
  const missing = slot(
    (topics) => topics?.length > 0 && notice('warn', 'The group subscribes to topics that do not exist', bulletList(topics.map((t) => `“${t}”`))),
  );
  const blockers = oldTransactions(page);
  page.show(
    missing,
    blockers,
    totals,
    page.tabs(
      ['lag', 'Lag', () => [charts(page, name, 'lag'), partitions]],
      ['members', 'Members', () => members],
      ['rebalances', 'Rebalances', () => rebalanceTable(page, name)],
    ),
  );
  page.poll(async () => {
    group = await get('group', { name });
    resetButton.disabled = false;
    missing.update(group.missingTopics);
    blockers.setTopics(distinctTopics(group.partitions));
    const consumers = new Map(group.members?.map((m) => [m.id, m.instanceId || m.clientId]));
    status.update(group.state);
    totals.update(consumers.size, totalLag(group), group.type, group.protocol, group.coordinator);
    const consumersOf = (p) => membersOf(p).map((id) => consumers.get(id));
    partitions.update(group.partitions?.map((p) => ({ ...p, consumer: consumersOf(p).join(', ') || null })));
    const assignedTo = (m) => group.partitions?.filter((p) => membersOf(p).includes(m.id)) ?? [];
    members.update(group.members?.map((m) => ({ ...m, assigned: assignedTo(m) })));
  });
}

function confirmDeletion(page, name, type) {
  confirm({
    title: 'Delete group?',
    action: 'Delete group',
    name,
    text:
      type === 'share'
        ? 'Its start offsets and delivery state are deleted, and with them its unfinished and redriven jobs. ' +
          'Consumers that join it later start according to share.auto.offset.reset.'
        : 'Its committed offsets are deleted. Consumers that join it later start according to auto.offset.reset.',
    async submit({ accepted }) {
      await post('group/delete', { name, accepted });
      page.navigate(url('groups'));
      return `Deleted group ${name}`;
    },
  });
}

function rebalanceTable(page, name) {
  const longestStop = (r) => (r.stops?.length ? Math.max(...r.stops.map((s) => s.seconds)) : null);
  const since = slot((at) => muted(`The coordinator has recorded rebalances since it started at ${time(at)}.`));
  const list = table({
    none: ['No rebalances'],
    columns: [
      { name: 'Started', value: (r) => r.began, cell: (r) => h('time', time(r.began)) },
      { name: 'Cause', cell: (r) => r.causes.map((text, i) => h(i ? 'small.doc' : 'div', text)) },
      numeric(
        'Duration',
        (r) => r.seconds,
        (s) => (s == null ? badge('In progress', 'warn') : duration(s)),
      ),
      numeric('Members', (r) => (r.seconds == null ? null : r.members)),
      numeric('Partitions moved', (r) => r.moved),
      numeric('Longest pause', longestStop, duration),
    ],
  });
  page.poll(async () => {
    const journal = await get('group/journal', { name });
    list.update(journal.rebalances);
    since.update(journal.since);
  });
  return [list, since];
}

function resetDialog({ name, members, partitions }) {
  const [to, position] = positionFields('Reset to', [
    ['start', 'Oldest record'],
    ['end', 'End of the log'],
    ['time', 'Time'],
    ['offset', 'Offset'],
  ]);
  const own = distinctTopics(partitions);
  const choices = own.length ? [['', 'All with committed offsets'], ...own] : [];
  const topics = select('topic', choices, { required: !own.length });
  const addOthers = (all) =>
    topics.append(...all.filter((t) => !t.internal && !own.includes(t.name)).map((t) => h('option', t.name)));
  get('topics').then(addOthers, () => {}); // the group's own topics remain
  const active =
    members?.length > 0 && notice('warn', 'The group has active members', h('p', 'Stop its consumers first.'));
  dialog({
    title: 'Reset offsets',
    action: 'Preview',
    content: [
      active,
      h(
        'div.row',
        field('Topic', topics),
        field('Partition', input('partition', { type: 'number', min: 0, placeholder: 'All' })),
      ),
      h('div.row', to),
    ],
    submit: async ({ topic, partition }) =>
      previewDialog(
        name,
        await post('group/preview', {
          name,
          to: position(),
          topics: topic ? [topic] : [],
          partitions: partition ? [+partition] : null,
        }),
      ),
  });
}

function previewDialog(name, { changes, warning }) {
  const effect = ({ before, after, unfinished }) => {
    if (before == null) return 'New';
    if (after === before) return muted('Unchanged');
    if (unfinished != null) return queueEffect(before, after, unfinished);
    if (after < before) return `Reads ${number(difference(before, after))} again`;
    return `Skips ${number(difference(after, before))}`;
  };
  const list = table({
    pageSize: 8,
    none: ['No partitions'],
    columns: [
      { name: 'Topic', value: (c) => c.topic },
      numeric('Partition', (c) => c.partition),
      numeric('Current', (c) => c.before),
      numeric('New', (c) => c.after),
      { name: 'Effect', cell: effect, isMain: true },
    ],
  });
  list.update(changes);
  dialog({
    title: 'Apply these offsets?',
    action: 'Apply',
    danger: true,
    content: [warning && warningNotice(warning), list],
    async submit() {
      await post('group/reset', { name, changes });
      const moved = changes.filter((c) => c.after !== c.before).length;
      return moved ? `Reset the offsets of ${plural(moved, 'partition')}` : 'No offset has changed';
    },
  });
}

// queueEffect describes the reset of a queue's partition. It forgets which jobs are finished, and the redriven ones.
function queueEffect(before, after, unfinished) {
  if (after > before) return `Drops up to ${plural(unfinished, 'unfinished job')}, and runs all from ${number(after)} on.`;
  const earlier = plural(Number(difference(before, after)), 'earlier job');
  const redriven = after > 0 ? ` Drops any redriven job before ${number(after)}.` : '';
  return `Runs ${earlier} and all later ones again.${redriven}`;
}
