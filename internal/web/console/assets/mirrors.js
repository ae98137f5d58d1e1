// The topics that mirrors copy from other clusters, with their lag and their problems.
import { get } from './api.js';
import { duration, fill, h, number, plural, time, topicLink } from './dom.js';
import { lagColumn } from './groups.js';
import { badge, bulletList, notice, numeric, table } from './widgets.js';

const tones = { stopped: 'bad', promoted: 'good' };

// stateBadge calls a topic mirroring in blue only while its lag is known.
const stateBadge = ({ condition, lag }) =>
  badge(condition, tones[condition] ?? (lag?.lagIsLowerBound ? 'warn' : 'info'));

const describeOldCopy = (topic) => `topic ${topic.name} keeps its old copy: ${topic.detached}`;

const nameOf = ([first, ...others]) =>
  others.length ? plural(others.length + 1, 'partition') : `partition ${first.topic}-${first.partition}`;

function problemsOf(mirror) {
  const partitions = mirror.topics.flatMap((t) => t.partitions.filter((p) => (p.stopped ? !t.detached : p.problem)));
  return [
    ...(mirror.warnings ?? []),
    ...(mirror.problems ?? []),
    ...mirror.topics.filter((t) => t.recreated).map(describeOldCopy),
    ...[...Map.groupBy(partitions, (p) => p.stopped || p.problem)].map(([cause, some]) => `${nameOf(some)}: ${cause}`),
  ];
}

function problemNotice(mirror) {
  const problems = problemsOf(mirror);
  return problems.length > 0 && notice('bad', `Mirror ${mirror.name}`, bulletList(problems, { limit: 10 }));
}

function differenceNotice({ name, topics, differences = [] }) {
  const oldCopies = topics.filter((t) => t.detached && !t.recreated).map(describeOldCopy);
  const all = [...differences, ...oldCopies];
  return all.length > 0 && notice('info', `Mirror ${name} differs from its source`, bulletList(all));
}

// snapshotNotice says to which state of its source a failover of the mirror would return, or has returned.
function snapshotNotice({ name, snapshot, topics }) {
  const { takenAt, failedOver, damage, problem, stopped, laterRecords } = snapshot;
  if (damage) return notice('bad', `The failover of mirror ${name} was not consistent`, bulletList([damage]));
  if (failedOver) return notice('info', `Mirror ${name} has failed over to the snapshot of ${time(takenAt)}`);
  if (topics.every((t) => t.state === 'promoted')) return null;
  const cause = problem && bulletList([problem]);
  if (!takenAt) {
    return notice(stopped ? 'bad' : 'info', `Mirror ${name} has no snapshot, so a failover may split transactions`, cause);
  }
  if (stopped) {
    const loss = h('p', `A failover returns to ${time(takenAt)}, and removes ${number(laterRecords)} copied records.`);
    return notice('bad', `The snapshots of mirror ${name} have stopped`, loss, cause);
  }
  return notice(problem ? 'warn' : 'good', `Mirror ${name} can fail over to the snapshot of ${time(takenAt)}`, cause);
}

const idleNotice = ({ name, topics }) =>
  topics.length === 0 && notice('warn', `Mirror ${name} copies no topic`, h('p', 'No topic of its source matches it.'));

export function mirrorsPage(page) {
  const notices = h('div');
  const list = table({
    filter: 'Filter topics',
    none: ['No mirrored topics', 'A mirror copies topics from another cluster, at the same offsets.'],
    columns: [
      { name: 'Topic', value: (t) => t.name, cell: (t) => topicLink(t.name) },
      { name: 'Mirror', value: (t) => t.mirror },
      { name: 'State', value: (t) => t.condition, cell: stateBadge },
      lagColumn('Lag', (t) => t.lag ?? {}),
      numeric('Behind', (t) => t.lagSeconds, duration),
    ],
  });
  page.setHeader({ title: 'Mirrors' });
  page.show(notices, list);
  page.poll(async () => {
    const mirrors = await get('mirrors');
    const kinds = [problemNotice, idleNotice, snapshotNotice, differenceNotice];
    fill(notices, kinds.map((kind) => mirrors.map(kind)));
    list.update(mirrors.flatMap((m) => m.topics.map((t) => ({ ...t, mirror: m.name }))));
  });
}
