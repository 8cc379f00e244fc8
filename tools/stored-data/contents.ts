import { execFile } from 'node:child_process'
import { promisify } from 'node:util'
import type { Cordillera } from 'cordillera'
import type { NodeProcess } from '../local-cluster.ts'

/** Key and value are in base64url. */
export interface Entry {
  readonly keyspace: string
  readonly key: string
  readonly value: string
  readonly version: number
  readonly expiresAt?: number | undefined
}

/** `expected.json` of an archive: what the release itself has read from the other files. */
export interface Expected {
  readonly closed: Entry[]
  readonly killed: Entry[]
  readonly cluster: Entry[]
  /** The entries when the export was made, which is also where the backup's change log ends. */
  readonly backup: Entry[]
  /** The answers of the cluster, by path. */
  readonly answers: Record<string, unknown>
  /** The answer of the etcd API to a request for all keys. */
  readonly etcd: unknown
  readonly changes: unknown
  /** The fields of the oracle's records, by their bytes in hex. */
  readonly oracleRecords: Record<string, object>
  /** Logs in as `ada`, in this data alone. */
  readonly token: string
  /** The wall clock when the cluster had stopped. */
  readonly stoppedAtMs: number
}

/** The configuration that a restore of the version `at` has written, such as `user ada`. */
export interface ConfigMoment {
  readonly at: number
  readonly config: readonly string[]
}

export type OpenKeyspace = (keyspace: string) => Cordillera

export const KEYSPACES = ['default', 'shop', 'tenant-2']
export const HASHED = '/v1/kv?keyspace=events&hashed=true'
export const SETTINGS = '/v1/admin/settings/chosen'

export async function readEntries(openKeyspace: OpenKeyspace): Promise<Entry[]> {
  const databases = KEYSPACES.map(openKeyspace)
  const entries: Entry[] = []
  try {
    for (const [i, db] of databases.entries()) {
      const all = await db.entries<Buffer, Buffer>({ keyEncoding: 'buffer', valueEncoding: 'buffer' }).all()
      for (const { key, value, version, expiresAt } of all) {
        const bytes = { key: key.toString('base64url'), value: value.toString('base64url') }
        entries.push({ keyspace: KEYSPACES[i]!, ...bytes, version, expiresAt })
      }
    }
  } finally {
    await Promise.all(databases.map((db) => db.close()))
  }
  return entries
}

/** Reads the last two changes of a key from the history of watches. */
export async function readChanges(db: Cordillera): Promise<unknown> {
  const watch = db.watch({ key: 'z/total', since: (await db.getEntry('row/2/0'))!.version })
  try {
    return [(await watch.next()).value, (await watch.next()).value]
  } finally {
    await db.close()
  }
}

/** Calls the JSON gateway of the etcd API. */
export function callEtcd<Body>(node: NodeProcess, path: string, body: object): Promise<Body> {
  return node.json(`/v3/${path}`, { origin: node.etcdUrl, method: 'POST', body: JSON.stringify(body) })
}

export async function readEtcd(node: NodeProcess): Promise<unknown> {
  return (await callEtcd<{ kvs: unknown }>(node, 'kv/range', { key: btoa('\0'), range_end: btoa('\0') })).kvs
}

/** Runs a command of the node's own build against it, and returns the output. */
export async function runCommand(node: NodeProcess, ...args: string[]): Promise<string> {
  const login = node.certs === undefined ? [] : ['--tls-dir', `${node.certs}/admin`]
  const command = [node.bin, ...args, '--endpoint', node.httpAddress, ...login]
  return (await promisify(execFile)(process.execPath, command)).stdout
}
