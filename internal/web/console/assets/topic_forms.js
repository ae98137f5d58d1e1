// The forms that create and change topics.
import { post } from './api.js';
import { valueField } from './configs.js';
import { h, url } from './dom.js';
import { button, card, checkbox, confirm, dialog, field, input, parsePairs, select, showNotes } from './widgets.js';

const unlimited = '-1';
const brokerDefault = ['', 'Broker default'];

const cleanupPolicies = [
  brokerDefault,
  ['delete', 'Delete old records'],
  ['compact', 'Compact by key'],
  ['compact,delete', 'Compact and delete'],
];

const presets = {
  default: { label: 'Broker defaults', policy: '', time: '', size: '' },
  events: { label: 'Events: keep a week', policy: 'delete', time: '7d', size: unlimited },
  telemetry: {
    label: 'Logs and metrics: keep a day, limit the size',
    policy: 'delete',
    time: '1d',
    size: '10GiB',
  },
  table: { label: 'Table: keep the latest record of each key', policy: 'compact', time: '', size: '' },
  archive: { label: 'Archive: keep everything', policy: 'delete', time: unlimited, size: unlimited },
};

// retentionFields returns the controls for the cleanup policy and the retention.
function retentionFields() {
  const policy = select('policy', cleanupPolicies, { onchange: disableUnused });
  const time = input('time', { placeholder: 'Broker default' });
  const size = input('size', { placeholder: 'Broker default' });
  const options = Object.entries(presets).map(([name, { label }]) => [name, label]);
  const preset = select('preset', [...options, ['custom', 'Custom']], { onchange: applyPreset });

  function applyPreset() {
    const chosen = presets[preset.value];
    if (!chosen) return;
    policy.value = chosen.policy;
    time.value = chosen.time;
    size.value = chosen.size;
    disableUnused();
  }

  function disableUnused() {
    for (const control of [time, size]) {
      control.disabled = policy.value === 'compact';
      if (control.disabled) control.value = '';
    }
  }

  const row = h(
    'div.row',
    field('Cleanup policy', policy),
    field('Retention time', time, 'Such as 36h or 2d, or -1 for unlimited'),
    field('Size per partition', size, 'Such as 10GiB, or -1 for unlimited'),
  );
  row.addEventListener('change', () => {
    preset.value = 'custom';
  });
  return [field('Preset', preset), row];
}

export function createTopicDialog(page) {
  const count = (name) => input(name, { type: 'number', min: 1, placeholder: 'Broker default' });
  dialog({
    title: 'Create topic',
    action: 'Create',
    content: [
      field('Name', input('name', { required: true })),
      h('div.row', field('Partitions', count('partitions')), field('Replication factor', count('replication'))),
      retentionFields(),
      field(
        'Other configs',
        h('textarea', { name: 'configs', rows: 2, placeholder: 'min.insync.replicas=2' }),
        'One key=value per line.',
      ),
    ],
    async submit(values) {
      const name = values.name.trim();
      const configs = new Map();
      if (values.policy) configs.set('cleanup.policy', values.policy);
      for (const [key, value] of parsePairs(values.configs)) {
        if (configs.has(key)) throw new Error(`the form sets ${key} twice`);
        configs.set(key, value);
      }
      await post('topic/create', {
        name,
        partitions: +values.partitions,
        replication: +values.replication,
        configs: Object.fromEntries(configs),
        retentionTime: values.time,
        retentionSize: values.size,
      });
      page.navigate(url('topic', { name }));
      return `Created topic ${name}`;
    },
  });
}

export function editConfigDialog(name, entry) {
  const { key, source } = entry;
  dialog({
    title: `Edit ${key}`,
    action: 'Save',
    content: [valueField(entry), source === 'topic' && checkbox('Use the broker’s default instead', { name: 'reset' })],
    async submit({ value, reset, accepted }) {
      await post('topic/config', { name, key, value: reset ? null : value, accepted });
      return `Saved ${key}`;
    },
  });
}

export function replicasDialog(name, { partition, replicas, removing }) {
  const target = replicas.filter((id) => !removing?.includes(id));
  const brokers = input('replicas', { required: true, value: target.join(', '), pattern: ' *\\d+( *, *\\d+)* *' });
  dialog({
    title: `Change the replicas of partition ${partition}`,
    action: 'Reassign',
    danger: true,
    content: [
      field('Brokers', brokers, 'IDs, separated by commas. The first is the preferred leader.'),
      h(
        'p',
        'New replicas copy the partition without a rate limit. The old ones are deleted when the new ones are in sync.',
      ),
    ],
    async submit({ accepted }) {
      await post('topic/replicas', { name, partition, replicas: brokers.value.split(',').map(Number), accepted });
      return `Started the reassignment of partition ${partition}`;
    },
  });
}

export const protectedKey = 'moldau.protected';

// undeleteDialog restores a deleted topic. command is the command line that does the same.
export function undeleteDialog({ topic, id }, command) {
  dialog({
    title: `Restore ${topic}?`,
    action: 'Restore topic',
    content: [
      h('p', 'The topic gets back its records, offsets and configuration. Groups and queues continue where they were.'),
      h('p.muted', 'If a newer topic has the name, run ', h('code', `${command} --replace`), ' instead.'),
    ],
    async submit({ accepted }) {
      showNotes(`Restored ${topic}`, await post('topic/undelete', { name: topic, id, accepted }));
      return `Restored topic ${topic}`;
    },
  });
}

export const mayManageTopic = (may) =>
  may.addPartitions || may.deleteRecords || may.deleteTopic || may.alterTopicConfigs;

export function manageCard(page, name, isProtected) {
  const item = (title, text, onclick, tone) =>
    h('div.setting', h('div', h('strong', title), h('p.muted', text)), button(title, onclick, tone));
  const grow = () =>
    dialog({
      title: 'Add partitions',
      action: 'Add',
      danger: true,
      content: field(
        'New total',
        input('partitions', { type: 'number', min: 2, required: true }),
        'Partitions cannot be removed again.',
      ),
      async submit({ partitions, accepted }) {
        await post('topic/partitions', { name, partitions: +partitions, accepted });
        return `${name} has ${partitions} partitions`;
      },
    });
  const trim = () =>
    confirm({
      title: 'Delete all records?',
      action: 'Delete records',
      name,
      text: 'The records of all partitions are deleted. This cannot be undone.',
      submit: ({ accepted }) => post('topic/trim', { name, accepted }).then(() => `Deleted the records of ${name}`),
    });
  const remove = () =>
    confirm({
      title: 'Delete topic?',
      action: 'Delete topic',
      name,
      text: 'All its records are deleted. By default, you can restore the topic for three days if the disks have space.',
      async submit({ accepted }) {
        const message = await post('topic/delete', { name, accepted });
        page.navigate(url('topics'));
        return message;
      },
    });
  const protection = 'Nobody can delete or trim a protected topic, or shorten its retention.';
  const protectionTitle = isProtected ? 'Remove protection' : 'Protect topic';
  const toggleProtection = () =>
    dialog({
      title: `${protectionTitle}?`,
      action: protectionTitle,
      danger: isProtected,
      content: h('p', protection),
      async submit() {
        await post('topic/config', { name, key: protectedKey, value: isProtected ? null : 'true' });
        return `${name} is ${isProtected ? 'no longer' : 'now'} protected`;
      },
    });
  const { may } = page;
  return card(
    null,
    may.addPartitions && item('Add partitions', 'More partitions allow more consumers in a group.', grow),
    may.alterTopicConfigs && item(protectionTitle, protection, toggleProtection),
    may.deleteRecords &&
      item('Delete records', 'Empty the topic, and keep its configuration and offsets.', trim, 'danger'),
    may.deleteTopic && item('Delete topic', 'Remove the topic with all its records.', remove, 'danger'),
  );
}
