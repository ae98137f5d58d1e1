import { fill, h, link, time } from './dom.js';
import { errorNotice, muted, warningNotice } from './widgets.js';

const patienceMs = 7000; // with the pause between two polls, a silent broker is noticed within 15 seconds
const slowNotice = () => warningNotice('the broker that serves this console has not answered yet');

// Page is the content area for one visit of a URL.
export class Page {
  #closed = new AbortController();
  #header = h('header');
  #failure = h('div.slot');
  #content = h('div.content');
  element = h('main', { tabindex: -1 }, this.#header, this.#failure, this.#content);

  // may says for each action of permissions.go whether to offer it.
  may = {};

  constructor(session, path, navigate) {
    Object.assign(this, { session, path, navigate });
    this.params = Object.fromEntries(new URLSearchParams(location.search));
  }

  // setHeader takes the parent page as [path, label].
  setHeader({ title, parent, status, actions }) {
    document.title = `${title} · Moldau`;
    fill(
      this.#header,
      h('div', parent && h('div.parent', link(parent[0], {}, parent[1]), ' /'), h('h1', h('span', title), status)),
      h('div.actions', actions),
    );
  }

  show(...content) {
    fill(this.#content, content);
  }

  // tabs returns the tab bar and the content of the tab in the URL. A tab is [id, label, render], or
  // false if the user may not see it.
  tabs(...candidates) {
    const tabs = candidates.filter(Boolean);
    if (!tabs.length) return null;
    const current = tabs.find(([id]) => id === this.params.tab) ?? tabs[0];
    const [currentId, , render] = current;
    const links = tabs.map(([id, label]) => {
      const element = link(this.path, { name: this.params.name, id: this.params.id, tab: id }, label);
      if (id === currentId) element.ariaCurrent = 'page';
      return element;
    });
    return [h('nav.tabs', { 'aria-label': 'Tabs' }, links), render()];
  }

  // poll calls load now, after each change, and periodically while the page is visible. The first
  // call follows the rendering. After an error, or while an answer is overdue, the page keeps its last
  // content, dimmed, below a notice with its time.
  poll(load, milliseconds = 5000) {
    const { signal } = this.#closed;
    const failure = h('div.slot');
    let timer;
    let running = false;
    let again = false;
    let loadedAt;
    const report = (notice) => {
      const age = notice && loadedAt && h('p.outdated', muted(`This page shows the state of ${time(loadedAt)}.`));
      fill(failure, notice, age);
    };
    const run = async () => {
      clearTimeout(timer);
      if (signal.aborted) return;
      again = running; // a change during a call needs another call
      if (running) return;
      running = true;
      const overdue = setTimeout(() => failure.firstChild || report(slowNotice()), patienceMs);
      try {
        if (!document.hidden || !loadedAt) {
          await load();
          loadedAt = Date.now();
          report();
        }
      } catch (error) {
        report(errorNotice(error));
      }
      clearTimeout(overdue);
      failure.classList.toggle('fatal', !loadedAt);
      running = false;
      timer = setTimeout(run, again ? 0 : milliseconds);
    };
    this.#failure.append(failure);
    for (const event of ['refresh', 'visibilitychange']) this.listen(event, run);
    queueMicrotask(run);
  }

  // waitFor returns the result of a request that precedes the content, and says meanwhile if it is overdue.
  async waitFor(request) {
    const notice = slowNotice();
    const overdue = setTimeout(() => this.#failure.append(notice), patienceMs);
    try {
      return await request;
    } finally {
      clearTimeout(overdue);
      notice.remove();
    }
  }

  // pollList passes the rows from load to update, and shows a warning while they are incomplete.
  pollList(load, update) {
    const warning = h('div.slot');
    this.#failure.append(warning);
    this.poll(async () => {
      const rows = await load();
      fill(warning, rows.warning && warningNotice(rows.warning));
      update(rows);
    });
  }

  // listen handles an event of the window until the page is closed.
  listen(event, listener) {
    addEventListener(event, listener, { signal: this.#closed.signal });
  }

  close() {
    this.#closed.abort();
  }
}
