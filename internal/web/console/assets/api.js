// Requests to the console's API.
import { parseJSON, stringify, url } from './dom.js';

export const headers = { 'X-Moldau-Console': '1' };

// showUser makes the server refuse the requests of this page once another user has logged in in another tab.
export function showUser(user = '') {
  headers['X-Moldau-User'] = encodeURIComponent(user);
}

export const get = (path, params) => request(url(`api/${path}`, params), { headers });
export const post = (path, body = {}) =>
  request(url(`api/${path}`), { method: 'POST', headers, body: stringify(body) }, !harmlessPosts.includes(path));

// harmlessPosts can be repeated without an effect on the cluster.
const harmlessPosts = 'topic/records topic/download group/preview login logout sso-begin sso-finish'.split(' ');
export const timeoutMs = 25000; // more than requestTimeout of routes.go

// sessionNotFound returns the error for a browser that is not logged in right after a successful login.
export function sessionNotFound() {
  const hint = 'allow cookies for this site; behind a load balancer, turn on sticky sessions';
  return Object.assign(new Error('the login has succeeded, but the next request did not find its session'), { hint });
}

// request throws an Error with the server's message, hint and status, and with isRisk if the user may
// override it. An incomplete list has the property warning. If a change gets no answer, its error says that
// the outcome is unknown. If it has no effect, the error has hasNoEffect.
async function request(address, options, isChange = false) {
  const unanswered = (message) =>
    isChange
      ? Object.assign(new Error(`${message}, so it is unknown whether this was done`), {
          hint: 'it may have been done; check that before you try again',
        })
      : new Error(message);
  let response;
  let text;
  try {
    response = await fetch(address, { ...options, signal: AbortSignal.timeout(timeoutMs) });
    text = await response.text();
  } catch {
    throw unanswered('the broker that serves this console does not respond');
  }
  const isJSON = response.headers.get('Content-Type') === 'application/json';
  if (response.headers.get('Content-Type')?.startsWith('text/html') || (response.status >= 500 && !isJSON)) {
    throw unanswered(`a proxy has responded in the place of the broker, with the status ${response.status}`);
  }
  const body = isJSON ? parseJSON(text) : { message: text };
  const warning = response.headers.get('X-Moldau-Warning');
  if (body?.noEffect) throw Object.assign(new Error(body.noEffect), { hasNoEffect: true });
  if (response.ok && isJSON) return warning ? Object.assign(body, { warning }) : body;
  if (response.status === 401 && !address.endsWith('/login')) dispatchEvent(new Event('loggedout'));
  throw Object.assign(new Error(body.message), { hint: body.hint, isRisk: body.isRisk, status: response.status });
}
