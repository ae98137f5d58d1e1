// Element construction and formatting. Strings only ever become text nodes and attribute values, and
// the Content-Security-Policy disables every API that parses markup.

// h creates an element. tag may have classes, as in "div.card". The optional first argument holds
// attributes and "on..." listeners. Children may be nested arrays; null and false are skipped.
export const h = (tag, ...args) => build((name) => document.createElement(name), tag, args);
export const svg = (tag, ...args) =>
  build((name) => document.createElementNS('http://www.w3.org/2000/svg', name), tag, args);

function build(create, tag, args) {
  const [name, ...classes] = tag.split('.');
  const element = create(name);
  const attributes = args[0]?.constructor === Object ? args.shift() : {};
  for (const [key, value] of Object.entries(attributes)) {
    if (key.startsWith('on')) element.addEventListener(key.slice(2), value);
    else if (value != null && value !== false) element.setAttribute(key, value === true ? '' : value);
  }
  if (classes.length) element.classList.add(...classes.filter(Boolean));
  return fill(element, args);
}

// fill replaces the children of element.
export function fill(element, ...children) {
  element.replaceChildren(...children.flat(Infinity).filter((child) => child != null && child !== false));
  return element;
}

// url returns a relative URL, so that the console also works below a proxy's path prefix.
export function url(path, params = {}) {
  const query = new URLSearchParams(Object.entries(params).filter(([, value]) => value != null)).toString();
  return `./${path}${query && '?'}${query}`;
}

// setParams changes parameters of the current URL without showing it again. An empty one is removed.
export function setParams(changes, method = 'replaceState') {
  const address = new URL(location);
  for (const [key, value] of Object.entries(changes)) {
    if (value) address.searchParams.set(key, value);
    else address.searchParams.delete(key);
  }
  if (address.href !== location.href) history[method](null, '', address);
}

export const link = (path, params, ...text) => h('a', { href: url(path, params) }, text);
export const topicLink = (name) => link('topic', { name }, name);
export const groupLink = (name) => link('group', { name }, name || '(no name)');

const iconPaths = {
  overview: 'M3 12h4l3-8 4 16 3-8h4',
  brokers: 'M4 4h16v6H4zM4 14h16v6H4zM8 7h.01M8 17h.01',
  clients: 'M5 5h14v10H5zM2 19h20',
  topics: 'M12 3l9 5-9 5-9-5zM3 12.5l9 5 9-5M3 17l9 5 9-5',
  schemas: 'M9 4C5 4 8 12 4 12c4 0 1 8 5 8M15 4c4 0 1 8 5 8-4 0-1 8-5 8',
  groups:
    'M9 11a3.5 3.5 0 100-7 3.5 3.5 0 000 7zM2 20c0-7 14-7 14 0M16 4.5a3.5 3.5 0 010 6.5M18.5 15c2 .7 3.5 2.4 3.5 5',
  queues: 'M3 7v10M8 7v10M13 7v10M16.5 12H22M19.5 9l3 3-3 3',
  mirrors: 'M9 9h11v11H9zM15 5V4H4v11h1',
  transactions: 'M4 8h16l-4-4M20 16H4l4 4',
  applications: 'M3 9h5v6H3zM16 3h5v6h-5zM16 15h5v6h-5zM8 12h4M16 6h-4v12h4',
  connectors: 'M4 6c0-4 16-4 16 0s-16 4-16 0v12c0 4 16 4 16 0V6M4 12c0 4 16 4 16 0',
  users: 'M12 11a4 4 0 100-8 4 4 0 000 8zM4 21c0-8 16-8 16 0',
  acls: 'M12 3l8 3v6c0 5-4 8-8 9-4-1-8-4-8-9V6zM9 12l2 2 4-4',
  quotas: 'M4.5 19a9 9 0 1115 0M12 14l4-5',
  ok: 'M12 21a9 9 0 100-18 9 9 0 000 18zM8 12l3 3 5-6',
  warning: 'M12 3l10 18H2zM12 10v5M12 18h.01',
  info: 'M12 21a9 9 0 100-18 9 9 0 000 18zM12 11v5M12 8h.01',
  empty: 'M3 13l3-8h12l3 8v6H3zM3 13h5l1 3h6l1-3h5',
};

export const icon = (name) =>
  svg('svg.icon', { viewBox: '0 0 24 24', 'aria-hidden': 'true' }, svg('path', { d: iconPaths[name] }));

// parseJSON returns an integer as a BigInt if a Number would round it, and stringify reverses that.
// Clients can commit any 64-bit offset and write any timestamp.
export const parseJSON = (text) =>
  JSON.parse(text, (_, value, context) =>
    typeof value === 'number' && !Number.isSafeInteger(value) && /^-?\d+$/.test(context?.source)
      ? BigInt(context.source)
      : value,
  );
export const stringify = (value, indent) =>
  JSON.stringify(value, (_, v) => (typeof v === 'bigint' ? JSON.rawJSON(String(v)) : v), indent);
export const difference = (a, b) => BigInt(a) - BigInt(b);

const unknown = '–';
const integers = new Intl.NumberFormat('en-US', { maximumFractionDigits: 0 });
const compacts = new Intl.NumberFormat('en-US', { notation: 'compact', maximumFractionDigits: 1 });

export const number = (n) => (n == null ? unknown : integers.format(n));
export const atLeast = (n, isLowerBound) => (isLowerBound && n != null ? `at least ${number(n)}` : number(n));
export const compact = (n) => (n == null ? unknown : compacts.format(n));
export const byteRate = (n) => (n == null ? unknown : `${bytes(n)}/s`);
export const plural = (n, noun) => `${number(n)} ${noun}${n === 1 ? '' : 's'}`;
export const sum = (values) => (values.includes(null) ? null : values.reduce((total, n) => total + Number(n), 0));
export const capitalize = (text) => text.charAt(0).toUpperCase() + text.slice(1);

// bytes formats a size in the units of the command line.
export function bytes(n) {
  if (n == null) return unknown;
  const units = ['B', 'KiB', 'MiB', 'GiB', 'TiB', 'PiB'];
  const exponent = Math.min(Math.floor(Math.log2(Math.max(Number(n), 1)) / 10), units.length - 1);
  return `${(Number(n) / 1024 ** exponent).toFixed(exponent ? 1 : 0)} ${units[exponent]}`;
}

export function rate(n) {
  if (n == null) return unknown;
  return n > 0 && n < 0.1 ? '< 0.1/s' : `${compact(n)}/s`;
}

// latency formats seconds with two significant digits.
export function latency(seconds) {
  if (seconds == null) return unknown;
  return seconds < 1 ? `${+(seconds * 1000).toPrecision(2)} ms` : `${+seconds.toPrecision(2)} s`;
}

export function duration(seconds) {
  if (seconds == null) return unknown;
  if (seconds > 0 && seconds < 1) return `${Math.ceil(seconds * 1000)} ms`;
  const [size, unit] = [
    [86400, 'd'],
    [3600, 'h'],
    [60, 'min'],
  ].find(([size]) => seconds >= size) ?? [1, 's'];
  return `${+(seconds / size).toFixed(1)} ${unit}`;
}

// time formats a time in the browser's zone, as 2026-01-31 15:04:05 with optional milliseconds.
export function time(value, { withMilliseconds } = {}) {
  if (typeof value === 'bigint') return String(value);
  const date = new Date(value);
  const local = new Date(date - date.getTimezoneOffset() * 60000);
  if (Number.isNaN(local.getTime())) return String(value);
  return local
    .toISOString()
    .replace('T', ' ')
    .slice(0, withMilliseconds ? -1 : -5);
}
