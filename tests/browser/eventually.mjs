// Waits for a condition. The deadline only ends a test that fails, so a busy machine makes no test fail.

import { setTimeout as sleep } from 'node:timers/promises';

export const DEADLINE_MS = 120_000;

/** Repeats `check` until it throws nothing, and returns its result. */
export async function eventually(check, deadlineMs = DEADLINE_MS) {
  const deadline = performance.now() + deadlineMs;
  for (;;) {
    try {
      return await check();
    } catch (error) {
      if (performance.now() > deadline) throw error;
    }
    await sleep(200);
  }
}
