import { inspect } from 'node:util'
import { countWhile, SeededRandom } from '@cordillera/base'
import { decode, encode, METHODS, type Response, WatchFilter, type WatchResponse } from '@cordillera/etcd'
import { Client, credentials, type ServiceError } from '@grpc/grpc-js'
import { expect, it } from 'vitest'
import { freePorts } from '../../tools/local-cluster.ts'
import { splitMoveAndKill, startEtcdNodes } from '../support/etcd-faults.ts'
import { EtcdRequestGenerator, KEYS } from '../support/etcd-requests.ts'
import { eventually } from '../support/eventually.ts'
import { startProgram } from '../support/programs.ts'
import { afterTest, scratchDirectory } from '../support/scratch.ts'

/** Sends the same random requests to etcd and to Cordillera, one at a time. Needs `etcd`. */

const SEED = Number(process.env.CORDILLERA_SEED) || Date.now() % 2 ** 31
const SPLIT_KEYS = ['m', 'a/2', 'zz', 'b', 'n', 'a', 'c', 'z']
const ROUND_REQUESTS_MIN = 1_000
const ROUND_WATCHES = 12

type Method = keyof typeof METHODS
type Answer = Partial<Response> & { readonly error?: string }

function connect(address: string): Client {
  const client = new Client(address, credentials.createInsecure(), { 'grpc.use_local_subchannel_pool': 1 })
  afterTest(() => client.close())
  return client
}

/** On the wire, a unary call is a stream with one message each way. */
function open(client: Client, method: Method, message: object) {
  const { path, request, response } = METHODS[method]
  const stream = client.makeBidiStreamRequest(
    path,
    (sent: object) => encode<object>(request, sent),
    (bytes) => decode<object>(response, bytes),
  )
  stream.write(message)
  return stream
}

function ask(client: Client, method: Method, message: object): Promise<Answer> {
  return new Promise((resolve) => {
    const onError = ({ code, details }: ServiceError) => resolve({ error: `${code} ${details}` })
    open(client, method, message).on('data', resolve).on('error', onError).end()
  })
}

/** Resolves once the watch exists, to a function that collects it up to a revision. */
async function watch(client: Client, createRequest: object, isCompacted: boolean) {
  const responses: WatchResponse[] = []
  let failure: unknown
  const stream = open(client, 'watch', { createRequest })
  stream.on('data', (response) => responses.push(response))
  stream.on('error', (error) => {
    failure = error
  })
  const until = async (what: string, holds: (last: WatchResponse) => boolean): Promise<WatchResponse> => {
    await eventually(what, () => failure !== undefined || responses.some((last) => last.canceled || holds(last)))
    if (failure !== undefined) throw failure
    return responses.at(-1)!
  }
  await until('the watch starts', () => !isCompacted)
  return async (revision: number) => {
    const { canceled, cancelReason, compactRevision } = await until(
      'the last event',
      ({ events }) => events.at(-1)?.kv.modRevision === revision,
    )
    stream.cancel()
    // Only the order within a revision may differ.
    const events = responses.flatMap((response) => response.events)
    const revisions = events.map(({ kv }) => ({ revision: kv.modRevision }))
    events.sort((a, b) => a.kv.modRevision - b.kv.modRevision || Buffer.compare(a.kv.key, b.kv.key))
    return { canceled, cancelReason, compactRevision, revisions, events }
  }
}

/** Copies a message. `change` sees each field after its contents. */
function mapFields(value: unknown, change: (name: string, value: unknown) => unknown): unknown {
  if (Array.isArray(value)) return value.map((item) => mapFields(item, change))
  if (typeof value !== 'object' || value === null || value instanceof Uint8Array) return value
  return Object.fromEntries(
    Object.entries(value).map(([name, field]) => [name, change(name, mapFields(field, change))]),
  )
}

/** Leaves out the ids of the servers, the time that a lease has left, and orders that etcd lacks. */
function comparable(answer: unknown): unknown {
  return mapFields(answer, (name, value) => {
    if (name === 'header') return (value as Response['header'] | undefined)?.revision
    // etcd leaves this header empty.
    if (name === 'responseTxn') return value && { ...value, header: 0 }
    if (name === 'ttl' && 'grantedTtl' in (answer as object)) return Math.sign(value as number)
    if (name === 'keys' || name === 'leases') return (value as unknown[]).map((item) => inspect(item)).sort()
    return value instanceof Uint8Array ? Buffer.from(value).toString('latin1') : value
  })
}

/** Pairs each revision of etcd with the one at which Cordillera made the same change. */
class RevisionMapping {
  readonly ours = [0]

  toOurs(request: object): object {
    return mapFields(request, (name, value) =>
      /revision$/i.test(name) ? (this.ours[value as number] ?? value) : value,
    ) as object
  }

  /** A header may lie between two changes. Any other revision must be that of a change. */
  toEtcd(answer: object): unknown {
    return mapFields(answer, (name, value) => {
      if (!/revision$/i.test(name)) return value
      const theirs = countWhile(this.ours, (revision) => revision <= (value as number)) - 1
      return name === 'revision' || this.ours[theirs] === value ? theirs : value
    })
  }
}

async function startEtcd(): Promise<Client> {
  const [url, peerUrl] = (await freePorts(2)).map((port) => `http://127.0.0.1:${port}`)
  const flags = [`--listen-client-urls=${url}`, `--advertise-client-urls=${url}`, `--listen-peer-urls=${peerUrl}`]
  await startProgram(scratchDirectory(), 'etcd', flags)
  await eventually('etcd starts', async () => (await fetch(`${url}/health`)).ok)
  return connect(new URL(url!).host)
}

it(`answers like etcd during splits, moves and kills (CORDILLERA_SEED=${SEED})`, async () => {
  // With a fourth node, some gateways have no replica of a range.
  const [etcd, nodes] = await Promise.all([startEtcd(), startEtcdNodes({ nodes: 4 })])
  const requests = new EtcdRequestGenerator(new SeededRandom(SEED))
  const revisions = new RevisionMapping()
  const outcomes: Record<string, number> = {}
  let gateways: Client[] = []
  let compacted = 0

  const compare = async (method: Method, request: object): Promise<number> => {
    const [theirs, ours] = await Promise.all([
      ask(etcd, method, request),
      ask(requests.pick(gateways), method, revisions.toOurs(request)),
    ])
    requests.revision = theirs.header?.revision ?? requests.revision
    if (ours.header) revisions.ours[requests.revision] ??= ours.header.revision
    expect(comparable(revisions.toEtcd(ours)), `${method} ${inspect(request, { depth: null })}`).toEqual(
      comparable(theirs),
    )
    if (method === 'compact' && !theirs.error) compacted = (request as { revision: number }).revision
    outcomes[theirs.error ?? method] = (outcomes[theirs.error ?? method] ?? 0) + 1
    return requests.revision
  }

  for (const [round, splitKey] of SPLIT_KEYS.entries()) {
    // The victim is no gateway, so every request has a known outcome.
    const victim = nodes[round % nodes.length]!
    const others = nodes.filter((node) => node !== victim)
    gateways = others.map((node) => connect(node.etcdAddress!))
    const revision = await compare('range', { key: KEYS[0] })
    // A compaction must not race with the watches.
    requests.compactionMax = Math.max(1, revision - 50)
    const watches = []
    for (let i = 0; i < ROUND_WATCHES; i++) {
      const start = requests.pick([0, revision, Math.max(1, revision - 40), Math.max(0, compacted - 1)])
      const request = requests.watch(start)
      const isCompacted = start > 0 && start < compacted
      const theirs = await watch(etcd, request, isCompacted)
      watches.push({
        request,
        theirs,
        ours: await watch(requests.pick(gateways), revisions.toOurs(request), isCompacted),
      })
    }

    let isDisturbed = true
    const disturbed = splitMoveAndKill(victim, splitKey).finally(() => {
      isDisturbed = false
    })
    const compareMany = async (): Promise<void> => {
      for (let i = 0; i < ROUND_REQUESTS_MIN || isDisturbed; i++) {
        const [method, request] = requests.next()
        await compare(method, request)
      }
    }
    // The victim must not start again after the test has cleaned up.
    for (const outcome of await Promise.allSettled([compareMany(), disturbed])) {
      if (outcome.status === 'rejected') throw outcome.reason
    }

    // These give every watch a last event.
    const lastPut = await compare('txn', { success: KEYS.map((key) => ({ requestPut: { key } })) })
    const lastDelete = await compare('deleteRange', { key: KEYS[0], rangeEnd: Buffer.of(0) })
    for (const { request, theirs, ours } of watches) {
      const last = request.filters.includes(WatchFilter.NODELETE) ? lastPut : lastDelete
      const expected = await theirs(last)
      expect(comparable(revisions.toEtcd(await ours(revisions.ours[last]!))), inspect(request)).toEqual(
        comparable(expected),
      )
      outcomes.events = (outcomes.events ?? 0) + expected.events.length
    }
  }
  console.log(outcomes)
})
