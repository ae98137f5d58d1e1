// The frame of the console: login, navigation and routing.
import { get, post } from './api.js';
import { applicationPage, applicationsPage } from './applications.js';
import { brokerPage, brokersPage, overviewPage } from './cluster.js';
import { fill, h, icon, link } from './dom.js';
import { groupPage, groupsPage, transactionsPage } from './groups.js';
import { Page } from './page.js';
import { queuePage, queuesPage } from './queues.js';
import { schemaPage, schemasPage } from './schemas.js';
import { aclsPage, quotasPage, usersPage } from './security.js';
import { topicPage, topicsPage } from './topics.js';
import { button, errorNotice, field, form, input, notice, select } from './widgets.js';

// Each path is also listed in routes.go.
const pages = {
  '': overviewPage, brokers: brokersPage, broker: brokerPage, topics: topicsPage, topic: topicPage, groups: groupsPage, group: groupPage,
  queues: queuesPage, queue: queuePage,
  schemas: schemasPage, schema: schemaPage,
  transactions: transactionsPage, applications: applicationsPage, application: applicationPage, users: usersPage, acls: aclsPage, quotas: quotasPage,
};

const menu = [
  ['Cluster', [['', 'Overview'], ['brokers', 'Brokers']]],
  ['Data', [['topics', 'Topics'], ['schemas', 'Schemas'], ['groups', 'Consumer groups'], ['queues', 'Queues'], ['transactions', 'Transactions'], ['applications', 'Streams']]],
  ['Security', [['users', 'Users'], ['acls', 'ACLs'], ['quotas', 'Quotas']]],
];

const brand = () => h('div.brand', h('img', { src: 'assets/logo.svg', alt: '' }), 'Moldau');
let session, page;

async function start() {
  page?.close();
  page = null;
  try {
    session = await get('session');
  } catch (error) {
    fill(document.body, h('div.login', brand(), h('h1', 'The console is not available'), errorNotice(error)));
    return;
  }
  if (session.mechanisms) showLogin(session.mechanisms);
  else showPage();
}

function showLogin(mechanisms) {
  const credentials = h('div.slot');
  const choose = (mechanism) => fill(credentials, mechanism === 'OAUTHBEARER'
    ? field('Token', input('token', { type: 'password', required: true }))
    : [field('User name', input('username', { required: true, autofocus: true, autocomplete: 'username' })),
      field('Password', input('password', { type: 'password', required: true, autocomplete: 'current-password' }))]);
  const content = [
    !isSecureContext && notice('warn', 'This connection is not encrypted', h('p', 'Others on the network can read your credentials.')),
    choose(mechanisms[0]),
    field('Mechanism', select('mechanism', mechanisms, { onchange: (event) => choose(event.target.value) })),
  ];
  document.title = 'Log in · Moldau';
  fill(document.body, h('div.login', brand(), h('h1', 'Log in'), h('p.muted', 'Use the credentials of your Kafka user.'),
    form(content, h('button.primary', { type: 'submit' }, 'Log in'), (values) => post('login', values).then(start))));
}

function showPage() {
  const path = location.pathname.split('/').pop();
  const item = ([target, label]) => {
    if (target === 'schemas' && !session.subjects) return null;
    const element = link(target, {}, icon(target || 'overview'), label);
    if (target === path || target === `${path}s`) element.ariaCurrent = 'page';
    return element;
  };
  page?.close();
  page = new Page(session, path, navigate);
  fill(document.body,
    h('aside', brand(), h('nav', menu.map(([section, items]) => [h('h2', section), items.map(item)])),
      h('footer',
        session.loggedIn && h('div.user', h('strong', session.user), button('Log out', () => post('logout').finally(start))),
        h('div', { title: 'Cluster ID' }, session.clusterId), h('div', `Node ${session.nodeId} · ${session.version}`))),
    page.element);
  pages[path](page);
}

function navigate(address) {
  history.pushState(null, '', address);
  showPage();
  scrollTo(0, 0);
}

document.addEventListener('click', (event) => {
  const anchor = event.target.closest('a');
  if (!anchor || event.button || event.ctrlKey || event.metaKey || event.shiftKey || event.altKey) return;
  event.preventDefault();
  navigate(anchor.getAttribute('href'));
});
addEventListener('popstate', () => page && showPage());
addEventListener('loggedout', () => page && start());
start();
