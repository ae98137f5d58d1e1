// Open transactions, and the readers that they hold back.
import { get, post } from './api.js';
import { duration, h, link, topicLink } from './dom.js';
import { actions, badge, button, confirm, muted, notice, numeric, slot, table } from './widgets.js';

const byTopic = (partitions) => [...Map.groupBy(partitions, (p) => p.topic)];
const numbers = (partitions) => partitions.map((p) => p.partition).join(', ');

export function transactionsPage(page) {
  const abort = (t) =>
    confirm({
      title: 'Abort transaction?',
      action: 'Abort transaction',
      text: ['The open transaction of ', h('code', t.id), ' is aborted, and its producer is fenced.'],
      submit: () =>
        post('transaction/abort', { name: t.id, started: t.started }).then(() => `Aborted the transaction of ${t.id}`),
    });
  const list = table({
    filter: 'Filter transactions',
    none: ['No open transactions', 'A transaction is listed from its first write until it commits or aborts.'],
    columns: [
      { name: 'Transactional ID', value: (t) => t.id },
      { name: 'State', value: (t) => t.state, cell: (t) => badge(t.state, 'info') },
      {
        name: 'Partitions',
        value: (t) => t.partitions.map((p) => p.topic).join(' '),
        cell: (t) => byTopic(t.partitions).map(([topic, own]) => h('div', topicLink(topic), muted(` ${numbers(own)}`))),
      },
      numeric('Producer ID', (t) => t.producer, String),
      numeric('Open for', (t) => t.age, duration),
      numeric('Timeout', (t) => t.timeoutSeconds, duration),
      !page.session.readOnly && actions((t) => t.mayAbort && button('Abort', () => abort(t), 'danger')),
    ],
  });
  page.setHeader({ title: 'Open transactions' });
  page.show(list);
  page.pollList(
    () => get('transactions'),
    (rows) => list.update(rows),
  );
}

const oldSeconds = 10;

// oldTransactions returns a notice of the old transactions in the topics that its setTopics method is given.
export function oldTransactions(page) {
  let topics = [];
  let open = [];
  const describe = ({ id, age, partitions }) =>
    h(
      'p',
      link('transactions', { q: id }, id),
      ` has been open for ${duration(Math.round(age))} in `,
      byTopic(partitions)
        .map(([topic, own]) => `partition ${numbers(own)} of ${topic}`)
        .join(' and '),
    );
  const element = slot(
    (old) => old.length > 0 && notice('info', 'Readers with read_committed wait for a transaction', old.map(describe)),
  );
  const show = () =>
    element.update(
      open
        .map((t) => ({ ...t, partitions: t.partitions.filter((p) => topics.includes(p.topic)) }))
        .filter((t) => t.age >= oldSeconds && t.partitions.length > 0)
        .slice(0, 5),
    );
  element.setTopics = (names) => {
    topics = names;
    show();
  };
  page.poll(async () => {
    open = await get('transactions').catch(() => []); // the page works without them
    show();
  }, oldSeconds * 1000);
  return element;
}
