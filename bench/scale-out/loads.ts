import { randomBytes } from 'node:crypto'
import { setTimeout as pause } from 'node:timers/promises'
import type { Meter } from './meter.ts'

export interface Load {
  operation: 'put' | 'get'
  keys: 'uniform' | 'new'
  keyCount: number
  valueBytes: number
  inFlight: number
}

export interface Store {
  put(key: string, value: Buffer): Promise<unknown>
  get(key: string): Promise<Buffer | null | undefined>
}

const NOISE_BYTES = 8 * 2 ** 20
const PRELOAD_IN_FLIGHT = 32
const PAUSE_AFTER_FAILURE_MS = 100

export async function preload(plan: Load, store: Store) {
  const nextValue = valueChooser(plan)
  let next = 0
  const chain = async () => {
    while (next < plan.keyCount) await store.put(keyAt(next++, plan.keyCount), nextValue())
  }
  await Promise.all(Array.from({ length: PRELOAD_IN_FLIGHT }, chain))
}

/** Starts a closed loop. Returns a function that stops it, and waits for the requests in flight. */
export function startClientLoad(plan: Load, store: Store, meter: Meter) {
  const [nextKey, nextValue] = [keyChooser(plan), valueChooser(plan)]
  const put = () => store.put(nextKey(), nextValue())
  const get = async () => {
    if ((await store.get(nextKey()))?.length !== plan.valueBytes) throw new Error('A value is missing or truncated.')
  }
  const send = plan.operation === 'put' ? put : get
  let isStopped = false
  const chain = async () => {
    while (!isStopped) {
      const startMs = performance.now()
      try {
        await send()
        meter.onSuccess(performance.now() - startMs)
      } catch (error) {
        const { code, message } = error as NodeJS.ErrnoException
        meter.onFailure(code ?? message)
        await pause(PAUSE_AFTER_FAILURE_MS)
      }
    }
  }
  const chains = Array.from({ length: plan.inFlight }, chain)
  return async () => {
    isStopped = true
    await Promise.all(chains)
  }
}

function hexOf(fraction: number, digits: number) {
  return Math.floor(fraction * 16 ** digits)
    .toString(16)
    .padStart(digits, '0')
}

/** The keys that exist before the load starts. They are evenly spaced, and sort like `index`. */
function keyAt(index: number, keyCount: number) {
  return hexOf(index / keyCount, 8)
}

function keyChooser({ keys, keyCount }: Load) {
  return () => (keys === 'new' ? hexOf(Math.random(), 12) : keyAt(Math.floor(Math.random() * keyCount), keyCount))
}

/** The values do not compress. */
function valueChooser({ valueBytes }: Load) {
  const noise = randomBytes(NOISE_BYTES + valueBytes)
  return () => {
    const at = Math.floor(Math.random() * NOISE_BYTES)
    return noise.subarray(at, at + valueBytes)
  }
}
