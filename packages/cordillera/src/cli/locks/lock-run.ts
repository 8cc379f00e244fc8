import { randomBytes } from 'node:crypto'
import { hostname } from 'node:os'
import type { GrantedLock } from '@cordillera/api'
import { CordilleraError, every, hasCode, roughDuration, withinWait } from '@cordillera/base'
import { lockUnanswered, mayRepeat, renewalMs, safeMs } from '@cordillera/coordination'
import { TIMESTAMPS_PER_MS } from '@cordillera/ranges'
import { delay, PauseAwareClock, parseValue, SystemClock } from '@cordillera/runtime'
import { type CommandContext, ExitStatus } from '../command-context.js'
import { parseFlag, parseMs } from '../flag-values.js'
import { queryOf } from '../http/api-client.js'
import { EndpointFailover } from '../http/endpoint-failover.js'
import { errorLine } from '../output/print-error.js'
import { outlivesTerminal } from '../signals.js'
import { ProcessTree, statusOf } from './process-tree.js'
import { Watchdog } from './watchdog.js'

/** `EX_TEMPFAIL` of sysexits.h. */
const TRY_AGAIN = 75
/** These would end this process, so the job gets them instead, and keeps its lock until it ends. */
const SIGNALS = [
  'SIGINT',
  'SIGTERM',
  'SIGHUP',
  'SIGQUIT',
  'SIGABRT',
  'SIGALRM',
  'SIGUSR1',
  'SIGUSR2',
  'SIGVTALRM',
  'SIGXCPU',
  'SIGIO',
  'SIGPWR',
  'SIGPROF',
  'SIGSTKFLT',
  'SIGSYS',
  'SIGTRAP',
] as const
/** The command may be stopped this late, which is small beside the lock's margin of seconds. */
const TICK_MS = 100
/** Short, because the lock's time runs out while the command looks for another node. */
const FAILOVER_PAUSE_MS = 200
/** Leaves time to try another node before the command is stopped. */
const SILENCE_MS = 1_500

export async function lockRun(context: CommandContext): Promise<void> {
  const lock = new HttpLock(context)
  const interrupt = new AbortController()
  let onSignal = (signal: NodeJS.Signals): void => interrupt.abort(signal)
  const listener = (signal: NodeJS.Signals): void => onSignal(signal)
  for (const signal of SIGNALS) process.on(signal, listener)
  if (outlivesTerminal()) process.off('SIGHUP', listener)
  // Without a terminal, the job would not be suspended together with this process.
  const staysAwake = (): void => {}
  if (!context.io.isTerminal) process.on('SIGTSTP', staysAwake)
  let watchdog: Watchdog | undefined
  try {
    const waitMs = parseFlag('--wait-ms', context.flags.waitMs, parseMs) ?? Number.POSITIVE_INFINITY
    const granted = await lock.acquire(waitMs, interrupt.signal)
    interrupt.signal.throwIfAborted()
    watchdog = new Watchdog((reason) => context.io.err(`cordillera: the job's watchdog has failed: ${reason}\n`))
    const job = start(context, granted, lock, watchdog)
    onSignal = (signal) => job.kill(signal)
    const status = await supervise(lock, job, watchdog, context)
    // The command may have failed because a write with `LOCK_UNTIL` got no answer.
    if (status !== 0 && !lock.hasPassed(granted.until)) {
      lock.abandon()
      context.io.err(`cordillera: the command failed, so the lock stays for up to ${roughDuration(lock.ttlMs)}\n`)
    }
    throw new ExitStatus(status)
  } catch (error) {
    if (interrupt.signal.aborted) throw new ExitStatus(statusOf(interrupt.signal.reason))
    if (!hasCode(error, 'LOCK_HELD') && !hasCode(error, 'LOCK_LOST')) throw error
    context.io.err(`cordillera: ${errorLine(error)}\n`)
    throw new ExitStatus(TRY_AGAIN)
  } finally {
    watchdog?.close()
    await lock.release()
    for (const signal of SIGNALS) process.off(signal, listener)
    process.off('SIGTSTP', staysAwake)
  }
}

function start(
  { args, io }: CommandContext,
  { token, until }: GrantedLock,
  lock: HttpLock,
  watchdog: Watchdog,
): ProcessTree {
  watchdog.send({ deadlineMs: lock.safeUntilMs })
  const environment = { ...io.environment, LOCK_TOKEN: String(token), LOCK_UNTIL: String(until) }
  return new ProcessTree(args.slice(1) as string[], {
    environment,
    marker: 'LOCK_TOKEN',
    isTerminal: io.isTerminal,
    watchdog,
  })
}

/** Renews the lock until the whole job has ended, and stops the job before the lock can pass on. */
async function supervise(
  lock: HttpLock,
  job: ProcessTree,
  watchdog: Watchdog,
  { io }: CommandContext,
): Promise<number> {
  let loss: unknown
  const stop = (error: unknown): void => {
    if (loss !== undefined) return
    loss = error
    io.err('cordillera: stopping the command, because the lock is not renewed\n')
    job.kill('SIGTERM')
  }
  const done = new AbortController()
  const onRenewed = (): void => watchdog.send({ deadlineMs: lock.safeUntilMs })
  lock.keepRenewing(done.signal, onRenewed).catch((error) => done.signal.aborted || stop(error))
  const look = (): void => {
    const usedFraction = lock.ageMs / safeMs(lock.ttlMs)
    if (usedFraction >= 2 / 3) stop(notRenewed())
    if (usedFraction >= 1) job.kill('SIGKILL')
  }
  const timer = every(lock.clock, TICK_MS, look)
  const explainWait = async (): Promise<void> => {
    await job.exited
    if (done.signal.aborted) return
    const notice = lock.clock.after(1_000, () =>
      io.err('cordillera: the command has ended; waiting for its children\n'),
    )
    done.signal.addEventListener('abort', () => notice.cancel())
  }
  // `ended` reports the same error.
  explainWait().catch(() => {})
  const status = await job.ended().finally(() => {
    timer.cancel()
    done.abort()
  })
  // After a suspension, the end of the job can arrive before the timer has noticed the loss.
  if (lock.clock.upMs() >= lock.safeUntilMs) loss ??= notRenewed()
  if (loss === undefined) return status
  lock.abandon()
  throw loss
}

function notRenewed(): CordilleraError {
  return new CordilleraError('LOCK_LOST', { detail: 'the lock could not be renewed in time' })
}

/** A place in the queue of a lock, through the HTTP API. */
class HttpLock {
  readonly clock = new SystemClock()
  readonly ttlMs: number
  readonly #failover: EndpointFailover
  readonly #query: Readonly<Record<string, string | boolean | undefined>>
  readonly #value: Uint8Array
  #token: number | undefined
  /** When the last successful request was sent. */
  #sentAtMs = 0
  /** The version of the last successful renewal. */
  #renewedAt = 0

  constructor({ client, args: [name], flags }: CommandContext) {
    this.ttlMs = parseValue('--ttl-ms', String(flags.ttlMs), parseMs)
    this.#failover = new EndpointFailover(client)
    const id = `${hostname()
      .replace(/[^!-~]/g, '')
      .slice(0, 64)}:${process.pid}:${randomBytes(4).toString('hex')}`
    this.#query = { name, keyspace: flags.keyspace, id }
    this.#value = Buffer.from(String(flags.value ?? ''))
  }

  get ageMs(): number {
    return this.clock.upMs() - this.#sentAtMs
  }

  /** When the safe time ends, by `upMs`. */
  get safeUntilMs(): number {
    return this.#sentAtMs + safeMs(this.ttlMs)
  }

  acquire(waitMs: number, signal: AbortSignal): Promise<GrantedLock> {
    const late = new AbortController()
    return withinWait(
      new PauseAwareClock(),
      waitMs,
      this.#acquire(waitMs, AbortSignal.any([signal, late.signal])),
      () => {
        late.abort()
        // A release would get no answer either.
        this.abandon()
        return lockUnanswered()
      },
    )
  }

  async #acquire(waitMs: number, signal: AbortSignal): Promise<GrantedLock> {
    const endMs = this.clock.now() + waitMs
    // An endpoint that has never answered may be mistyped, so the command does not wait for it.
    let hasAnswered = false
    // The first request does not wait, so an interrupted waiter knows the token of its place.
    for (let nextWaitMs = 0; ; nextWaitMs = Math.min(endMs - this.clock.now(), renewalMs(this.ttlMs), 60_000)) {
      try {
        const granted = await this.#post({ waitMs: Math.max(0, Math.floor(nextWaitMs)) }, signal)
        hasAnswered = true
        // A long wait has used up some of the safe time, so the lock is renewed first.
        if (this.ageMs < safeMs(this.ttlMs) / 4) return granted
      } catch (error) {
        const isHeld = hasCode(error, 'LOCK_HELD')
        if (isHeld) this.#token = (error as CordilleraError).details?.token as number | undefined
        hasAnswered ||= error instanceof CordilleraError && error.details?.status !== undefined
        const mayRetry = isHeld || (mayRepeat(error) && hasAnswered)
        if (!mayRetry || signal.aborted || this.clock.now() >= endMs) throw error
        if (isHeld) this.#sentAtMs = this.clock.upMs()
        else await this.#moveOn()
      }
    }
  }

  async keepRenewing(signal: AbortSignal, onRenewed: () => void): Promise<void> {
    // With the shortest time to live, a quarter of it would leave too little time for a retry.
    const periodMs = Math.min(renewalMs(this.ttlMs), safeMs(this.ttlMs) / 4)
    while (!signal.aborted) {
      if (this.ageMs < periodMs) await delay(TICK_MS)
      else {
        await this.#post({ token: this.#token! }, signal).then(onRenewed, (error) => {
          if (!mayRepeat(error)) throw error
          return signal.aborted ? undefined : this.#moveOn()
        })
      }
    }
  }

  /** True if the next holder's reads certainly come after this timestamp. */
  hasPassed(timestamp: number): boolean {
    return this.#renewedAt >= timestamp
  }

  /** Lets the lock end by itself. Only that protects the next holder from a write in flight. */
  abandon(): void {
    this.#token = undefined
  }

  /** If this fails, the lock ends by itself. */
  async release(): Promise<void> {
    this.#failover.close()
    if (this.#token === undefined) return
    const target = `/v1/locks${queryOf({ ...this.#query, token: String(this.#token) })}`
    await this.#failover.client
      .request(target, { method: 'DELETE', signal: AbortSignal.timeout(2 * SILENCE_MS) })
      .catch(() => {})
  }

  async #post({ waitMs = 0, token }: { waitMs?: number; token?: number }, signal: AbortSignal): Promise<GrantedLock> {
    if (this.#sentAtMs === 0) void this.#failover.learn()
    const sentAtMs = this.clock.upMs()
    const query = queryOf({
      ...this.#query,
      ttlMs: String(this.ttlMs),
      // Without `waitMs`, the node waits longer for an election.
      waitMs: waitMs > 0 ? String(waitMs) : undefined,
      token: token?.toString(),
    })
    const silenceMs = token === undefined ? waitMs + 10_000 : Math.max(SILENCE_MS, this.ttlMs / 10)
    const request = { method: 'POST', body: this.#value, signal, silenceMs }
    const value = await this.#failover.client.json<GrantedLock>(`/v1/locks${query}`, request)
    this.#token = value.token
    this.#renewedAt = value.until - value.ttlMs * TIMESTAMPS_PER_MS
    this.#sentAtMs = sentAtMs
    return value
  }

  async #moveOn(): Promise<void> {
    await delay(FAILOVER_PAUSE_MS)
    await this.#failover.moveOn()
  }
}
