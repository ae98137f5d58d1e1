// The subjects of the schema registry, their versions and the differences between them.
import { get, post } from './api.js';
import { h, link, number, topicLink, url } from './dom.js';
import {
  badge,
  button,
  card,
  confirm,
  dialog,
  empty,
  field,
  input,
  numeric,
  parsePairs,
  select,
  slot,
  stats,
  table,
} from './widgets.js';

const types = { AVRO: 'Avro', PROTOBUF: 'Protobuf', JSON: 'JSON Schema' };

export function schemasPage(page) {
  const list = table({
    filter: 'Filter subjects',
    none: ['No schemas yet', 'Register one with moldau schema, or with any serializer.'],
    columns: [
      { name: 'Subject', value: (s) => s.name, cell: (s) => link('schema', { name: s.name }, s.name) },
      { name: 'Type', value: (s) => types[s.type] ?? '' },
      numeric('Latest version', (s) => s.version),
      numeric(
        'ID',
        (s) => s.id,
        (id) => id ?? number(id),
      ),
    ],
  });
  page.setHeader({
    title: 'Schemas',
    actions: page.may.registerSubject && button('Register schema', () => registerDialog(page), 'primary'),
  });
  page.show(list);
  page.poll(async () => list.update(await get('schemas')), 30000);
}

export function schemaPage(page) {
  const { name = '', version, compare, id } = page.params;
  const content = slot((subject) => {
    const { shown } = subject;
    const topic = subject.name.match(/^([\w.-]+)-(key|value)$/)?.[1];
    page.setHeader({
      title: subject.name,
      parent: ['schemas', 'Schemas'],
      status: badge(types[shown.type]),
      actions: [
        page.may.setCompatibility && button('Set compatibility', () => compatibilityDialog(subject)),
        page.may.deleteSubject && button('Delete subject', () => confirmDeletion(page, subject.name), 'danger'),
        page.may.registerVersion && button('New version', () => registerDialog(page, subject), 'primary'),
      ],
    });
    return [
      stats(
        ['Version', shown.version],
        ['Schema ID', shown.id],
        ['Versions', number(subject.versions.length)],
        ['Compatibility', subject.compatibility || number(null)],
        topic && ['Topic', topicLink(topic)],
      ),
      card(
        null,
        versionControls(page, subject, compare),
        h('div.schema', compare ? diffView(subject.diff) : h('pre', shown.text)),
      ),
      shown.references?.length > 0 && referenceTable(shown.references),
    ];
  });
  page.setHeader({ title: name || `Schema ${id}`, parent: ['schemas', 'Schemas'] });
  page.show(content);
  page.poll(async () => content.update(await get('schema', { name, version, compare, id })), 30000);
}

function versionControls(page, { name, versions, shown }, compare = '') {
  const options = versions.toReversed().map((version) => [version, `Version ${version}`]);
  const go = () => page.navigate(url('schema', { name, version: version.value, compare: other.value || null }));
  const version = Object.assign(select('version', options, { onchange: go }), { value: shown.version });
  const other = Object.assign(select('compare', [['', 'Nothing'], ...options], { onchange: go }), { value: compare });
  const previous = versions.findLast((candidate) => candidate < shown.version);
  return h(
    'div.toolbar',
    field('Show', version),
    field('Compare with', other),
    previous != null &&
      !compare &&
      h(
        'div.check',
        link('schema', { name, version: shown.version, compare: previous }, `Changes since version ${previous}`),
      ),
  );
}

// diffView shows a unified diff without the names of its two sides.
function diffView(diff) {
  if (!diff) return empty('No differences', 'The two versions have the same text and references.');
  const tags = { '+': 'ins', '-': 'del', '@': 'span.muted' };
  const lines = diff.slice(diff.indexOf('@@')).trimEnd().split('\n');
  if (lines.length > 20000) return h('pre', diff);
  return h(
    'pre.diff',
    lines.map((line) => h(tags[line[0]] ?? 'span', line)),
  );
}

function referenceTable(references) {
  const list = table({
    title: 'References',
    columns: [
      { name: 'Name', value: (r) => r.name },
      {
        name: 'Subject',
        value: (r) => r.subject,
        cell: (r) => link('schema', { name: r.subject, version: r.version }, r.subject),
      },
      numeric('Version', (r) => r.version),
    ],
  });
  list.update(references);
  return list;
}

// registerDialog registers the first version of a subject, or one that starts as a copy of the shown version.
function registerDialog(page, subject) {
  const shown = subject?.shown;
  dialog({
    title: subject ? 'New version' : 'Register schema',
    action: 'Register',
    content: [
      !subject &&
        h(
          'div.row',
          field('Subject', input('name', { required: true, placeholder: 'orders-value' })),
          field('Type', select('type', Object.entries(types))),
        ),
      field('Schema', h('textarea', { name: 'text', rows: 16, required: true, spellcheck: 'false' }, shown?.text)),
      field(
        'References',
        h(
          'textarea',
          { name: 'references', rows: 2, spellcheck: 'false', placeholder: 'acme/money.proto=money:1' },
          shown?.references?.map((r) => `${r.name}=${r.subject}:${r.version}`).join('\n'),
        ),
        'The schemas that it imports, one NAME=SUBJECT:VERSION per line.',
      ),
    ],
    async submit({ name = subject.name, type = shown.type, text, references }) {
      const request = { name, type, text, references: parsePairs(references).map(parseReference) };
      const { id, version, isNew } = await post('schema/register', request);
      page.navigate(url('schema', { name, id }));
      return isNew ? `Registered schema ${id}` : `This is already version ${version}, so the latest has not changed`;
    },
  });
}

function parseReference([name, target]) {
  const [, subject, version] = target.match(/^(.+):(\d+|latest)$/) ?? [];
  if (!subject) throw new Error(`expected SUBJECT:VERSION, but found "${target}"`);
  return { name, subject, version: version === 'latest' ? -1 : +version };
}

const compatibilityLevels = ['BACKWARD', 'FORWARD', 'FULL'].flatMap((level) => [level, `${level}_TRANSITIVE`]);

function compatibilityDialog({ name, compatibility }) {
  const level = select('level', [...compatibilityLevels, 'NONE'], { required: true });
  level.value = compatibility;
  dialog({
    title: 'Set compatibility',
    action: 'Save',
    content: field('Level', level, [
      'BACKWARD lets a new version read old records, FORWARD the reverse, and FULL both. ',
      'A transitive level checks all earlier versions instead of the latest.',
    ]),
    submit: () => post('schema/compatibility', { name, level: level.value }).then(() => `Set the level of ${name}`),
  });
}

function confirmDeletion(page, name) {
  confirm({
    title: 'Delete subject?',
    action: 'Delete subject',
    name,
    text: 'Existing records can still be decoded. Producers that look up their schema in this subject will fail.',
    async submit() {
      await post('schema/delete', { name });
      page.navigate(url('schemas'));
      return `Deleted subject ${name}`;
    },
  });
}

// findSubjects returns the subjects of the key and the value of a topic, as far as they exist and may be read.
// It fails if that is unknown.
export async function findSubjects(topic) {
  const find = (part) =>
    get('schema', { name: `${topic}-${part}` }).catch((error) => {
      if (error.status === 404 || error.status === 403) return null;
      throw error;
    });
  const [key, value] = await Promise.all([find('key'), find('value')]);
  return { key, value };
}
