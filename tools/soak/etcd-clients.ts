import type { ChildProcess } from 'node:child_process'
import { randomUUID } from 'node:crypto'
import { setTimeout as pause } from 'node:timers/promises'
import type { RangesPage, SplitBody } from '@cordillera/api'
import {
  CompareTarget,
  decode,
  type Event,
  EventType,
  encode,
  type KeyValue,
  METHODS,
  type Method,
  type TxnResponse,
} from '@cordillera/etcd'
import { oneOf } from '@cordillera/simulator'
import { Client, credentials, type ServiceError, status } from '@grpc/grpc-js'
import { tlsOptions } from '../local-cluster.ts'
import { type Code, type CodedError, codedError, until } from './cluster.ts'
import type { Workload, World } from './workloads.ts'

const KEYS = ['a', 'z']
const ALL_KEYS = { key: Buffer.of(0), rangeEnd: Buffer.of(0) }
const CALL_MS = 10_000
const WATCH_MS = 3_000
const LEASE_SECONDS = 5
/** The soak knows errors by the codes of the library. */
const CODES: Partial<Record<status, Code>> = {
  [status.UNAVAILABLE]: 'OUTCOME_UNKNOWN',
  [status.DEADLINE_EXCEEDED]: 'OUTCOME_UNKNOWN',
  [status.RESOURCE_EXHAUSTED]: 'OVERLOADED',
  [status.NOT_FOUND]: 'LEASE_NOT_FOUND',
}

/** Protobuf lets a sender leave out any field, at any depth. */
type Sparse<T> = T extends Uint8Array ? T : { [Field in keyof T]?: Sparse<T[Field]> }

interface Put {
  answer: TxnResponse | undefined
  seenAt: number | undefined
}

const textOf = (bytes: Uint8Array) => Buffer.from(bytes).toString()
const describe = (kv: KeyValue | undefined) => kv && `"${textOf(kv.value)}", write ${kv.version} at ${kv.modRevision}`

/** Workloads as in `workloads.ts`, over gRPC. The watch checks the writes of the other two. */
export async function etcdWorkloads({ cluster, random, onViolation }: World): Promise<Record<string, Workload>> {
  const { ca, key = '', cert = '' } = tlsOptions(cluster.tlsDir!)
  const login = credentials.createSsl(Buffer.from(ca), Buffer.from(key), Buffer.from(cert))
  const options = { 'grpc.ssl_target_name_override': 'localhost', 'grpc.max_reconnect_backoff_ms': 2_000 }
  const clients = cluster.nodes.map((node) => new Client(node.etcdAddress, login, options))

  /** Yields the answers of any node. On the wire, a unary call is a stream too. */
  async function* call<Request, Response>(
    { path, request, response }: Method<Request, Response>,
    message: NoInfer<Sparse<Request>>,
  ): AsyncGenerator<Response> {
    const stream = oneOf(random, clients).makeBidiStreamRequest(
      path,
      (sent: Sparse<Request>) => encode(request, sent as Partial<Request>),
      (bytes) => decode(response, bytes),
      { deadline: Date.now() + CALL_MS },
    )
    try {
      yield* stream.end(message)
    } catch (error) {
      const { code, message } = error as ServiceError
      throw codedError(CODES[code], `${path}: ${message}`)
    } finally {
      stream.on('error', () => {}).cancel()
    }
  }

  async function ask<Request, Response>(method: Method<Request, Response>, message: NoInfer<Sparse<Request>>) {
    const answers = []
    for await (const answer of call(method, message)) answers.push(answer)
    return answers[0]!
  }

  const get = async (name: string) => (await ask(METHODS.range, { key: Buffer.from(name) })).kvs[0]
  /** By key, the revision of the newest acknowledged put. */
  const floors = new Map<string, number>()
  /** By value, the puts that the watch has yet to confirm. */
  const puts = new Map<string, Put>()
  /** The entries at `revision` according to the watch, and the processes that ran at that time. */
  let view: { revision: number; entries: Map<string, KeyValue>; processes: (ChildProcess | undefined)[] }

  async function list() {
    const processes = cluster.nodes.map(({ child }) => child)
    const { header, kvs } = await ask(METHODS.range, ALL_KEYS)
    view = { revision: header.revision, entries: new Map(kvs.map((kv) => [textOf(kv.key), kv])), processes }
    puts.clear()
  }

  async function compareAndPut() {
    const name = oneOf(random, KEYS)
    const [key, floor] = [Buffer.from(name), floors.get(name) ?? 0]
    const modRevision = (await get(name))?.modRevision ?? 0
    if (modRevision < floor) onViolation(`etcd: a get of ${name} found ${modRevision}, after a put at ${floor}.`)
    const [value, put]: [string, Put] = [`${modRevision} ${randomUUID()}`, { answer: undefined, seenAt: undefined }]
    puts.set(value, put)
    const answer = await ask(METHODS.txn, {
      compare: [{ key, target: CompareTarget.MOD, modRevision }],
      success: [{ requestPut: { key, value: Buffer.from(value) } }],
      failure: [{ requestRange: { key } }],
    }).catch((error) => {
      puts.delete(value)
      throw error
    })
    put.answer = answer
    if (answer.succeeded) floors.set(name, Math.max(floors.get(name) ?? 0, answer.header.revision))
    else if (!((answer.responses[0]!.responseRange!.kvs[0]?.modRevision ?? 0) > modRevision))
      onViolation(`etcd: a put of ${name} was refused, although the key is still at ${modRevision}.`)
  }

  /** Each value begins with the revision that its writer meant to replace. */
  function checkEvent({ type, kv, prevKv }: Event) {
    const [name, value] = [textOf(kv.key), textOf(kv.value)]
    const old = view.entries.get(name)
    const follows =
      type === EventType.DELETE
        ? Boolean(old?.lease)
        : kv.version === (old?.version ?? 0) + 1 && value.startsWith(`${old?.modRevision ?? 0} `)
    if (!follows || kv.modRevision <= view.revision || describe(prevKv) !== describe(old)) {
      const event = `${describe(kv)}, with prev_kv ${describe(prevKv)}`
      onViolation(`etcd: at ${view.revision}, ${name} was ${describe(old)}. The next event has ${event}.`)
    }
    if (type === EventType.DELETE) view.entries.delete(name)
    else view.entries.set(name, kv)
    if (puts.has(value)) puts.get(value)!.seenAt = kv.modRevision
    view.revision = kv.modRevision
  }

  function confirmPuts() {
    for (const [value, { answer, seenAt }] of puts) {
      if (answer === undefined || answer.header.revision > view.revision) continue
      const expected = answer.succeeded ? answer.header.revision : undefined
      if (seenAt !== expected) onViolation(`etcd: the watch saw "${value}" at ${seenAt} instead of ${expected}.`)
      puts.delete(value)
    }
  }

  /** Resumes on any node. It succeeds once it has run for `WATCH_MS` and seen all earlier puts. */
  async function watch() {
    const [goal, processes] = [Math.max(...floors.values()), cluster.nodes.map(({ child }) => child)]
    const createRequest = { ...ALL_KEYS, startRevision: view.revision + 1, prevKv: true }
    const endMs = performance.now() + WATCH_MS
    for await (const { events, canceled, compactRevision } of call(METHODS.watch, { createRequest })) {
      if (canceled) {
        // The history may end if all gateways were down.
        const hasSurvivor = cluster.nodes.some(({ child }) => child && view.processes.includes(child))
        if (hasSurvivor || compactRevision === 0)
          onViolation(`etcd: a watch from ${view.revision} was cancelled, with compact_revision ${compactRevision}.`)
        return list()
      }
      events.forEach(checkEvent)
      confirmPuts()
      if (events.length === 0 || view.revision < goal) continue
      view.processes = processes
      if (performance.now() > endMs) return
    }
    throw new Error('The stream has ended without an error.')
  }

  async function useLease() {
    let renewedMs = performance.now()
    const checkEnd = () => {
      const ms = Math.round(performance.now() - renewedMs)
      if (ms < LEASE_SECONDS * 1_000) onViolation(`etcd: a lease of ${LEASE_SECONDS} s has ended after ${ms} ms.`)
    }
    const { id } = await ask(METHODS.leaseGrant, { ttl: LEASE_SECONDS })
    const name = `leased/${id}`
    await ask(METHODS.put, { key: Buffer.from(name), value: Buffer.from('0 leased'), lease: id }).catch(
      (error: CodedError) => {
        if (error.code === 'LEASE_NOT_FOUND') checkEnd()
        throw error
      },
    )
    // Some renewals race with the end of the lease.
    await pause(random.below((LEASE_SECONDS + 1) * 1_000))
    const sentMs = performance.now()
    if ((await ask(METHODS.leaseKeepAlive, { id })).ttl > 0) renewedMs = sentMs
    else checkEnd()
    await until(`etcd's key ${name} to expire`, async () => (await get(name)) === undefined)
    checkEnd()
  }

  /** The watch's revision at the last call of `compact`. */
  let compactable = 0

  /** Like Kubernetes, it compacts what it saw the time before. Until then, stores keep all changes. */
  async function compact() {
    const revision = compactable
    if (view.revision === revision) return
    compactable = view.revision
    if (revision > 0) await ask(METHODS.compact, { revision })
  }

  await until('the etcd keys to span two ranges', async () => {
    const [[gateway], keyspace] = [cluster.nodes, 'keyspace=cordillera.etcd']
    const { ranges } = await cluster.admin<RangesPage>(gateway!, `ranges?${keyspace}`)
    if (ranges.length > 1) return list().then(() => true)
    await cluster.admin(gateway!, `ranges/${ranges[0]!.rangeId}/split?wait=true&${keyspace}`, {
      key: 'm',
    } satisfies SplitBody)
    return false
  })
  return {
    'etcd, compare-and-put': { clients: 3, everyMs: 1_000, step: compareAndPut },
    'etcd, watches': { isSteady: true, everyMs: WATCH_MS, step: watch },
    'etcd, leases': { isRare: true, everyMs: 20_000, refusals: ['LEASE_NOT_FOUND'], step: useLease },
    'etcd, compactions': { isRare: true, everyMs: 20_000, step: compact },
  }
}
