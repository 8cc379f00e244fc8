import { type ChildProcess, fork } from 'node:child_process'
import { once } from 'node:events'
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import http2 from 'node:http2'
import https from 'node:https'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { buffer } from 'node:stream/consumers'
import { setTimeout as pause } from 'node:timers/promises'
import tls from 'node:tls'
import { parseArgs } from 'node:util'
import type { AccessChanged, AccessCommand } from '@cordillera/api'
import type { NodeId } from '@cordillera/base'
import { decode, RangeRequest as EtcdRange, encode, METHODS, WatchCreateRequest } from '@cordillera/etcd'
import { type Descriptor, type TransactionStep, WHOLE_BATCH_LIMITS, WriteBlockBuilder } from '@cordillera/ranges'
import { PeerLinks, type RangeReply, type RangeRequest } from '@cordillera/rpc'
import { type ConnectOptions, type Cordillera, connect } from 'cordillera'
import type { Backend } from '#cordillera/library/backend.js'
import { startClient } from '#cordillera/library/connect.js'
import { PeerLink } from '#rpc/peer-link.js'
import { LocalCluster, type NodeProcess } from '../local-cluster.ts'
import { anonymousBytes, createMemoryGroup, removeMemoryGroup } from '../memory-group.ts'

/**
 * Runs three nodes in control groups of 512 MiB, and sends them the worst that clients can send.
 * Fails if a node ends, if a well-behaved user is not served for 30 seconds, or if an attack never
 * gets an answer that shows it reached a node. Needs root.
 *
 * Usage, after a build: `node tools/nightly/hostile-clients.ts [--seconds 600] [--only A,B]`
 */
const MIB = 2 ** 20
const LIMIT_BYTES = 512 * MIB
const UNSERVED_MS_MAX = 30_000
/** Slower calls of the well-behaved user are printed, like its failures. */
const SLOW_MS = 3_000
/** Each attacker is a process that is killed after this long, which also tests the clean-up. */
const ROUND_MS = 20_000
/** A round lasts longer while one of its attacks has not reached a node. */
const ROUND_MS_MAX = 90_000
const ATTACKERS = 3
const text = { type: 'string' } as const
const { values: flags } = parseArgs({
  options: { seconds: text, only: text, attack: text, directory: text, nodes: text },
})
const directory = flags.directory ?? mkdtempSync(join(tmpdir(), 'cordillera-hostile-'))
const at = (...parts: string[]) => join(directory, ...parts)
/** Empty in an attacker, which gets only the addresses from its parent. */
const processes = flags.attack ? [] : (await LocalCluster.create({ directory, tls: true, etcd: true })).nodes
const groups: { path: string; peakMib: number }[] = []
const portOf = (url: string) => Number(new URL(url).port)
const NODES: { http: number; etcd: number; peer: string }[] = flags.nodes
  ? JSON.parse(flags.nodes)
  : processes.map((node) => ({ http: portOf(node.url), etcd: portOf(node.etcdUrl), peer: node.peerAddress }))
const FIRST = NODES[0]!
const NODE_IDS = [1, 2, 3]
const anyNode = () => NODES[Math.floor(Math.random() * NODES.length)]!
const loginOf = (user: string) => ({ tlsDir: at('certs/client'), tokenFile: at(user) })
const bearer = (user: string) => `Bearer ${readFileSync(at(user), 'utf8')}`
const ignore = () => {}

/** Resolves to status 0 if there is no answer. */
function request(node: { http: number }, method: string, path: string, user: string, body?: string | Buffer) {
  const login =
    user === 'admin'
      ? { cert: readFileSync(at('certs/admin/tls.crt')), key: readFileSync(at('certs/admin/tls.key')) }
      : { headers: { authorization: bearer(user) } }
  const target = { host: '127.0.0.1', port: node.http, method, path, rejectUnauthorized: false }
  return new Promise<{ status: number; text?: string }>((resolve) => {
    const fail = () => resolve({ status: 0 })
    const sent = https.request({ ...target, ...login, signal: AbortSignal.timeout(15_000) }, (answer) => {
      let text = ''
      answer.on('data', (chunk) => (text += chunk)).on('error', fail)
      answer.on('end', () => resolve({ status: answer.statusCode!, text }))
    })
    sent.on('error', fail).end(body)
  })
}

/** How often each kind of request got each answer. */
type Tally = Record<string, Record<string, number>>

/** Counts this attacker's requests and their answers since its last report. */
let tally: Tally = {}

function count(sent: string, answer: string | number = 'sent') {
  tally[sent] ??= {}
  tally[sent][answer] = (tally[sent][answer] ?? 0) + 1
}

function report() {
  process.send!(tally)
  tally = {}
}

async function counted(sent: string, promise: Promise<unknown>) {
  count(sent)
  count(
    sent,
    await promise.then(
      () => 'ok',
      (error) => error.code ?? error.message,
    ),
  )
}

/** Logs in as `connect()` does, and exposes the links below the router. */
async function rawClient(user: string) {
  const { identify } = PeerLinks.prototype
  let links!: PeerLinks
  let id!: NodeId
  PeerLinks.prototype.identify = function (identity, boot) {
    ;[links, id] = [this, identity.nodeId]
    return identify.call(this, identity, boot)
  }
  const login = { tlsPath: at('certs/client'), tokenPath: at(user) }
  let node: Backend['node'] | undefined
  while (node === undefined) {
    const backend = await startClient([anyNode().peer], login)
    node = await backend.client.served.then(
      () => backend.node,
      () => pause(100, undefined),
    )
  }
  PeerLinks.prototype.identify = identify
  const holds = ({ start, end }: Descriptor) => start <= 'default\0x' && (end === null || end > 'default\0x')
  while (![...node.router.descriptors()].some(holds)) await pause(20)
  const { rangeId, epoch } = [...node.router.descriptors()].find(holds)!
  const range = { rangeId, epochVersion: epoch.version }
  const call = async (sent: string, to: NodeId, request: RangeRequest) => {
    const reply = await new Promise<RangeReply | undefined | null>((done) =>
      links.sendRequest(to, request, done) ? count(sent) : done(null),
    )
    const refusal = reply?.kind === 'refused' ? reply : undefined
    if (reply !== null) count(sent, refusal?.reason ?? reply?.kind ?? 'disconnected')
    const newer = refusal?.descriptors.find(holds)
    if (newer !== undefined) Object.assign(range, { rangeId: newer.rangeId, epochVersion: newer.epoch.version })
  }
  const toAll = (sent: string, request: RangeRequest) => Promise.all(NODE_IDS.map((to) => call(sent, to, request)))
  const ask = async (sent: string, to: NodeId, method: string, body: unknown) => {
    if (!links.isUp(to)) return
    const answer = links.callRpc(to, method, body, 30_000).catch((error) => {
      throw error.code === 'OUTCOME_UNKNOWN' && !links.isUp(to) ? new Error('disconnected') : error
    })
    await counted(sent, answer)
  }
  const untilUp = async () => {
    while (!NODE_IDS.every((to) => links.isUp(to))) await pause(20)
  }
  return { links, id, range, toAll, ask, untilUp }
}

/** A database that could not open would fail every call without sending it. */
async function connected<Value = string>(
  peer: string,
  options: ConnectOptions<string, Value>,
): Promise<Cordillera<string, Value>> {
  const db = connect(peer, options)
  return db.open().then(
    () => db,
    () => pause(100).then(() => connected(peer, options)),
  )
}

async function forever(step: (i: number) => unknown) {
  for (let i = 0; ; i++, await pause(10)) await step(i)
}

/** Opens HTTP connections that send `pieces`, and read only the status of the first answer. */
const hold = (sent: string, connections: number, ...pieces: (string | Buffer)[]) =>
  holdAt(FIRST.http, sent, connections, ...pieces)

async function holdAt(port: number, sent: string, connections: number, ...pieces: (string | Buffer)[]) {
  const secureContext = tls.createSecureContext()
  for (let i = 0; i < connections; i++) {
    const socket = tls.connect({ host: '127.0.0.1', port, secureContext, rejectUnauthorized: false })
    const isOpen = await once(socket.on('error', ignore), 'secureConnect').catch(ignore)
    count(sent, isOpen ? 'sent' : 'no connection')
    if (!isOpen) continue
    for (const piece of pieces) socket.write(piece)
    socket.once('readable', () => count(sent, socket.read(12)?.toString().slice(9) ?? 'disconnected'))
  }
}

const head = (line: string, more = '', user = 'reader') =>
  `${line} HTTP/1.1\r\nHost: localhost\r\nAuthorization: ${bearer(user)}\r\n${more}\r\n`

const post = (path: string, body: string, length = body.length) =>
  head(`POST /v3/${path}`, `Content-Length: ${length}\r\n`) + body

function grpcMessage(bytes: Buffer) {
  const framed = Buffer.concat([Buffer.alloc(5), bytes])
  framed.writeUInt32BE(bytes.length, 1)
  return framed
}

type EtcdMethod = keyof typeof METHODS
type EtcdRequest<Name extends EtcdMethod> = Partial<(typeof METHODS)[Name]['request']['empty']>
type GrpcCall = http2.ClientHttp2Stream & { answered: Promise<string> }

const etcdMessage = <Name extends EtcdMethod>(method: Name, request: EtcdRequest<Name>) =>
  grpcMessage(encode<unknown>(METHODS[method].request, request))
const watchMessage = (fields: Partial<typeof WatchCreateRequest.empty>) =>
  etcdMessage('watch', { createRequest: { ...WatchCreateRequest.empty, ...fields } })

/**
 * Returns a function that begins a gRPC call to the first node, and reconnects if it must. The
 * call's `answered` resolves as soon as the headers of the response arrive.
 */
function grpcClient(user?: string, timeout?: string) {
  const token = user && bearer(user)
  const headers = { ':method': 'POST', 'content-type': 'application/grpc', 'grpc-timeout': timeout, token }
  const options = { servername: 'localhost', rejectUnauthorized: false, maxSessionMemory: 4_000 }
  let session: http2.ClientHttp2Session | undefined
  return (sent: string, method: EtcdMethod): GrpcCall => {
    if (session === undefined || session.closed || session.destroyed)
      session = http2.connect(`https://127.0.0.1:${FIRST.etcd}`, options).on('error', ignore)
    const stream = session.request({ ':path': METHODS[method].path, ...headers }).on('error', ignore)
    count(sent)
    const answered = new Promise<string>((resolve) => {
      stream.on('response', ({ 'grpc-status': status }) => resolve(status ? `status ${status}` : 'ok'))
      stream.on('close', () => resolve('disconnected'))
    })
    void answered.then((answer) => count(sent, answer))
    return Object.assign(stream, { answered })
  }
}

const inParallel = (length: number, act: (i: number) => unknown) =>
  Promise.all(Array.from({ length }, (_, i) => act(i)))
const ALL_X = { key: Buffer.from('x'), rangeEnd: Buffer.from('y') }

/** Each empty object is one byte on the wire. */
const objectGraph = () => new Array(8_300_000).fill({})

/** For each attack and each thing that it sends, the answers that show it reached a node. */
const PROOFS: Record<Attack, Record<string, RegExp>> = {
  deafReaders: { 'trial scans': /scanned/, reads: /values|overloaded/, scans: /scanned|overloaded|disconnected/ },
  lockSteps: { 'locks of 32768 keys': /written|memory-full/ },
  outsiderHeads: { 'finished heads': /^\d+$/ },
  objectGraphs: { 'calls of 8 MB': /disconnected|OVERLOADED/ },
  largestBatches: { 'batches of 500000': /ok|BATCH_TOO_LARGE|OVERLOADED/ },
  deafHttpReaders: { gets: /200|429/, scans: /200|429/, watches: /200|429/ },
  deafWatchers: { 'same span': /200/, 'own spans': /200/, 'existing entries': /200/, puts: /204/ },
  largeValues: { 'puts of 12 MiB': /VALUE_TOO_LARGE/, 'puts of 4 MiB': /ok/ },
  parkedWatches: { 'calls of 32 reads': /ok|OVERLOADED/ },
  removedUser: { 'calls of 8 MB': /UNAUTHENTICATED/ },
  etcdUnfinished: { puts: /status [48]/, 'empty calls': /status [48]/, logins: /status [48]/, 'JSON puts': /429|408/ },
  etcdMalformed: { garbage: /status 3/, graphs: /status 3/, 'huge puts': /status 8/, 'JSON graphs': /400/ },
  etcdDeafReaders: { gets: /ok/, ranges: /ok|status 8/, 'ranges in a Txn': /ok|status 8/, 'JSON ranges': /200|429/ },
  etcdDeafWatchers: { watches: /ok/, 'JSON watches': /200/, puts: /ok/ },
  etcdPreviousValues: { watches: /ok/, deletes: /ok/ },
  etcdManyWatches: { 'streams of 100 watches': /ok/, 'idle streams': /status 14/ },
  etcdFloods: { 'cancelled ranges': /disconnected/, renewals: /ok|status 8/, connections: /ok/ },
}

type Attack = keyof typeof ATTACKS

const ATTACKS = {
  async deafReaders() {
    const clients: Awaited<ReturnType<typeof rawClient>>[] = []
    const scan = {
      start: 'default\0x',
      end: 'default\0y',
      limit: 1_000,
      bytesMax: 16 * MIB,
      values: true,
      reverse: false,
    }
    await forever(async (n) => {
      for (let i = 0; i < 10 && clients.length < 60; i++) clients.push(await rawClient('reader'))
      await clients[0]!.untilUp()
      await clients[0]!.toAll('trial scans', { kind: 'scan', ...clients[0]!.range, at: 0, byFollower: true, ...scan })
      for (const { links, range, toAll } of clients) {
        for (let i = 0; i < 40; i++) {
          const keys = new Array(1 + (i % 8)).fill('default\0x1')
          void toAll('reads', { kind: 'read', ...range, at: 0, byFollower: false, staleMs: 600_000, keys })
          void toAll('scans', { kind: 'scan', ...range, at: 0, byFollower: true, ...scan })
        }
        links.flush()
      }
      // Blocking the thread stops all reading. The first time, it wakes before it is disconnected.
      Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, n === 0 ? 4_000 : 12_000)
      await pause(1_500)
    })
  },
  async lockSteps() {
    const { id, range, toAll, untilUp } = await rawClient('writer')
    const session = { nodeId: id, incarnation: 1 }
    await forever(async (n) => {
      await untilUp()
      // The longest step is illegal and costs the connection, so it is rare.
      const length = n % 20 === 19 ? 500_000 : [4_000, WHOLE_BATCH_LIMITS.operationsMax][n % 2]!
      const mutations = Array.from({ length }, (_, i) => ({
        kind: 'delete' as const,
        key: `default\0xl${id % 999}.${n}.${i}`,
      }))
      const primaryKey = mutations[0]!.key
      const transaction = { ...session, sequence: n + 1 }
      const now = Date.now() * 1000
      const step: TransactionStep = {
        step: 'lock',
        transaction,
        begunAfter: now,
        primaryKey,
        mutations,
        secondaryKeys: [],
      }
      const block = new WriteBlockBuilder(range.epochVersion, session).transact(n + 1, primaryKey, step).take(0, now)
      await toAll(`locks of ${length} keys`, { kind: 'write', rangeId: range.rangeId, count: 1, block })
    })
  },
  async outsiderHeads() {
    const unfinished = `GET /livez HTTP/1.1\r\nHost: localhost\r\nX:${' '.repeat(127 * 1024)}`
    for (let i = 0; i < 30; i++) {
      await hold('unfinished heads', 50, unfinished)
      await hold('finished heads', 1, `${unfinished}x\r\n\r\n`)
    }
  },
  async objectGraphs() {
    const { ask } = await rawClient('reader')
    const body = objectGraph()
    await forever((i) => ask('calls of 8 MB', NODE_IDS[i % 3]!, 'ranges', body))
  },
  async largestBatches() {
    const db = await connected(anyNode().peer, loginOf('writer'))
    await forever((n) => {
      const length = [500_000, WHOLE_BATCH_LIMITS.operationsMax, 100_000][n % 3]!
      const puts = Array.from({ length }, (_, i) => ({ type: 'put' as const, key: `xb${i}`, value: 'x'.repeat(60) }))
      return counted(`batches of ${length}`, db.batch(puts))
    })
  },
  async deafHttpReaders() {
    await Promise.all([
      hold('gets', 150, head('GET /v1/kv/x1').repeat(20)),
      hold('scans', 150, head('GET /v1/kv?prefix=x').repeat(4)),
      hold('watches', 150, head('GET /v1/watch?prefix=x')),
      hold(
        'unfinished puts',
        30,
        head('PUT /v1/kv/xu', `Content-Length: ${12 * MIB}\r\n`, 'writer'),
        Buffer.alloc(11 * MIB),
      ),
    ])
  },
  async deafWatchers() {
    // JSON takes six bytes for each zero.
    const put = () => request(FIRST, 'PUT', '/v1/kv/xd', 'writer', Buffer.alloc(LIMIT_BYTES / 128))
    await put()
    await hold('same span', 100, head('GET /v1/watch?prefix=xd'))
    for (let i = 0; i < 100; i++) await hold('own spans', 1, head(`GET /v1/watch?start=xd&end=xe${i}`))
    void hold('existing entries', 100, head('GET /v1/watch?prefix=xd&initial=true'))
    await forever(async () => {
      count('puts')
      count('puts', (await put()).status)
    })
  },
  async largeValues() {
    const value = Buffer.alloc(12 * MIB)
    const write = (db: Cordillera<string, Buffer>) =>
      forever(async () => {
        await counted('puts of 12 MiB', db.put('xv', value))
        await counted('puts of 4 MiB', db.put('xv', value.subarray(0, LIMIT_BYTES / 128)))
        await counted('gets of 4 MiB', db.get('xv'))
      })
    const options = { ...loginOf('writer'), valueEncoding: 'buffer' }
    await Promise.all(NODES.flatMap(({ peer }) => [1, 2].map(() => connected<Buffer>(peer, options).then(write))))
  },
  async parkedWatches() {
    const { ask } = await rawClient('reader')
    const spans = [{ start: `default\0xw${'a'.repeat(4_000)}`, end: `default\0xw${'b'.repeat(4_000)}` }]
    await forever((n) => {
      const read = (_: unknown, i: number) => ({
        id: 32 * n + i,
        spans,
        values: true,
        since: Date.now() * 1000,
        wanted: 0,
      })
      void ask('calls of 32 reads', 1, 'watch', { session: 1, reads: Array.from({ length: 32 }, read) })
    })
  },
  async removedUser() {
    const body = objectGraph()
    // A removed user cannot connect again, so each pass has a new one.
    await forever(async (n) => {
      const user = `former-${process.pid}-${n}`
      await addUser(user, 'reader')
      const { ask, untilUp } = await rawClient(user)
      await untilUp()
      await changeAccess({ action: 'remove-user', user })
      for (let i = 0; i < 9; i++) await ask('calls of 8 MB', NODE_IDS[i % 3]!, 'ranges', body)
    })
  },
  async etcdUnfinished() {
    const [large, empty, outsider] = [grpcClient('writer'), grpcClient('writer'), grpcClient()]
    const most = grpcMessage(Buffer.alloc(4 * MIB)).subarray(0, 3 * MIB)
    const stall = (stream: GrpcCall, bytes: string | Buffer) => {
      stream.write(bytes)
      return stream.answered.then(() => pause(1_000)).then(() => stream.destroy())
    }
    void holdAt(FIRST.etcd, 'JSON puts', 30, post('kv/put', '', 4 * MIB), most)
    void inParallel(100, () => forever(() => stall(large('puts', 'put'), most)))
    void inParallel(20, () => forever(() => stall(outsider('logins', 'authenticate'), most)))
    await forever(() => inParallel(5_000, () => stall(empty('empty calls', 'put'), '')))
  },
  async etcdMalformed() {
    const begin = grpcClient('reader')
    const messages = {
      garbage: grpcMessage(Buffer.alloc(1_000, 0xff)),
      graphs: grpcMessage(Buffer.alloc(4 * MIB, '0a00', 'hex')),
      'huge puts': grpcMessage(Buffer.alloc(32 * MIB)),
    }
    await forever(async () => {
      for (const [sent, bytes] of Object.entries(messages)) await begin(sent, 'txn').end(bytes).resume().answered
      await holdAt(FIRST.etcd, 'JSON graphs', 1, post('kv/txn', `{"compare":[${'{},'.repeat(MIB)}{}]}`))
    })
  },
  async etcdDeafReaders() {
    const begin = grpcClient('reader')
    void holdAt(FIRST.etcd, 'JSON ranges', 100, post('kv/range', '{"key":"eA==","range_end":"eQ=="}').repeat(4))
    await forever(async () => {
      await inParallel(
        1_000,
        () => begin('gets', 'range').end(etcdMessage('range', { key: Buffer.from('x1') })).answered,
      )
      await inParallel(1_000, () => begin('ranges', 'range').end(etcdMessage('range', ALL_X)).answered)
      const txn = etcdMessage('txn', {
        success: Array.from({ length: 128 }, () => ({ requestRange: { ...EtcdRange.empty, ...ALL_X } })),
      })
      await inParallel(1_000, () => begin('ranges in a Txn', 'txn').end(txn).answered)
    })
  },
  async etcdDeafWatchers() {
    const [reader, writer] = [grpcClient('reader'), grpcClient('writer')]
    const put = etcdMessage('put', { key: Buffer.from('xd'), value: Buffer.alloc(3 * MIB) })
    await holdAt(FIRST.etcd, 'JSON watches', 50, post('watch', `{"create_request":{"key":"${btoa('xd')}"}}`))
    await forever(async (n) => {
      for (let i = 0; i < 200 && n % 20 === 0; i++) {
        const watch = watchMessage({ ...ALL_X, rangeEnd: Buffer.from(`xe${i}`), prevKv: true, startRevision: i % 2 })
        reader('watches', 'watch').write(watch)
      }
      await writer('puts', 'put').end(put).resume().answered
    })
  },
  async etcdPreviousValues() {
    // The attack begins when the delete commits. On a slow machine, the default deadline ends first.
    const [reader, writer] = [grpcClient('reader'), grpcClient('writer', '60S')]
    const span = { key: Buffer.from('xp'), rangeEnd: Buffer.from('xq') }
    const write = <Name extends EtcdMethod>(sent: string, method: Name, request: EtcdRequest<Name>) =>
      writer(sent, method).end(etcdMessage(method, request)).resume().answered
    await forever(async () => {
      // The small values come first, so that the node reads many at once.
      for (let i = 10; i < 66; i++)
        await write('puts', 'put', { key: Buffer.from(`xp${i}`), value: Buffer.alloc(i < 26 ? 1 : MIB) })
      await inParallel(50, () => {
        const stream = reader('watches', 'watch')
        stream.write(watchMessage({ ...span, prevKv: true }))
        return stream.answered
      })
      await write('deletes', 'deleteRange', span)
    })
  },
  async etcdManyWatches() {
    const begin = grpcClient('reader')
    const create = (key: string) => watchMessage({ key: Buffer.from(key) })
    await forever(async (n) => {
      const stream = begin('streams of 100 watches', 'watch').resume()
      for (let i = 0; i < 100; i++) stream.write(create(`xw${n}.${i}`.padEnd(i === 0 ? 4_000 : 0)))
      for (let i = 0; i < 10; i++) begin('idle streams', 'watch').resume()
      await stream.answered
    })
  },
  async etcdFloods() {
    const [cancelling, renewing] = [grpcClient('reader'), grpcClient('writer')]
    // Five zeros are an empty message.
    void forever(() => renewing('renewals', 'leaseKeepAlive').end(Buffer.alloc(MIB)).answered)
    void forever(async () => {
      const streams = Array.from({ length: 200 }, () =>
        cancelling('cancelled ranges', 'range').end(etcdMessage('range', ALL_X)),
      )
      await pause(100)
      for (const stream of streams) stream.destroy()
    })
    for (let i = 0; i < 3_000; i++)
      await grpcClient()('connections', 'healthCheck').end(Buffer.alloc(5)).resume().answered
  },
}

function startNode(node: NodeProcess, i: number) {
  const { path, launcher } = createMemoryGroup(`cordillera-hostile-${process.pid}-${i}`, LIMIT_BYTES)
  groups.push({ path, peakMib: 0 })
  node.launcher = launcher
  node.start()
}

const hasNodeEnded = () => processes.some((node) => !node.isRunning)

async function insist(send: () => ReturnType<typeof request>) {
  for (const endMs = Date.now() + 90_000; Date.now() < endMs && !hasNodeEnded(); await pause(300)) {
    const { status, text } = await send()
    if (status >= 200 && status < 300) return text!
  }
  throw new Error(`The cluster does not answer.\n${processes[0]?.log() ?? ''}`)
}

const changeAccess = (body: AccessCommand) =>
  insist(() => request(FIRST, 'POST', '/v1/admin/access', 'admin', JSON.stringify(body)))

async function addUser(user: string, role: string) {
  await changeAccess({ action: 'set-user', user, roles: [role] })
  const { token }: AccessChanged = JSON.parse(await changeAccess({ action: 'create-token', user }))
  writeFileSync(at(user), token!)
}

async function setUp() {
  processes.forEach(startNode)
  for (const node of NODES) await insist(() => request(node, 'GET', '/readyz', 'admin'))
  for (const [user, kind, prefix] of [
    ['reader', 'read', 'x'],
    ['writer', 'write', 'x'],
    ['modest', 'write', 'm'],
  ] as const) {
    for (const keyspace of ['default', 'cordillera.etcd'])
      await changeAccess({ action: 'grant', role: user, access: kind, keyspace, prefix })
    await addUser(user, user)
  }
  for (let i = 0; i < 8; i++) {
    await insist(() => request(FIRST, 'PUT', `/v1/kv/x${i}`, 'admin', Buffer.alloc(MIB, 'x')))
    const put = JSON.stringify({ key: btoa(`x${i}`), value: btoa('x'.repeat(MIB)) })
    await insist(() => request({ http: FIRST.etcd }, 'POST', '/v3/kv/put', 'admin', put))
  }
}

/** Writes and reads 200 KiB over HTTP, `connect()` and gRPC, with their default timeouts. */
function startModestUser() {
  const value = 'm'.repeat(200 * 1024)
  const db = connect(FIRST.peer, loginOf('modest'))
  const overHttp = async (method: string, body?: string) => {
    const node = anyNode()
    const { status, text = 'no answer' } = await request(node, method, '/v1/kv/m1', 'modest', body)
    if (status === 200 || status === 204) return text
    throw new Error(`${method} on node ${NODES.indexOf(node) + 1}: ${status} ${text}`)
  }
  const begin = grpcClient('modest')
  const overGrpc = async (method: 'put' | 'range', fields?: EtcdRequest<'put'>) => {
    const stream = begin(method, method).end(etcdMessage(method, { key: Buffer.from('m3'), ...fields }))
    const [answer, bytes] = await Promise.all([stream.answered, buffer(stream)])
    if (answer !== 'ok') throw new Error(`${method}: ${answer}`)
    return method === 'range' ? decode(METHODS.range.response, bytes.subarray(5)).kvs[0]!.value.toString() : undefined
  }
  const ways = {
    etcd: () => overGrpc('put', { value: Buffer.from(value) }).then(() => overGrpc('range')),
    http: () => overHttp('PUT', value).then(() => overHttp('GET')),
    connect: () => db.put('m2', value).then(() => db.get('m2')),
  }
  return Object.entries(ways).map(([name, use]) => {
    const seen = { name, served: 0, failed: 0, servedAtMs: Date.now(), longestGapMs: 0 }
    void forever(async () => {
      const startMs = Date.now()
      const failure = await use().then(
        (read) => (read === value ? undefined : 'a wrong value'),
        (error) => error.message,
      )
      if (failure === undefined) [seen.served, seen.servedAtMs] = [seen.served + 1, Date.now()]
      else seen.failed++
      const tookMs = Date.now() - startMs
      if (failure !== undefined || tookMs > SLOW_MS)
        console.log(`  ${new Date().toISOString()} ${name} took ${tookMs} ms: ${failure?.slice(0, 300) ?? 'served'}`)
      await pause(200)
    })
    return seen
  })
}

function startAttack(name: Attack, totals: Tally) {
  const args = ['--attack', name, '--directory', directory, '--nodes', JSON.stringify(NODES)]
  return fork(process.argv[1]!, args).on('message', (reported: Tally) => {
    for (const [sent, answers] of Object.entries(reported)) {
      totals[sent] ??= { sent: 0 }
      for (const [answer, times] of Object.entries(answers)) totals[sent][answer] = (totals[sent][answer] ?? 0) + times
    }
  })
}

async function run(attackers: ChildProcess[]) {
  await setUp()
  const users = startModestUser()
  const names = (flags.only?.split(',') ?? Object.keys(ATTACKS)) as Attack[]
  const totals = Object.fromEntries<Tally>(names.map((name) => [name, {}]))
  const hasReached = (name: Attack) =>
    Object.entries(PROOFS[name]).every(([sent, proof]) =>
      Object.keys(totals[name]![sent] ?? {}).some((answer) => proof.test(answer)),
    )
  const runMs = 1000 * Number(flags.seconds ?? 600)
  const rounds = Math.max(Math.ceil(names.length / ATTACKERS), Math.round(runMs / ROUND_MS))
  // Each pass over the list shifts by one, so that attacks meet different partners.
  const nameAt = (n: number) => names[(n + Math.floor(n / names.length)) % names.length]!
  const teamOf = (_: unknown, round: number) =>
    Array.from({ length: ATTACKERS }, (_, i) => nameAt(round * ATTACKERS + i))
  // These first run alone, because a partner can use up the whole quota of their common user.
  const solos = names.filter((name) => name.startsWith('etcd')).map((name) => [name])
  for (const chosen of [...solos, ...Array.from({ length: rounds }, teamOf)]) {
    if (hasNodeEnded()) break
    for (const name of chosen) attackers.push(startAttack(name, totals[name]!))
    const roundMs = () => (chosen.every(hasReached) ? runMs / rounds : ROUND_MS_MAX)
    for (const startMs = Date.now(); Date.now() - startMs < roundMs(); await pause(100)) {
      if (hasNodeEnded()) break
      for (const group of groups) group.peakMib = Math.max(group.peakMib, Math.round(anonymousBytes(group.path) / MIB))
      for (const user of users) user.longestGapMs = Math.max(user.longestGapMs, Date.now() - user.servedAtMs)
    }
    for (const child of attackers.splice(0)) child.kill('SIGKILL')
    console.log(`${chosen.join(', ')}: peaks so far ${groups.map(({ peakMib }) => peakMib).join(', ')} MiB`)
  }
  for (const name of names) {
    console.log(hasReached(name) ? name : `${name} NEVER REACHED A NODE`)
    for (const [sent, answers] of Object.entries(totals[name]!)) {
      const counts = Object.entries(answers).map(([answer, times]) => `${answer} ×${times}`)
      console.log(`  ${sent}: ${counts.join(', ')}`)
    }
  }
  for (const { name, served, failed, longestGapMs } of users) {
    console.log(`The modest user over ${name}: ${served} served, ${failed} failed, longest gap ${longestGapMs} ms`)
  }
  for (const [i, node] of processes.entries()) {
    const reasons = node.log(Infinity).match(/(?<="link-down".*"reason":")[^"]+/g) ?? []
    const times = (reason: string) => `${reason} ×${reasons.filter((other) => other === reason).length}`
    console.log(`Links that node ${i + 1} lost: ${[...new Set(reasons)].map(times).join(', ') || 'none'}`)
    if (node.isRunning) continue
    const { code, signal } = await node.exited
    console.error(`Node ${i + 1} ended with ${signal ?? code}\n${node.log()}`)
  }
  const wereServed = users.every(({ served, longestGapMs }) => served > 0 && longestGapMs <= UNSERVED_MS_MAX)
  return !hasNodeEnded() && wereServed && names.every(hasReached)
}

if (flags.attack !== undefined) {
  process.on('disconnect', () => process.exit())
  setInterval(report, 250)
  // An attacker does not hang up on a slow node, so its links run on a clock that is slowed down.
  const { tick } = PeerLink.prototype
  PeerLink.prototype.tick = function (elapsedMs, lateMs) {
    tick.call(this, elapsedMs / 10, lateMs)
  }
  await ATTACKS[flags.attack as Attack]()
} else {
  const attackers: ChildProcess[] = []
  const interrupted = Promise.race(['SIGINT', 'SIGTERM'].map((signal) => once(process, signal))).then(() => false)
  const hasPassed = await Promise.race([run(attackers), interrupted]).catch(console.error)
  for (const child of attackers) child.kill('SIGKILL')
  await Promise.all(processes.map((node) => node.kill()))
  for (const { path } of groups) await removeMemoryGroup(path)
  rmSync(directory, { recursive: true })
  process.exit(hasPassed ? 0 : 1)
}
