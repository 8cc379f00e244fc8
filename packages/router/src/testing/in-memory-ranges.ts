import { Buffer } from 'node:buffer'
import {
  CordilleraError,
  type Key,
  keyAfter,
  PROTOCOL_NEWEST,
  type Random,
  silentLogger,
  type Version,
} from '@cordillera/base'
import type { ManualClock } from '@cordillera/base/testing'
import {
  applyEntry,
  type Command,
  type DedupSessionId,
  type Descriptor,
  type IdempotencyRecord,
  type Intent,
  joinBlocks,
  keysOfStep,
  OUTCOME_LOCKED,
  RangeMetadata,
  type ScanEntry,
  type ScanPlan,
  type ScanResult,
  spanContains,
  type TransactionRecord,
  WriteBlockBuilder,
} from '@cordillera/ranges'
import type { DecidedReply } from '@cordillera/rpc'
import { blameKey } from '../commit/conditions.js'
import { TransactionCoordinator } from '../commit/transaction-coordinator.js'
import { ContentionMeter } from '../contention-meter.js'
import { DedupSession } from '../dispatch/dedup-session.js'
import type { AnyBatch } from '../dispatch/range-batch.js'
import { outcomeError, scattered } from '../dispatch/refusals.js'

/**
 * Two ranges that run the real apply logic and keep the history of every key. Commands are
 * reordered, delayed, duplicated or left unanswered at random, while the boundary moves.
 */
export interface Change {
  readonly version: Version
  /** Undefined for a delete. */
  readonly value: string | undefined
}

const FIRST_KEY = 'a'
const LAST_KEY = 'z'
const DELAY_MS_MAX = 20

export class InMemoryRanges {
  readonly history = new Map<Key, Change[]>()
  readonly clock: ManualClock
  readonly #random: Random
  #tables: readonly [RangeMetadata, RangeMetadata] = [new RangeMetadata(), new RangeMetadata()]
  readonly #idempotencyRecords = new Map<string, IdempotencyRecord>()
  #border = 'm'
  #epochVersion = 1
  #timestamp = 10

  constructor(clock: ManualClock, random: Random) {
    this.clock = clock
    this.#random = random
  }

  /** The coordinator stops sending and receiving once `isDead` returns true. */
  coordinator(nodeId: number, isDead: () => boolean = () => false): TransactionCoordinator {
    const { clock } = this
    const dedup = new DedupSession({ nodeId, incarnation: 1 })
    return new TransactionCoordinator({
      clock,
      random: this.#random,
      logger: silentLogger,
      dedup,
      contention: new ContentionMeter(clock, () => 1),
      isLone: () => false,
      rangeOf: (key) => (key < this.#border ? 1 : 2),
      spanOfRange: (key) =>
        key < this.#border ? { start: '', end: this.#border } : { start: this.#border, end: null },
      admission: { tryBegin: () => undefined, onAnswered: () => {}, trackAge: (call) => call },
      gate: { needOf: () => undefined, wait: () => {} },
      send: (command, deadlineMs, done) => {
        const answer: typeof done = (error, version) => {
          if (isDead()) return
          dedup.outstanding.onAnswered(command.sequence)
          done(error, version)
        }
        if (!isDead()) this.#send(dedup.session, dedup.outstanding.lowest, command, deadlineMs, answer)
      },
      get: async (key, at) => {
        const plan = { start: key, end: keyAfter(key), reverse: false, limit: 1, bytesMax: 1, values: false, at }
        return (await this.scan(plan)).entries[0]
      },
      scan: (plan) => this.scan(plan),
      validations: new Set(),
      lookUpOutcome: ({ transaction }, _deadlineMs, done) => {
        this.#later(() => {
          const record = this.#records().find(
            (one) => one.transaction.sequence === transaction.sequence && one.transaction.nodeId === transaction.nodeId,
          )
          done(undefined, { kind: 'decided', state: record?.state ?? 'absent', version: record?.version ?? 0 })
        })
      },
    })
  }

  now(): Version {
    return ++this.#timestamp
  }

  async scan(plan: ScanPlan): Promise<ScanResult> {
    const reader = this.coordinator(99)
    const decided = new Map<string, DecidedReply>()
    await this.#pause()
    for (;;) {
      const intents = this.#intents().filter(
        ({ mutation, since }) => mutation.kind !== 'check' && since < plan.at && spanContains(plan, mutation.key),
      )
      const unknown = intents.find((intent) => intent.version === 0 && !decided.has(nameOf(intent)))
      if (unknown === undefined) return this.#page(plan, intents, decided)
      const reply = await reader.stepSender.outcomeOf(unknown, plan.at)
      // If the record is absent, the next pass decides.
      decided.set(nameOf(unknown), reply)
    }
  }

  /** Moves the boundary, as a split followed by a merge would. */
  moveBorder(border: Key = 'cfimpt'[this.#random.below(6)]!): void {
    const whole = this.#tables[0].unite(this.#tables[1])
    this.#border = border
    this.#epochVersion++
    this.#tables = [
      whole.copyWithin({ start: FIRST_KEY, end: this.#border }),
      whole.copyWithin({ start: this.#border, end: LAST_KEY }),
    ]
  }

  /**
   * Cleans up one unfinished transaction. Unlike a real leader, it does not wait until it is old.
   */
  async clean(by: TransactionCoordinator): Promise<boolean> {
    const deadlineMs = this.clock.now() + 1_000
    const record = this.#records()[0]
    const intent = this.#intents()[0]
    if (record !== undefined) {
      const { transaction, primaryKey, secondaryKeys, state, version: committed } = record
      const version = state === 'committed' ? committed : await by.stepSender.abort(transaction, primaryKey, deadlineMs)
      if (version !== 'over') await by.stepSender.end({ transaction, primaryKey, secondaryKeys, version }, deadlineMs)
    } else if (intent !== undefined) {
      const { transaction, primaryKey, mutation } = intent
      const known = await by.stepSender.abort(transaction, primaryKey, deadlineMs)
      const version = known === 'over' ? 0 : known
      await by.stepSender.resolve({ transaction, primaryKey, secondaryKeys: [], version }, [mutation.key], deadlineMs)
    }
    return record !== undefined || intent !== undefined
  }

  #intents(): Intent[] {
    return this.#tables.flatMap(({ transactions }) => [...transactions.intents()])
  }

  #records(): TransactionRecord[] {
    return this.#tables.flatMap(({ transactions }) => [...transactions.records()])
  }

  #page(
    { start, end, at, limit, reverse }: ScanPlan,
    intents: readonly Intent[],
    decided: ReadonlyMap<string, DecidedReply>,
  ): ScanResult {
    const entries: ScanEntry[] = []
    for (const key of [...this.history.keys(), ...intents.map(({ mutation }) => mutation.key)].sort()) {
      if (!spanContains({ start, end }, key) || entries.some((entry) => entry.key === key)) continue
      const changes = [...(this.history.get(key) ?? [])]
      for (const { mutation, since, version, ...intent } of intents) {
        if (mutation.key !== key) continue
        const reply = decided.get(nameOf({ since, ...intent }))
        const committed = reply?.state === 'committed' ? reply.version : version
        if (committed > since)
          changes.push({ version: committed, value: mutation.kind === 'put' ? text(mutation.value) : undefined })
      }
      const { value, version } =
        changeAt(
          changes.sort((a, b) => a.version - b.version),
          at,
        ) ?? {}
      if (value !== undefined) entries.push({ key, version: version!, value: Buffer.from(value) })
    }
    if (reverse) entries.reverse()
    return { at, entries: entries.slice(0, limit), more: entries.length > limit }
  }

  /** Retries until the outcome is known or the deadline passes. Lost copies may still arrive. */
  #send(
    session: DedupSessionId,
    lowest: number,
    command: Command,
    deadlineMs: number,
    done: (error: CordilleraError | undefined, version: Version) => void,
  ): void {
    const isLost = this.#random.below(40) === 0
    if (this.#random.below(8) === 0) this.#later(() => this.#apply(session, lowest, command), 60 * DELAY_MS_MAX)
    this.#later(() => {
      const outcome = isLost && this.#random.below(2) === 0 ? undefined : this.#apply(session, lowest, command)
      const isLock = command.kind === 'transaction' && command.step.step === 'lock'
      if (outcome === 'scattered') done(scattered(), 0)
      else if (isLost || outcome === undefined) this.#later(() => done(new CordilleraError('OUTCOME_UNKNOWN'), 0))
      else if (outcome > 0) this.#later(() => done(undefined, outcome))
      else if (outcome === OUTCOME_LOCKED && !isLock && this.clock.now() < deadlineMs) {
        this.#send(session, lowest, command, deadlineMs, done)
      } else {
        const batch = { route: { rangeId: 1 }, node: 1 } as AnyBatch
        const error = outcomeError(outcome, batch)
        const step = command.kind === 'transaction' ? command.step : undefined
        this.#later(() => done(step && 'mutations' in step ? blameKey(error, step.mutations) : error, 0))
      }
    })
  }

  #apply({ nodeId, incarnation }: DedupSessionId, lowest: number, command: Command): number | 'scattered' {
    if (command.kind !== 'transaction') throw new Error('transactions alone')
    const isRight = command.key >= this.#border
    if (keysOfStep(command.step).some((key) => key >= this.#border !== isRight)) return 'scattered'
    const builder = new WriteBlockBuilder(this.#epochVersion, { nodeId, incarnation }, 64, PROTOCOL_NEWEST)
    builder.transact(command.sequence, command.key, command.step, command.guard)
    const descriptor: Descriptor = {
      rangeId: isRight ? 2 : 1,
      epoch: { version: this.#epochVersion, confVersion: 1 },
      replicas: [],
      ...(isRight ? { start: this.#border, end: LAST_KEY } : { start: FIRST_KEY, end: this.#border }),
    }
    const metadata = this.#tables[isRight ? 1 : 0]
    const versionOf = (key: Key): Version => {
      const last = this.history.get(key)?.at(-1)
      return last?.value === undefined ? 0 : last.version
    }
    const idempotencyRecordOf = (key: Key, id: string) => this.#idempotencyRecords.get(id + key)
    const view = {
      descriptor,
      metadata,
      versionOf,
      endOf: () => 0,
      modifiedOf: (key: Key) => {
        const last = this.history.get(key)?.at(-1)
        return last?.value === undefined ? undefined : { version: last.version, value: Buffer.from(last.value) }
      },
      valueHeaderOf: () => undefined,
      idempotencyRecordOf,
    }
    const entry = joinBlocks(0, this.now(), [builder.take(lowest)])
    const { writes, results, idempotencyRecords } = applyEntry(view, entry)
    for (const record of idempotencyRecords) this.#idempotencyRecords.set(record.id + record.key, record)
    for (const { key, version, value } of writes) {
      const changes = this.history.get(key) ?? []
      if (changes.length > 0 && changes.at(-1)!.version >= version) throw new Error(`${key} goes back to ${version}`)
      this.history.set(key, [...changes, { version, value: value && text(value) }])
    }
    const [result] = results
    if (result?.kind !== 'applied') throw new Error('the block is of this range')
    return result.outcomes[0]!
  }

  #later(act: () => void, mostMs = DELAY_MS_MAX): void {
    this.clock.after(1 + this.#random.below(mostMs), act)
  }

  #pause(): Promise<void> {
    return new Promise((resolve) => this.#later(resolve))
  }
}

export function changeAt(changes: readonly Change[] | undefined, at: Version): Change | undefined {
  return changes?.findLast(({ version }) => version <= at)
}

function nameOf({ transaction, since }: Pick<Intent, 'transaction' | 'since'>): string {
  return `${transaction.nodeId}.${transaction.sequence} ${since}`
}

function text(value: Uint8Array): string {
  return Buffer.from(value).toString()
}
