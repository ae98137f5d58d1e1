// Users and quotas.
import { get, post } from './api.js';
import { byteRate, h, link, number } from './dom.js';
import { actions, badge, button, confirm, dialog, field, input, muted, select, table } from './widgets.js';

export function usersPage(page) {
  const remove = ({ name }) =>
    confirm({
      title: 'Delete user?',
      action: 'Delete user',
      name,
      text: 'The user can no longer log in. Its ACLs and quotas remain.',
      submit: ({ accepted }) => post('user/delete', { name, accepted }).then(() => `Deleted user ${name}`),
    });
  const list = table({
    filter: 'Filter users',
    none: ['No users', 'Users with SCRAM passwords appear here. Certificates and tokens need no entry.'],
    columns: [
      { name: 'Name', value: (u) => u.name },
      { name: 'Mechanisms', cell: (u) => u.credentials.map((c) => badge(c.mechanism)) },
      { name: 'Permissions', cell: (u) => link('acls', { principal: `User:${u.name}` }, 'Show ACLs') },
      page.may.alterCluster &&
        actions((u) => [
          button('Change password', () => passwordDialog(u.name)),
          button('Delete', () => remove(u), 'danger'),
        ]),
    ],
  });
  page.setHeader({
    title: 'Users',
    actions: page.may.alterCluster && button('Create user', () => passwordDialog(), 'primary'),
  });
  page.show(list);
  page.poll(async () => list.update(await get('users')));
}

// passwordDialog creates a user if name is missing.
function passwordDialog(name) {
  dialog({
    title: name ? `Change the password of ${name}` : 'Create user',
    action: name ? 'Change password' : 'Create',
    danger: !!name,
    content: [
      !name && field('Name', input('name', { required: true })),
      field(
        'Password',
        input('password', { type: 'password', required: true, autocomplete: 'new-password' }),
        name && 'Clients with the old password can no longer log in.',
      ),
    ],
    submit: (v) =>
      post('user/set', { name: name ?? v.name, password: v.password, create: !name }).then(
        () => `Saved user ${name ?? v.name}`,
      ),
  });
}

export function quotasPage(page) {
  const describe = (entity) =>
    Object.entries(entity)
      .map(([type, name]) => `${type} ${name ?? '(default)'}`)
      .join(', ');
  const remove = ({ entity, key }) =>
    confirm({
      title: 'Remove quota?',
      action: 'Remove quota',
      text: `${key} no longer applies to ${describe(entity)}.`,
      submit: () => post('quota/delete', { entity, keys: [key] }).then(() => 'Removed the quota'),
    });
  const list = table({
    filter: 'Filter quotas',
    none: ['No quotas', 'Clients may use as much bandwidth and CPU time as they can get.'],
    columns: [
      { name: 'Applies to', value: (q) => describe(q.entity) },
      { name: 'Quota', value: (q) => q.key, cell: (q) => h('code', q.key) },
      {
        name: 'Limit',
        numeric: true,
        value: (q) => q.value,
        cell: (q) => (q.key.endsWith('byte_rate') ? [number(q.value), muted(` (${byteRate(q.value)})`)] : q.value),
      },
      page.may.alterClusterConfigs && actions((q) => button('Remove', () => remove(q), 'danger')),
    ],
  });
  page.setHeader({
    title: 'Quotas',
    actions: page.may.alterClusterConfigs && button('Set quota', quotaDialog, 'primary'),
  });
  page.show(list);
  page.poll(async () =>
    list.update(
      (await get('quotas'))?.flatMap(({ entity, quotas }) =>
        Object.entries(quotas).map(([key, value]) => ({ entity, key, value })),
      ),
    ),
  );
}

function quotaDialog() {
  const keys = [
    'producer_byte_rate',
    'consumer_byte_rate',
    'request_percentage',
    'controller_mutation_rate',
    'connection_creation_rate',
  ];
  const types = ['user', 'client-id', ['both', 'user and client-id'], 'ip'];
  const clientField = field('Client ID', input('client', { placeholder: 'Default for all' }));
  clientField.hidden = true;
  const showSecond = (event) => {
    clientField.hidden = event.target.value !== 'both';
  };
  dialog({
    title: 'Set quota',
    action: 'Set',
    content: [
      h(
        'div.row',
        field('Applies to', select('type', types, { onchange: showSecond })),
        field('Name', input('name', { placeholder: 'Default for all' })),
        clientField,
      ),
      h(
        'div.row',
        field('Quota', select('key', keys)),
        field('Limit', input('value', { required: true, placeholder: '10MiB' })),
      ),
      h('small', 'Byte rates are per second, and every limit applies to each broker separately.'),
    ],
    async submit({ type, name, client, key, value }) {
      const entity = type === 'both' ? { user: name || null, 'client-id': client || null } : { [type]: name || null };
      await post('quota/set', { entity, key, value });
      return 'Set the quota';
    },
  });
}
