// The records of a topic over time, as bars that open the records of their time.
import { get } from './api.js';
import { duration, h, plural, time, url } from './dom.js';
import { button, muted, slot } from './widgets.js';

export function timeline(page, name) {
  let tiered = null; // whether the user has asked for the part in tiered storage
  let isLoaded = false;
  const loadTiered = () => {
    tiered = 'on';
    isLoaded = false;
    dispatchEvent(new Event('refresh'));
  };
  const bar = (step, highest) => {
    const label = `About ${plural(step.records, 'record')} from ${time(step.start)}`;
    const filling = h('i');
    filling.style.height = step.records > 0 ? `${Math.max((100 * step.records) / highest, 4)}%` : 0;
    const href = url('topic', { name, from: `@${new Date(step.start).toISOString()}` });
    return h('a', { href, title: label, 'aria-label': label }, filling);
  };
  const content = slot(({ steps = [], stepSeconds, omitsTiered, unplacedRecords, error }) => {
    if (!steps.length && !omitsTiered && !error) return null;
    const highest = Math.max(...steps.map((step) => Number(step.records)));
    const unplaced = unplacedRecords ? `, without ${plural(unplacedRecords, 'record')} at or after a timestamp in the future` : '';
    const remark = error ? `Unknown, because ${error}` : `An estimate, per ${duration(stepSeconds)}${unplaced}`;
    return h(
      'section.card.timeline',
      h('header', h('h2', 'Records over time'), muted(remark), omitsTiered && button('Include tiered storage', loadTiered)),
      steps.length > 0 && [
        h('div.bars', steps.map((step) => bar(step, highest))),
        h('p.muted', h('span', time(steps[0].start)), h('span', 'now')),
      ],
    );
  });
  page.poll(async () => {
    if (tiered && isLoaded) return; // each refresh would read the bucket
    const zone = -new Date().getTimezoneOffset();
    const counts = await get('topic/counts', { name, zone, tiered }).catch((error) => ({ error: error.message }));
    isLoaded = true;
    content.update(counts);
  }, 30000);
  return content;
}
