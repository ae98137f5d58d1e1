// Charts. The server draws them, and this file adds the legend and the tooltip.
import { headers, timeoutMs } from './api.js';
import { byteRate, compact, fill, h, latency, number, rate, setParams, time, url } from './dom.js';
import { select } from './widgets.js';

const kinds = {
  records: { title: 'Records per second', series: ['Produced', 'Consumed'], format: rate },
  bytes: { title: 'Bytes written per second', series: ['Written'], format: byteRate },
  lag: { title: 'Consumer lag', series: ['Records'], format: (n) => (n < 1e6 ? number(n) : compact(n)) },
  network: { title: 'Bytes per second', series: ['Received', 'Sent'], format: byteRate },
  latency: {
    title: 'Latency, 99th percentile',
    series: ['Produce', 'Fetch without waiting'],
    format: (ms) => latency(ms && ms / 1000),
  },
  connections: { title: 'Connections', series: ['Open'], format: number },
};

const ranges = [
  ['', 'Last hour'],
  ['15', 'Last 15 minutes'],
  ['5', 'Last 5 minutes'],
  ['1', 'Last minute'],
];

// charts returns charts of the given kinds, with a choice of their time range. name is that of a topic, group or
// broker, or empty for the cluster. A kind that is false is left out.
export function charts(page, name, ...kindNames) {
  const changeRange = () => {
    setParams({ minutes: range.value });
    dispatchEvent(new Event('refresh'));
  };
  const range = select('minutes', ranges, { 'aria-label': 'Time range', onchange: changeRange });
  if (ranges.some(([minutes]) => minutes === page.params.minutes)) range.value = page.params.minutes;
  const cards = kindNames.filter(Boolean).map((kind) => chart(page, kind, name, range));
  cards.at(-1).querySelector('header').append(range);
  return h('div.charts', cards);
}

function chart(page, kind, name, range) {
  const { title, series, format } = kinds[kind];
  const legend = h('div.legend');
  const image = h('div');
  const cursor = h('div.cursor');
  const tooltip = h('div.tooltip');
  const plot = h(
    'div.plot',
    { onpointermove: hover, onpointerleave: () => plot.classList.remove('hovered') },
    image,
    cursor,
    tooltip,
  );
  const values = (at) =>
    series.map((label, i) => h('span', h(`i.series-${i}`), label, ' ', data.isLowerBound && 'at least ', h('b', format(data.series[i].at(at)))));
  let data;

  function hover(event) {
    if (!data?.times.length) return;
    const x = (t) => data.left + ((t - data.from) / (data.to - data.from)) * (data.right - data.left);
    const pointer = event.clientX - plot.getBoundingClientRect().left;
    const distances = data.times.map((t) => Math.abs(x(t) - pointer));
    const at = distances.indexOf(Math.min(...distances));
    fill(tooltip, h('small', time(data.times[at])), values(at));
    plot.classList.add('hovered');
    const left = x(data.times[at]);
    cursor.style.left = `${left}px`;
    tooltip.style.left = `${left > plot.clientWidth / 2 ? left - tooltip.offsetWidth - 10 : left + 10}px`;
  }

  async function draw() {
    if (!plot.clientWidth) return; // the chart is hidden
    const zone = -new Date().getTimezoneOffset();
    const drawn = await loadImage({ kind, name, width: plot.clientWidth, zone, minutes: range.value });
    if (!drawn) return; // the page's other requests report the cause
    data = JSON.parse(drawn.querySelector('metadata').textContent);
    data.isLowerBound = !!drawn.querySelector('metadata.lower-bound');
    drawn.setAttribute('role', 'img');
    drawn.setAttribute('aria-label', title);
    fill(image, drawn, data.times.length < 3 && h('span.collecting', 'Collecting samples…'));
    fill(legend, values(-1));
  }

  page.poll(draw, 2500);
  new ResizeObserver(draw).observe(plot);
  return h('section.card.chart', h('header', h('h2', title), legend), plot);
}

// loadImage uses XMLHttpRequest because that can parse SVG without a Trusted Types policy.
function loadImage(params) {
  return new Promise((resolve) => {
    const request = new XMLHttpRequest();
    request.open('GET', url('api/chart', params));
    for (const header of Object.entries(headers)) request.setRequestHeader(...header);
    request.timeout = timeoutMs;
    request.onloadend = () => resolve(request.status === 200 && request.responseXML?.documentElement);
    request.send();
  });
}
