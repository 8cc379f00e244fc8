import { execFileSync, fork, spawn } from 'node:child_process'
import { once } from 'node:events'
import { existsSync, mkdirSync, mkdtempSync, openSync, readFileSync, rmdirSync, rmSync, writeFileSync } from 'node:fs'
import https from 'node:https'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { setTimeout as pause } from 'node:timers/promises'
import tls from 'node:tls'
import { fileURLToPath } from 'node:url'
import { parseArgs } from 'node:util'
import { connect } from '../packages/cordillera/dist/index.js'
import { startClient } from '../packages/cordillera/dist/library/connect.js'
import { WriteBlockBuilder } from '../packages/ranges/dist/index.js'
import { PeerLinks } from '../packages/rpc/dist/index.js'

/**
 * Runs three nodes in control groups of 512 MiB, and sends them the worst that clients can send.
 * Fails if a node ends, or if a well-behaved user is not served for 30 seconds. Needs root.
 *
 * Usage, after a build: `node tools/nightly-hostile-clients.mjs [--seconds 600] [--only A,B]`
 */
const MIB = 2 ** 20
const LIMIT_BYTES = 512 * MIB
const UNSERVED_MS_MAX = 30_000
/** Each attacker is a process that is killed after this long, which also tests the clean-up. */
const ROUND_MS = 20_000
const ATTACKERS = 3
const BIN = fileURLToPath(new URL('../packages/cordillera/dist/bin.js', import.meta.url))
const text = { type: 'string' }
const { values: flags } = parseArgs({ options: { seconds: text, only: text, attack: text, directory: text } })
const directory = flags.directory ?? mkdtempSync(join(tmpdir(), 'cordillera-hostile-'))
const at = (...parts) => join(directory, ...parts)
const NODES = [0, 1, 2].map((i) => ({ http: 23_410 + 10 * i, peer: `127.0.0.1:${23_415 + 10 * i}` }))
const anyNode = () => NODES[Math.floor(Math.random() * NODES.length)]
const loginOf = (user) => ({ tlsDir: at('certs/client'), tokenFile: at(user) })
const bearer = (user) => `Bearer ${readFileSync(at(user), 'utf8')}`
const ignore = () => {}

/** Resolves to status 0 if there is no answer. */
function request(node, method, path, user, body) {
  const login =
    user === 'admin'
      ? { cert: readFileSync(at('certs/admin/tls.crt')), key: readFileSync(at('certs/admin/tls.key')) }
      : { headers: { authorization: bearer(user) } }
  const target = { host: '127.0.0.1', port: node.http, method, path, rejectUnauthorized: false }
  return new Promise((resolve) => {
    const fail = () => resolve({ status: 0 })
    const sent = https.request({ ...target, ...login, signal: AbortSignal.timeout(15_000) }, (answer) => {
      let text = ''
      answer.on('data', (chunk) => (text += chunk)).on('error', fail)
      answer.on('end', () => resolve({ status: answer.statusCode, text }))
    })
    sent.on('error', fail).end(body)
  })
}

/** Logs in as `connect()` does, and exposes the links below the router. */
async function rawClient(user) {
  const { identify } = PeerLinks.prototype
  let links, id
  PeerLinks.prototype.identify = function (identity, boot) {
    ;[links, id] = [this, identity.nodeId]
    return identify.call(this, identity, boot)
  }
  const { node } = await startClient([anyNode().peer], { tlsPath: at('certs/client'), tokenPath: at(user) })
  PeerLinks.prototype.identify = identify
  const holds = ({ start, end }) => start <= 'default\0x' && (end === null || end > 'default\0x')
  while (![...node.router.descriptors()].some(holds)) await pause(50)
  const { rangeId, epoch } = [...node.router.descriptors()].find(holds)
  const toAll = (call) =>
    Promise.all([1, 2, 3].map((to) => new Promise((done) => links.call(to, call, done) || done())))
  return { links, id, toAll, range: { rangeId, epochVersion: epoch.version } }
}

async function forever(step) {
  for (let i = 0; ; i++, await pause(10)) await step(i).catch(ignore)
}

/** Opens HTTP connections that send `bytes` and read nothing. */
async function hold(count, ...pieces) {
  const secureContext = tls.createSecureContext()
  for (let i = 0; i < count; i++) {
    const socket = tls.connect({ host: '127.0.0.1', port: NODES[0].http, secureContext, rejectUnauthorized: false })
    await once(socket.on('error', ignore).pause(), 'secureConnect').catch(ignore)
    for (const piece of pieces) socket.write(piece)
  }
}

const head = (line, more = '') =>
  `${line} HTTP/1.1\r\nHost: localhost\r\nAuthorization: ${bearer('reader')}\r\n${more}\r\n`

const ATTACKS = {
  async deafReaders() {
    const clients = []
    while (clients.length < 30) clients.push(await rawClient('reader'))
    for (const { links, range, toAll } of clients) {
      const scan = { start: 'default\0x', end: 'default\0y', limit: 1_000, bytesMax: 16 * MIB, values: true }
      for (let i = 0; i < 40; i++) {
        void toAll({
          kind: 'read',
          ...range,
          at: 0,
          staleMs: 600_000,
          keys: new Array(1 + (i % 8)).fill('default\0x1'),
        })
        void toAll({ kind: 'scan', ...range, at: 0, byFollower: true, ...scan })
      }
      links.flush()
    }
    Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0)
  },
  async lockSteps() {
    const { id, range, toAll } = await rawClient('writer')
    const session = { nodeId: id, incarnation: 1 }
    await forever(async (n) => {
      const length = [4_000, 50_000, 500_000][n % 3]
      const mutations = Array.from({ length }, (_, i) => ({ kind: 'delete', key: `default\0xl${id % 999}.${n}.${i}` }))
      const primaryKey = mutations[0].key
      const transaction = { ...session, sequence: n + 1 }
      const step = {
        step: 'lock',
        transaction,
        begunAfter: Date.now() * 1000,
        primaryKey,
        mutations,
        secondaryKeys: [],
      }
      const block = new WriteBlockBuilder(range.epochVersion, session)
      block.transact(n + 1, primaryKey, step)
      await toAll({ kind: 'write', rangeId: range.rangeId, count: 1, block: block.take(0, Date.now() * 1000) })
    })
  },
  outsiderHeads: () => hold(1_500, `GET /livez HTTP/1.1\r\nX:${' '.repeat(127 * 1024)}`),
  async objectGraphs() {
    const { links } = await rawClient('reader')
    const body = new Array(8_300_000).fill({})
    await forever((i) => links.ask(1 + (i % 3), 'ranges', body, 5_000))
  },
  async largeBatches() {
    const db = connect(anyNode().peer, loginOf('writer'))
    const puts = (length) => Array.from({ length }, (_, i) => ({ type: 'put', key: `xb${i}`, value: 'x'.repeat(60) }))
    await forever((i) => db.batch(puts([500_000, 50_000][i % 2])))
  },
  async deafHttpReaders() {
    await Promise.all([
      hold(150, head('GET /v1/kv/x1').repeat(20)),
      hold(150, head('GET /v1/kv?prefix=x&encoding=base64url').repeat(4)),
      hold(150, head('GET /v1/watch?prefix=x')),
      hold(
        30,
        head('PUT /v1/kv/xu', `Content-Length: ${12 * MIB}\r\n`).replace(bearer('reader'), bearer('writer')),
        Buffer.alloc(11 * MIB),
      ),
    ])
  },
  async largeValues() {
    const value = Buffer.alloc(12 * MIB)
    const write = (db) => forever(() => db.put('xv', value).then(() => db.get('xv')))
    const options = { ...loginOf('writer'), valueEncoding: 'buffer' }
    await Promise.all(NODES.flatMap(({ peer }) => [1, 2].map(() => write(connect(peer, options)))))
  },
  async parkedWatches() {
    const { links } = await rawClient('reader')
    const spans = [{ start: `default\0xw${'a'.repeat(4_000)}`, end: `default\0xw${'b'.repeat(4_000)}` }]
    await forever(async (n) => {
      const read = (_, i) => ({ id: 32 * n + i, spans, values: true, since: Date.now() * 1000, wanted: 0 })
      links.ask(1, 'watch', { session: 1, reads: Array.from({ length: 32 }, read) }, 5_000).catch(ignore)
    })
  },
}

/** Control groups of version 1 nest in our own. Those of version 2 cannot, as ours has processes. */
function createGroup(name) {
  const own = /:memory:(.*)/.exec(readFileSync('/proc/self/cgroup', 'utf8'))?.[1]
  const parent = own === undefined ? '/sys/fs/cgroup' : join('/sys/fs/cgroup/memory', own)
  const path = join(existsSync(parent) ? parent : '/sys/fs/cgroup/memory', name)
  mkdirSync(path)
  writeFileSync(join(path, own === undefined ? 'memory.max' : 'memory.limit_in_bytes'), `${LIMIT_BYTES}`)
  const swap = join(path, own === undefined ? 'memory.swap.max' : 'memory.swappiness')
  if (existsSync(swap)) writeFileSync(swap, '0')
  return path
}

function startNode(node, i) {
  node.group = createGroup(`cordillera-hostile-${process.pid}-${i}`)
  const role = i === 0 ? ['--init', '--initial-nodes', '3'] : ['--join', NODES[0].peer]
  const addresses = ['--http', `127.0.0.1:${node.http}`, '--peer', node.peer]
  const command = [
    process.execPath,
    BIN,
    'start',
    '--data',
    at(`n${i}`),
    '--tls-dir',
    at('certs/node'),
    ...addresses,
    ...role,
  ]
  const log = openSync(at(`n${i}.log`), 'a')
  const script = 'echo $$ > "$0/cgroup.procs" && exec "$@"'
  node.child = spawn('sh', ['-c', script, node.group, ...command], { stdio: ['ignore', log, log] })
  node.ended = once(node.child, 'exit')
  node.peakMib = 0
}

const hasEnded = ({ child }) => child.exitCode !== null || child.signalCode !== null

async function insist(send) {
  for (const endMs = Date.now() + 90_000; Date.now() < endMs && !NODES.some(hasEnded); await pause(300)) {
    const { status, text } = await send()
    if (status >= 200 && status < 300) return text
  }
  throw new Error(`The cluster did not start.\n${readFileSync(at('n0.log'), 'utf8').slice(-2_000)}`)
}

async function setUp() {
  execFileSync(process.execPath, [BIN, 'cert', 'create', at('certs')])
  NODES.forEach(startNode)
  for (const node of NODES) await insist(() => request(node, 'GET', '/readyz', 'admin'))
  const access = (body) => insist(() => request(NODES[0], 'POST', '/v1/admin/access', 'admin', JSON.stringify(body)))
  for (const [user, kind, prefix] of [
    ['reader', 'read', 'x'],
    ['writer', 'write', 'x'],
    ['modest', 'write', 'm'],
  ]) {
    await access({ action: 'grant', role: user, access: kind, keyspace: 'default', prefix })
    await access({ action: 'set-user', user, roles: [user] })
    writeFileSync(at(user), JSON.parse(await access({ action: 'create-token', user })).token)
  }
  for (let i = 0; i < 8; i++)
    await insist(() => request(NODES[0], 'PUT', `/v1/kv/x${i}`, 'admin', Buffer.alloc(MIB, 'x')))
}

/** Writes and reads 200 KiB over HTTP and over `connect()`. */
function startModestUser() {
  const value = 'm'.repeat(200 * 1024)
  const db = connect(NODES[0].peer, loginOf('modest'))
  const ways = {
    http: async () =>
      (await request(anyNode(), 'PUT', '/v1/kv/m1', 'modest', value)).status === 204 &&
      (await request(anyNode(), 'GET', '/v1/kv/m1', 'modest')).text === value,
    connect: () => db.put('m2', value).then(async () => (await db.get('m2')) === value),
  }
  return Object.entries(ways).map(([name, use]) => {
    const seen = { name, served: 0, failed: 0, servedAtMs: Date.now(), longestGapMs: 0 }
    void forever(async () => {
      if (await use().catch(() => false)) [seen.served, seen.servedAtMs] = [seen.served + 1, Date.now()]
      else seen.failed++
      await pause(200)
    })
    return seen
  })
}

async function run(attackers) {
  await setUp()
  const users = startModestUser()
  const names = flags.only?.split(',') ?? Object.keys(ATTACKS)
  const endMs = Date.now() + 1000 * Number(flags.seconds ?? 600)
  for (let round = 0; Date.now() < endMs && !NODES.some(hasEnded); round++) {
    const chosen = Array.from({ length: ATTACKERS }, (_, i) => names[(round * ATTACKERS + i) % names.length])
    for (const name of chosen) attackers.push(fork(process.argv[1], ['--attack', name, '--directory', directory]))
    for (const untilMs = Math.min(endMs, Date.now() + ROUND_MS); Date.now() < untilMs; await pause(100)) {
      if (NODES.some(hasEnded)) break
      for (const node of NODES) {
        const kib = /RssAnon:\s+(\d+)/.exec(readFileSync(`/proc/${node.child.pid}/status`, 'utf8'))?.[1] ?? 0
        node.peakMib = Math.max(node.peakMib, Math.round(kib / 1024))
      }
      for (const user of users) user.longestGapMs = Math.max(user.longestGapMs, Date.now() - user.servedAtMs)
    }
    for (const child of attackers.splice(0)) child.kill('SIGKILL')
    console.log(`${chosen.join(', ')}: peaks so far ${NODES.map(({ peakMib }) => peakMib).join(', ')} MiB`)
  }
  for (const { name, served, failed, longestGapMs } of users) {
    console.log(`The modest user over ${name}: ${served} served, ${failed} failed, longest gap ${longestGapMs} ms`)
  }
  for (const [i, node] of NODES.entries()) {
    if (!hasEnded(node)) continue
    console.error(
      `Node ${i + 1} ended with ${await node.ended}\n${readFileSync(at(`n${i}.log`), 'utf8').slice(-2_000)}`,
    )
  }
  return !NODES.some(hasEnded) && users.every(({ longestGapMs }) => longestGapMs <= UNSERVED_MS_MAX)
}

if (flags.attack !== undefined) {
  process.on('disconnect', () => process.exit())
  await ATTACKS[flags.attack]()
} else {
  const attackers = []
  const interrupted = Promise.race(['SIGINT', 'SIGTERM'].map((signal) => once(process, signal))).then(() => false)
  const hasPassed = await Promise.race([run(attackers), interrupted]).catch(console.error)
  for (const child of [...attackers, ...NODES.map(({ child }) => child)]) child?.kill('SIGKILL')
  await Promise.all(NODES.map(({ ended }) => ended))
  for (const { group } of NODES) if (group !== undefined) rmdirSync(group)
  rmSync(directory, { recursive: true })
  process.exit(hasPassed ? 0 : 1)
}
