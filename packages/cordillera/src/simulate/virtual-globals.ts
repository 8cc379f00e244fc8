import { AsyncResource } from 'node:async_hooks'
import crypto from 'node:crypto'
import { syncBuiltinESMExports } from 'node:module'
import timers from 'node:timers'
import promises from 'node:timers/promises'
import { promisify } from 'node:util'
import type { Clock, Random, Timer } from '@cordillera/base'

export interface VirtualEnvironment {
  readonly clock: Clock
  readonly random: Random
  /** Gets the errors that would end a real process. */
  onError(error: unknown): void
}

// biome-ignore lint/suspicious/noExplicitAny: stands for functions of Node.js with any signature.
type AnyFunction = (...args: any[]) => unknown

/** An immediate takes a little time, so that a loop of them does not stop the clock. */
const IMMEDIATE_MS = 0.1
const DELAY_MS_MAX = 2 ** 31 - 1
/** Far above the ids of real timers. */
const FIRST_TIMER_ID = 2 ** 40

/** Set while the globals are replaced. */
let world: VirtualEnvironment | undefined
const timersById = new Map<number, VirtualTimer>()
let nextTimerId = FIRST_TIMER_ID

/**
 * Replaces the timers, clocks and randomness of Node.js, and returns the function that restores
 * them. A module that loads during a run may keep a replacement. So each one uses the world of the
 * moment, or the real function between runs. A library of fake timers would be a second queue of
 * events, whose order the seed could not fix.
 */
export function replaceGlobals(given: VirtualEnvironment): () => void {
  const undo: (() => void)[] = []
  const set = (host: object, name: string, value: unknown): void => {
    const before = Object.getOwnPropertyDescriptor(host, name)
    Object.defineProperty(host, name, { value, writable: true, configurable: true })
    undo.push(() => (before ? Object.defineProperty(host, name, before) : Reflect.deleteProperty(host, name)))
  }
  const replace = (host: object, virtuals: Record<string, AnyFunction>): void => {
    for (const [name, virtual] of Object.entries(virtuals)) {
      const real: AnyFunction = Reflect.get(host, name)
      const either = (...args: unknown[]) => (world ? virtual(...args) : real.apply(host, args))
      const promised = promisify.custom in real && { [promisify.custom]: Reflect.get(promises, name) }
      set(host, name, Object.assign(either, promised))
    }
  }
  replace(promises, { setTimeout: wait, setImmediate: waitImmediate, setInterval: repeat })
  replace(promises.scheduler, { wait: (ms, options) => wait(ms, undefined, options), yield: () => waitImmediate() })
  const callbackTimers = callbackTimersOver(timers)
  replace(timers, callbackTimers)
  replace(globalThis, callbackTimers)
  replace(AbortSignal, { timeout: timeoutSignal })
  replace(performance, { now: () => world!.clock.now() })
  replace(Date, { now: () => Math.floor(world!.clock.wallMs()) })
  set(globalThis, 'Date', virtualDate(Date))
  replace(Math, { random })
  replace(crypto, { randomUUID, randomBytes, randomFillSync, randomInt })
  replace(crypto.webcrypto, { randomUUID, getRandomValues: (view) => randomFillSync(view) })
  // The test runner would report these errors without their seed, and start its next test.
  const events: NodeJS.EventEmitter = process
  for (const event of ['uncaughtException', 'unhandledRejection']) {
    const listeners = events.rawListeners(event) as AnyFunction[]
    events.removeAllListeners(event).on(event, given.onError)
    undo.push(() => {
      events.off(event, given.onError)
      for (const listener of listeners) events.on(event, listener)
    })
  }
  world = given
  syncBuiltinESMExports()
  return () => {
    world = undefined
    for (const restore of undo.reverse()) restore()
    syncBuiltinESMExports()
  }
}

/** Has the methods of Node's `Timeout` and `Immediate`. */
class VirtualTimer {
  /** Makes the real `clearImmediate` ignore this object. */
  readonly _destroyed = true
  readonly #world = world!
  readonly #context = new AsyncResource('Timeout')
  readonly #id = nextTimerId++
  readonly #callback: () => void
  readonly #delayMs: number
  readonly #repeats: boolean
  #timer: Timer | undefined
  #isCleared = false
  #hasRef = true

  constructor(callback: AnyFunction, args: unknown[], delayMs: number, { repeats = false } = {}) {
    if (typeof callback !== 'function')
      throw Object.assign(new TypeError('The callback must be a function'), { code: 'ERR_INVALID_ARG_TYPE' })
    this.#callback = () => callback.apply(this, args)
    this.#delayMs = delayMs
    this.#repeats = repeats
    this.refresh()
  }

  refresh(): this {
    this.#timer?.cancel()
    if (!this.#isCleared) this.#timer = this.#world.clock.after(this.#delayMs, () => this.#fire())
    return this
  }

  close(): this {
    this.#isCleared = true
    this.#timer?.cancel()
    timersById.delete(this.#id)
    return this
  }

  ref(): this {
    this.#hasRef = true
    return this
  }

  unref(): this {
    this.#hasRef = false
    return this
  }

  hasRef(): boolean {
    return this.#hasRef
  }

  [Symbol.toPrimitive](): number {
    timersById.set(this.#id, this)
    return this.#id
  }

  [Symbol.dispose](): void {
    this.close()
  }

  #fire(): void {
    if (this.#repeats) this.refresh()
    else timersById.delete(this.#id)
    try {
      this.#context.runInAsyncScope(this.#callback)
    } catch (error) {
      this.#world.onError(error)
    }
  }
}

/** Timers from before the run are cleared by the real functions. */
function callbackTimersOver({ clearTimeout, clearImmediate }: typeof timers): Record<string, AnyFunction> {
  const clearing = (real: AnyFunction) => (timer: unknown) => {
    const virtual = typeof timer === 'object' ? timer : timersById.get(Number(timer))
    if (virtual instanceof VirtualTimer) virtual.close()
    else real(timer)
  }
  return {
    setTimeout: (callback, ms, ...args) => new VirtualTimer(callback, args, delayOf(ms)),
    setInterval: (callback, ms, ...args) => new VirtualTimer(callback, args, delayOf(ms), { repeats: true }),
    setImmediate: (callback, ...args) => new VirtualTimer(callback, args, IMMEDIATE_MS),
    clearTimeout: clearing(clearTimeout),
    clearInterval: clearing(clearTimeout),
    clearImmediate: clearing(clearImmediate),
  }
}

/** As in Node.js, an invalid delay is one millisecond. */
function delayOf(given: unknown): number {
  const ms = Number(given)
  return ms >= 1 && ms <= DELAY_MS_MAX ? ms : 1
}

interface WaitOptions {
  readonly signal?: AbortSignal | undefined
}

function wait(ms: unknown, value?: unknown, options?: WaitOptions): Promise<unknown> {
  return waitExactly(delayOf(ms), value, options)
}

function waitImmediate(value?: unknown, options?: WaitOptions): Promise<unknown> {
  return waitExactly(IMMEDIATE_MS, value, options)
}

/** A loop that falls behind gets the values that it has missed at once, as in Node.js. */
async function* repeat(ms: unknown, value?: unknown, options?: WaitOptions): AsyncGenerator<unknown> {
  const { clock } = world!
  for (let dueMs = clock.now() + delayOf(ms); ; dueMs += delayOf(ms)) {
    yield await waitExactly(dueMs - clock.now(), value, options)
  }
}

function waitExactly(ms: number, value: unknown, { signal }: WaitOptions = {}): Promise<unknown> {
  return new Promise((resolve, reject) => {
    const timer = world!.clock.after(ms, () => {
      signal?.removeEventListener('abort', onAbort)
      resolve(value)
    })
    const onAbort = (): void => {
      timer.cancel()
      const error = new Error('The operation was aborted', { cause: signal!.reason })
      reject(Object.assign(error, { name: 'AbortError', code: 'ABORT_ERR' }))
    }
    if (signal?.aborted) onAbort()
    else signal?.addEventListener('abort', onAbort, { once: true })
  })
}

function timeoutSignal(ms: number): AbortSignal {
  const controller = new AbortController()
  const abort = () => controller.abort(new DOMException('The operation was aborted due to timeout', 'TimeoutError'))
  world!.clock.after(delayOf(ms), abort)
  return controller.signal
}

/** Its dates are instances of the real class. */
function virtualDate(real: DateConstructor): DateConstructor {
  return new Proxy(real, {
    construct: (_, args, target) => Reflect.construct(real, args.length === 0 ? [real.now()] : args, target),
    apply: () => new real(real.now()).toString(),
  })
}

function random(): number {
  const { random } = world!
  return (random.below(2 ** 21) * 2 ** 32 + random.u32()) / 2 ** 53
}

/** `offset` and `size` count elements of the view. */
function randomFillSync<Target extends ArrayBuffer | ArrayBufferView>(
  target: Target,
  offset = 0,
  size?: number,
): Target {
  const view = ArrayBuffer.isView(target) ? target : new Uint8Array(target)
  const width = (view as Partial<Uint8Array>).BYTES_PER_ELEMENT ?? 1
  const bytes = new Uint8Array(view.buffer, view.byteOffset, view.byteLength)
  const end = size === undefined ? bytes.length : (offset + size) * width
  for (let at = offset * width; at < end; at++) bytes[at] = world!.random.u32()
  return target
}

function randomBytes(size: number, callback?: AnyFunction): Buffer | undefined {
  return returnOrCall(randomFillSync(Buffer.alloc(size)), callback)
}

function randomInt(...args: unknown[]): number | undefined {
  const callback = typeof args.at(-1) === 'function' ? (args.pop() as AnyFunction) : undefined
  const [min, max] = (args[1] === undefined ? [0, args[0]] : args) as [number, number]
  if (!(min < max)) throw Object.assign(new RangeError('max must be greater than min'), { code: 'ERR_OUT_OF_RANGE' })
  return returnOrCall(min + Math.floor(random() * (max - min)), callback)
}

function returnOrCall<T>(result: T, callback: AnyFunction | undefined): T | undefined {
  if (callback === undefined) return result
  new VirtualTimer(callback, [null, result], IMMEDIATE_MS)
  return undefined
}

/** Version 4 of RFC 9562. */
function randomUUID(): string {
  const bytes = randomFillSync(Buffer.alloc(16))
  bytes[6] = (bytes[6]! & 0x0f) | 0x40
  bytes[8] = (bytes[8]! & 0x3f) | 0x80
  return bytes.toString('hex').replace(/^(.{8})(.{4})(.{4})(.{4})/, '$1-$2-$3-$4-')
}
