// The frame of the console: login, navigation and routing.
import { aclsPage } from './acls.js';
import { get, post, sessionNotFound, showUser } from './api.js';
import { applicationPage, applicationsPage } from './applications.js';
import { brokerPage } from './broker.js';
import { clientPage, clientsPage } from './clients.js';
import { brokersPage, overviewPage } from './cluster.js';
import { connectorsPage } from './connectors.js';
import { fill, h, icon, link } from './dom.js';
import { groupPage, groupsPage } from './groups.js';
import { mirrorsPage } from './mirrors.js';
import { Page } from './page.js';
import { queuePage, queuesPage } from './queues.js';
import { schemaPage, schemasPage } from './schemas.js';
import { quotasPage, usersPage } from './security.js';
import { beginSingleSignOn, finishSingleSignOn, providerLogoutNotice, singleSignOnButton } from './sso.js';
import { restoreTheme, themeSelect } from './theme.js';
import { topicPage, topicsPage } from './topics.js';
import { transactionsPage } from './transactions.js';
import { badge, button, errorNotice, field, form, input, notice, select, toast } from './widgets.js';

// Each path is also listed in routes.go.
const pages = {
  '': overviewPage,
  brokers: brokersPage,
  broker: brokerPage,
  clients: clientsPage,
  client: clientPage,
  topics: topicsPage,
  topic: topicPage,
  groups: groupsPage,
  group: groupPage,
  queues: queuesPage,
  queue: queuePage,
  schemas: schemasPage,
  schema: schemaPage,
  transactions: transactionsPage,
  applications: applicationsPage,
  application: applicationPage,
  connectors: connectorsPage,
  mirrors: mirrorsPage,
  users: usersPage,
  acls: aclsPage,
  quotas: quotasPage,
};

const menu = [
  [
    'Cluster',
    [
      ['', 'Overview'],
      ['brokers', 'Brokers'],
      ['mirrors', 'Mirrors'],
      ['clients', 'Clients'],
    ],
  ],
  [
    'Data',
    [
      ['topics', 'Topics'],
      ['schemas', 'Schemas'],
      ['groups', 'Consumer groups'],
      ['queues', 'Queues'],
      ['transactions', 'Transactions'],
      ['applications', 'Streams'],
      ['connectors', 'Connectors'],
    ],
  ],
  [
    'Security',
    [
      ['users', 'Users'],
      ['acls', 'ACLs'],
      ['quotas', 'Quotas'],
    ],
  ],
];

const brand = () => h('div.brand', h('img', { src: 'assets/logo.svg', alt: '' }), 'Moldau');
let session;
let page;
let may = {}; // the actions that the latest page has offered

const currentPath = () => location.pathname.split('/').pop();

function closePage() {
  page?.close();
  page = null;
}

// start shows the page in the URL, or else the login form below message.
async function start(message) {
  closePage();
  may = {};
  const previousUser = session?.user;
  try {
    session = await get('session');
  } catch (error) {
    fill(document.body, h('main.login', brand(), h('h1', 'The console is not available'), errorNotice(error)));
    return;
  }
  showUser(session.user);
  if (session.mechanisms) return showLogin(session, message);
  showPage();
  if (previousUser && previousUser !== session.user) toast(`You are now logged in as ${session.user}`);
}

// load handles the address with which the browser has loaded the console.
async function load() {
  const step = { login: beginSingleSignOn, callback: finishSingleSignOn }[currentPath()];
  if (!step) return start();
  fill(document.body, h('main.login', brand(), h('h1', 'Logging in…')));
  try {
    const isLeaving = await step((path) => Object.hasOwn(pages, path));
    if (!isLeaving) start();
  } catch (error) {
    start(errorNotice(error));
  }
}

async function logIn(credentials) {
  await post('login', credentials);
  await start(errorNotice(sessionNotFound())); // shown only if the login form returns
}

function showLogin({ mechanisms, singleSignOn }, message) {
  const credentials = h('div.slot');
  const choose = (mechanism) =>
    fill(
      credentials,
      mechanism === 'OAUTHBEARER'
        ? field('Token', input('token', { type: 'password', required: true }))
        : [
            field('User name', input('username', { required: true, autofocus: true, autocomplete: 'username' })),
            field(
              'Password',
              input('password', { type: 'password', required: true, autocomplete: 'current-password' }),
            ),
          ],
    );
  const content = [
    choose(mechanisms[0]),
    field('Mechanism', select('mechanism', mechanisms, { onchange: (event) => choose(event.target.value) })),
  ];
  const submit = h(singleSignOn ? 'button' : 'button.primary', { type: 'submit' }, 'Log in');
  const kafkaLogin = [
    h('p.muted', 'Use the credentials of your Kafka user.'),
    form(content, submit, logIn),
    mechanisms.some((name) => name.startsWith('SCRAM')) &&
      h(
        'p.muted',
        'The administrator of a new cluster has no password yet. Set one with ',
        h('code', 'moldau user create admin'),
        '.',
      ),
  ];
  document.title = 'Log in · Moldau';
  fill(
    document.body,
    h(
      'main.login',
      brand(),
      h('h1', 'Log in'),
      message,
      !isSecureContext &&
        notice('warn', 'This connection is not encrypted', h('p', 'Others on the network can read your credentials.')),
      singleSignOn && singleSignOnButton(singleSignOn),
      // An open form would invite people to type their company's password.
      singleSignOn ? h('details', h('summary', 'Log in as a Kafka user'), kafkaLogin) : kafkaLogin,
    ),
  );
}

function menuItems(path) {
  const isOffered = {
    schemas: session.subjects,
    clients: may.describeCluster,
    mirrors: may.describeCluster,
    connectors: may.readConnectors,
    users: may.describeCluster,
    acls: may.describeCluster,
    quotas: may.describeClusterConfigs,
  };
  const item = ([target, label]) => {
    const element = link(target, {}, icon(target || 'overview'), label);
    if (target === path || target === `${path}s`) element.ariaCurrent = 'page';
    return element;
  };
  return menu.map(([section, items]) => {
    const offered = items.filter(([target]) => !(target in isOffered) || isOffered[target]);
    return offered.length > 0 && [h('h2', section), offered.map(item)];
  });
}

// ownGroups lists the groups in the user's token. It asks for them when it is opened, because a refresh of the
// token may have changed them.
function ownGroups() {
  const list = h('ul');
  const load = async () => {
    const { groups } = await get('session').catch(() => session);
    const none = `Your token has no list of names in the claim “${session.groupsClaim}”`;
    const names = groups?.length ? groups.map((name) => `Group:${name}`) : [none];
    fill(
      list,
      names.map((name) => h('li', name)),
    );
  };
  return h('details.own-groups', { ontoggle: load }, h('summary', 'Your groups'), list);
}

function sidebar(skip, navigation) {
  const logOut = async () => {
    closePage(); // its requests would report that the session has ended
    try {
      const { wasSingleSignOn, providerLogout } = await post('logout');
      start(wasSingleSignOn && providerLogoutNotice(providerLogout));
    } catch (error) {
      const failure = [errorNotice(error), button('Log out', logOut)];
      fill(document.body, h('main.login', brand(), h('h1', 'You are still logged in'), failure));
    }
  };
  return h(
    'aside',
    skip,
    brand(),
    session.readOnly && badge('Read-only', 'warn'),
    navigation,
    h(
      'footer',
      session.loggedIn && h('div.user', h('strong', { title: session.user }, session.user), button('Log out', logOut)),
      session.groups && ownGroups(),
      themeSelect(),
      h('div', { title: 'Cluster ID' }, session.clusterId),
      h('div', `Node ${session.nodeId} · ${session.version}`),
    ),
  );
}

async function showPage() {
  const path = currentPath();
  const navigation = h('nav', { 'aria-label': 'Pages' }, menuItems(path));
  page?.close();
  const opened = new Page(session, path, navigate);
  page = opened;
  const skip = button('Skip to the content', () => opened.element.focus(), 'skip');
  fill(document.body, sidebar(skip, navigation), opened.element);
  // If this request fails, so do those of the page, which shows the cause.
  const offered = await opened.waitFor(get('permissions', { name: opened.params.name })).catch(() => may);
  if (page !== opened) return;
  may = offered;
  opened.may = offered;
  fill(navigation, menuItems(path));
  pages[path](opened);
  // On a narrow screen, the menu and the tabs scroll sideways.
  for (const current of document.querySelectorAll('[aria-current]')) {
    current.parentElement.scrollLeft = current.offsetLeft - innerWidth / 2;
  }
}

function navigate(address) {
  history.pushState(null, '', address);
  showPage();
  page.element.focus();
  scrollTo(0, 0);
}

document.addEventListener('click', (event) => {
  const anchor = event.target.closest('a');
  if (!anchor || event.button || event.ctrlKey || event.metaKey || event.shiftKey || event.altKey) return;
  event.preventDefault();
  navigate(anchor.getAttribute('href'));
});
addEventListener('popstate', () => page && showPage());
addEventListener('loggedout', () => page && start(notice('info', 'Your session has ended')));
// The user may have logged in in another tab.
addEventListener('focus', async () => {
  if (!session?.mechanisms) return;
  const current = await get('session').catch(() => ({}));
  if (current.loggedIn && session.mechanisms) start();
});
restoreTheme();
load();
