// The clients of all brokers, and the metrics that they push.
import { get } from './api.js';
import { bytes, groupLink, h, link, time } from './dom.js';
import { muted, notice, numeric, slot, stats, table } from './widgets.js';

const clientCell = (c) => [c.id || muted('No client ID'), h('small.doc', c.software)];
const instanceLink = ({ instanceId }) => h('div', link('client', { instance: instanceId }, instanceId));

export function clientsPage(page) {
  const warnings = slot((texts) => texts.map((text) => notice('warn', 'The list is incomplete', h('p', text))));
  const list = table({
    filter: 'Filter clients',
    none: ['No clients'],
    columns: [
      { name: 'Client', value: (c) => `${c.id} ${c.software}`, cell: clientCell },
      { name: 'Principal', value: (c) => c.principal },
      { name: 'Host', value: (c) => `${c.host} ${c.listener}`, cell: (c) => [c.host, h('small.doc', c.listener)] },
      { name: 'Brokers', value: (c) => c.brokers.join(', ') },
      numeric('Connections', (c) => c.connections),
      numeric('Received', (c) => c.bytesIn, bytes),
      numeric('Sent', (c) => c.bytesOut, bytes),
      { name: 'Metrics', cell: (c) => (c.instances.length ? c.instances.map(instanceLink) : '–') },
    ],
  });
  const subscriptions = table({
    title: 'Metrics subscriptions',
    none: ['No subscriptions', 'Clients push their metrics after moldau client subscribe.'],
    columns: [
      { name: 'Name', value: (s) => s.name },
      { name: 'Metrics', value: (s) => s.metrics || '–' },
      numeric('Interval in ms', (s) => Number(s.intervalMs)),
      { name: 'Clients', value: (s) => s.match || 'All' },
    ],
  });
  page.setHeader({ title: 'Clients' });
  page.show(warnings, list, page.may.describeClusterConfigs && subscriptions);
  page.poll(async () => {
    const found = await get('clients');
    warnings.update(found.warnings);
    list.update(found.clients);
    if (!page.may.describeClusterConfigs) return;
    const { value, error } = await get('client/subscriptions');
    subscriptions.update(value ?? [], error);
  }, 10000);
}

const labelsOf = (series) =>
  Object.entries(series.labels ?? {})
    .map(([name, value]) => `${name}=${value}`)
    .join(' ');
const decimals = new Intl.NumberFormat('en', { maximumFractionDigits: 3 });

export function clientPage(page) {
  const { instance = '' } = page.params;
  const totals = slot(({ id, software, principal, host, pushedAt, attributes = {} }) =>
    stats(
      ['Client ID', id || '–'],
      ['Software', software || '–'],
      ['Principal', principal],
      ['Host', host],
      attributes.group_id && ['Group', groupLink(attributes.group_id)],
      attributes.transactional_id && ['Transactional ID', attributes.transactional_id],
      ['Last push', time(pushedAt)],
    ),
  );
  const metrics = table({
    filter: 'Filter metrics',
    none: ['No metrics'],
    columns: [
      { name: 'Metric', value: (s) => s.name, cell: (s) => h('code', s.name) },
      { name: 'Labels', value: labelsOf },
      numeric('Value', (s) => s.value, decimals.format),
    ],
  });
  page.setHeader({ title: `Client instance ${instance}`, parent: ['clients', 'Clients'] });
  page.show(totals, metrics);
  page.poll(async () => {
    const { series, ...client } = await get('client', { instance });
    totals.update(client);
    metrics.update(series);
  });
}
