// Users, ACLs and quotas.
import { get, post } from './api.js';
import { bytes, fill, h, link, number } from './dom.js';
import { actions, badge, button, card, confirm, dialog, empty, field, input, muted, select, table } from './widgets.js';

export function usersPage(page) {
  const remove = ({ name }) => confirm({
    title: 'Delete user?', action: 'Delete user', name, text: 'The user can no longer log in. Its ACLs and quotas remain.',
    submit: () => post('user/delete', { name }).then(() => `Deleted user ${name}`),
  });
  const list = table({
    filter: 'Filter users', none: ['No users', 'Users with SCRAM passwords appear here. Certificates and tokens need no entry.'],
    columns: [
      { name: 'Name', value: (u) => u.name },
      { name: 'Mechanisms', cell: (u) => u.credentials.map((c) => badge(c.mechanism)) },
      { name: 'Permissions', cell: (u) => link('acls', { principal: `User:${u.name}` }, 'Show ACLs') },
      actions((u) => [button('Change password', () => passwordDialog(u.name)), button('Delete', () => remove(u), 'danger')]),
    ],
  });
  page.setHeader({ title: 'Users', actions: button('Create user', () => passwordDialog(), 'primary') });
  page.show(list);
  page.poll(async () => list.update(await get('users')));
}

// passwordDialog creates a user if name is missing.
function passwordDialog(name) {
  dialog({
    title: name ? `Change the password of ${name}` : 'Create user', action: name ? 'Change password' : 'Create', danger: !!name,
    content: [
      !name && field('Name', input('name', { required: true })),
      field('Password', input('password', { type: 'password', required: true, autocomplete: 'new-password' }), name && 'Clients with the old password can no longer log in.'),
    ],
    submit: (v) => post('user/set', { name: name ?? v.name, password: v.password, create: !name }).then(() => `Saved user ${name ?? v.name}`),
  });
}

export function aclsPage(page) {
  const { principal } = page.params;
  const resource = (a) => [h('code', a.name), a.pattern === 'prefixed' && badge('prefix')];
  const remove = (a) => confirm({
    title: 'Delete ACL?', action: 'Delete ACL',
    text: [`${a.permission} ${a.operation} for `, h('code', a.principal), ` on ${a.resourceType} `, resource(a), '. The change takes effect at once.'],
    submit: () => post('acl/delete', a).then(() => 'Deleted the ACL'),
  });
  const list = table({
    filter: 'Filter ACLs', none: ['No ACLs', 'Without an ACL, access is normally limited to super users.'],
    columns: [
      { name: 'Principal', value: (a) => a.principal },
      { name: 'Permission', value: (a) => a.permission, cell: (a) => badge(a.permission, a.permission === 'ALLOW' ? 'good' : 'bad') },
      { name: 'Operation', value: (a) => a.operation }, { name: 'Resource type', value: (a) => a.resourceType },
      { name: 'Resource', value: (a) => a.name, cell: resource }, { name: 'Host', value: (a) => a.host },
      actions((a) => button('Delete', () => remove(a), 'danger')),
    ],
  });
  let operations;
  const create = button('Create ACL', () => aclDialog(operations, principal), 'primary');
  create.disabled = true;
  page.setHeader({ title: principal ? `ACLs of ${principal}` : 'ACLs', parent: principal && ['acls', 'All ACLs'], actions: create });
  page.show(list);
  page.poll(async () => {
    const result = await get('acls');
    operations = result.operations;
    create.disabled = !operations;
    if (result.disabled) page.show(card(null, empty('ACLs are not enforced', 'Every client has full access. Set authorizer.class.name on the nodes to turn ACLs on.')));
    else list.update(result.acls.filter((a) => !principal || a.principal === principal || a.principal === 'User:*'));
  });
}

function aclDialog(operations, principal) {
  const operation = select('operation', operations.topic);
  const name = input('name', { required: true, placeholder: 'orders, or * for all' });
  const chooseType = ({ target: { value } }) => {
    fill(operation, operations[value].map((text) => h('option', text)));
    name.readOnly = value === 'cluster';
    name.value = name.readOnly ? 'kafka-cluster' : '';
  };
  dialog({
    title: 'Create ACL', action: 'Create',
    content: [
      h('div.row', field('Principal', input('principal', { required: true, placeholder: 'User:alice', value: principal })), field('Host', input('host', { required: true, value: '*' }))),
      h('div.row', field('Resource type', select('resourceType', ['topic', 'group', 'cluster', 'transactional-id'], { onchange: chooseType })),
        field('Pattern', select('pattern', [['literal', 'Exact name'], ['prefixed', 'Prefix']]))),
      field('Resource name', name),
      h('div.row', field('Permission', select('permission', ['ALLOW', 'DENY'])), field('Operation', operation)),
    ],
    submit: (values) => post('acl/create', values).then(() => 'Created the ACL'),
  });
}

export function quotasPage(page) {
  const describe = (entity) => Object.entries(entity).map(([type, name]) => `${type} ${name ?? '(default)'}`).join(', ');
  const remove = ({ entity, key }) => confirm({
    title: 'Remove quota?', action: 'Remove quota', text: `${key} no longer applies to ${describe(entity)}.`,
    submit: () => post('quota/change', { entity, remove: [key] }).then(() => 'Removed the quota'),
  });
  const list = table({
    filter: 'Filter quotas', none: ['No quotas', 'Clients may use as much bandwidth and CPU time as they can get.'],
    columns: [
      { name: 'Applies to', value: (q) => describe(q.entity) }, { name: 'Quota', value: (q) => q.key, cell: (q) => h('code', q.key) },
      { name: 'Limit', numeric: true, value: (q) => q.value, cell: (q) => (q.key.endsWith('byte_rate') ? [number(q.value), muted(` (${bytes(q.value)}/s)`)] : q.value) },
      actions((q) => button('Remove', () => remove(q), 'danger')),
    ],
  });
  page.setHeader({ title: 'Quotas', actions: button('Set quota', quotaDialog, 'primary') });
  page.show(list);
  page.poll(async () => list.update((await get('quotas'))?.flatMap(({ entity, quotas }) => Object.entries(quotas).map(([key, value]) => ({ entity, key, value })))));
}

function quotaDialog() {
  const keys = ['producer_byte_rate', 'consumer_byte_rate', 'request_percentage', 'controller_mutation_rate', 'connection_creation_rate'];
  dialog({
    title: 'Set quota', action: 'Set',
    content: [
      h('div.row', field('Applies to', select('type', ['user', 'client-id', 'ip'])), field('Name', input('name', { placeholder: 'Default for all' }))),
      h('div.row', field('Quota', select('key', keys)), field('Limit', input('value', { type: 'number', min: 0, step: 'any', required: true }))),
    ],
    submit: (v) => post('quota/change', { entity: { [v.type]: v.name || null }, set: { [v.key]: +v.value } }).then(() => 'Set the quota'),
  });
}
