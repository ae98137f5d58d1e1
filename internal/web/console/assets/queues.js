// Queues: share groups with their dead letters.
import { get, post } from './api.js';
import { atLeast, duration, h, link, number, plural, topicLink } from './dom.js';
import { topicList } from './groups.js';
import { isSearching, recordBrowser } from './records.js';
import { oldTransactions } from './transactions.js';
import {
  badge,
  bulletList,
  button,
  card,
  dialog,
  empty,
  field,
  input,
  muted,
  notice,
  numeric,
  select,
  slot,
  stats,
  table,
} from './widgets.js';

// total formats a sum over the partitions, some of which may be missing.
const total = (queue, key) => atLeast(queue[key], queue.partial);
const dead = ({ dead }) => `${dead?.upperBound ? 'at most ' : ''}${number(dead?.records)}`;
const counts = [
  ['Ready', 'ready'],
  ['In flight', 'inFlight'],
  ['Delayed', 'delayed'],
];
const troubles = [
  ['Awaiting dead letter', 'awaitingDeadLetter'],
  ['Expired unread', 'expiredUnread'],
];

export function queuesPage(page) {
  const list = table({
    filter: 'Filter queues',
    none: ['No queues', 'Create one with moldau queue create. Every share group is listed here.'],
    columns: [
      {
        name: 'Queue',
        value: (q) => q.name,
        cell: (q) => [
          link('queue', { name: q.name }, q.name),
          q.paused && [' ', badge('Paused', 'warn')],
          q.problems.length > 0 && [' ', badge('Incomplete', 'warn')],
          q.blockingTransactions && [' ', badge('Behind a transaction', 'warn')],
        ],
      },
      { name: 'Topics', value: (q) => q.topics?.join(' '), cell: (q) => topicList(q.topics ?? []) },
      numeric('Members', (q) => q.members),
      ...counts.map(([name, key]) => ({ ...numeric(name, (q) => q[key]), cell: (q) => total(q, key) })),
      {
        ...numeric('Dead', (q) => q.dead?.records),
        isMain: true,
        cell: (q) => (q.dead?.records > 0 ? badge(dead(q), 'bad') : dead(q)),
      },
      numeric('Oldest', (q) => q.oldestSeconds, duration),
    ],
  });
  page.setHeader({ title: 'Queues' });
  page.show(list);
  page.pollList(
    () => get('queues'),
    (rows) => list.update(rows),
  );
}

export function queuePage(page) {
  const { name = '' } = page.params;
  const status = slot((text) => text && badge(text));
  const problems = slot(
    (texts) => texts.length > 0 && notice('warn', 'The numbers are incomplete', bulletList(texts, { limit: 5 })),
  );
  const blockages = slot(
    (texts) => texts.length > 0 && notice('warn', 'The queue is blocked', bulletList(texts, { limit: 5 })),
  );
  const totals = slot((pairs) => stats(...pairs));
  const partitions = table({
    none: ['No partitions', 'The group has not consumed a topic yet.'],
    columns: [
      {
        name: 'Topic',
        value: (p) => p.topic,
        cell: (p) => [topicLink(p.topic), p.error && [' ', badge('Unavailable', 'bad')]],
      },
      numeric('Partition', (p) => p.partition),
      numeric('Start offset', (p) => p.startOffset),
      numeric('End offset', (p) => p.endOffset),
      ...[...counts, ...troubles].map(([title, key]) => numeric(title, (p) => p[key])),
      numeric('Oldest', (p) => p.oldestSeconds, duration),
    ],
  });
  const locks = table({
    none: ['No locks', 'No worker holds a record.'],
    columns: [
      { name: 'Holder', value: (l) => l.holder },
      { name: 'Topic', value: (l) => l.topic, cell: (l) => topicLink(l.topic) },
      numeric('Partition', (l) => l.partition),
      numeric('First offset', (l) => l.firstOffset),
      numeric('Last offset', (l) => l.lastOffset),
      numeric('Age', (l) => l.ageSeconds, duration),
    ],
  });
  const configs = table({
    none: ['No configs', 'The group uses the defaults of the brokers.'],
    columns: [
      { name: 'Key', value: (c) => c.key, cell: (c) => h('code', c.key) },
      { name: 'Value', value: (c) => c.value },
    ],
  });
  const deadLetters = slot(
    (topic) =>
      page.params.tab === 'dead' &&
      (topic
        ? recordBrowser(page, topic, name)
        : card(null, empty('No dead-letter topic', 'The group retries the records that fail, and discards those that are rejected or reach a limit that you have set.'))),
  );
  const redriveButton = button('Redrive dead letters', () => redriveDialog(name));
  page.setHeader({ title: name, parent: ['queues', 'Queues'], status, actions: page.may.redrive && redriveButton });
  const transactions = oldTransactions(page);
  page.show(
    problems,
    blockages,
    transactions,
    totals,
    page.tabs(
      ['partitions', 'Partitions', () => partitions],
      ['locks', 'Oldest locks', () => locks],
      ['dead', 'Dead letters', () => deadLetters],
      ['configs', 'Configuration', () => configs],
    ),
  );
  let deadBefore;
  page.poll(async () => {
    const queue = await get('queue', { name });
    if (deadBefore !== undefined && deadBefore !== queue.dead?.records) dispatchEvent(new Event('deadletters'));
    deadBefore = queue.dead?.records;
    status.update(queue.paused ? 'Paused' : queue.members + queue.inFlight === 0 && 'No consumers');
    redriveButton.hidden = !queue.deadLetterTopic;
    problems.update(queue.problems);
    transactions.setTopics(queue.topics ?? []);
    const blocked = queue.partitions.filter((p) => p.blockage);
    blockages.update(blocked.map((p) => `${p.topic}-${p.partition}: ${p.blockage}`));
    totals.update([
      ['Members', number(queue.members)],
      ...counts.map(([title, key]) => [title, total(queue, key)]),
      ['Dead', dead(queue)],
      ...troubles.filter(([, key]) => queue[key] > 0).map(([title, key]) => [title, total(queue, key)]),
      ['Oldest', duration(queue.oldestSeconds)],
    ]);
    partitions.update(queue.partitions);
    locks.update(queue.oldestLocks);
    configs.update(queue.configs);
    deadLetters.update(queue.deadLetterTopic);
  });
}

function redriveDialog(name) {
  const choices = [
    ['stop', 'Stop there'],
    ['republish', 'Republish its copy to every group of the topic'],
    ['skip', 'Skip it'],
  ];
  dialog({
    title: 'Redrive dead letters',
    action: 'Preview',
    content: [
      h('p', 'The original records become deliverable again, to this queue alone, the oldest first.'),
      h(
        'div.row',
        field('Records', input('max', { type: 'number', min: 1, placeholder: 'All' })),
        field('Records per second', input('rate', { type: 'number', min: 1, value: 1000, required: true })),
      ),
      field('If an original is gone', select('gone', choices)),
    ],
    async submit({ max, rate, gone }) {
      if (isSearching()) {
        const hint = 'clear the search to see all that it takes, or produce single jobs again with moldau produce';
        const refusal = new Error('a redrive takes dead letters in their order, and cannot follow a search');
        throw Object.assign(refusal, { hint });
      }
      const query = { name, max: +max, rate: +rate, republish: gone === 'republish', skipGone: gone === 'skip' };
      const preview = await post('queue/redrive', { ...query, dryRun: true });
      if (preview.error) throw new Error(preview.error.message);
      if (handled(preview) > 0) confirmRedrive({ ...query, max: handled(preview) }, preview);
      else if (preview.remaining > 0) confirmSearch(query, preview);
      else throw new Error('the queue has no dead letters');
    },
  });
}

const handled = (r) => r.redriven + r.republished + r.skipped + r.refused + (r.blocked ?? 0);

function summary(r, redriven, republished, skipped) {
  return [
    `${redriven} ${plural(r.redriven, 'record')}`,
    r.republished > 0 && `${republished} ${number(r.republished)}`,
    r.skipped > 0 && `${skipped} ${number(r.skipped)}`,
  ]
    .filter(Boolean)
    .join(', ');
}

// confirmSearch gets past the records of other queues, which a preview would read again each time.
function confirmSearch(query, preview) {
  dialog({
    title: 'Search for the first dead letter?',
    action: 'Search',
    danger: true,
    content: [
      h(
        'p',
        `The preview has read ${plural(preview.read, 'record')} without reaching a dead letter of this queue. `,
        'The search saves its position, and redrives the first one that it finds.',
      ),
    ],
    async submit() {
      const result = await post('queue/redrive', { name: query.name, max: 1, rate: query.rate });
      dispatchEvent(new Event('redriven'));
      return `Redrove ${plural(result.redriven, 'record')}; up to ${number(result.remaining)} remaining`;
    },
  });
}

// confirmRedrive redrives no more records than the preview has counted.
function confirmRedrive(query, preview) {
  dialog({
    title: 'Redrive these records?',
    action: 'Redrive',
    danger: true,
    content: [
      h('p', `${summary(preview, 'Redrives', 'republishes', 'skips')}.`),
      preview.republished > 0 && notice('warn', 'Every group of the topic receives the republished records'),
      preview.refused > 0 &&
        notice(
          'warn',
          `The original is gone for ${plural(preview.refused, 'record')}`,
          h('p', `The redrive stops at the first of them, and does not reach ${plural(preview.blocked ?? 0, 'other record')}.`),
          h('p', 'To go on, cancel and choose to republish or to skip such records.'),
        ),
      h('p', muted('The console works for ten seconds at a time. For more, repeat this or use moldau queue redrive.')),
    ],
    async submit() {
      const result = await post('queue/redrive', query);
      const done = summary(result, 'Redrove', 'republished', 'skipped');
      dispatchEvent(new Event('redriven'));
      query.max = Math.max(query.max - handled(result), 1);
      if (result.error) throw new Error(`${done}, and then stopped: ${result.error.message}`);
      return result.remaining > 0 ? `${done}; ${number(result.remaining)} remaining` : done;
    },
  });
}
