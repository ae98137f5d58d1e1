// The page of one broker.
import { get, post } from './api.js';
import { charts } from './chart.js';
import { buildOf, statusBadge } from './cluster.js';
import { configTable, valueField } from './configs.js';
import { byteRate, bytes, difference, duration, h, latency, number, plural, rate } from './dom.js';
import {
  badge,
  bulletList,
  checkbox,
  dialog,
  errorNotice,
  field,
  muted,
  notice,
  numeric,
  select,
  showNotes,
  slot,
  stats,
  table,
} from './widgets.js';

export function brokerPage(page) {
  const { id = '' } = page.params;
  const { may } = page;
  const status = slot((info, isController) => [statusBadge(info), isController && badge('Controller', 'info')]);
  const totals = slot((info, uptime) =>
    stats(
      ['Address', info.address],
      info.rack && ['Rack', info.rack],
      ['Build', buildOf(info)],
      uptime && ['Uptime', uptime],
      ['Leaders', number(info.leaders)],
      ['Replicas', number(info.replicas)],
    ),
  );
  const advice = slot(adviceNotice);
  const dirs = logDirTable();
  const configs = configTable(may.alterClusterConfigs && ((entry) => editDialog(id, entry)));
  page.setHeader({ title: `Broker ${id}`, parent: ['brokers', 'Brokers'], status });
  const details = page.tabs(
    may.describeCluster && ['traffic', 'Traffic', () => trafficTab(page, id)],
    may.describeCluster && ['clients', 'Clients', () => clientsTab(page, id)],
    may.describeCluster && ['storage', 'Storage', () => dirs],
    may.describeClusterConfigs && ['configs', 'Configuration', () => configs],
  );
  const restricted = !may.describeCluster && muted('Traffic, clients and storage need DESCRIBE on the cluster.');
  page.show(advice, totals, details, restricted);
  page.poll(async () => {
    const { info, controller, uptimeSeconds, ...parts } = await get('broker', { id });
    status.update(info, may.describeCluster && controller === info.id);
    totals.update(info, info.startedAt && duration(Math.round(uptimeSeconds)));
    advice.update(info, may.describeCluster && parts.restart);
    const unavailable = { value: [], error: { message: 'the broker does not respond' } };
    const logDirs = parts.logDirs ?? unavailable;
    dirs.update(logDirs.value, logDirs.error);
    configs.update(parts.configs ?? unavailable);
  }, 10000);
}

// adviceNotice says what is wrong with a broker, or else whether it is safe to restart.
function adviceNotice(info, restart) {
  if (info.fenced) {
    return notice(
      'bad',
      `Broker ${info.id} is down`,
      h('p', 'It is registered, but sends no heartbeats to the controller.'),
    );
  }
  if (info.unreachable) {
    return notice(
      'bad',
      `Broker ${info.id} is unreachable`,
      h('p', `The console gets no response from ${info.address}.`),
    );
  }
  if (!restart) return null;
  if (restart.error) return errorNotice(restart.error);
  const reasons = [...(restart.value.reasons ?? []), ...(restart.value.unavoidable ?? [])];
  if (!reasons.length)
    return notice(
      'good',
      'Safe to restart',
      h('p', 'Without this broker, the quorum and all partitions stay available.'),
    );
  return notice('warn', 'Stopping this broker interrupts clients', bulletList(reasons));
}

// pollTraffic shows a failure in the table, so that the rest of the page stays visible when the broker is down.
function pollTraffic(page, id, list, show) {
  const showFailure = ({ message, hint }) => list.update([], { message, hint });
  page.poll(() => get('broker/traffic', { id }).then(show, showFailure), 2500);
}

function trafficTab(page, id) {
  const requests = table({
    title: 'Requests in the last 15 to 30 seconds',
    none: ['No requests'],
    columns: [
      { name: 'Request', value: (r) => r.name },
      numeric('Rate', (r) => r.perSecond, rate),
      numeric('Median', (r) => r.medianSeconds, latency),
      numeric('99th percentile', (r) => r.p99Seconds, latency),
      numeric('99th percentile without waiting', (r) => r.workP99Seconds, latency),
    ],
  });
  pollTraffic(page, id, requests, (traffic) => {
    if (traffic.rates.requests == null) return; // a rate needs two readings
    requests.update(traffic.requests?.toSorted((a, b) => b.perSecond - a.perSecond));
  });
  return [charts(page, id, 'network', 'latency', 'connections'), requests];
}

function clientsTab(page, id) {
  const clientCell = (c) => [
    c.id || muted('No client ID'),
    c.internal && [' ', badge('node')],
    h('small.doc', c.software),
  ];
  const list = table({
    filter: 'Filter clients',
    none: ['No clients'],
    columns: [
      { name: 'Client', value: (c) => `${c.id} ${c.software}`, cell: clientCell },
      { name: 'Principal', value: (c) => c.principal },
      { name: 'Host', value: (c) => `${c.host} ${c.listener}`, cell: (c) => [c.host, h('small.doc', c.listener)] },
      numeric('Connections', (c) => c.connections),
      numeric('Requests', (c) => c.rates.requests, rate),
      numeric('Received', (c) => c.rates.bytesIn, byteRate),
      numeric('Sent', (c) => c.rates.bytesOut, byteRate),
      numeric('Transferred', (c) => c.bytesIn + c.bytesOut, bytes),
    ],
  });
  const summary = slot((connections, omitted) =>
    muted(
      `The broker has ${plural(connections, 'open connection')}. Closed connections are not counted.`,
      omitted > 0 && ` The list omits ${plural(omitted, 'client')} with less traffic.`,
    ),
  );
  pollTraffic(page, id, list, (traffic) => {
    list.update(traffic.clients);
    summary.update(traffic.connections, traffic.omittedClients);
  });
  return [list, summary];
}

function logDirTable() {
  const status = (d) => {
    if (d.error) return badge('Failed', 'bad');
    return d.cordoned ? badge('Cordoned', 'warn') : badge('Online', 'good');
  };
  const space = ({ totalBytes, usableBytes }) =>
    totalBytes > 0 && [
      h('progress', { value: difference(totalBytes, usableBytes), max: totalBytes, 'aria-label': 'Used space' }),
      muted(`${bytes(usableBytes)} free of ${bytes(totalBytes)}`),
    ];
  return table({
    title: 'Log directories',
    none: ['No log directories'],
    columns: [
      { name: 'Path', value: (d) => d.path, cell: (d) => h('code', d.path) },
      { name: 'Status', cell: status },
      numeric('Replicas', (d) => d.replicas),
      numeric('Size', (d) => d.bytes, bytes),
      { name: 'Disk', cell: space },
    ],
  });
}

function editDialog(id, entry) {
  const { key, source } = entry;
  const scope = select('scope', [
    ['broker', `Broker ${id}`],
    ['cluster', 'All brokers'],
  ]);
  if (source === 'cluster' || (entry.isTopicDefault && source !== 'broker')) scope.value = 'cluster';
  dialog({
    title: `Edit ${key}`,
    action: 'Save',
    content: [
      valueField(entry),
      field('Applies to', scope, 'The value for one broker overrides that for all.'),
      ['broker', 'cluster'].includes(source) && checkbox('Remove the value instead', { name: 'reset' }),
    ],
    async submit(values) {
      if (entry.sensitive && !values.value && !values.reset) throw new Error('enter the new value');
      const name = values.scope === 'broker' ? id : '';
      const value = values.reset ? null : values.value;
      const notes = await post('broker/config', { name, key, value, accepted: values.accepted });
      showNotes(`The change of ${key} does not apply everywhere`, notes);
      return !notes?.length && `Saved ${key}`;
    },
  });
}
