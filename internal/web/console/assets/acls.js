// The list of ACLs, and the form that adds those that a kind of client needs.
import { get, post } from './api.js';
import { fill, h, plural } from './dom.js';
import { actions, badge, button, card, confirm, dialog, empty, field, input, select, table } from './widgets.js';

const resourceOf = (acl) => [h('code', acl.name), acl.pattern === 'prefixed' && badge('prefix')];

export function aclsPage(page) {
  const { principal } = page.params;
  const title = principal ? `ACLs of ${principal}` : 'ACLs';
  if (!page.session.enforcesAcls) {
    page.setHeader({ title });
    page.show(
      card(
        null,
        empty(
          'ACLs are not enforced',
          'Every client has full access. Set authorizer.class.name on the nodes to turn ACLs on.',
        ),
      ),
    );
    return;
  }
  const [list, createButton] = aclList(page, { principal });
  page.setHeader({ title, parent: principal && ['acls', 'All ACLs'], actions: createButton });
  page.show(list);
}

// topicAclsTab lists the ACLs that apply to a topic, also by a prefix or the wildcard.
export function topicAclsTab(page, topic) {
  const [list, createButton] = aclList(page, { topic });
  list.querySelector('header').append(createButton || '');
  return list;
}

// aclList returns the ACLs of a principal, of a topic or of all, and the button that adds one.
function aclList(page, { principal, topic }) {
  const remove = (acl) =>
    confirm({
      title: 'Delete ACL?',
      action: 'Delete ACL',
      text: [
        `${acl.permission} ${acl.operation} for `,
        h('code', acl.principal),
        ` on ${acl.resourceType} `,
        resourceOf(acl),
        '. The change takes effect at once.',
      ],
      submit: () => post('acl/delete', acl).then(() => 'Deleted the ACL'),
    });
  const list = table({
    filter: 'Filter ACLs',
    none: ['No ACLs', 'Without an ACL, access is normally limited to super users.'],
    columns: [
      { name: 'Principal', value: (a) => a.principal },
      {
        name: 'Permission',
        value: (a) => a.permission,
        cell: (a) => badge(a.permission, a.permission === 'ALLOW' ? 'good' : 'bad'),
      },
      { name: 'Operation', value: (a) => a.operation },
      { name: 'Resource type', value: (a) => a.resourceType },
      { name: 'Resource', value: (a) => a.name, cell: resourceOf },
      { name: 'Host', value: (a) => a.host },
      page.may.alterCluster && actions((a) => button('Delete', () => remove(a), 'danger')),
    ],
  });
  let operations;
  const createButton = button(
    'Create ACL',
    () => createDialog(operations, { principal, topic, usesGroups: Boolean(page.session.groupsClaim) }),
    topic ? '' : 'primary',
  );
  createButton.disabled = true;
  page.poll(async () => {
    const result = await get('acls', { topic });
    operations = result.operations;
    createButton.disabled = !operations;
    list.update(result.acls?.filter((a) => !principal || [principal, 'User:*'].includes(a.principal)));
  });
  return [list, page.may.alterCluster && createButton];
}

// allow returns an ACL, without principal and host, for each of the comma-separated names in text. A name that
// ends in an asterisk is a prefix.
function allow(operation, resourceType, text = '') {
  const names = text.split(',').map((name) => name.trim());
  return names.filter(Boolean).map((name) => {
    const isPrefix = name.length > 1 && name.endsWith('*');
    return {
      permission: 'ALLOW',
      operation,
      resourceType,
      pattern: isPrefix ? 'prefixed' : 'literal',
      name: isPrefix ? name.slice(0, -1) : name,
    };
  });
}

const required = (label, name, value) => field(label, input(name, { required: true, value }));
const optional = (label, name, value) => field(label, input(name, { placeholder: 'None', value }));

// presets follow the table in docs/secure/authorization.md. fields takes the topic of the page, if any, and acls
// the values of the form.
const presets = {
  consumer: {
    label: 'Consumer',
    fields: (topic) => h('div.row', required('Topics', 'topics', topic), required('Consumer groups', 'groups')),
    acls: (v) => [...allow('READ', 'topic', v.topics), ...allow('READ', 'group', v.groups)],
  },
  producer: {
    label: 'Producer',
    fields: (topic) => required('Topics', 'topics', topic),
    acls: (v) => allow('WRITE', 'topic', v.topics),
  },
  transactional: {
    label: 'Transactional producer',
    fields: (topic) => [
      h(
        'div.row',
        required('Topics that it writes', 'topics', topic),
        required('Transactional IDs', 'transactionalIds'),
      ),
      h('div.row', optional('Topics that it consumes', 'inputs'), optional('Consumer groups', 'groups')),
    ],
    acls: (v) => [
      ...allow('WRITE', 'topic', v.topics),
      ...allow('WRITE', 'transactional-id', v.transactionalIds),
      ...allow('READ', 'topic', v.inputs),
      ...allow('READ', 'group', v.groups),
    ],
  },
  streams: {
    label: 'Streams application',
    fields: (topic) => [
      // A comma or an asterisk would widen the prefix.
      field(
        'Application ID',
        input('application', { required: true, pattern: '[\\w.\\-]+' }),
        'It gets full access to all names with this prefix, so no other name should begin with it.',
      ),
      h('div.row', required('Input topics', 'inputs', topic), optional('Output topics', 'outputs')),
    ],
    acls: (v) => [
      ...allow('READ', 'topic', v.inputs),
      ...allow('WRITE', 'topic', v.outputs),
      ...['topic', 'group', 'transactional-id'].flatMap((type) =>
        allow('ALL', type, v.application && `${v.application}*`),
      ),
    ],
  },
  worker: {
    label: 'Queue worker',
    fields: (topic) =>
      h(
        'div.row',
        required('Queues', 'queues', topic),
        field('Topics', input('topics', { placeholder: 'Named like the queues', value: topic })),
      ),
    acls: (v) => [
      ...allow('READ', 'topic', v.topics || v.queues),
      ...allow('READ', 'group', v.queues),
      ...allow('DESCRIBE_CONFIGS', 'group', v.queues),
    ],
  },
  single: {
    label: 'Other: a single ACL',
    fields: singleAclFields,
    acls: ({ permission, operation, resourceType, pattern, name }) =>
      name
        .split(',')
        .map((text) => ({ permission, operation, resourceType, pattern, name: text.trim() }))
        .filter((acl) => acl.name),
  },
};

function singleAclFields(topic, operations) {
  const operation = select('operation', operations.topic);
  const name = input('name', { required: true, placeholder: 'orders, or * for all', value: topic });
  const chooseType = ({ target: { value } }) => {
    fill(
      operation,
      operations[value].map((text) => h('option', text)),
    );
    name.readOnly = value === 'cluster';
    name.value = name.readOnly ? 'kafka-cluster' : '';
  };
  return [
    h(
      'div.row',
      field(
        'Resource type',
        select('resourceType', ['topic', 'group', 'cluster', 'transactional-id'], { onchange: chooseType }),
      ),
      field(
        'Pattern',
        select('pattern', [
          ['literal', 'Exact name'],
          ['prefixed', 'Prefix'],
        ]),
      ),
    ),
    field('Resource name', name),
    h('div.row', field('Permission', select('permission', ['ALLOW', 'DENY'])), field('Operation', operation)),
  ];
}

function createDialog(operations, { principal, topic, usesGroups }) {
  const placeholder = usesGroups ? 'User:alice or Group:analysts' : 'User:alice';
  const fields = h('div.slot');
  const preview = h('div.slot');
  const showFields = () =>
    fill(
      fields,
      presets[kind.value].fields(topic, operations),
      kind.value !== 'single' && h('small', 'Separate names with commas. orders.* is a prefix, and * stands for all.'),
    );
  const kind = select(
    'preset',
    Object.entries(presets).map(([name, { label }]) => [name, label]),
    { onchange: showFields },
  );
  const describe = (acl) => h('li', `${acl.permission} ${acl.operation} on ${acl.resourceType} `, resourceOf(acl));
  const showPreview = () => {
    const acls = presets[kind.value].acls(Object.fromEntries(new FormData(kind.form)));
    fill(preview, acls.length > 0 && h('ul.preview', { 'aria-label': 'ACLs to create' }, acls.map(describe)));
  };
  showFields();
  dialog({
    title: 'Create ACL',
    action: 'Create',
    content: [
      h(
        'div.row',
        field('Principal', input('principal', { required: true, placeholder, value: principal })),
        field('Host', input('host', { required: true, value: '*' })),
      ),
      field('Kind of client', kind),
      fields,
      preview,
    ],
    async submit(values) {
      const who = { principal: values.principal, host: values.host };
      const acls = presets[values.preset].acls(values).map((acl) => ({ ...acl, ...who }));
      if (!acls.length) throw new Error('enter the name of a resource');
      const count = await post('acl/create', acls);
      const created = `Created ${plural(count, 'ACL')}${count < acls.length ? '; the rest existed already' : ''}`;
      if (usesGroups || !who.principal.startsWith('Group:')) return created;
      return `${created}, without effect until the brokers have moldau.sasl.oauthbearer.groups.claim.name`;
    },
  });
  kind.form.addEventListener('input', () => setTimeout(showPreview)); // after the fields of a new preset appear
  showPreview();
}
