// The records of a topic over time, as bars that open the records of their time, and zoom into it.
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
  // The link has the search as it is when the pointer or the keyboard reaches it.
  const linkTo = (changes, attributes, ...content) => {
    const address = () => url('topic', { ...Object.fromEntries(new URLSearchParams(location.search)), ...changes });
    const refresh = () => element.setAttribute('href', address());
    const listeners = { onfocus: refresh, onpointerenter: refresh, onclick: refresh };
    const element = h('a', { ...attributes, ...listeners, href: address() }, content);
    return element;
  };
  const { span } = page.params; // as FROM-UNTIL in Unix milliseconds
  const bar = (step, highest, stepSeconds) => {
    const label = `About ${plural(step.records, 'record')} from ${time(step.start)}`;
    const filling = h('i');
    filling.style.height = step.records > 0 ? `${Math.max((100 * step.records) / highest, 4)}%` : 0;
    const start = new Date(step.start);
    const zoomed = stepSeconds > 1 ? `${+start}-${+start + stepSeconds * 1000}` : span;
    const changes = { from: `@${start.toISOString()}`, span: zoomed, back: null, tail: null };
    return linkTo(changes, { title: label, 'aria-label': label }, filling);
  };
  const content = slot(({ steps = [], stepSeconds, omitsTiered, unplacedRecords, error }) => {
    if (!steps.length && !omitsTiered && !error && !span) return null;
    const highest = Math.max(...steps.map((step) => Number(step.records)));
    const unplaced = unplacedRecords ? `, without ${plural(unplacedRecords, 'record')} at or after a timestamp in the future` : '';
    const remark = error ? `Unknown, because ${error}` : `An estimate, per ${duration(stepSeconds)}${unplaced}`;
    return h(
      'section.card.timeline',
      h(
        'header',
        h('h2', 'Records over time'),
        muted(remark),
        span && linkTo({ span: null }, {}, 'Zoom out'),
        omitsTiered && button('Include tiered storage', loadTiered),
      ),
      steps.length > 0 && [
        h('div.bars', steps.map((step) => bar(step, highest, stepSeconds))),
        h('p.muted', h('span', time(steps[0].start)), h('span', span ? time(+span.split('-')[1]) : 'now')),
      ],
    );
  });
  page.poll(async () => {
    if (tiered && isLoaded) return; // each refresh would read the bucket
    const zone = -new Date().getTimezoneOffset();
    const counts = await get('topic/counts', { name, zone, tiered, span }).catch((error) => ({ error: error.message }));
    isLoaded = true;
    content.update(counts);
  }, 30000);
  return content;
}
