import type { Build } from '../support/checkouts.ts'
import { type Document, documentOf, keyOf, times } from '../support/documents.ts'
import { serveJobs } from '../support/job-process.ts'
import { anyOf, below } from '../support/keys.ts'
import { measureOwnRate } from '../support/own-rate.ts'
import { openCordillera, PEERS, type PeerName, type Store } from './stores.ts'

/** Holds one store and its callers. It lives for the whole run, so it stays warm. */
const SCAN = 20
const SWEEP_STEP = 100
const LOAD_STEP = 1_000

let store: Store
let keys: string[]
let document: Document
let puts = 0

/** Each resolves to 1, the number of calls. */
const OPERATIONS = {
  async scan() {
    if ((await store.scan(keys[below(keys.length - SCAN)]!, SCAN)).length !== SCAN) throw new Error('A scan is short.')
    return 1
  },
  async get() {
    if ((await store.get(anyOf(keys))) === undefined) throw new Error('A document is missing.')
    return 1
  },
  async put() {
    // SQLite would not write a document that has not changed.
    await store.put(anyOf(keys), documentOf(++puts, document.text))
    return 1
  },
  async transfer() {
    const from = below(keys.length)
    await store.transfer(keys[from]!, keys[(from + 1 + below(keys.length - 1)) % keys.length]!)
    return 1
  },
}

export type StoreJobs = typeof jobs

const jobs = serveJobs({
  async open(job: { source: Build | PeerName; directory: string; keys: number; text: number; memory: number }) {
    const { source, directory } = job
    store = typeof source === 'string' ? PEERS[source](directory) : await openCordillera(directory, source, job.memory)
    keys = times(job.keys, keyOf)
    document = documentOf(0, 'x'.repeat(job.text))
    for (let at = 0; at < keys.length; at += LOAD_STEP) await store.load(keys.slice(at, at + LOAD_STEP), document)
  },

  /** Reads every document in short scans, which fills any cache for them. */
  async sweep() {
    for (let at = 0; at < keys.length; at += SWEEP_STEP) await store.scan(keys[at]!, SWEEP_STEP)
  },

  measure: (job: { operation: keyof typeof OPERATIONS; callers: number; seconds: number }) =>
    measureOwnRate(OPERATIONS[job.operation], job.callers, job.seconds),
})
