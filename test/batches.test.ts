import { keyAtFraction } from '@cordillera/ranges'
import { expect, test } from 'vitest'
import type { LocalCluster } from '../tools/local-cluster.ts'
import { eventually } from './support/eventually.ts'
import { exchange, NotSentError, send } from './support/http-client.ts'
import { startCluster } from './support/scratch.ts'
import { sized } from './support/sized.ts'

/**
 * The bank test: batches transfer money between accounts in different ranges. Every read must see
 * the same total, and every acknowledged transfer must survive.
 */
const ACCOUNTS = 12
const OPENING_BALANCE = 100
const CLIENTS = 6
const TRANSFERS_PER_STEP = sized(15, 50)

interface Entry {
  readonly key: string
  readonly value: string
  readonly version: number
}

const COUNTER = `${keyAtFraction(0.5)}-transfers`

const keyOf = (i: number): string => `${keyAtFraction(i / ACCOUNTS)}-account`

class BankWorkload {
  readonly cluster: LocalCluster
  readonly counts = { transfers: 0, conflicts: 0, unknown: 0, refused: 0, audits: 0, unread: 0, pipelined: 0 }
  /** The marker keys that acknowledged transfers wrote. */
  readonly marks: string[] = []
  readonly wrong: string[] = []
  isStopped = false
  #marks = 0

  constructor(cluster: LocalCluster) {
    this.cluster = cluster
  }

  async work(client: number): Promise<void> {
    for (let turn = client; !this.isStopped; turn++) {
      const { url } = this.cluster.nodes[turn % this.cluster.nodes.length]!
      const accounts = await this.audit(url)
      if (accounts !== undefined) await this.#transfer(url, accounts, turn)
    }
  }

  /** Reads all accounts and checks the total. Returns undefined if the read fails. */
  async audit(url: string): Promise<readonly Entry[] | undefined> {
    const body = JSON.stringify({ keys: Array.from({ length: ACCOUNTS }, (_, i) => keyOf(i)) })
    const read =
      this.counts.audits % 2 === 0
        ? send(url, '/v1/kv?limit=1000&timeoutMs=3000')
        : send(url, '/v1/get-many?timeoutMs=3000', { method: 'POST', body })
    const answer = await read.catch(() => undefined)
    if (answer?.status !== 200) {
      this.counts.unread++
      return undefined
    }
    const { entries } = JSON.parse(answer.body.toString()) as { entries: Entry[] }
    const accounts = entries.filter(({ key }) => key.endsWith('-account'))
    const sum = accounts.reduce((total, { value }) => total + Number(value), 0)
    if (accounts.length !== ACCOUNTS || sum !== ACCOUNTS * OPENING_BALANCE) {
      this.wrong.push(`${sum} in ${accounts.map(({ key, value, version }) => `${key}=${value}@${version}`).join(', ')}`)
    }
    this.counts.audits++
    return accounts
  }

  /** Pipelines puts of one key beside the transfers. Their versions must ascend. */
  async pipeline(): Promise<void> {
    const put = `PUT /v1/kv/${keyOf(1)}-piped HTTP/1.1\r\nHost: a\r\nContent-Length: 0\r\n`
    const requests = `${`${put}\r\n`.repeat(200)}${put}Connection: close\r\n\r\n`
    while (!this.isStopped) {
      const answers = await exchange(this.cluster.nodes[1]!.httpAddress, requests)
      const versions = [...answers.matchAll(/ETag: "(\d+)"/g)].map(([, version]) => Number(version))
      if (versions.some((version, i) => version <= (versions[i - 1] ?? 0))) this.wrong.push(`pipelined: ${versions}`)
      this.counts.pipelined += versions.length
    }
  }

  async #transfer(url: string, accounts: readonly Entry[], turn: number): Promise<void> {
    const from = accounts[(turn * 7) % ACCOUNTS]!
    const to = accounts[(turn * 7 + 1 + (turn % (ACCOUNTS - 1))) % ACCOUNTS]!
    const amount = 1 + (turn % 9)
    const mark = `${keyOf(turn % ACCOUNTS)}-mark-${++this.#marks}`
    const write = ({ key, value, version }: Entry, change: number) => {
      return { op: 'put', key, value: `${Number(value) + change}`, ifVersion: version }
    }
    const ops = [
      write(from, -amount),
      write(to, amount),
      { op: 'put', key: mark, value: '' },
      { op: 'add', key: COUNTER, by: 1 },
    ]
    const sending = { method: 'POST', body: JSON.stringify({ ops }) }
    const answer = await send(url, '/v1/batch?timeoutMs=3000', sending).catch((error) => error)
    if (answer instanceof NotSentError) this.counts.refused++
    else if (answer instanceof Error || answer.status === 504) this.counts.unknown++
    else if (answer.status === 200) {
      this.counts.transfers++
      this.marks.push(mark)
    } else if (answer.status === 412) this.counts.conflicts++
    else this.counts.refused++
  }
}

test('the total balance survives kills, splits, merges and leader transfers', async () => {
  const cluster = await startCluster({ initialRanges: 4 })
  const [one, two, three] = cluster.nodes
  const bank = new BankWorkload(cluster)
  const opening = Array.from({ length: ACCOUNTS }, (_, i) => ({
    op: 'put',
    key: keyOf(i),
    value: `${OPENING_BALANCE}`,
  }))
  const opened = await send(one!.url, '/v1/batch', { method: 'POST', body: JSON.stringify({ ops: opening }) })
  expect(opened.status).toBe(200)
  const clients = Array.from({ length: CLIENTS }, (_, client) => bank.work(client))
  clients.push(bank.pipeline())
  const transfers = async (count: number): Promise<void> => {
    const goal = bank.counts.transfers + count
    await eventually(`${count} more transfers`, () => bank.counts.transfers >= goal, 30_000)
  }
  let beganAt = performance.now()
  const step = (name: string): void => {
    console.log(`${name}: ${((performance.now() - beganAt) / 1_000).toFixed(1)} s, ${JSON.stringify(bank.counts)}`)
    beganAt = performance.now()
  }
  const command = async (path: string, body: object): Promise<void> => {
    await send(two!.url, `${path}?wait=true`, { method: 'POST', body: JSON.stringify(body) }).catch(() => {})
  }
  const rangeOf = async (key: string): Promise<number> =>
    (await two!.json(`/v1/admin/ranges?key=${key}`)).ranges[0]!.rangeId
  const idTwo = await two!.nodeId()
  await transfers(TRANSFERS_PER_STEP)
  step('quiet')
  for (let i = 1; i < ACCOUNTS; i += 3) {
    await command(`/v1/admin/ranges/${await rangeOf(keyOf(i))}/split`, { key: keyOf(i) })
    await command(`/v1/admin/ranges/${await rangeOf(keyOf(i))}/transfer-leader`, { node: idTwo })
  }
  await transfers(TRANSFERS_PER_STEP)
  step('splits and leader transfers')
  for (const node of sized([one!], [three!, one!, three!, one!])) {
    await node.kill()
    await transfers(10)
    node.start()
    await node.waitUntilReady(60_000)
    await transfers(10)
    step(`${node.name} killed and back`)
  }
  for (let i = 1; i < ACCOUNTS; i += 3) await command(`/v1/admin/ranges/${await rangeOf(keyOf(i - 1))}/merge`, {})
  await transfers(TRANSFERS_PER_STEP)
  step('merges')
  bank.isStopped = true
  await Promise.all(clients)
  await Promise.all(cluster.nodes.map((node) => node.kill()))
  await cluster.start()
  for (const { url } of cluster.nodes)
    await eventually('a scan succeeds', async () => (await bank.audit(url)) !== undefined)
  console.log(JSON.stringify(bank.counts))
  expect(bank.counts.pipelined).toBeGreaterThan(0)
  expect(bank.wrong).toEqual([])
  for (const mark of bank.marks) expect((await send(one!.url, `/v1/kv/${mark}`)).status).toBe(200)
  // Each transfer has left one mark, also if its outcome was unknown.
  const { entries } = JSON.parse((await send(one!.url, '/v1/kv?limit=10000')).body.toString()) as { entries: Entry[] }
  const marks = entries.filter(({ key }) => key.includes('-mark-'))
  expect(entries.find(({ key }) => key === COUNTER)?.value).toBe(`${marks.length}`)
})
