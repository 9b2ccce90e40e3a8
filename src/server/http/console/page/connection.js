// Talks to the node: follows its updates, and asks for a token when the node wants one.
//
// Invariant: a token is kept only once the node has accepted it. The node is said not to answer only if no answer came.

import { byId } from './dom.js';

const SILENCE_MS_MAX = 5000;
const RETRY_MS = 1000;
const UNAUTHORIZED = 401;
const FORBIDDEN = 403;
const HEADERS_TOO_LARGE = 431;

export const NO_ANSWER = 'This node does not answer';

const keptToken = () => sessionStorage.getItem('token');

function get(path, token, signal) {
  // A header takes one character for each byte, and the node compares the bytes of UTF-8.
  const encoded = token && Array.from(new TextEncoder().encode(token), byte => String.fromCharCode(byte)).join('');
  return fetch(path, { headers: token ? { Authorization: `Bearer ${encoded}` } : {}, signal });
}

/** The status and the text of the node's answer, or null if there is none. */
export async function ask(path, token = keptToken()) {
  try {
    const response = await get(path, token, AbortSignal.timeout(SILENCE_MS_MAX));
    return { isOk: response.ok, status: response.status, text: await response.text() };
  } catch {
    return null;
  }
}

/** Why this token does not do, or null if it does. */
async function refusalOf(token, needsKeys) {
  if (!token) return 'Enter the token.';
  const hint = /^["'`‘’“”„«»]/.test(token) ? 'Enter it without the quotes.' : 'Enter the content of the file.';
  const refusal = `This is not a token of this node. ${hint}`;
  // No header can carry a control character.
  if (/[\0-\b\n-\x1f\x7f]/.test(token)) return refusal;
  const answer = await ask('key?key=', token);
  if (!answer) return `${NO_ANSWER}, so the token was not checked. Try again.`;
  if (answer.status === UNAUTHORIZED || answer.status === HEADERS_TOO_LARGE) return refusal;
  if (answer.status === FORBIDDEN) return needsKeys ? 'This token shows no keys. Enter the console token.' : null;
  return answer.isOk ? null : `The token was not checked: ${answer.text}`;
}

/** Shows the dialog until the node accepts a token or the user gives up. Returns whether a token was accepted. */
function askForToken({ needsKeys = false, message = '' }) {
  const [dialog, input, refusal] = ['ask', 'token', 'refusal'].map(byId);
  const { promise, resolve } = Promise.withResolvers();
  input.value = '';
  refusal.textContent = message;
  byId('login').onsubmit = async event => {
    event.preventDefault();
    refusal.textContent = '';
    const token = input.value.trim();
    const why = await refusalOf(token, needsKeys);
    if (why) {
      refusal.textContent = why;
      input.select();
    } else {
      sessionStorage.setItem('token', token);
      resolve(true);
      dialog.close();
    }
  };
  dialog.onclose = () => {
    input.value = '';
    resolve(false);
  };
  dialog.showModal();
  return promise;
}

/** Gets a token for a node that has refused the page. */
async function signIn() {
  let message = keptToken() ? 'This node no longer accepts the token that you have entered.' : '';
  sessionStorage.removeItem('token');
  const button = byId('sign-in');
  while (!await askForToken({ message })) {
    message = '';
    button.hidden = false;
    await new Promise(resolve => button.addEventListener('click', resolve, { once: true }));
    button.hidden = true;
  }
}

/** Asks for the token that shows keys. The page keeps its present one unless it gets that. */
export async function unlockKeys() {
  if (await askForToken({ needsKeys: true })) location.reload();
}

/** Reads one stream of updates, and returns how it has ended. EventSource is of no use, as it cannot send a token. */
async function readUpdates(onState) {
  const controller = new AbortController();
  /** The result of a step, or null if the connection has failed or was silent for too long. */
  const inTime = step => {
    const timer = setTimeout(() => controller.abort(), SILENCE_MS_MAX);
    return step.catch(() => null).finally(() => clearTimeout(timer));
  };
  const response = await inTime(get('events', keptToken(), controller.signal));
  if (!response) return { end: 'silent' };
  if (response.status === UNAUTHORIZED) return { end: 'unauthorized' };
  if (!response.ok) return { end: 'refused', why: await inTime(response.text()) ?? '' };
  const reader = response.body.pipeThrough(new TextDecoderStream()).getReader();
  let unfinished = '';
  for (;;) {
    const read = await inTime(reader.read());
    if (!read) return { end: 'silent' };
    if (read.done) return { end: 'closed' };
    const events = (unfinished + read.value).split('\n\n');
    unfinished = events.pop();
    if (events.length > 0) {
      const state = JSON.parse(events.at(-1).slice('data: '.length));
      // A fault in drawing one state then leaves the connection alone.
      queueMicrotask(() => onState(state));
    }
  }
}

/** Passes each state of the node to `onState` for ever, and to `onFailure` why there is none, with advice. */
export async function follow(onState, onFailure) {
  for (;;) {
    const { end, why } = await readUpdates(onState);
    if (end === 'unauthorized') {
      onFailure('This node asks for a token', 'It shows nothing without one.');
      await signIn();
      onFailure('Connecting …', '', 'soft');
      continue;
    }
    if (end === 'silent') {
      onFailure(NO_ANSWER, 'What you see is from before. The page connects again by itself.');
    } else if (end === 'refused') {
      onFailure('This console cannot be shown now', why);
    }
    await new Promise(resolve => setTimeout(resolve, RETRY_MS));
  }
}
