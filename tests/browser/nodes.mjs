// Nodes on ports of their own choosing, and their clients. A node ends with the test that has started it.

import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';

import { Redis } from 'ioredis';

import { eventually } from './eventually.mjs';

export const program = name => join(process.env.PROGRAMS, name);

const scratch = mkdtempSync(join(tmpdir(), 'annulus-browser-'));
process.on('exit', () => rmSync(scratch, { recursive: true, force: true }));

export const newFolder = () => mkdtempSync(join(scratch, 'test-'));

/** The path of a new private file with this line. */
export function secretFile(line) {
  const path = join(newFolder(), 'secret');
  writeFileSync(path, `${line}\n`, { mode: 0o600 });
  return path;
}

class Node {
  #test;
  #process;
  #log = '';

  constructor(test, options) {
    const own = ['--listen', '127.0.0.1:0', '--http-listen', '127.0.0.1:0', '--data-dir', newFolder()];
    this.#test = test;
    this.#process = spawn(program('annulus'), ['node', ...own, '--workers', '1', ...options]);
    for (const stream of [this.#process.stdout, this.#process.stderr]) {
      stream.on('data', text => this.#log += text);
    }
    test.after(() => this.kill());
  }

  /** The address that the node names behind these words. */
  logged(words) {
    return eventually(() => {
      const found = this.#log.match(`${words}(127\\.0\\.0\\.1:\\d+)`);
      if (!found) throw new Error(`the node has not said "${words}":\n${this.#log}`);
      return found[1];
    });
  }

  async ready() {
    this.address = await this.logged('listening on ');
    this.url = `http://${await this.logged('health checks: http://')}/`;
    await eventually(async () => {
      const response = await fetch(`${this.url}readyz`);
      if (!response.ok) throw new Error(`the node is not ready: ${await response.text()}`);
    });
    return this;
  }

  /** A client that has connected, and has sent nothing. */
  async client(options = {}) {
    const quiet = { protocol: 2, enableReadyCheck: false, disableClientInfo: true };
    const client = new Redis(`redis://${this.address}`, { ...quiet, lazyConnect: true, ...options });
    // Its commands fail too, which is where a test learns of that.
    client.on('error', () => {});
    this.#test.after(() => client.disconnect());
    await client.connect();
    return client;
  }

  /** The value of a series of the metrics. */
  async metric(series) {
    const lines = (await (await fetch(`${this.url}metrics`)).text()).split('\n');
    return Number(lines.find(line => line.startsWith(`${series} `))?.split(' ').at(-1));
  }

  signal(name) {
    this.#process.kill(name);
  }

  /** Stops the process, and returns when it stands still. */
  async stop() {
    this.signal('SIGSTOP');
    await eventually(() => {
      if (!readFileSync(`/proc/${this.#process.pid}/stat`, 'utf8').includes(') T ')) throw new Error('the node runs');
    });
  }

  async kill() {
    if (this.#process.kill('SIGKILL')) await once(this.#process, 'exit');
  }
}

export const startNode = (test, ...options) => new Node(test, options).ready();

/** Three nodes of a `mirror` or a `ring`, which are named as a StatefulSet would name them. */
export async function startCluster(test, layout, ...more) {
  const names = [0, 1, 2].map(number => `annulus-production-${number}`);
  const options = ['--peer-listen', '127.0.0.1:0', '--layout', layout, '--memory-max', '64MiB', ...more];
  const first = new Node(test, ['--id', names[0], ...options]);
  const seed = await first.logged('listening for other nodes on ');
  const nodes = [first, ...names.slice(1).map(name => new Node(test, ['--id', name, ...options, '--join', seed]))];
  return Promise.all(nodes.map((node, place) => Object.assign(node, { name: names[place] }).ready()));
}

/** The nodes of a mirror, with the primary first. */
export function primaryFirst(nodes) {
  return eventually(async () => {
    const primary = await Promise.any(nodes.map(async node => {
      if (!(await fetch(`${node.url}primaryz`)).ok) throw new Error(`${node.name} is not the primary`);
      return node;
    }));
    return [primary, ...nodes.filter(node => node !== primary)];
  });
}

/** Sends requests on a schedule until the test ends. It waits for no reply, and catches up when it is late. */
export function sendSteadily(test, perSecond, send) {
  const began = performance.now();
  let sent = 0;
  const timer = setInterval(() => {
    for (; sent < (performance.now() - began) / 1000 * perSecond; sent += 1) {
      send(sent).catch(() => {});
    }
  }, 5);
  test.signal.addEventListener('abort', () => clearInterval(timer));
}

/** Sends so many requests at once, and returns their replies. */
export const sendAtOnce = (count, send) => Promise.all(Array.from({ length: count }, (_, number) => send(number)));
