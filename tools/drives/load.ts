import { createCipheriv } from 'node:crypto'
import { openSync, readFileSync, writeSync } from 'node:fs'
import { setTimeout as pause } from 'node:timers/promises'
import { SeededRandom } from '@cordillera/base'
import type { Cordillera, Durability, VersionListener } from 'cordillera'
import type { CodedError } from '../soak/cluster.ts'
import { nowMs } from './recording-drive.ts'

/**
 * A load of writes. A *lane* makes one write at a time, on keys of its own. Each write follows from
 * its lane and its number, so the journal only has to say when it began and how it ended.
 */

/** Every lane has keys under each of these letters, so its batches span ranges. */
export const LETTERS = [...'abcdefgh']
/** The span of the load's keys. */
export const LOAD_SPAN = { gte: 'a', lt: 'i' }
const KEYS_PER_LANE = 400
/** Has no factor in common with the keys of a lane, so that a batch writes no key twice. */
const KEY_STRIDE = 7
/** Every cut replays and compares the data, so each scenario writes only as much as it needs. */
const SIZES = {
  small: { valueBytesMax: 2_000, hasLargeBatches: false },
  medium: { valueBytesMax: 16_000, hasLargeBatches: false },
  mixed: { valueBytesMax: 2_000, hasLargeBatches: true },
}
/** A large batch is sent in parts. */
const LARGE_BATCH = { everyWrites: 400, keys: 300, valueBytes: 15_000 }
const PAUSE_AFTER_FAILURE_MS = 50
/** Bytes that do not compress, and that are the same in every process. */
const NOISE = createCipheriv('aes-128-ctr', Buffer.alloc(16), Buffer.alloc(16)).update(Buffer.alloc(1 << 20))

export type Database = Cordillera<string, Buffer>
export type Plan = ReturnType<typeof planOf>
type Size = keyof typeof SIZES
type WriteId = { lane: number; number: number }
export type WriteEnding =
  { is: 'done'; isDurable: boolean; version?: number | undefined } | { is: 'failed'; code: string }

type Note =
  | (WriteId & ({ is: 'begin'; size?: Size } | WriteEnding))
  | { is: 'phase'; name: string; sinceMs: number }
  | { is: 'durable'; name: string; sinceMs: number }
  | { is: 'locked'; version: number }
  | { is: 'killed'; lanes: number[] }
  | { is: 'fault'; name: string }
  | { is: `${'open' | 'compact' | 'close'}-failed`; code: string | undefined; message: string }
export type JournalEvent = Note & { atMs: number }

export interface LoadOptions {
  lanes: number[]
  size: Size
  pauseMs: number
  /** True if the database syncs every write. */
  isDurable?: boolean
  /** Makes some writes ask for a sync. */
  syncEvery?: number | undefined
}

/** A value starts with the number of the write that has stored it. */
export function valueFor(number: number, bytes: number) {
  const start = (number * 977) % (NOISE.length - bytes)
  return Buffer.concat([Buffer.from(`${number} `), NOISE.subarray(start, start + bytes)])
}

/** Returns the kind of a write, and its changes. A change without `bytes` deletes its key. */
export function planOf({ lane, number, size = 'small' }: WriteId & { size?: Size }) {
  const { valueBytesMax, hasLargeBatches } = SIZES[size]
  const random = new SeededRandom(lane * 1_000_003 + number)
  const isLarge = hasLargeBatches && random.below(LARGE_BATCH.everyWrites) === 0
  const kind = isLarge ? 'batch' : ['put', 'put', 'batch', 'batch', 'transaction'][random.below(5)]
  const first = random.below(KEYS_PER_LANE)
  const length = isLarge ? LARGE_BATCH.keys : kind === 'put' ? 1 : 2 + random.below(6)
  const changes = Array.from({ length }, (_, i) => {
    const slot = (first + KEY_STRIDE * i) % KEYS_PER_LANE
    const key = `${LETTERS[slot % LETTERS.length]}/${lane}/${slot}`
    if (i > 0 && random.below(7) === 0) return { key, bytes: undefined }
    // Most values are small.
    return { key, bytes: isLarge ? LARGE_BATCH.valueBytes : random.below(random.below(valueBytesMax)) }
  })
  return { kind, changes }
}

/** The events of a run. With a path, they also go to a file, which outlives a killed process. */
export class EventJournal {
  events: JournalEvent[] = []
  #fd: number | undefined

  constructor(path?: string) {
    if (path !== undefined) this.#fd = openSync(path, 'a')
  }

  static read(path: string) {
    const lines = readFileSync(path, 'utf8').split('\n').slice(0, -1)
    return lines.map((line) => JSON.parse(line) as JournalEvent)
  }

  note(note: Note) {
    const event = { atMs: nowMs(), ...note }
    this.events.push(event)
    if (this.#fd !== undefined) writeSync(this.#fd, `${JSON.stringify(event)}\n`)
  }

  /** Notes when `work` began and ended, so that power cuts can aim at it. */
  async phase<T>(name: string, work: () => Promise<T>) {
    const sinceMs = nowMs()
    const result = await work()
    this.note({ is: 'phase', name, sinceMs })
    return result
  }
}

function write(db: Database, { kind, changes }: Plan, number: number, options: Durability & VersionListener) {
  const operations = changes.map(({ key, bytes }) =>
    bytes === undefined ? { type: 'del' as const, key } : { type: 'put' as const, key, value: valueFor(number, bytes) },
  )
  if (kind === 'put') return db.put(operations[0]!.key, operations[0]!.value!, options)
  if (kind === 'batch') return db.batch(operations, options)
  return db.transaction(async (tx) => {
    for (const { type, key, value } of operations) await (type === 'put' ? tx.put(key, value) : tx.del(key))
  }, options)
}

/** Lanes that write until they are stopped. No two loads in a journal may share a lane. */
export class WriteLoad {
  acknowledged = 0
  /** The errors of the writes that have failed. */
  errors: unknown[] = []
  /** The average pause between the writes of a lane. */
  pauseMs: number
  #isStopped = false
  #lanes

  constructor(
    db: Database,
    journal: EventJournal,
    { lanes, size, pauseMs, isDurable = true, syncEvery = Infinity }: LoadOptions,
  ) {
    this.pauseMs = pauseMs
    this.#lanes = lanes.map(async (lane) => {
      for (let number = 1; !this.#isStopped; number++) {
        const sync = number % syncEvery === 0
        let version: number | undefined
        const options = { onVersion: (given: number) => (version = given), ...(sync && { sync }) }
        journal.note({ is: 'begin', lane, number, size })
        try {
          await write(db, planOf({ lane, number, size }), number, options)
          journal.note({ is: 'done', lane, number, version, isDurable: isDurable || sync })
          this.acknowledged++
        } catch (error) {
          const { code, message } = error as CodedError
          journal.note({ is: 'failed', lane, number, code: code ?? message })
          this.errors.push(error)
          await pause(PAUSE_AFTER_FAILURE_MS)
        }
        if (this.pauseMs > 0) await pause(2 * this.pauseMs * Math.random())
      }
    })
  }

  async stop() {
    this.#isStopped = true
    await Promise.all(this.#lanes)
  }
}
