import { existsSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { createServer as createHttpServer } from 'node:http'
import { createServer } from 'node:net'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { SystemClock } from '@cordillera/runtime'
import { afterAll, beforeAll, beforeEach, expect, it, onTestFinished, vi } from 'vitest'
import { type Cordillera, open } from '../../index.js'
import { freeAddress } from '../../testing/free-address.js'
import type { CommandIo } from '../command-context.js'
import { runProgram } from '../program.js'
import { JobProcesses } from './job-processes.js'

// The watchdog's script exists only in a build, so `test/locks.test.ts` covers it.
vi.mock('./watchdog.js', () => ({
  Watchdog: class {
    send() {}
    close() {}
  },
}))

const path = mkdtempSync(join(tmpdir(), 'cordillera-locks-'))
let db: Cordillera
let endpoint: string

beforeAll(async () => {
  endpoint = await freeAddress()
  db = open(path, { init: true, http: endpoint, peer: await freeAddress() })
  await db.open()
})
beforeEach(({ skip, task }) => skip(process.platform === 'win32' && task.name.startsWith('lock '), 'the jobs need sh'))
afterAll(async () => {
  await db.close()
  rmSync(path, { recursive: true })
})

async function http(method: string, target: string, body?: string, headers = {}) {
  const answer = await fetch(`http://${endpoint}${target}`, { method, headers, ...(body && { body }) })
  const text = await answer.text()
  return { status: answer.status, text, ...(text.startsWith('{') && JSON.parse(text)) }
}

async function cli(line: string, script?: string, isTerminal = false) {
  const printed = { out: '', err: '' }
  const stream = (name: 'out' | 'err') => (text: unknown) => {
    printed[name] += text
  }
  const environment = { PATH: process.env.PATH, CORDILLERA_ENDPOINT: endpoint }
  const io = { environment, isTerminal, out: stream('out'), err: stream('err') } as unknown as CommandIo
  const args = [...line.split(' '), ...(script === undefined ? [] : ['--', 'sh', '-c', script])]
  return { status: await runProgram(args, io), ...printed }
}

const untilQueued = (name: string, length: number) =>
  vi.waitFor(async () => expect((await http('GET', `/v1/locks?name=${name}`)).queue).toHaveLength(length), 20_000)

it('a renewal over HTTP keeps the first time to live, and until fences reads and writes', async () => {
  const first = await http('POST', '/v1/locks?name=a&id=one&ttlMs=60000', 'address')
  const renewed = await http('POST', `/v1/locks?name=a&id=one&ttlMs=10000&token=${first.token}`)
  expect([renewed.token, renewed.ttlMs, renewed.until > first.until]).toEqual([first.token, 60_000, true])
  await http('POST', '/v1/locks?name=a&id=one', 'moved')
  expect((await db.observe('a').next()).value).toEqual({ value: 'moved', token: first.token })
  for (const { until } of [first, renewed]) {
    const added = await http('POST', `/v1/kv/n?add=2&while=${until}`, undefined, { 'idempotency-key': 'k' })
    expect(added).toMatchObject({ status: 200, text: '2' })
  }
  const late = `while=${first.token}`
  const batch = JSON.stringify({ ops: [{ op: 'del', key: 'n' }] })
  const refused = [
    http('POST', `/v1/batch?${late}`, batch),
    ...['GET', 'PUT', 'DELETE'].map((method) => http(method, `/v1/kv/n?${late}`)),
  ]
  for (const answer of await Promise.all(refused)) expect(answer).toMatchObject({ status: 412, code: 'LOCK_LOST' })
  expect(await cli(`kv add n -5 --while ${renewed.until}`)).toMatchObject({ status: 0, out: '-3\n' })
  expect(await cli('kv add n -1 --min -3')).toMatchObject({ status: 1, err: expect.stringContaining('"min"') })
  expect(await http('POST', '/v1/kv/n?add=4&max=0')).toMatchObject({ status: 409, code: 'OUT_OF_BOUNDS' })
  expect(await cli('kv add n 3 --min -3 --max 0')).toMatchObject({ status: 0, out: '0\n' })
  expect(await cli('kv touch n --ttl-ms 60000')).toMatchObject({ status: 0, out: expect.stringMatching(/^version/) })
  expect((await cli('lock ls')).out).toMatch(RegExp(`\na +one +${first.token} +0\n`))
  expect((await cli('lock show a')).out).toMatch(/\none +holds .* moved\n/)
})

it('a waiter over HTTP keeps its place between requests, and its token gives it nothing early', async () => {
  const LOCK = '/v1/locks?name=b'
  const first = await http('POST', `${LOCK}&id=one`)
  const second = await http('POST', `${LOCK}&id=two&waitMs=50`)
  expect(second).toMatchObject({ status: 409, code: 'LOCK_HELD', holder: { id: 'one', token: first.token } })
  expect(await http('POST', `${LOCK}&id=two&token=${second.token}`)).toMatchObject({ status: 409 })
  const third = db.session().lock('b')
  await untilQueued('b', 3)
  const changed = http('GET', `${LOCK}&not=${first.token}&waitMs=60000`)
  const granted = http('POST', `${LOCK}&id=two&waitMs=5000`)
  expect(await http('DELETE', `${LOCK}&id=one&token=${first.token}`)).toMatchObject({ status: 204 })
  expect(await granted).toMatchObject({ status: 200, token: second.token })
  expect(await changed).toMatchObject({ holder: { id: 'two', value: '' } })
  expect(await http('POST', `${LOCK}&id=one&token=${first.token}`)).toMatchObject({ status: 412 })
  await http('DELETE', `${LOCK}&id=two&token=${second.token}`)
  await (await third).release()
})

it.each([
  ['POST', 'name=c&id=x&waitMs=5001', 400],
  ['POST', 'name=c&id=x&ttlMs=9999', 400],
  ['POST', 'name=c%00&id=x', 400],
  ['POST', 'name=&id=x', 400],
  ['POST', 'name=c&id=x%00y', 400],
  ['POST', 'name=c&id=x&keyspace=!', 400],
  ['GET', 'name=c&waitMs=5', 400],
  ['DELETE', 'name=c&id=x', 400],
  ['DELETE', 'name=c&id=x&break=true', 400],
  ['DELETE', 'name=c&break=true', 404],
])('%s /v1/locks?%s gets %i', async (method, query, status) => {
  expect(await http(method, `/v1/locks?${query}`)).toMatchObject({ status })
})

it('lock run waits its turn, and releases the lock', async () => {
  const lock = await db.session().lock('job')
  expect(await cli('lock run job --wait-ms 0', 'true')).toMatchObject({
    status: 75,
    err: expect.stringContaining('LOCK_HELD'),
  })
  const waiting = cli('lock run job', `test "$LOCK_UNTIL" -gt "$LOCK_TOKEN" -a "$LOCK_TOKEN" -gt ${lock.token}`)
  await untilQueued('job', 2)
  await lock.release()
  expect(await waiting).toMatchObject({ status: 0, err: '' })
  expect(await cli('lock run job -- /no/such/command')).toMatchObject({
    status: 1,
    err: expect.stringContaining('cannot run'),
  })
  await untilQueued('job', 0)
})

it('lock run exits with the status of a failed command, whose writes may still be in flight', async () => {
  const printed = `${path}/until`
  expect(await cli('lock run failing', `echo $LOCK_UNTIL > ${printed}; exit 3`)).toMatchObject({
    status: 3,
    err: expect.stringContaining('the lock stays'),
  })
  const { queue } = await http('GET', '/v1/locks?name=failing')
  expect(queue).toHaveLength(1)
  expect(queue[0].expiresAt * 1_000).toBeGreaterThanOrEqual(Number(readFileSync(printed, 'utf8')))
})

it.runIf(process.platform === 'linux').each([
  ['a child', '', false],
  ['a child in another process group', 'timeout 600', false],
  ['a child on a terminal', '', true],
])('lock run holds the lock while %s outlives the command', async (_, wrapper, isTerminal) => {
  const [started, stop, finished] = ['started', 'stop', 'finished'].map((name) => `${path}/${name}`) as [
    string,
    string,
    string,
  ]
  for (const file of [started, stop, finished]) rmSync(file, { force: true })
  const worker = `touch ${started}; until test -e ${stop} -o ! -e ${started}; do sleep 0.02; done; sleep 0.1; touch ${finished}`
  const first = cli('lock run parent', `${wrapper} sh -c '${worker}' &`, isTerminal)
  await vi.waitFor(() => expect(existsSync(started)).toBe(true), 20_000)
  const second = cli('lock run parent', `test -e ${finished}`)
  await untilQueued('parent', 2)
  writeFileSync(stop, '')
  expect([(await first).status, (await second).status]).toEqual([0, 0])
})

it('lock break stops the command at its next renewal', async () => {
  const running = cli('lock run stuck --ttl-ms 10000', `touch ${path}.started; exec sleep 600`)
  await vi.waitFor(() => rmSync(`${path}.started`), 20_000)
  expect(await cli('lock break stuck')).toMatchObject({ status: 0, out: expect.stringContaining('It passes on at') })
  expect(await http('GET', '/v1/locks?name=stuck')).toMatchObject({ holder: null, queue: [{ broken: true }] })
  expect(await running).toMatchObject({ status: 75, err: expect.stringContaining('LOCK_LOST') })
})

it('lock run fails if its job ended during a suspension that outlasted the lock', async () => {
  const upMs = vi.spyOn(SystemClock.prototype, 'upMs')
  const ended = vi.spyOn(JobProcesses.prototype, 'ended').mockImplementation(async () => {
    upMs.mockReturnValue(new SystemClock().upMs() + 15_000)
  })
  onTestFinished(() => [upMs, ended].forEach((spy) => void spy.mockRestore()))
  expect(await cli('lock run suspended', 'true')).toMatchObject({
    status: 75,
    err: expect.stringContaining('LOCK_LOST'),
  })
})

it('lock run keeps to --wait-ms when the node does not answer', async () => {
  const address = await freeAddress()
  const silent = createServer((socket) => socket.resume()).listen(Number(address.split(':')[1]), '127.0.0.1')
  onTestFinished(() => void silent.close())
  expect(await cli(`lock run job --wait-ms 1 --endpoint ${address}`, 'true')).toMatchObject({
    status: 1,
    err: expect.stringContaining('did not say in time'),
  })
})

it('lock run waits through an outage that began before it, but not for a wrong endpoint', async () => {
  const address = await freeAddress()
  const run = () => cli(`lock run job --endpoint ${address}`, 'true')
  expect(await run()).toMatchObject({ status: 1, err: expect.stringContaining('ECONNREFUSED') })
  let posts = 0
  const node = createHttpServer(({ method }, response) => {
    if (method === 'POST' && ++posts > 1) response.end(JSON.stringify({ token: 1, until: 15_000_001, ttlMs: 15_000 }))
    else response.writeHead(503).end(JSON.stringify({ status: 503, code: 'UNAVAILABLE', detail: 'no majority' }))
  }).listen(Number(address.split(':')[1]), '127.0.0.1')
  onTestFinished(() => void node.close())
  expect(await run()).toMatchObject({ status: 0, err: '' })
})
