import { mkdirSync } from 'node:fs'
import { createRequire } from 'node:module'
import { join } from 'node:path'
import { type Build, importFrom } from '../support/checkouts.ts'
import type { Document } from '../support/documents.ts'

/** An embedded database of JSON documents, which syncs every write before it answers. */
export interface Store {
  load(keys: string[], document: Document): unknown
  get(key: string): Document | undefined | Promise<Document | undefined>
  put(key: string, document: Document): unknown
  /** Returns the keys and the parsed documents. */
  scan(start: string, limit: number): unknown[] | Promise<unknown[]>
  /** Moves one unit of `n` from one document to another, in a transaction. */
  transfer(from: string, to: string): unknown
}

/** The peers are no dependencies of the project, so these are the parts of their types in use. */
interface Lmdb {
  get(key: string): Document | undefined
  put(key: string, value: Document): Promise<unknown>
  getRange(options: { start: string; limit: number }): Iterable<unknown>
  transaction(work: () => void): Promise<unknown>
}

interface Sqlite {
  exec(sql: string): void
  prepare<Row>(sql: string): Record<'run', (...values: unknown[]) => unknown> & {
    get(...values: unknown[]): Row
    all(...values: unknown[]): Row[]
  }
  transaction<Args extends unknown[]>(work: (...args: Args) => void): { immediate(...args: Args): void }
}

/** It also finds packages through `NODE_PATH`. */
const load = createRequire(import.meta.url)

/** By the names of their packages. */
export const PEERS = { lmdb: openLmdb, 'better-sqlite3': openSqlite }
export type PeerName = keyof typeof PEERS

export function isInstalled(peer: PeerName): boolean {
  try {
    return Boolean(load.resolve(peer))
  } catch {
    return false
  }
}

const plus = (document: Document | undefined, amount: number) => ({ ...document!, n: document!.n + amount })

export async function openCordillera(directory: string, build: Build, memoryMiB: number): Promise<Store> {
  const { open } = await importFrom(build, 'index')
  const db = open<string, Document>(directory, { valueEncoding: 'json', ...(memoryMiB > 0 && { memoryMiB }) })
  return {
    load: (keys, value) => db.batch(keys.map((key) => ({ type: 'put', key, value }))),
    get: (key) => db.get(key),
    put: (key, document) => db.put(key, document),
    scan: (gte, limit) => db.iterator({ gte, limit }).all(),
    transfer: (from, to) =>
      db.transaction(async (tx) => {
        const [source, target] = await tx.getMany([from, to])
        await tx.put(from, plus(source, -1))
        await tx.put(to, plus(target, 1))
      }),
  }
}

function openLmdb(directory: string): Store {
  // With `overlappingSync`, a put would resolve before it is on the disk.
  const db: Lmdb = load('lmdb').open(directory, { encoding: 'json', overlappingSync: false, noSubdir: false })
  return {
    load: (keys, document) => Promise.all(keys.map((key) => db.put(key, document))),
    get: (key) => db.get(key),
    put: (key, document) => db.put(key, document),
    scan: (start, limit) => [...db.getRange({ start, limit })],
    transfer: (from, to) =>
      db.transaction(() => {
        db.put(from, plus(db.get(from), -1))
        db.put(to, plus(db.get(to), 1))
      }),
  }
}

function openSqlite(directory: string): Store {
  mkdirSync(directory)
  const db: Sqlite = new (load('better-sqlite3'))(join(directory, 'database'))
  db.exec(`pragma journal_mode = wal; pragma synchronous = full;
    create table documents (key text primary key, value text) without rowid`)
  type Row = { key: string; value: string }
  const read = db.prepare<Row>('select value from documents where key = ?')
  const write = db.prepare('replace into documents values (?, ?)')
  const range = db.prepare<Row>('select key, value from documents where key >= ? order by key limit ?')
  const get = (key: string): Document => JSON.parse(read.get(key).value)
  const put = (key: string, document: Document) => write.run(key, JSON.stringify(document))
  return {
    load: db.transaction((keys: string[], document: Document) => {
      for (const key of keys) put(key, document)
    }).immediate,
    get,
    put,
    scan: (start, limit) => range.all(start, limit).map(({ key, value }) => [key, JSON.parse(value)]),
    transfer: db.transaction((from: string, to: string) => {
      put(from, plus(get(from), -1))
      put(to, plus(get(to), 1))
    }).immediate,
  }
}
