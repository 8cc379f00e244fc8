import { createCipheriv } from 'node:crypto'
import { openSync, readFileSync, writeSync } from 'node:fs'
import { setTimeout as pause } from 'node:timers/promises'
import { SeededRandom } from '@cordillera/base'
import { nowMs } from './recording-drive.js'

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

/** A value starts with the number of the write that has stored it. */
export function valueFor(number, bytes) {
  const start = (number * 977) % (NOISE.length - bytes)
  return Buffer.concat([Buffer.from(`${number} `), NOISE.subarray(start, start + bytes)])
}

/** Returns the kind of a write, and its changes. A change without `bytes` deletes its key. */
export function planOf({ lane, number, size = 'small' }) {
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
  events = []
  #fd

  /** @param {string} [path] */
  constructor(path) {
    if (path !== undefined) this.#fd = openSync(path, 'a')
  }

  static read(path) {
    const lines = readFileSync(path, 'utf8').split('\n').slice(0, -1)
    return lines.map((line) => JSON.parse(line))
  }

  note(is, fields = {}) {
    const event = { atMs: nowMs(), is, ...fields }
    this.events.push(event)
    if (this.#fd !== undefined) writeSync(this.#fd, `${JSON.stringify(event)}\n`)
  }

  /** Notes when `work` began and ended, so that power cuts can aim at it. */
  async phase(name, work) {
    const sinceMs = nowMs()
    const result = await work()
    this.note('phase', { name, sinceMs })
    return result
  }
}

function write(db, { kind, changes }, number, options) {
  const operations = changes.map(({ key, bytes }) =>
    bytes === undefined ? { type: 'del', key } : { type: 'put', key, value: valueFor(number, bytes) },
  )
  if (kind === 'put') return db.put(operations[0].key, operations[0].value, options)
  if (kind === 'batch') return db.batch(operations, options)
  return db.transaction(async (tx) => {
    for (const { type, key, value } of operations) await (type === 'put' ? tx.put(key, value) : tx.del(key))
  }, options)
}

/** Lanes that write until they are stopped. No two loads in a journal may share a lane. */
export class WriteLoad {
  acknowledged = 0
  /** The errors of the writes that have failed. */
  errors = []
  #isStopped = false
  #lanes

  /**
   * @param {any} db
   * @param {EventJournal} journal
   * @param {{ lanes: number[], size: string, pauseMs: number, isDurable?: boolean, syncEvery?: number }} options
   *   `isDurable` says that the database syncs every write, and `syncEvery` makes some ask for it.
   */
  constructor(db, journal, { lanes, size, pauseMs, isDurable = true, syncEvery = Infinity }) {
    /** The average pause between the writes of a lane. */
    this.pauseMs = pauseMs
    this.#lanes = lanes.map(async (lane) => {
      for (let number = 1; !this.#isStopped; number++) {
        const sync = number % syncEvery === 0
        let version
        const options = { onVersion: (given) => (version = given), ...(sync && { sync }) }
        journal.note('begin', { lane, number, size })
        try {
          await write(db, planOf({ lane, number, size }), number, options)
          journal.note('done', { lane, number, version, isDurable: isDurable || sync })
          this.acknowledged++
        } catch (error) {
          journal.note('failed', { lane, number, code: error.code ?? error.message })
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
